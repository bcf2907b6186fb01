//! Changes of the cluster's membership, for all APIs. The replicated members table decides about a change when it is
//! applied. This module checks what the table can't know: whether the URLs are valid, which members are connected and
//! can sync, and whether a learner has caught up.
//!
//! A call returns when its change is applied to the table. Raft's voters follow the table later. A promotion and a
//! removal wait for that. An addition can't, because the new member has not started yet.

use crate::member::Member;
use quorate_store::command::{Command, Principal, Reply};
use quorate_store::tables::members::quorum_checks;
use quorate_types::id_derivation;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::quorate as wire;
use quorate_types::{Code, Error, MemberId, Status, Url};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tracing::{info, warn};

/// Returns the new member, and all members. `peer_urls` come from [`stored_urls`].
pub async fn add(
    member: &Arc<Member>,
    principal: &Principal,
    peer_urls: Vec<String>,
    is_learner: bool,
) -> Result<(pb::Member, Vec<pb::Member>), Status> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let id = id_derivation::added_member_id(peer_urls.iter().map(String::as_str), now.as_secs());
    let strict = member.limits.strict_reconfig;
    if strict {
        let known = member.node.members();
        let steady = steady_voters(member);
        if !quorum_checks::is_safe_to_add(&known, &steady) {
            // If too few voters have started, etcd returns that error even if the cluster is unhealthy too. Applying
            // the change would fail with the same error.
            let few = !is_learner && !quorum_checks::may_add_voter(known.iter());
            return Err(unhealthy(few));
        }
    }
    let add = wire::MemberAdd {
        id,
        peer_urls: peer_urls.clone(),
        is_learner,
        max_learners: member.limits.max_learners,
        strict,
    };
    let members = change(member, principal, Command::MemberAdd(add)).await?;
    info!(
        "member-id" = %MemberId(id),
        "peer-urls" = ?peer_urls,
        "is-learner" = is_learner,
        "added a member"
    );
    let added = pb::Member {
        id,
        peer_ur_ls: peer_urls,
        is_learner,
        ..Default::default()
    };
    Ok((added, members))
}

pub async fn remove(member: &Arc<Member>, principal: &Principal, id: u64) -> Result<Vec<pb::Member>, Status> {
    // A caller that retries takes "member not found" for success.
    finish_removal(member, id).await?;
    let strict = member.limits.strict_reconfig;
    if strict {
        let known = member.node.members();
        let now = member.node.connected(Duration::ZERO);
        let hanging = member.node.with_hanging_log();
        let steady = steady_voters(member);
        if !hanging.contains(&id) && !quorum_checks::is_safe_to_remove(&known, id, member.id.0, &now, &steady) {
            return Err(unhealthy(!quorum_checks::may_remove(known.iter(), id)));
        }
    }
    let remove = Command::MemberRemove(wire::MemberRemove { id, strict });
    let members = change(member, principal, remove).await?;
    info!("member-id" = %MemberId(id), "removed a member");
    finish_removal(member, id).await?;
    Ok(members)
}

/// If `id` is removed from the table, waits until the others can commit without it. The operator may stop and wipe it as
/// soon as the removal has succeeded.
pub async fn finish_removal(member: &Member, id: u64) -> Result<(), Status> {
    if !member.store.is_removed(MemberId(id)) || member.node.wait_removed(id, member.limits.request_timeout).await {
        return Ok(());
    }
    warn!("member-id" = %MemberId(id), "the removed member still counts for the quorum; keep it running until it exits");
    Err(Error::Timeout.into())
}

/// The members that a quorum can rely on.
fn steady_voters(member: &Member) -> BTreeSet<u64> {
    let hanging = member.node.with_hanging_log();
    let mut steady = member.node.connected(quorum_checks::STABLE_CONNECTION_TIME);
    steady.retain(|id| member.node.has_vote(*id) && !hanging.contains(id));
    steady
}

