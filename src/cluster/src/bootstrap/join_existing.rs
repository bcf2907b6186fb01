//! Joins a running cluster: `--initial-cluster-state=existing`, after `member add`.
//!
//! ```text
//! --initial-cluster ─► others' URLs ─► GET /members ─► which of them are we? ─► GET /version ─► join
//!                                       (cluster id, ids, URLs)
//! ```
//!
//! The checks and texts are etcd's. etcd uses the response of the first member that responds. This code uses the first
//! response whose member list matches, because a follower may not have applied a recent `member add` yet.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::Member;
use quorate_types::version::{CLUSTER_VERSION, too_old};
use tracing::warn;

use super::peers::{self, Failure, Membership, Peers, Reply, minor_version};
use quorate_config::{Config, QUORATE_VERSION};
use quorate_datadir::addresses::{Addresses, Resolve};
use quorate_datadir::initial_cluster::{self, FoundingMember, InitialCluster};
use quorate_types::Url;

/// How long other members may take to return the member list. Connecting alone may take five seconds.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(10);
const VERSION_TIMEOUT: Duration = Duration::from_secs(7);

/// The oldest cluster version that etcd joins.
const VERSION_MIN: (u64, u64) = (3, 0);

/// The member list of another member is cut off in messages after this length.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    #[error(transparent)]
    InitialCluster(#[from] initial_cluster::Error),
    #[error("cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs")]
    NoMemberList,
    #[error("error validating peerURLs {membership}: {reason}")]
    Mismatch { membership: String, reason: String },
    /// This member has served before and its data is missing. The other members still count on what it acknowledged.
    #[error("member {0} has already been bootstrapped")]
    AlreadyBootstrapped(MemberId),
    #[error("incompatible with current running cluster ({0})")]
    Incompatible(String),
}

/// This member's entry in a running cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinInfo {
    pub member: MemberId,
    /// All members, including this one.
    pub membership: Membership,
    /// The member that returned the list, and its Quorate version. Members of etcd have none.
    pub by: Url,
    pub quorate: Option<String>,
}

impl JoinInfo {
    /// A member has client URLs only after it has served.
    fn has_served(&self) -> bool {
        let mut members = self.membership.members.iter();
        members.any(|known| known.id == self.member.0 && !known.client_ur_ls.is_empty())
    }
}

/// Finds this member in the cluster and checks that it may join. Blocks.
pub fn join(config: &Config, resolve: Resolve<'_>, peers: &dyn Peers, timeout: Duration) -> Result<JoinInfo, Error> {
    let joined = find_own_member(config, resolve, peers, timeout)?;
    if joined.has_served() {
        return Err(Error::AlreadyBootstrapped(joined.member));
    }
    if joined.quorate.is_none() {
        return Err(Error::Incompatible(format!(
            "{} is a member of etcd, and Quorate {QUORATE_VERSION} forms clusters with Quorate only",
            joined.by
        )));
    }
    check_versions(&initial_cluster::join(&config.founding())?.other_urls(), peers)?;
    Ok(joined)
}

/// Requests the member list from the members in `--initial-cluster`, and finds this member in it.
pub fn find_own_member(
    config: &Config,
    resolve: Resolve<'_>,
    peers: &dyn Peers,
    timeout: Duration,
) -> Result<JoinInfo, Error> {
    let listed = initial_cluster::join(&config.founding())?;
    let addresses = Addresses::new(resolve, timeout);
    let mut refused = BTreeMap::new();
    let mut found = None;
    let mut served = Vec::new();
    for (url, response) in peers.get(&listed.other_urls(), peers::MEMBERS, MEMBERS_TIMEOUT) {
        let (reply, membership) = match response.and_then(read) {
            Ok(read) => read,
            Err(failure) => {
                let reason = failure.with_causes();
                warn!(%url, reason, "member did not return the member list");
                continue;
            }
        };
        match recognise(&listed, &membership, addresses) {
            Ok(_) if reply.is_too_old() => return Err(Error::Incompatible(too_old(url))),
            // If one peer knows that this member has served, another that does not is only behind.
            Ok(member) if served.contains(&member) => {}
            Ok(member) => {
                let matched = found.insert(JoinInfo {
                    member,
                    membership,
                    by: url,
                    quorate: reply.quorate,
                });
                // A peer that has missed a replacement still lists the former member at this URL.
                if !matched.has_served() {
                    break;
                }
                served.push(member);
            }
            Err(reason) => {
                let membership = go_text(&membership);
                refused.insert(url, Error::Mismatch { membership, reason });
            }
        }
    }
    // The caller logs the error that is returned, so it is not logged here.
    let joined = found.ok_or_else(|| refused.pop_first().map_or(Error::NoMemberList, |(_, error)| error));
    for (url, reason) in refused {
        warn!(%url, %reason, "the cluster of this member does not match --initial-cluster");
    }
    joined
}

