//! The system's name servers, and the names of an address.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use hickory_resolver::config::{ResolverConfig, ResolverOpts, ServerOrderingStrategy};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::xfer::FirstAnswer;
use hickory_resolver::net::{DnsHandle, NetError};
use hickory_resolver::proto::op::{DnsRequestOptions, Query};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use hickory_resolver::{NameServerPool, PoolContext, TlsConfig};

pub const RESOLV_CONF: &str = "/etc/resolv.conf";
const HOSTS: &str = "/etc/hosts";

pub type ConfigResult = Result<(ResolverConfig, ResolverOpts), NetError>;

/// Reads [`RESOLV_CONF`], or on macOS the system configuration. Only Linux defaults to a name server on localhost.
pub fn resolver_config() -> ConfigResult {
    crate::sys::resolver_config()
}

/// All names of an address, as Go's resolver finds them: those in `/etc/hosts`, or else its PTR records. The C library
/// returns only the first.
pub async fn names_of(address: IpAddr) -> io::Result<Vec<String>> {
    let hosts = std::fs::read(HOSTS).unwrap_or_default();
    let names = names_in_hosts(&String::from_utf8_lossy(&hosts), address);
    if !names.is_empty() {
        return Ok(names);
    }
    pointer_records(address).await.map_err(io::Error::other)
}

fn names_in_hosts(hosts: &str, address: IpAddr) -> Vec<String> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let entry = line.split('#').next().unwrap_or_default();
        let mut words = entry.split_whitespace();
        let listed = words.next().and_then(|word| word.parse::<IpAddr>().ok());
        if listed.map(|listed| listed.to_canonical()) == Some(address) {
            names.extend(words.map(str::to_owned));
        }
    }
    names
}

/// Queries the servers directly, because hickory's resolver calls all of 127.0.0.0/8 `localhost`.
async fn pointer_records(address: IpAddr) -> Result<Vec<String>, NetError> {
    let (config, mut options) = resolver_config()?;
    // A later server may lack the private zone, and respond first.
    options.num_concurrent_reqs = 1;
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    let context = Arc::new(PoolContext::new(options, TlsConfig::new()?));
    let servers = config.name_servers().iter().cloned();
    let pool = NameServerPool::from_config(servers, context, TokioRuntimeProvider::default());
    let query = Query::query(Name::from(address), RecordType::PTR);
    let response = pool.lookup(query, DnsRequestOptions::default()).first_answer().await?;
    let name = |record: &Record| match &record.data {
        RData::PTR(name) => Some(name.to_ascii()),
        _ => None,
    };
    Ok(response.answers.iter().filter_map(name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_and_alias_of_an_address_counts() {
        let hosts = "10.0.0.1 a\ta.example # b\r\n#10.0.0.1 c\n10.0.0.11 d\n\n ::ffff:10.0.0.1 e\n";
        let names = names_in_hosts(hosts, [10, 0, 0, 1].into());
        assert_eq!(names, ["a", "a.example", "e"]);
    }
}
