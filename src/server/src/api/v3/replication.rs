//! The service `quorate.Replication`: sends this cluster's change stream, and applies that of another cluster.

use super::{decode, decode_command, reply};
use crate::member::{Member, refused};
use crate::{access, fence, hanging_disks, standby};
use bytes::Bytes;
use prost::Message;
use quorate_edge::rpc::{Caller, Method, Outgoing, Reply};
use quorate_raft::node::bump_command;
use quorate_store::command::{Command, Principal};
use quorate_store::{FEED_PART_BYTES, Feed, FeedStart};
use quorate_types::error::transport;
use quorate_types::proto::quorate::replicate::Step;
use quorate_types::proto::quorate::{
    ChangesPart, FollowRequest, Replicate, ReplicationStatus, ReplicationStatusRequest, StandbySource,
};
use quorate_types::{Code, Error, Status};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

/// The time between two checkpoints while the store changes. A restore to a time is this precise.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two checkpoints of an idle store. They tell the client that it has missed nothing.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Memory that a stream takes besides its journal: the parts that are being read, waiting and being sent.
const HELD_BYTES: usize = 4 * FEED_PART_BYTES;

pub async fn status(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let _: ReplicationStatusRequest = decode(member, caller, Method::ReplicationStatus, message)?;
    member.linearize().await?;
    reply(&status_of(member))
}

fn status_of(member: &Member) -> ReplicationStatus {
    let store = &member.store;
    let revision = store.revision().0;
    let (is_v2_empty, v2_index) = store.v2(|keys| (keys.is_empty(), keys.index()));
    ReplicationStatus {
        cluster_id: member.cluster.0,
        lineage: lineage(member),
        revision,
        compacted: store.compacted().max(0),
        is_v3_empty: revision == 1 && !store.has_leases(),
        is_v2_empty,
        v2_index,
        standby: store.standby(),
        request_bytes_max: member.limits.request_bytes as u64,
        // Release 0.5.0 of `quoratectl` reads these.
        can_replicate: true,
        has_older_member: false,
        can_record: true,
        accepts_certificates: Some(member.users.goes_by_common_names()),
    }
}

fn lineage(member: &Member) -> u64 {
    member.handshake.lineage.get().unwrap_or_default().0
}

pub async fn replicate(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let (request, principal): (Replicate, _) = decode_command(member, caller, Method::ReplicationReplicate, message)?;
    match &request.step {
        // No member could decode such a command from the log.
        None => return Err(Error::InvalidChanges.into()),
        Some(Step::Part(part)) => {
            member.check_size(request.encoded_len(), &principal)?;
            check_room(member, part).await?;
        }
        Some(Step::Promote(promote)) if promote.may_lose_writes => {
            member.linearize().await?;
            let standby = member.store.standby().filter(|standby| !standby.is_promoted);
            if let Some(source) = standby.and_then(|standby| standby.source) {
                promote_and_jump(member, &principal, request, source).await?;
                return reply(&status_of(member));
            }
        }
        Some(_) => {}
    }
    let command = Command::Replicate(request);
    member.propose(&principal, &command).await?.result?;
    reply(&status_of(member))
}

/// The source's clients may have seen later revisions than the standby has, so the promotion begins a new history.
async fn promote_and_jump(
    member: &Member,
    principal: &Principal,
    request: Replicate,
    source: StandbySource,
) -> Result<(), Status> {
    let node = &member.node;
    let number = node.next_number(now_ms());
    let bump = bump_command(number, source.has_v3, source.has_v2);
    let promoted = async {
        node.raise_term(number).await?;
        let audited = member
            .activity
            .audit()
            .map(|audit| audit.proposal(&bump, &member.store));
        let result = node.jump(principal, Some(Command::Replicate(request)), &bump).await;
        if let Some(audited) = audited {
            audited.end(&result);
        }
        result
    };
    let promoted = timeout(member.limits.request_timeout, promoted).await;
    promoted.map_err(|_| Error::Timeout)?.map_err(refused)?.result?;
    Ok(())
}

/// A standby can't compact by itself, and a refusal would end the replication. So only its live data must fit the quota. It may
/// take a little over twice as much with old revisions, deletions, or its old values until a newer base is complete. Beyond that
/// it raises no alarm, because the alarm would also refuse the parts with which a promotion takes the base back.
async fn check_room(member: &Arc<Member>, part: &ChangesPart) -> Result<(), Status> {
    let cost = part.data.len() as u64;
    let store = &member.store;
    let has_old_values = standby::following(store).is_some_and(|standby| standby.revision > 0);
    let live_bytes = || store.quota_used_bytes().saturating_sub(store.history_size().file_bytes);
    if !has_old_values || !part.is_base && member.limits.quota_bytes.is_some_and(|quota| live_bytes() >= quota) {
        return member.check_quota(cost).await;
    }
    member.wait_for_disk_space().await?;
    let quota = member.limits.quota_bytes.filter(|_| part.growth_bytes > 0);
    let fits = |used: u64| quota.is_none_or(|quota| used.saturating_add(cost) / 9 * 4 < quota);
    let deadline = Instant::now() + member.limits.request_timeout;
    // Queued values count in full until their commit has compressed them.
    while !fits(member.store.quota_used_bytes()) {
        if !fits(member.store.quota_committed_bytes()) || Instant::now() >= deadline {
            return Err(Error::NoSpace.into());
        }
        member.store.commit_soon();
        sleep(CHECKPOINT_INTERVAL).await;
    }
    Ok(())
}

