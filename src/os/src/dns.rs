//! DNS queries that the C library cannot make, in the way of Go's resolver, because etcd uses that one.
//!
//! ```text
//! name ─► candidates from the search path ─► each attempt ─► each server, in the order of resolv.conf
//! ```
//!
//! The first server that responds with records, or says that there are none, decides about a candidate. hickory's own
//! resolver queries two servers at once, although a later one may lack the private zone.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::config::{ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::xfer::FirstAnswer;
use hickory_resolver::net::{DnsError, DnsHandle, NetError, NoRecords};
use hickory_resolver::proto::op::{DnsRequestOptions, Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::{NameServerPool, PoolContext, TlsConfig};

use crate::hosts;

pub const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Go and the C library ignore further servers.
const SERVERS_MAX: usize = 3;

pub type ConfigResult = Result<(ResolverConfig, ResolverOpts), NetError>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A server has said so.
    #[error("no such host")]
    NotFound,
    /// The lookup has failed, so the name may still have records.
    #[error("{0}")]
    Failed(String),
}

/// The content of an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub priority: u16,
    pub weight: u16,
    /// Ends with a dot.
    pub target: String,
    pub port: u16,
}

/// The SRV records of a name. There is at least one.
pub async fn services(name: &str) -> Result<Vec<Service>, Error> {
    // ASCII comes first, because the rules for international names refuse underscores.
    let parsed = Name::from_ascii(name).or_else(|_| Name::from_utf8(name));
    let parsed = parsed.map_err(|_| Error::Failed("invalid domain name".to_owned()))?;
    let service = |data| match data {
        RData::SRV(srv) => Some(Service {
            priority: srv.priority,
            weight: srv.weight,
            target: srv.target.to_ascii(),
            port: srv.port,
        }),
        _ => None,
    };
    let found = lookup(&parsed, RecordType::SRV).await?;
    Ok(found.into_iter().filter_map(service).collect())
}

/// All names of an address: those in `/etc/hosts`, or else its PTR records. The C library returns only the first.
pub async fn names_of(address: IpAddr) -> io::Result<Vec<String>> {
    let names = hosts::listed_names(address);
    if !names.is_empty() {
        return Ok(names);
    }
    let name = |data| match data {
        RData::PTR(name) => Some(name.to_ascii()),
        _ => None,
    };
    let found = lookup(&Name::from(address), RecordType::PTR).await;
    Ok(found.map_err(io::Error::other)?.into_iter().filter_map(name).collect())
}

async fn lookup(name: &Name, kind: RecordType) -> Result<Vec<RData>, Error> {
    let unreadable = |error: NetError| Error::Failed(format!("read {RESOLV_CONF}: {error}"));
    let (config, options) = crate::sys::resolver_config().map_err(unreadable)?;
    let candidates = candidates(name, &config, options.ndots);
    let servers = Servers::new(&config, options).map_err(unreadable)?;
    let mut error = Error::NotFound;
    for candidate in candidates {
        match servers.query(Query::query(candidate, kind)).await {
            Ok(records) => return Ok(records),
            Err(Error::NotFound) => {}
            // It outranks the absence of other candidates, because this one may have the records.
            Err(failed) => error = failed,
        }
    }
    Err(error)
}

/// The absolute names that `name` may stand for, in the order in which they are tried.
fn candidates(name: &Name, config: &ResolverConfig, ndots: usize) -> Vec<Name> {
    if name.is_fqdn() {
        return vec![name.clone()];
    }
    let search = match config.search() {
        [] => Vec::from_iter(config.domain()),
        search => Vec::from_iter(search),
    };
    let domains = search.into_iter().filter(|domain| !domain.is_root());
    let mut names = Vec::from_iter(domains.filter_map(|domain| name.clone().append_domain(domain).ok()));
    let mut itself = name.clone();
    itself.set_fqdn(true);
    let has_enough_dots = name.iter().len() > ndots;
    names.insert(if has_enough_dots { 0 } else { names.len() }, itself);
    names
}

struct Servers {
    /// A pool for each server, because a pool of several shares one timeout and stops at a refusal.
    pools: Vec<(IpAddr, NameServerPool<TokioRuntimeProvider>)>,
    attempts: usize,
}

impl Servers {
    fn new(config: &ResolverConfig, mut options: ResolverOpts) -> Result<Self, NetError> {
        options.timeout = options.timeout.max(Duration::from_secs(1));
        let attempts = options.attempts.max(1);
        let context = Arc::new(PoolContext::new(options, TlsConfig::new()?));
        let pools = config.name_servers().iter().take(SERVERS_MAX).map(|server| {
            let context = Arc::clone(&context);
            let pool = NameServerPool::from_config([server.clone()], context, TokioRuntimeProvider::default());
            (server.ip, pool)
        });
        let pools = pools.collect();
        Ok(Self { pools, attempts })
    }

    async fn query(&self, query: Query) -> Result<Vec<RData>, Error> {
        let mut failure = "there is no name server".to_owned();
        let mut is_empty = false;
        for _ in 0..self.attempts {
            for (address, pool) in &self.pools {
                let response = pool.lookup(query.clone(), DnsRequestOptions::default());
                let reason = match response.first_answer().await {
                    Ok(response) => {
                        let answers = response.answers.iter();
                        let wanted = answers.filter(|record| record.record_type() == query.query_type());
                        let records = Vec::from_iter(wanted.map(|record| record.data.clone()));
                        return Some(records).filter(|found| !found.is_empty()).ok_or(Error::NotFound);
                    }
                    Err(NetError::Dns(DnsError::NoRecordsFound(empty))) if !is_conclusive(&empty) => {
                        is_empty |= empty.ns.is_none();
                        "lame referral".to_owned()
                    }
                    Err(NetError::Dns(DnsError::NoRecordsFound(_))) => return Err(Error::NotFound),
                    Err(error) => error.to_string(),
                };
                failure = format!("name server {address}: {reason}");
            }
            // Small servers such as dnsmasq say in this way that a name has only other records.
            if is_empty {
                return Err(Error::NotFound);
            }
        }
        Err(Error::Failed(failure))
    }
}

/// A server without recursion sends an empty response that says nothing about the name. Go tells by two flags, which
/// hickory does not pass on.
fn is_conclusive(empty: &NoRecords) -> bool {
    empty.response_code == ResponseCode::NXDomain || empty.soa.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_dots_decides_whether_the_search_path_comes_first() {
        let name = |text| Name::from_ascii(text).unwrap();
        let config = ResolverConfig::from_parts(None, vec![name("a.test"), name("b.test")], Vec::new());
        for (text, ndots, expected) in [
            ("kv.corp", 1, "kv.corp. kv.corp.a.test. kv.corp.b.test."),
            ("kv.corp", 2, "kv.corp.a.test. kv.corp.b.test. kv.corp."),
            ("kv.corp.", 5, "kv.corp."),
        ] {
            let found = Vec::from_iter(candidates(&name(text), &config, ndots).iter().map(Name::to_ascii));
            assert_eq!(found.join(" "), expected);
        }
    }
}
