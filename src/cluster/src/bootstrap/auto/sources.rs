//! Finds the founders, and the peers that a member without data queries.

use std::collections::BTreeSet;

use quorate_raft::founding;
use quorate_types::Url;

use super::super::discovery::{self, Entry, RequestError};
use super::super::founders;
use super::super::srv;
use super::super::{Error, Sources};
use quorate_config::{Config, Discovery};
use quorate_datadir::initial_cluster::{self, InitialCluster};

/// Another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// Its first URL.
    pub name: String,
    /// Its id, if it is a founder.
    pub founder: Option<u64>,
    pub urls: Vec<Url>,
}

#[derive(Clone, Debug, Default)]
pub struct Candidates {
    pub contacts: Vec<Contact>,
    /// The fixed list of founders, if this member is one of them.
    pub founders: Option<InitialCluster>,
    /// The founders in the form of `--initial-cluster`.
    pub members: String,
    /// The settings from which the list came, in short.
    pub source: String,
    /// Why there is no list.
    pub missing: Option<String>,
}

pub struct PeerFinder<'a> {
    config: &'a Config,
    sources: Sources<'a>,
    /// A list that can't change any more.
    fixed: Option<Candidates>,
    /// The warnings about SRV records that are logged already.
    warned: BTreeSet<String>,
}

impl<'a> PeerFinder<'a> {
    /// Refuses an invalid `--initial-cluster`.
    pub fn new(config: &'a Config, sources: &Sources<'a>) -> Result<Self, Error> {
        let fixed = match config.discovery {
            Discovery::None => Some(listed(config, sources)?),
            _ => None,
        };
        Ok(Self {
            config,
            sources: *sources,
            fixed,
            warned: BTreeSet::new(),
        })
    }

    /// For a member that has data, and so founds nothing. Settings that it can't use don't matter then.
    pub fn without_founding(config: &'a Config, sources: &Sources<'a>) -> Self {
        let fixed = matches!(config.discovery, Discovery::None).then(|| unlisted(config).unwrap_or_default());
        Self {
            config,
            sources: *sources,
            fixed,
            warned: BTreeSet::new(),
        }
    }

    /// `may_found`: this member may become a founder, if the list is not complete yet.
    pub fn find(&mut self, may_found: bool) -> Candidates {
        if let Some(fixed) = &self.fixed {
            return fixed.clone();
        }
        let found = match &self.config.discovery {
            Discovery::Srv(srv) => self.in_dns(srv),
            Discovery::Url { url, .. } => self.at_service(url, may_found),
            Discovery::Keys(keys) => self.at_service(&keys.token.0, may_found),
            Discovery::None => Ok(Candidates::default()),
        };
        found.unwrap_or_else(|reason| Candidates {
            missing: Some(reason),
            ..Candidates::default()
        })
    }

    /// DNS names the members to query. They are the founders only if there are as many as the settings say.
    fn in_dns(&mut self, srv: &quorate_config::Srv) -> Result<Candidates, String> {
        let Sources { lookup, resolve, .. } = self.sources;
        let response = srv::query(self.config, srv, lookup, resolve).map_err(|error| error.to_string())?;
        let members = response.members.join(",");
        let settings = Config {
            initial_cluster: members.clone(),
            ..self.config.clone()
        };
        let named = response.members.len();
        // A target without an address is not among the members, so the others would found another cluster.
        let is_complete = response.is_listed && response.unresolved.is_empty();
        let size = self.config.initial_cluster_size;
        for warning in &response.warnings {
            if self.warned.insert(warning.clone()) {
                srv::warn_of(warning);
            }
        }
        let candidates = if is_complete && size.is_some_and(|size| founding::is_complete_list(named, size)) {
            listed(&settings, &self.sources)
        } else {
            unlisted(&settings)
        };
        let mut candidates = candidates.map_err(|error| error.to_string())?;
        if candidates.founders.is_none() {
            let names = if members.is_empty() {
                "no member".to_owned()
            } else {
                members
            };
            let expected = size.map_or_else(String::new, |size| {
                format!(", and --initial-cluster-size is {size}, this member included")
            });
            let reasons = response
                .reasons
                .iter()
                .chain(&response.unresolved)
                .map(|reason| format!("; {reason}"));
            candidates.missing = Some(format!("DNS names {names}{expected}{}", reasons.collect::<String>()));
        } else {
            let own = candidates.founders.as_ref().map_or(0, |founders| founders.member_id);
            candidates.source = format!("dns {} {} {own:x}", srv.domain, srv.service_name);
        }
        Ok(candidates)
    }

