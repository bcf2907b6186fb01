//! Checks, before this member founds a cluster, that the cluster is not running already.
//!
//! A founder that lost its disk would otherwise found the cluster again, without the votes and writes that the others
//! count on. Other members that are founding the cluster now either say so or do not respond yet. Neither is an error.

use std::time::{Duration, Instant};

use quorate_types::{ClusterId, MemberId};
use tracing::{info, warn};

use super::peers::{self, Membership, Peers};
use quorate_datadir::initial_cluster::InitialCluster;
use quorate_types::Url;

/// Short, because members that start at the same time do not respond to each other yet.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause between two requests to members of another cluster.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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

/// [`check`], which waits up to `timeout` for members of another cluster to exit. They do if a cluster is replaced by a
/// new one at the same URLs, member by member.
pub(super) fn wait_for_others(founding: &InitialCluster, peers: &dyn Peers, timeout: Duration) -> Result<(), Error> {
    let begun = Instant::now();
    let mut is_logged = false;
    loop {
        match check(founding, peers) {
            Err(error @ Error::OtherCluster { is_replaced: true, .. }) if begun.elapsed() < timeout => {
                if !std::mem::replace(&mut is_logged, true) {
                    warn!(%error, patience = ?timeout, "another cluster uses the URLs of this one; waiting for its members to exit");
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            checked => return checked,
        }
    }
}

/// Queries all other founding members at once. If one says that this member has served before, that error is returned;
/// otherwise the error of the first URL.
pub(super) fn check(founding: &InitialCluster, peers: &dyn Peers) -> Result<(), Error> {
    let mut refused = Vec::new();
    for (url, response) in peers.get(&founding.other_urls(), peers::MEMBERS, REQUEST_TIMEOUT) {
        let membership = match response.and_then(|reply| peers::membership(&reply)) {
            Ok(membership) => membership,
            Err(failure) => {
                let reason = failure.with_causes();
                info!(%url, reason, "founding member did not return the member list");
                continue;
            }
        };
        match check_membership(founding, &url, &membership) {
            Ok(()) => info!(%url, "founding member is starting the same cluster"),
            Err(error @ Error::AlreadyBootstrapped(_)) => return Err(error),
            Err(error) => refused.push((url, error)),
        }
    }
    refused.sort_by(|(one, _), (other, _)| one.cmp(other));
    refused.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
}

fn check_membership(founding: &InitialCluster, url: &Url, membership: &Membership) -> Result<(), Error> {
    let member = founding.member_id();
    let ours = ClusterId(founding.cluster_id);
    match membership.members.iter().find(|known| known.id == member.0) {
        // A member has client URLs only after it has served.
        Some(known) if !known.client_ur_ls.is_empty() => Err(Error::AlreadyBootstrapped(member)),
        _ if membership.cluster != ours => Err(Error::OtherCluster {
            url: url.clone(),
            theirs: membership.cluster,
            ours,
            is_replaced: membership.members.iter().any(|theirs| {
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
