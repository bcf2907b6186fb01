//! Reads and checks `--initial-cluster`.
//!
//! Only a member without data uses it. The checks, their order and texts are etcd's.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_types::proto::etcdserverpb::Member;
use quorate_types::{ClusterId, MemberId};

use super::addresses::{Addresses, Difference, Resolve};
use quorate_types::Url;
use quorate_types::id_derivation::{cluster_id, member_id};

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    #[error("error setting up initial cluster: {0}")]
    Url(String),
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NotListed(String),
    #[error(
        "--initial-cluster has {missing} but missing from --initial-advertise-peer-urls={advertised} ({difference})"
    )]
    NotAdvertised {
        missing: String,
        advertised: String,
        difference: Difference,
    },
    #[error("--initial-advertise-peer-urls has {missing} but missing from --initial-cluster={expected}")]
    NotInCluster { missing: String, expected: String },
    #[error("failed to resolve {advertised} to match --initial-cluster={expected} ({difference})")]
    Unresolved {
        advertised: String,
        expected: String,
        difference: Difference,
    },
    #[error("initial cluster {0} has duplicate url")]
    DuplicateUrl(String),
}

/// The flags from which the founders follow.
#[derive(Clone, Copy, Debug)]
pub struct Flags<'a> {
    pub name: &'a str,
    pub initial_cluster: &'a str,
    pub initial_cluster_token: &'a str,
    /// Sorted.
    pub initial_advertise_peer_urls: &'a [Url],
}

/// The cluster's id and members, as `/members` reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub cluster: ClusterId,
    /// Voters and learners, by id.
    pub members: Vec<Member>,
}

/// The listed members, with the ids that they have if they found the cluster. Every member with the same settings
/// computes the same ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialCluster {
    pub cluster_id: u64,
    /// The id of this member.
    pub member_id: u64,
    /// All listed members, sorted by id.
    pub members: Vec<FoundingMember>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundingMember {
    pub id: u64,
    pub name: String,
    /// The member's peer URLs, sorted.
    pub peer_urls: Vec<Url>,
}

impl InitialCluster {
    /// The peer URLs of the other members, sorted.
    pub fn other_urls(&self) -> Vec<Url> {
        let others = self.members.iter().filter(|member| member.id != self.member_id);
        let mut urls: Vec<_> = others.flat_map(|member| member.peer_urls.iter().cloned()).collect();
        urls.sort();
        urls
    }

    /// The peer URLs of this member.
    pub fn own_urls(&self) -> impl Iterator<Item = &Url> {
        let own = self.members.iter().filter(|member| member.id == self.member_id);
        own.flat_map(|member| &member.peer_urls)
    }

    /// The members in the form in which members exchange them.
    pub fn membership(&self) -> Membership {
        let member = |founder: &FoundingMember| Member {
            id: founder.id,
            name: founder.name.clone(),
            peer_ur_ls: founder.peer_urls.iter().map(|url| url.raw.clone()).collect(),
            ..Default::default()
        };
        Membership {
            cluster: ClusterId(self.cluster_id),
            members: self.members.iter().map(member).collect(),
        }
    }

    pub fn member_id(&self) -> MemberId {
        MemberId(self.member_id)
    }
}

/// Checks the settings of a founding member. Blocks up to `timeout` while names don't resolve, so call it on a
/// blocking thread.
pub fn found(flags: &Flags<'_>, resolve: Resolve<'_>, timeout: Duration) -> Result<InitialCluster, Error> {
    let (listed, ours) = parse_with_us(flags)?;
    compare_own_urls(flags, &ours, Addresses::new(resolve, timeout))?;
    with_ids(flags, listed)
}

/// Checks the settings of a joining member. Its advertised URLs are not compared, because the cluster already has the
/// URLs that `member add` was given.
pub fn join(flags: &Flags<'_>) -> Result<InitialCluster, Error> {
    let (listed, _) = parse_with_us(flags)?;
    with_ids(flags, listed)
}

