//! Founding members from DNS, for `--discovery-srv`.
//!
//! ```text
//! _etcd-server-ssl._tcp.DOMAIN ─► https://TARGET:PORT ─┐
//! _etcd-server._tcp.DOMAIN ─────► http://TARGET:PORT ──┴─► as in --initial-cluster
//! ```
//!
//! The record whose address is that of this member's advertised peer URL is this member. The other members get numbers
//! as names; ids don't depend on names.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use quorate_client::srv::{Target, record_name};
use quorate_types::{Scheme, Url};
use tracing::{info, warn};

use crate::config::{Config, Srv};
use quorate_datadir::addresses::Resolve;

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns the targets of an SRV name.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Result<Vec<Target>, String>;

/// What DNS said.
pub struct Answer {
    /// Each member, in the form of `--initial-cluster`.
    pub members: Vec<String>,
    /// Whether this member is among them.
    pub is_listed: bool,
    /// Targets without an address.
    pub unresolved: usize,
    /// What was wrong with the records.
    pub reasons: Vec<String>,
}

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    #[error("{0}")]
    NoRecords(String),
    #[error("cannot find local etcd member {name:?} in SRV records: {reasons}")]
    NotListed { name: String, reasons: String },
}

/// Returns the founding members in the form of `--initial-cluster`. Blocks. Repeats the queries for `patience` while
/// they don't name this member, because DNS may learn of it later than it starts.
pub fn initial_cluster(
    config: &Config,
    srv: &Srv,
    lookup: Lookup<'_>,
    resolve: Resolve<'_>,
    patience: Duration,
) -> Result<String, Error> {
    let deadline = Instant::now() + patience;
    loop {
        let answer = query(config, srv, lookup, resolve).and_then(|answer| with_us(config, answer));
        let error = match answer {
            Ok(members) => {
                members
                    .iter()
                    .for_each(|node| info!(%node, "got bootstrap from DNS for etcd-server"));
                return Ok(members.join(","));
            }
            Err(error) => error,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(error);
        }
        warn!(%error, "failed to resolve during SRV discovery; retrying");
        std::thread::sleep(RETRY_PAUSE.min(left));
    }
}

/// Queries the records of both schemes once. Fails only if this member's own URLs have no address.
pub fn query(config: &Config, srv: &Srv, lookup: Lookup<'_>, resolve: Resolve<'_>) -> Result<Answer, Error> {
    let mut ours = BTreeMap::new();
    for url in &config.initial_advertise_peer_urls {
        let address = address(resolve, &url.host, url.port).map_err(Error::NoRecords)?;
        ours.insert(address, url);
    }
    let mut answer = Answer {
        members: Vec::new(),
        is_listed: false,
        unresolved: 0,
        reasons: Vec::new(),
    };
    let Answer {
        members,
        is_listed,
        unresolved,
        reasons,
    } = &mut answer;
    for (scheme, service) in [(Scheme::Https, "etcd-server-ssl"), (Scheme::Http, "etcd-server")] {
        let name = record_name(service, &srv.service_name, &srv.domain);
        let mut targets = match lookup(&name) {
            Ok(targets) => targets,
            Err(reason) => {
                reasons.push(format!("error querying DNS SRV records for _{service} {reason}"));
                continue;
            }
        };
        // All members name the others alike.
        targets
            .sort_by(|one, other| (one.priority, &one.host, one.port).cmp(&(other.priority, &other.host, other.port)));
        let mut others = 0;
        for target in targets {
            let url = format!("{}://{}", scheme.name(), target.authority());
            let own = match address(resolve, &target.host, target.port) {
                Ok(address) => ours.get(&address),
                Err(reason) => {
                    *unresolved += 1;
                    reasons.push(format!("{name} names {url}: {reason}"));
                    continue;
                }
            };
            match own {
                Some(own) if own.scheme != scheme => reasons.push(format!(
                    "bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer {own}"
                )),
                Some(_) => {
                    *is_listed = true;
                    members.push(format!("{}={url}", config.name));
                }
                None => {
                    members.push(format!("{others}={url}"));
                    others += 1;
                }
            }
        }
    }
    Ok(answer)
}

/// The members, if this one is among them.
fn with_us(config: &Config, answer: Answer) -> Result<Vec<String>, Error> {
    let Answer {
        members,
        is_listed,
        unresolved: _,
        mut reasons,
    } = answer;
    match (is_listed, members.is_empty()) {
        (true, _) => Ok(members),
        (false, true) => Err(Error::NoRecords(reasons.join("; "))),
        (false, false) => {
            let urls: Vec<_> = config.initial_advertise_peer_urls.iter().map(Url::to_string).collect();
            reasons.push(format!(
                "no record leads to --initial-advertise-peer-urls={}; DNS has {}",
                urls.join(","),
                members.join(",")
            ));
            Err(Error::NotListed {
                name: config.name.clone(),
                reasons: reasons.join("; "),
            })
        }
    }
}

/// As Go chooses it: an IPv4 address, if there is one.
fn address(resolve: Resolve<'_>, host: &str, port: u16) -> Result<SocketAddr, String> {
    let found = match host.parse::<IpAddr>() {
        Ok(address) => vec![address],
        Err(_) => resolve(host).map_err(|error| format!("lookup {host}: {error}"))?,
    };
    let chosen = found.iter().find(|address| address.is_ipv4()).or(found.first());
    let chosen = chosen.ok_or_else(|| format!("lookup {host}: no such host"))?;
    Ok(SocketAddr::new(*chosen, port))
}

#[cfg(test)]
mod tests;
