//! Finds data that are corrupt or differ from the other members', and replaces them.
//!
//! ```text
//!   leader:       periodic_check ── hashes of all members ── majority ──► CORRUPT alarm with the member's id
//!   that member:  quarantine ── differs from the majority ──► serves no data, even after a restart
//!                           └── the operator disarms the alarm ──► copy of the leader's data ──► serves again
//!   any member:   initial_check ── compares itself before it serves, if the operator wants that
//!   each member:  scrub ── a checksum does not match ──► repair ──► copy of a peer's data
//! ```

pub mod initial_check;
mod majority;
pub mod periodic_check;
pub mod quarantine;
pub mod repair;
pub mod scrub;

use self::majority::{Verdict, compare_hashes};
use crate::member::Member;
use futures_util::future::join_all;
use quorate_store::HashKv;
use quorate_types::proto::etcdserverpb::{AlarmMember, AlarmType};
use quorate_types::proto::quorate::peer::{HashResponse, hash_response::State};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Pause before the next request to a member that lags behind this one.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// This member's hash at its newest revision, and the same for its v2 keys.
struct OwnHashes {
    kv: HashKv,
    v2_index: u64,
    v2_sum: Option<u32>,
    /// No later entry has contributed to the hashes.
    last_entry: u64,
}

/// What another member holds at the revision of [`OwnHashes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Digest {
    Hash(u32),
    /// It has applied the same entries, and yet lacks the revision or has compacted at another one.
    OtherRevisions,
}

impl OwnHashes {
    /// Reads all data, on a thread that gives way to requests.
    async fn now(member: &Arc<Member>) -> anyhow::Result<Self> {
        let store = member.store.clone();
        let timer = member.counts.hash_kv_took.start_timer();
        let hashed = quorate_runtime::background_thread::spawn("hash", move || store.hash_kv(0)).await;
        timer.observe_duration();
        let kv = hashed.map_err(anyhow::Error::new).and_then(|hashed| Ok(hashed?))?;
        let (v2_index, v2_sum) = member
            .store
            .v2(|keys| (keys.index(), keys.history().checksum_at(keys.index())));
        let last_entry = member.handshake.last_entry().index;
        Ok(Self {
            kv,
            v2_index,
            v2_sum,
            last_entry,
        })
    }

    /// Requests another member's digest and the checksum of its v2 keys. Waits while that member has not got as far.
    /// `None`: the two can't be compared now. The caller sets the time limit.
    async fn of(&self, member: &Member, other: u64) -> Option<(Digest, Option<u32>)> {
        loop {
            let response = member.node.hash_of(other, self.kv.at.0, self.v2_index).await.ok()?;
            if is_comparable(&self.kv, &response) {
                return Some((Digest::Hash(response.hash), response.v2_sum));
            }
            let compacted_there = match response.state() {
                State::Failed => return None,
                State::Compacted => self.kv.at.0 + 1,
                State::Hashed if response.compacted > self.kv.compacted => response.compacted,
                State::Hashed | State::Future if response.applied >= self.last_entry => {
                    return Some((Digest::OtherRevisions, None));
                }
                // It reads all data for each request, so it is not asked again.
                State::Hashed => return None,
                State::Future => {
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
            };
            // After the barrier, this member has applied every compaction that the other one had applied.
            member.node.barrier().pass().await.ok()?;
            // A sole voter passes the barrier at once, although a learner may have applied more.
            let last_entry = member.handshake.last_entry().index;
            member
                .node
                .applied()
                .wait_for(|applied| *applied >= last_entry)
                .await
                .ok()?;
            let lacks_compaction = member.store.compacted() < compacted_there;
            return lacks_compaction.then_some((Digest::OtherRevisions, None));
        }
    }
}

/// The result of comparing the members' hashes at one revision.
struct Comparison {
    own: OwnHashes,
    verdict: Verdict,
    /// How many others could be compared.
    peers_checked: usize,
}

/// Compares the data of all members that respond within the request timeout. Each has to read all of it.
async fn compare(member: &Arc<Member>) -> anyhow::Result<Comparison> {
    let own = OwnHashes::now(member).await?;
    let others = others(member);
    let requests = others.iter().map(|id| async {
        let response = timeout(member.limits.request_timeout, own.of(member, *id)).await;
        let (digest, v2_sum) = response.ok()??;
        Some((*id, digest, v2_sum))
    });
    let responses: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
    let all = others.len() + 1;
    let own_id = member.id.0;
    let digests = responses.iter().map(|(id, digest, _)| (*id, *digest));
    let mut verdict = compare_hashes(all, digests.chain([(own_id, Digest::Hash(own.kv.hash))]));
    if verdict == Verdict::Same {
        let sums = responses.iter().filter_map(|(id, _, v2_sum)| Some((*id, (*v2_sum)?)));
        verdict = compare_hashes(all, sums.chain(own.v2_sum.map(|sum| (own_id, sum))));
    }
    Ok(Comparison {
        own,
        verdict,
        peers_checked: responses.len(),
    })
}

fn others(member: &Member) -> Vec<u64> {
    let ids = member.store.members().into_iter().map(|other| other.id);
    ids.filter(|id| *id != member.id.0).collect()
}

/// Whether the hashes may be compared: both members must have left out the same compacted revisions.
fn is_comparable(own: &HashKv, response: &HashResponse) -> bool {
    response.state() == State::Hashed && response.compacted == own.compacted
}

/// Whether a member lacks a revision although it has applied `last_entry`, by which this member had that revision.
fn lacks_revision(response: &HashResponse, last_entry: u64) -> bool {
    response.state() == State::Future && response.applied >= last_entry
}

impl Member {
    /// Whether the CORRUPT alarm names this member.
    fn is_named_corrupt(&self) -> bool {
        is_raised(&self.store.alarms(), self.id.0)
    }
}

fn is_raised(alarms: &[AlarmMember], member: u64) -> bool {
    let names = |alarm: &AlarmMember| alarm.member_id == member && alarm.alarm() == AlarmType::Corrupt;
    alarms.iter().any(names)
}
