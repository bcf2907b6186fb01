//! Whom a member without data asks, and who the founders are.

use std::collections::BTreeSet;

use quorate_raft::founding;
use quorate_types::Url;

use super::super::discovery::{self, Entry, Failed};
use super::super::founders;
use super::super::srv;
use super::super::{Error, Sources};
use crate::config::{Config, Discovery};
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
pub struct Sought {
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

pub struct Seeker<'a> {
    config: &'a Config,
    sources: Sources<'a>,
    /// A list that can't change any more.
    fixed: Option<Sought>,
    /// The warnings about SRV records that are logged already.
    warned: BTreeSet<String>,
}

impl<'a> Seeker<'a> {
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
    pub fn only_asks(config: &'a Config, sources: &Sources<'a>) -> Self {
        let fixed = matches!(config.discovery, Discovery::None).then(|| Sought {
            contacts: others(config).unwrap_or_default(),
            ..Sought::default()
        });
        Self {
            config,
            sources: *sources,
            fixed,
            warned: BTreeSet::new(),
        }
    }

    /// `may_found`: this member may become a founder, if the list is not complete yet.
    pub fn seek(&mut self, may_found: bool) -> Sought {
        if let Some(fixed) = &self.fixed {
            return fixed.clone();
        }
        let found = match &self.config.discovery {
            Discovery::Srv(srv) => self.in_dns(srv),
            Discovery::Url { url, .. } => self.at_service(url, may_found),
            Discovery::Keys(keys) => self.at_service(&keys.token.0, may_found),
            Discovery::None => Ok(Sought::default()),
        };
        found.unwrap_or_else(|reason| Sought {
            missing: Some(reason),
            ..Sought::default()
        })
    }

    /// DNS names the members to ask. They are the founders only if there are as many as the settings say.
    fn in_dns(&mut self, srv: &crate::config::Srv) -> Result<Sought, String> {
        let Sources { lookup, resolve, .. } = self.sources;
        let answer = srv::query(self.config, srv, lookup, resolve).map_err(|error| error.to_string())?;
        let members = answer.members.join(",");
        let settings = Config {
            initial_cluster: members.clone(),
            ..self.config.clone()
        };
        let named = answer.members.len();
        // A target without an address is not among the members, so the others would found another cluster.
        let is_complete = answer.is_listed && answer.unresolved.is_empty();
        let size = self.config.initial_cluster_size;
        for warning in &answer.warnings {
            if self.warned.insert(warning.clone()) {
                srv::warn_of(warning);
            }
        }
        let mut sought = match is_complete && size.is_some_and(|size| founding::is_whole(named, size)) {
            true => listed(&settings, &self.sources).map_err(|error| error.to_string())?,
            false => Sought {
                contacts: others(&settings).map_err(|error| error.to_string())?,
                ..Sought::default()
            },
        };
        if sought.founders.is_none() {
            let names = match members.is_empty() {
                true => "no member".to_owned(),
                false => members,
            };
            let wanted = size.map_or_else(String::new, |size| {
                format!(", and --initial-cluster-size is {size}, this member included")
            });
            let reasons = answer
                .reasons
                .iter()
                .chain(&answer.unresolved)
                .map(|reason| format!("; {reason}"));
            sought.missing = Some(format!("DNS names {names}{wanted}{}", reasons.collect::<String>()));
        } else {
            let own = sought.founders.as_ref().map_or(0, |founders| founders.member_id);
            sought.source = format!("dns {} {} {own:x}", srv.domain, srv.service_name);
        }
        Ok(sought)
    }

    /// The first entries at a discovery service are the founders. They don't change any more once they are complete.
    fn at_service(&mut self, token: &str, may_found: bool) -> Result<Sought, String> {
        let (settings, ours) = founders::entry(self.config, token, &self.sources).map_err(|error| error.to_string())?;
        let failed = |failed| match failed {
            Failed::Retry(reason) => format!("the discovery service can't be asked: {reason}"),
            Failed::Refused(error) => error.to_string(),
        };
        let service = (self.sources.discovery)(&self.config.discovery).map_err(|error| error.to_string())?;
        let found = look(&*service, &ours, may_found).map_err(failed)?;
        let Some((members, is_founder)) = found else {
            return Err(format!(
                "members are missing at the discovery service, {}",
                service.place()
            ));
        };
        let settings = Config {
            initial_cluster: members,
            ..settings
        };
        let sought = match is_founder {
            true => listed(&settings, &self.sources),
            false => others(&settings).map(|contacts| Sought {
                contacts,
                ..Sought::default()
            }),
        };
        let mut sought = sought.map_err(|error| error.to_string())?;
        sought.source = format!("token {}", ours.id);
        self.fixed = Some(sought.clone());
        Ok(sought)
    }
}

/// The founders in the form of `--initial-cluster`, and whether this member is one of them. `None` while some are missing.
fn look(service: &dyn discovery::Service, ours: &Entry, may_found: bool) -> Result<Option<(String, bool)>, Failed> {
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
fn listed(config: &Config, sources: &Sources<'_>) -> Result<Sought, Error> {
    let founders = match initial_cluster::found(&config.founding(), sources.resolve, sources.patience) {
        Ok(founders) => founders,
        Err(initial_cluster::Error::NotListed(_)) => {
            return Ok(Sought {
                contacts: others(config)?,
                ..Sought::default()
            });
        }
        Err(error) => return Err(error.into()),
    };
    let contacts = founders.members.iter().filter(|member| member.id != founders.member_id);
    let contacts = contacts.map(|member| contact(Some(member.id), member.peer_urls.clone()));
    Ok(Sought {
        contacts: contacts.collect(),
        members: config.initial_cluster.clone(),
        source: format!("list {:x}", founders.cluster_id),
        founders: Some(founders),
        missing: None,
    })
}

/// The members in `--initial-cluster` that this one may ask, if it is not a founder.
fn others(config: &Config) -> Result<Vec<Contact>, Error> {
    let others = initial_cluster::others(&config.founding())?;
    Ok(others.into_iter().map(|urls| contact(None, urls)).collect())
}

pub fn contact(founder: Option<u64>, urls: Vec<Url>) -> Contact {
    Contact {
        name: urls.first().map(Url::to_string).unwrap_or_default(),
        founder,
        urls,
    }
}
