//! The leader compares the members' data from time to time, and raises the CORRUPT alarm for those that differ. The log
//! texts are etcd's.
//!
//! Two kinds of rounds: over all data (`--corrupt-check-time`), which every member has to read for it, and over the
//! hashes that compactions have computed anyway (`--compact-hash-check-time`).

use super::majority::{Verdict, compare_hashes};
use super::{Comparison, Digest, compare, is_comparable, is_raised, lacks_revision, others};
use crate::member::Member;
use futures_util::future::join_all;
use quorate_store::HashKv;
use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::AlarmType;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

/// The id in an alarm that concerns the whole cluster, because no majority agrees.
const WHOLE_CLUSTER: u64 = 0;

/// Runs until the future is dropped. `None`: no such rounds.
pub async fn run(member: Arc<Member>, of_all_data: Option<Duration>, of_compactions: Option<Duration>) {
    tokio::join!(
        rounds_of_all_data(&member, of_all_data),
        rounds_of_compactions(&member, of_compactions)
    );
}

async fn rounds_of_all_data(member: &Arc<Member>, every: Option<Duration>) {
    let Some(every) = every else { return };
    loop {
        sleep(every).await;
        if leads(member)
            && let Err(error) = compare_all_data(member).await
        {
            warn!(error = format!("{error:#}"), "failed to check hash kv");
        }
    }
}

async fn rounds_of_compactions(member: &Arc<Member>, every: Option<Duration>) {
    let Some(every) = every else { return };
    let mut checked = 0;
    loop {
        sleep(every).await;
        if leads(member) {
            compare_compactions(member, &mut checked).await;
        }
    }
}

/// A quarantined leader compares nothing, because it would raise the alarm again that has to be disarmed for its repair.
fn leads(member: &Member) -> bool {
    member.node.leader() == Some(member.id.0) && member.store.members().len() > 1 && !member.node.is_quarantined()
}

async fn compare_all_data(member: &Arc<Member>) -> anyhow::Result<()> {
    let Comparison {
        own,
        verdict,
        peers_checked,
    } = compare(member).await?;
    if verdict != Verdict::Same {
        warn!(
            revision = own.kv.at.0,
            compact_revision = own.kv.compacted,
            ?verdict,
            "found hash mismatch"
        );
    }
    raise(member, &verdict).await;
    info!(
        "number-of-peers-checked" = peers_checked,
        "finished peer corruption check"
    );
    Ok(())
}

/// Compares the newest compaction whose hash all members have. `checked`: the newest revision of an earlier round.
async fn compare_compactions(member: &Arc<Member>, checked: &mut i64) {
    let unchecked = |hash: &HashKv| hash.at.0 > *checked;
    let hashes: Vec<_> = member.store.compaction_hashes().into_iter().filter(unchecked).collect();
    if hashes.is_empty() {
        return;
    }
    info!(
        "local-member-id" = %member.id,
        timeout = ?member.limits.request_timeout,
        "starting compact hash check"
    );
    let last_entry = member.handshake.last_entry().index;
    let mut tried = 0;
    for own in hashes {
        tried += 1;
        let others = others(member);
        let requests = others.iter().map(|id| async {
            let request = member.node.compaction_hash_of(*id, own.at.0);
            let response = timeout(member.limits.request_timeout, request).await;
            let response = response.ok()?.ok()?;
            if lacks_revision(&response, last_entry) {
                return Some((*id, Digest::OtherRevisions));
            }
            is_comparable(&own, &response).then_some((*id, Digest::Hash(response.hash)))
        });
        let peer_hashes: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        let is_complete = peer_hashes.len() == others.len();
        let verdict = compare_hashes(
            others.len() + 1,
            peer_hashes.into_iter().chain([(member.id.0, Digest::Hash(own.hash))]),
        );
        if verdict != Verdict::Same {
            error!(
                revision = own.at.0,
                compact_revision = own.compacted,
                ?verdict,
                "Detected compaction hash mismatch"
            );
            raise(member, &verdict).await;
            break;
        }
        // A member that is still compacting, or does not respond, may have the hash of an earlier compaction.
        if is_complete {
            *checked = own.at.0;
            info!(revision = own.at.0, "successfully checked hash on whole cluster");
            break;
        }
    }
    info!("number-of-hashes-checked" = tried, "finished compaction hash check");
}

async fn raise(member: &Arc<Member>, verdict: &Verdict) {
    let named = match verdict {
        Verdict::Same => return,
        Verdict::Differ(members) => members.clone(),
        Verdict::Unclear => vec![WHOLE_CLUSTER],
    };
    for id in named {
        if is_raised(&member.store.alarms(), id) {
            continue;
        }
        error!("member-id" = %MemberId(id), "data differ from the other members'; raising the CORRUPT alarm");
        if let Err(error) = member.set_alarm(id, AlarmType::Corrupt, true).await {
            warn!(error = %error.message, "could not raise the CORRUPT alarm");
        }
    }
}
