//! Endpoints from DNS: the SRV records `_etcd-client-ssl._tcp.DOMAIN` for https and `_etcd-client._tcp.DOMAIN` for
//! http.

use std::net::IpAddr;

use quorate_os::dns;

/// A lookup without a target, with the name that was looked up.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    #[error("lookup {0}: no such host")]
    NotFound(String),
    #[error("lookup {0}: the records name no target")]
    NoTarget(String),
    /// The lookup has failed, so the name may still have records.
    #[error("lookup {0}: {1}")]
    Failed(String, String),
}

/// The lookups for both schemes have failed.
#[derive(Debug, thiserror::Error)]
#[error("dns lookup errors: {https} and {http}")]
pub struct NoEndpoints {
    pub https: LookupError,
    pub http: LookupError,
}

/// The target of an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Smaller values come first.
    pub priority: u16,
    /// The share of clients that begin with this target, among those with the same priority.
    pub weight: u16,
    /// Without a dot at its end.
    pub host: String,
    pub port: u16,
}

impl Target {
    /// `host:port`
    pub fn authority(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    }

    /// The host with the final dot of its record, so that no resolver applies its search path.
    pub fn absolute_host(&self) -> String {
        match self.host.parse::<IpAddr>() {
            Ok(_) => self.host.clone(),
            Err(_) => format!("{}.", self.host),
        }
    }
}

/// The name of a service's records. `suffix`: the text of `--discovery-srv-name`, or empty.
pub fn record_name(service: &str, suffix: &str, domain: &str) -> String {
    match suffix {
        "" => format!("_{service}._tcp.{domain}"),
        suffix => format!("_{service}-{suffix}._tcp.{domain}"),
    }
}

/// Queries the name servers of `/etc/resolv.conf` for the targets of a name.
pub async fn lookup(name: &str) -> Result<Vec<Target>, LookupError> {
    let found = dns::services(name).await.map_err(|error| match error {
        dns::Error::NotFound => LookupError::NotFound(name.to_owned()),
        dns::Error::Failed(reason) => LookupError::Failed(name.to_owned(), reason),
    })?;
    // The target "." says that the domain has no such service (RFC 2782).
    let offered = found.into_iter().filter(|service| service.target != ".");
    let targets = Vec::from_iter(offered.map(|service| Target {
        priority: service.priority,
        weight: service.weight,
        host: service.target.trim_end_matches('.').to_owned(),
        port: service.port,
    }));
    if targets.is_empty() {
        Err(LookupError::NoTarget(name.to_owned()))
    } else {
        Ok(targets)
    }
}

/// The endpoints of a cluster, as `--discovery-srv` and `--discovery-srv-name` name it, in the order in which a client
/// should try them. Fails if DNS has none.
pub async fn endpoints(domain: &str, suffix: &str) -> Result<Vec<String>, NoEndpoints> {
    let urls = async |scheme: &str, service: &str| {
        let targets = sort_targets(lookup(&record_name(service, suffix, domain)).await?, rand::random);
        let urls = targets.into_iter().map(|target| {
            let host = target.absolute_host();
            format!("{scheme}://{}", Target { host, ..target }.authority())
        });
        Ok(urls.collect::<Vec<_>>())
    };
    match (
        urls("https", "etcd-client-ssl").await,
        urls("http", "etcd-client").await,
    ) {
        (Err(https), Err(http)) => Err(NoEndpoints { https, http }),
        (https, http) => Ok(https.into_iter().chain(http).flatten().collect()),
    }
}

/// Sorts by priority. Among equals, a target comes first as often as its weight says. `random` returns numbers from 0
/// to 1.
fn sort_targets(targets: Vec<Target>, mut random: impl FnMut() -> f64) -> Vec<Target> {
    let mut drawn: Vec<_> = targets
        .into_iter()
        .map(|target| {
            // The smallest of several exponential draws belongs to each target with the probability of its rate.
            let wait = -random().max(f64::MIN_POSITIVE).ln() / f64::from(target.weight).max(0.01);
            (target.priority, wait, target)
        })
        .collect();
    drawn.sort_by(|one, other| (one.0.cmp(&other.0)).then(one.1.total_cmp(&other.1)));
    drawn.into_iter().map(|(_, _, target)| target).collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn priority_goes_before_weight() {
        let target = |host: &str, priority, weight| Target {
            priority,
            weight,
            host: host.to_owned(),
            port: 1,
        };
        let targets = [target("late", 2, 9), target("rare", 1, 1), target("often", 1, 3)];
        let mut random = StdRng::seed_from_u64(7);
        let mut first = 0;
        for _ in 0..1000 {
            let order = sort_targets(targets.to_vec(), || random.random());
            assert_eq!(order[2].host, "late");
            first += u32::from(order[0].host == "often");
        }
        assert!((700..800).contains(&first), "{first} of 1000, and 750 are due");
    }
}