fn read(reply: Reply) -> Result<(Reply, Membership), Failure> {
    let membership = peers::membership(&reply)?;
    Ok((reply, membership))
}

/// Pairs the members in `--initial-cluster` with those of the cluster, one to one, and returns this member's id there.
fn recognise(listed: &InitialCluster, membership: &Membership, addresses: Addresses<'_>) -> Result<MemberId, String> {
    let existing = &membership.members;
    let local = &listed.members;
    if existing.len() != local.len() {
        return Err(format!(
            "member count is unequal (the cluster has {}, --initial-cluster names {})",
            existing.len(),
            local.len()
        ));
    }
    let urls: Vec<_> = existing.iter().map(peer_urls).collect();
    let mut pairs: Vec<Option<usize>> = vec![None; existing.len()];
    // Pair members with equal URL texts first, because that needs no name to resolve.
    for (urls, pair) in urls.iter().zip(&mut pairs) {
        *pair = local.iter().position(|member| Ok(&member.peer_urls) == urls.as_ref());
    }
    for at in 0..existing.len() {
        if pairs[at].is_some() {
            continue;
        }
        let mut difference = String::new();
        for (index, member) in local.iter().enumerate() {
            let same = match &urls[at] {
                Ok(urls) => addresses
                    .same(urls, &member.peer_urls)
                    .map_err(|error| error.to_string()),
                Err(reason) => Err(reason.clone()),
            };
            match same {
                Ok(()) if pairs.contains(&Some(index)) => difference = format!("{:?} is matched twice", member.name),
                Ok(()) => {
                    pairs[at] = Some(index);
                    break;
                }
                Err(reason) => difference = reason,
            }
        }
        if pairs[at].is_none() {
            let member = &existing[at];
            return Err(format!(
                "PeerURLs: no match found for existing member ({}, [{}]), last resolver error ({difference})",
                MemberId(member.id),
                member.peer_ur_ls.join(" ")
            ));
        }
    }
    let is_ours = |(_, pair): &(&Member, &Option<usize>)| {
        pair.and_then(|index| local.get(index))
            .is_some_and(|member: &FoundingMember| member.id == listed.member_id)
    };
    let ours = existing.iter().zip(&pairs).find(is_ours);
    ours.map(|(member, _)| MemberId(member.id))
        .ok_or_else(|| "no existing member has the PeerURLs of this one".to_owned())
}

fn peer_urls(member: &Member) -> Result<Vec<Url>, String> {
    let parse = |text: &String| Url::parse(text).map_err(|_| format!("failed to parse string to URL: {text:?}"));
    let mut urls = member.peer_ur_ls.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    urls.sort();
    Ok(urls)
}

/// Formats the cluster as etcd prints it.
fn go_text(membership: &Membership) -> String {
    let mut text = format!("{{ClusterID:{} Members:[", membership.cluster);
    for (index, member) in membership.members.iter().enumerate() {
        let gap = if index > 0 { " " } else { "" };
        let _ = write!(
            text,
            "{gap}&{{ID:{} RaftAttributes:{{PeerURLs:[{}] IsLearner:{}}} Attributes:{{Name:{} ClientURLs:[{}]}}}}",
            MemberId(member.id),
            member.peer_ur_ls.join(" "),
            member.is_learner,
            member.name,
            member.client_ur_ls.join(" ")
        );
        if text.len() > MESSAGE_BYTES_MAX {
            text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
            text.push('…');
            return text;
        }
    }
    text.push_str("] RemovedMemberIDs:[]}");
    text
}

/// At least one other member must have a cluster version that this one supports, and none an unsupported version. A
/// member that does not respond may be down, so it is ignored.
fn check_versions(others: &[Url], peers: &dyn Peers) -> Result<(), Error> {
    let max = minor_version(CLUSTER_VERSION).unwrap_or(VERSION_MIN);
    let mut compatible = false;
    for (url, response) in peers.get(others, peers::VERSION, VERSION_TIMEOUT) {
        let versions = match response.and_then(|reply| peers::versions(&reply)) {
            Ok(versions) => versions,
            Err(failure) => {
                let reason = failure.with_causes();
                warn!(%url, reason, "member did not return its version");
                continue;
            }
        };
        let Some(version) = minor_version(&versions.cluster) else {
            warn!(%url, "the cluster of this member has no version yet");
            continue;
        };
        if !(VERSION_MIN..=max).contains(&version) {
            let (major, minor) = version;
            let (low_major, low_minor) = VERSION_MIN;
            return Err(Error::Incompatible(format!(
                "{url} is of cluster version {major}.{minor}, and Quorate {QUORATE_VERSION} joins {low_major}.{low_minor} \
                 to {CLUSTER_VERSION}"
            )));
        }
        compatible = true;
    }
    if !compatible {
        let reason = "no other member returned its cluster version";
        return Err(Error::Incompatible(reason.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
