//! Services that every Quorate process needs.
//!
//! * [`telemetry`]: logging that never blocks the node.
//! * [`memory`]: the memory limit, and the share of each component.
//! * [`budget`]: a limit on memory that many requests share.
//! * [`metrics`]: the metrics registry and the page for Prometheus.
//! * [`tls`]: TLS configuration, reloaded when its files change.
//! * [`error_chain`]: an error and its causes on one line.
//! * [`panics`]: a panic aborts the process in every build.
//! * [`pause`]: detects that the process was frozen or suspended.
//! * [`bulk`]: low-priority threads for large background work.
//! * [`rfc3339`]: formats times.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod budget;
pub mod bulk;
pub mod error_chain;
pub mod memory;
pub mod metrics;
pub mod panics;
pub mod pause;
pub mod rfc3339;
pub mod telemetry;
pub mod tls;

/// Properties of the parsers, for seeded tests and fuzz targets.
#[cfg(any(test, feature = "testing"))]
pub mod properties {
    pub use crate::tls::properties as x509;
}