pub async fn update(
    member: &Arc<Member>,
    principal: &Principal,
    id: u64,
    peer_urls: Vec<String>,
) -> Result<Vec<pb::Member>, Status> {
    let update = wire::MemberUpdate {
        id,
        peer_urls: peer_urls.clone(),
    };
    let members = change(member, principal, Command::MemberUpdate(update)).await?;
    info!("member-id" = %MemberId(id), "peer-urls" = ?peer_urls, "updated a member");
    Ok(members)
}

pub async fn promote(member: &Arc<Member>, principal: &Principal, id: u64) -> Result<Vec<pb::Member>, Status> {
    let promoted = try_promote(member, principal, id).await;
    member.counts.promoted(promoted.as_ref().map(drop));
    let members = promoted?;
    info!("member-id" = %MemberId(id), "promoted a learner");
    Ok(members)
}

async fn try_promote(member: &Arc<Member>, principal: &Principal, id: u64) -> Result<Vec<pb::Member>, Status> {
    // Read the current table first. In an outdated one the learner may be missing, and then the check below would be
    // skipped.
    member.linearize().await?;
    let is_learner = |listed: &pb::Member| listed.id == id && listed.is_learner;
    let learner = member.node.members().into_iter().find(is_learner);
    if let Some(learner) = &learner {
        let hangs = member.node.with_hanging_log().contains(&id);
        if hangs || !quorum_checks::is_started(learner) || !member.is_in_sync(id).await? {
            return Err(Error::MemberLearnerNotReady.into());
        }
    }
    let strict = member.limits.strict_reconfig;
    let promote = Command::MemberPromote(wire::MemberPromote { id, strict });
    match change(member, principal, promote).await {
        Ok(_) => {}
        // The table had it as a voter already, for example after a promotion that timed out.
        Err(error) if learner.is_some() && error.is(Error::MemberNotLearner) => {}
        Err(error) => return Err(error),
    }
    match tokio::time::timeout(member.limits.request_timeout, member.node.wait_for_vote(id)).await {
        Ok(true) => Ok(member.node.members()),
        Ok(false) => Err(Error::Stopped.into()),
        Err(_) => Err(Error::Timeout.into()),
    }
}

async fn change(member: &Arc<Member>, principal: &Principal, command: Command) -> Result<Vec<pb::Member>, Status> {
    match member.propose(principal, &command).await?.result? {
        Reply::Members(members) => Ok(member.node.with_true_roles(members)),
        _ => Err(Status::new(Code::Internal, "the reply does not match the command")),
    }
}

fn unhealthy(few: bool) -> Status {
    if few {
        Error::MemberNotEnoughStarted.into()
    } else {
        Error::UnhealthyCluster.into()
    }
}

/// Checks that there is at least one URL, and returns the stored form: trimmed, with the scheme in lower case, and
/// sorted.
pub fn stored_urls(given: &[String]) -> Result<Vec<String>, Status> {
    let parse = |url: &String| Url::parse(url).map(|url| url.raw);
    let urls: Result<Vec<_>, _> = given.iter().map(parse).collect();
    let mut urls = urls.ok().filter(|urls| !urls.is_empty()).ok_or(Error::MemberBadUrls)?;
    urls.sort();
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_a_new_member_are_checked_as_etcd_checks_them() {
        let urls = |given: &[&str]| {
            let given: Vec<_> = given.iter().map(|url| (*url).to_owned()).collect();
            stored_urls(&given).map_err(|status| status.message)
        };
        let refused = Err("etcdserver: given member URLs are invalid".into());
        assert_eq!(
            urls(&[" http://b:2 ", "HTTPS://a:1"]).unwrap(),
            ["http://b:2", "https://a:1"]
        );
        assert_eq!(urls(&["unix://a.sock"]).unwrap(), ["unix://a.sock"]);
        for bad in [
            &[][..],
            &[""],
            &["a:1"],
            &["127.0.0.1:2380"],
            &["http://a"],
            &["http://a:1/"],
            &["http://a:1/path"],
            &["ftp://a:1"],
            &["http://a:1", "nonsense"],
            &["http://a:1,http://b:1"],
        ] {
            assert_eq!(urls(bad), refused, "{bad:?}");
        }
    }
}