pub async fn follow(
    member: &Arc<Member>,
    caller: Caller<'_>,
    message: Bytes,
    mut outgoing: Outgoing,
) -> Result<(), Status> {
    let request = FollowRequest::decode(message).map_err(transport::bad_stream_message)?;
    let principal = access::admit(member, caller, Method::ReplicationFollow, &request).await?;
    let _held = member.reserve_response(HELD_BYTES).await?;
    let start = match request.after_revision {
        _ if request.with_base => FeedStart::Base,
        ..=0 => FeedStart::Now,
        revision => FeedStart::After(revision),
    };
    let check_source = async || {
        member.linearize().await?;
        if member.node.is_quarantined() {
            return Err(Error::MemberQuarantined.into());
        }
        standby::check_complete(&member.store)?;
        if ![(0, 0), (member.cluster.0, lineage(member))].contains(&(request.cluster_id, request.lineage)) {
            let text = "the cluster has another lineage now: it was restored, founded again or started by force";
            return Err(Status::new(Code::FailedPrecondition, text));
        }
        Ok(())
    };
    check_source().await?;
    // `quoratectl` 0.5.0 has no pass, and opens such a stream for the last changes of its cutover. A backup does not get
    // this far, because it asks for the present first.
    let is_old_cutover = member.store.is_fenced() && matches!(start, FeedStart::After(_));
    let check_fence = || {
        if is_old_cutover {
            Ok(())
        } else {
            fence::check(member, caller.metadata())
        }
    };
    check_fence()?;
    hanging_disks::await_disk(&member.node).await?;
    let store = member.store.clone();
    let journal_bytes = member.memory_quota.journal_bytes();
    let opened = tokio::task::spawn_blocking(move || store.feed(start, journal_bytes, now_ms)).await;
    let mut feed = opened.map_err(|_| Status::from(Error::Stopped))??;
    let mut heartbeat = Instant::now();
    let mut time_ms = now_ms();
    loop {
        let begun_ms = now_ms();
        let is_due = feed.has_changes() || heartbeat <= Instant::now();
        if is_due {
            heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
            check_source().await?;
        }
        // Behind a fence, another cluster may acknowledge writes. So the time stands still.
        if !member.store.is_fenced() {
            time_ms = begun_ms;
        }
        if is_due {
            let may_continue = check_fence();
            let check = || {
                standby::check_complete(&member.store)?;
                access::recheck(member, caller, Method::ReplicationFollow, &request, &principal)
            };
            // Other standbys must go stale, even if they have connected after the fence.
            let source_time_ms = if member.store.is_fenced() && fence::check(member, caller.metadata()).is_ok() {
                Some(0)
            } else {
                standby::following(&member.store).map(|standby| standby.time_ms)
            };
            feed = send_changes(member, feed, time_ms, source_time_ms, &mut outgoing, check).await?;
            // Only now, so that a backup gets the last writes.
            may_continue?;
        }
        sleep(CHECKPOINT_INTERVAL).await;
    }
}

/// Sends what the feed has, up to its next checkpoint. A standby has all writes only up to `source_time_ms`.
async fn send_changes(
    member: &Member,
    mut feed: Feed,
    time_ms: i64,
    source_time_ms: Option<i64>,
    outgoing: &mut Outgoing,
    check: impl Fn() -> Result<(), Status>,
) -> Result<Feed, Status> {
    // Each checkpoint is a read of its own, so a client that keeps up never has an old one.
    let file_bytes = feed.needs_image().then(|| member.store.volume().file);
    let read = member.reclaimer.reads.begin(Some(feed.pinned_revision()), file_bytes);
    let (sender, mut responses) = mpsc::channel(1);
    let reading = tokio::task::spawn_blocking(move || {
        let read = feed.read(time_ms, &mut |mut response| {
            if let Some(checkpoint) = response
                .changes
                .as_mut()
                .and_then(|changes| changes.checkpoint.as_mut())
            {
                checkpoint.time_ms = source_time_ms.unwrap_or(checkpoint.time_ms);
            }
            match sender.blocking_send(response.encode_to_vec()) {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        });
        read.map(|()| feed)
    });
    let too_slow = || Status::new(Code::Unavailable, "the change stream was read too slowly");
    let mut pace = outgoing.pace().revocable(read.revocation());
    while let Some(response) = responses.recv().await {
        check()?;
        let len = response.len();
        // The client continues after this code, and would give up after `DeadlineExceeded`.
        let sent = pace.keep(outgoing.send(response)).await;
        sent.map_err(|status| Status::new(Code::Unavailable, status.message))??;
        pace.sent(len);
    }
    match reading.await.map_err(|_| Status::from(Error::Stopped))? {
        Err(quorate_store::Error::Refused(Error::TooManyRequests)) => Err(too_slow()),
        // The client continues with a new stream, if necessary at another member.
        Err(error) => Err(Status::new(
            Code::Unavailable,
            format!("read the change stream: {error}"),
        )),
        Ok(feed) => Ok(feed),
    }
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