    /// The first entries at a discovery service are the founders. They don't change any more once they are complete.
    fn at_service(&mut self, token: &str, may_found: bool) -> Result<Candidates, String> {
        let (settings, ours) = founders::entry(self.config, token, &self.sources).map_err(|error| error.to_string())?;
        let failed = |failed| match failed {
            RequestError::Retry(reason) => format!("the discovery service can't be asked: {reason}"),
            RequestError::Refused(error) => error.to_string(),
        };
        let service = (self.sources.discovery)(&self.config.discovery).map_err(|error| error.to_string())?;
        let found = query_founders(&*service, &ours, may_found).map_err(failed)?;
        let Some((members, is_founder)) = found else {
            return Err(format!(
                "members are missing at the discovery service, {}",
                service.location()
            ));
        };
        let settings = Config {
            initial_cluster: members,
            ..settings
        };
        let candidates = if is_founder {
            listed(&settings, &self.sources)
        } else {
            unlisted(&settings)
        };
        let mut candidates = candidates.map_err(|error| error.to_string())?;
        candidates.source = format!("token {}", ours.id);
        self.fixed = Some(candidates.clone());
        Ok(candidates)
    }
}

/// The founders in the form of `--initial-cluster`, and whether this member is one of them. `None` while some are
/// missing.
fn query_founders(
    service: &dyn discovery::Service,
    ours: &Entry,
    may_found: bool,
) -> Result<Option<(String, bool)>, RequestError> {
    let founders = discovery::founders(service)?;
    let id = ours.id.to_string();
    let is_founder = founders.iter().flatten().any(|entry| entry.id == id);
    match founders {
        Some(founders) if !is_founder || !may_found => {
            let values: Vec<_> = founders.into_iter().map(|entry| entry.value).collect();
            Ok(Some((values.join(","), is_founder)))
        }
        None if !may_found => Ok(None),
        _ => Ok(discovery::attempt(service, ours)?.map(|members| (members, true))),
    }
}

/// `--initial-cluster` as the list of founders. A member that is not in it can only join.
fn listed(config: &Config, sources: &Sources<'_>) -> Result<Candidates, Error> {
    let founders = match initial_cluster::found(&config.founding(), sources.resolve, sources.resolve_timeout) {
        Ok(founders) => founders,
        Err(initial_cluster::Error::NotListed(_)) => return unlisted(config),
        Err(error) => return Err(error.into()),
    };
    let contacts = founders.members.iter().filter(|member| member.id != founders.member_id);
    let contacts = contacts.map(|member| contact(Some(member.id), member.peer_urls.clone()));
    Ok(Candidates {
        contacts: contacts.collect(),
        members: config.initial_cluster.clone(),
        source: format!("list {:x}", founders.cluster_id),
        founders: Some(founders),
        missing: None,
    })
}

/// The members in `--initial-cluster` that this one may query, if it is not a founder.
fn unlisted(config: &Config) -> Result<Candidates, Error> {
    let others = initial_cluster::others(&config.founding())?;
    Ok(Candidates {
        contacts: others.into_iter().map(|urls| contact(None, urls)).collect(),
        ..Candidates::default()
    })
}

pub fn contact(founder: Option<u64>, urls: Vec<Url>) -> Contact {
    Contact {
        name: urls.first().map(Url::to_string).unwrap_or_default(),
        founder,
        urls,
    }
}