/// The peer URLs of each listed member but this one, which may be missing.
pub fn others(flags: &Flags<'_>) -> Result<Vec<Vec<Url>>, Error> {
    let listed = parse(flags.initial_cluster)?;
    let others = listed.into_iter().filter(|(name, _)| *name != flags.name);
    Ok(others.map(|(_, urls)| urls).collect())
}

type Listed = BTreeMap<String, Vec<Url>>;

fn parse_with_us(flags: &Flags<'_>) -> Result<(Listed, Vec<Url>), Error> {
    let listed = parse(flags.initial_cluster)?;
    match listed.get(flags.name).cloned() {
        Some(ours) => Ok((listed, ours)),
        None => Err(Error::NotListed(flags.name.to_owned())),
    }
}

/// Refuses a URL that is listed twice, and computes all ids.
fn with_ids(flags: &Flags<'_>, listed: Listed) -> Result<InitialCluster, Error> {
    let all: Vec<_> = listed.values().flatten().collect();
    if all.iter().collect::<BTreeSet<_>>().len() != all.len() {
        let pairs = listed
            .iter()
            .flat_map(|(name, urls)| pairs(name, urls))
            .collect::<BTreeSet<_>>();
        return Err(Error::DuplicateUrl(pairs.into_iter().collect::<Vec<_>>().join(",")));
    }
    let token = flags.initial_cluster_token;
    let mut members: Vec<_> = listed
        .into_iter()
        .map(|(name, peer_urls)| FoundingMember {
            id: member_id(peer_urls.iter().map(|url| url.raw.as_str()), token),
            name,
            peer_urls,
        })
        .collect();
    members.sort_by_key(|member| member.id);
    let own = members.iter().find(|member| member.name == flags.name);
    let member_id = own
        .map(|member| member.id)
        .ok_or_else(|| Error::NotListed(flags.name.to_owned()))?;
    Ok(InitialCluster {
        cluster_id: cluster_id(members.iter().map(|member| member.id)),
        member_id,
        members,
    })
}

/// Parses `name=url` pairs. A name with several URLs is listed several times.
fn parse(text: &str) -> Result<Listed, Error> {
    let mut texts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for pair in text.split(',').filter(|pair| !pair.is_empty()) {
        let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
        texts.entry(name).or_default().push(url);
    }
    let mut members = BTreeMap::new();
    for (name, urls) in texts {
        let mut parsed = urls
            .into_iter()
            .map(Url::parse)
            .collect::<Result<Vec<_>, _>>()
            .map_err(Error::Url)?;
        parsed.sort();
        members.insert(name.to_owned(), parsed);
    }
    Ok(members)
}

fn pairs<'a>(name: &'a str, urls: &'a [Url]) -> impl Iterator<Item = String> + 'a {
    urls.iter().map(move |url| format!("{name}={url}"))
}

/// Checks that the advertised URLs and those in `--initial-cluster` have the same addresses. Their texts may differ.
fn compare_own_urls(flags: &Flags<'_>, listed: &[Url], addresses: Addresses<'_>) -> Result<(), Error> {
    let advertised = flags.initial_advertise_peer_urls;
    let Err(difference) = addresses.same(advertised, listed) else {
        return Ok(());
    };

    let without = |these: &[Url], those: &[Url]| {
        let missing = these.iter().filter(|url| !those.contains(url));
        missing.map(Url::to_string).collect::<Vec<_>>()
    };
    let advertised_text = advertised.iter().map(Url::to_string).collect::<Vec<_>>().join(",");
    let missing = without(listed, advertised);
    if !missing.is_empty() {
        let missing: Vec<_> = missing.iter().map(|url| format!("{}={url}", flags.name)).collect();
        return Err(Error::NotAdvertised {
            missing: missing.join(","),
            advertised: advertised_text,
            difference,
        });
    }
    let expected = pairs(flags.name, advertised).collect::<Vec<_>>().join(",");
    let missing = without(advertised, listed);
    if !missing.is_empty() {
        return Err(Error::NotInCluster {
            missing: missing.join(","),
            expected,
        });
    }
    Err(Error::Unresolved {
        advertised: advertised_text,
        expected,
        difference,
    })
}
