//! The system's name servers.

use hickory_resolver::config::{ResolverConfig, ResolverOpts};
use hickory_resolver::net::NetError;

pub const RESOLV_CONF: &str = "/etc/resolv.conf";

pub type ConfigResult = Result<(ResolverConfig, ResolverOpts), NetError>;

/// Reads [`RESOLV_CONF`], or on macOS the system configuration. Only Linux defaults to a name server on localhost.
pub fn resolver_config() -> ConfigResult {
    crate::sys::resolver_config()
}
