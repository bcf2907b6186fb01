//! Checks, before this member founds a cluster, that the cluster is not running already.
//!
//! A founder that lost its disk would otherwise found the cluster again, without the votes and writes that the others
//! count on. Other members that are founding the cluster now either say so or do not answer yet. Neither is an error.

use std::time::{Duration, Instant};

use quorate_types::{ClusterId, MemberId};
use tracing::{info, warn};

use super::peers::{self, Membership, Peers};
use quorate_datadir::initial_cluster::InitialCluster;
use quorate_types::Url;

/// Short, because members that start at the same time do not answer each other yet.
const PATIENCE: Duration = Duration::from_secs(1);

/// Pause between two questions to members of another cluster.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    #[error("member {0} has already been bootstrapped")]
    AlreadyBootstrapped(MemberId),
    #[error(
        "member {member} was removed from cluster {cluster}, according to {url}: add it again, and start it with \
         --initial-cluster-state=existing"
    )]
    Removed {
        member: MemberId,
        cluster: ClusterId,
        url: Url,
    },
    #[error(
        "{url} is a member of cluster {theirs}, but these settings create cluster {ours}: --initial-cluster and \
         --initial-cluster-token must be the same on all founding members"
    )]
    OtherCluster {
        url: Url,
        theirs: ClusterId,
        ours: ClusterId,
        /// Their member at this member's URL has served. So they are being replaced by a new cluster.
        is_replaced: bool,
    },
}

/// [`check`], which waits up to `patience` for members of another cluster to end. They do if a cluster is replaced by a
/// new one at the same URLs, member by member.
pub(super) fn wait_for_others(founding: &InitialCluster, peers: &dyn Peers, patience: Duration) -> Result<(), Error> {
    let begun = Instant::now();
    let mut is_told = false;
    loop {
        match check(founding, peers) {
            Err(error @ Error::OtherCluster { is_replaced: true, .. }) if begun.elapsed() < patience => {
                if !std::mem::replace(&mut is_told, true) {
                    warn!(%error, ?patience, "another cluster uses the URLs of this one; waiting for its members to end");
                }
                std::thread::sleep(PAUSE);
            }
            checked => return checked,
        }
    }
}

/// Asks all other founding members at once. If one says that this member has served before, that error is returned;
/// otherwise the error of the first URL.
pub(super) fn check(founding: &InitialCluster, peers: &dyn Peers) -> Result<(), Error> {
    let mut refused = Vec::new();
    for (url, answer) in peers.get(&founding.other_urls(), peers::MEMBERS, PATIENCE) {
        let told = match answer.and_then(|reply| peers::membership(&reply)) {
            Ok(told) => told,
            Err(failure) => {
                let reason = failure.whole();
                info!(%url, reason, "founding member did not return the member list");
                continue;
            }
        };
        match judge(founding, &url, &told) {
            Ok(()) => info!(%url, "founding member is starting the same cluster"),
            Err(error @ Error::AlreadyBootstrapped(_)) => return Err(error),
            Err(error) => refused.push((url, error)),
        }
    }
    refused.sort_by(|(one, _), (other, _)| one.cmp(other));
    refused.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
}

fn judge(founding: &InitialCluster, url: &Url, told: &Membership) -> Result<(), Error> {
    let (member, ours) = (founding.member_id(), ClusterId(founding.cluster_id));
    match told.members.iter().find(|known| known.id == member.0) {
        // A member has client URLs only after it has served.
        Some(known) if !known.client_ur_ls.is_empty() => Err(Error::AlreadyBootstrapped(member)),
        _ if told.cluster != ours => Err(Error::OtherCluster {
            url: url.clone(),
            theirs: told.cluster,
            ours,
            is_replaced: told.members.iter().any(|theirs| {
                let mut urls = theirs.peer_ur_ls.iter();
                !theirs.client_ur_ls.is_empty() && urls.any(|url| founding.own_urls().any(|own| own.raw == *url))
            }),
        }),
        Some(_) => Ok(()),
        // Every founder was in the first member list, so one that is missing has been removed.
        None => Err(Error::Removed {
            member,
            cluster: ours,
            url: url.clone(),
        }),
    }
}

#[cfg(test)]
mod tests;
