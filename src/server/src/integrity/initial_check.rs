//! The feature gate `InitialCorruptCheck`: a restarted member compares the hash of its data with its peers' and does
//! not serve if they differ. The log and error texts are etcd's.

use super::{is_comparable, lacks_revision};
use crate::member::Member;
use anyhow::{Context, bail};
use futures_util::future::join_all;
use quorate_raft::peer::PeerError;
use quorate_store::HashKv;
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::{HashResponse, hash_response::State};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

/// Peer links are still being opened during the check, so an unreachable peer is queried again after this pause.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Queries every other member once. A member that stays unreachable for an election timeout, or that does not respond
/// in time, does not stop this one from starting. It makes the same check when it starts.
pub async fn check(member: &Arc<Member>) -> anyhow::Result<()> {
    let id = member.id;
    let time_limit = member.limits.request_timeout;
    info!("local-member-id" = %id, timeout = ?time_limit, "starting initial corruption check");
    let store = member.store.clone();
    let timer = member.counts.hash_kv_took.start_timer();
    let own = tokio::task::spawn_blocking(move || store.hash_kv(0)).await;
    timer.observe_duration();
    let own = own
        .map_err(anyhow::Error::new)
        .and_then(|hashed| Ok(hashed?))
        .with_context(|| format!("{id} failed to fetch hash"))?;
    let (v2_index, v2_sum) = member
        .store
        .v2(|keys| (keys.index(), keys.history().checksum_at(keys.index())));
    let last_entry = member.handshake.last_entry().index;
    let others = member.store.members().into_iter().filter(|other| other.id != id.0);
    let requests = others.map(|other| async move {
        let response = timeout(time_limit, request_hash(member, other.id, own.at.0, v2_index)).await;
        (MemberId(other.id), response.ok())
    });
    let mut differs = false;
    for (peer, response) in join_all(requests).await {
        match response {
            Some(Ok(response)) => {
                differs |= hash_differs(id, peer, &own, &response);
                if lacks_revision(&response, last_entry) {
                    warn!("remote-peer-id" = %peer, "a remote peer has applied the same entries, and has a lower revision");
                    differs = true;
                }
                if response.v2_sum.is_some_and(|sum| Some(sum) != v2_sum) {
                    warn!("remote-peer-id" = %peer, v2_index, "found different v2 keys on a remote peer");
                    differs = true;
                }
            }
            Some(Err(error)) => warn!("remote-peer-id" = %peer, %error, "failed hash kv request"),
            None => warn!("remote-peer-id" = %peer, patience = ?time_limit, "hash kv request timed out"),
        }
    }
    if differs {
        let reason = format!("{id} found data inconsistency with peers");
        error!(error = %reason, "checkInitialHashKV failed");
        bail!(reason);
    }
    info!("local-member-id" = %id, "initial corruption checking passed; no corruption");
    Ok(())
}

async fn request_hash(member: &Member, peer: u64, revision: i64, v2_index: u64) -> Result<HashResponse, PeerError> {
    let begun = Instant::now();
    loop {
        match member.node.hash_of(peer, revision, v2_index).await {
            Err(PeerError::Unreachable { .. }) if begun.elapsed() < member.limits.election_timeout => {
                sleep(RETRY_INTERVAL).await;
            }
            response => return response,
        }
    }
}

/// Whether the peer's data certainly differs. Hashes are comparable only at the same compaction revision.
fn hash_differs(id: MemberId, peer: MemberId, own: &HashKv, response: &HashResponse) -> bool {
    let message = match response.state() {
        State::Hashed if response.hash == own.hash => return false,
        State::Hashed if response.compacted == own.compacted => "found different hash values from remote peer",
        State::Hashed => "found different compact revision values from remote peer",
        State::Future => "cannot fetch hash from slow remote peer",
        State::Compacted => "cannot fetch hash from remote peer; local member is behind",
        State::Failed => "the remote peer failed to read its own data",
    };
    warn!(
        "local-member-id" = %id,
        "local-member-revision" = own.at.0,
        "local-member-compact-revision" = own.compacted,
        "local-member-hash" = own.hash,
        "remote-peer-id" = %peer,
        "remote-peer-compact-revision" = response.compacted,
        "remote-peer-hash" = response.hash,
        "{message}"
    );
    is_comparable(own, response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::Revision;

    #[test]
    fn only_comparable_hashes_can_differ() {
        let own = HashKv {
            hash: 7,
            at: Revision(10),
            revision: Revision(12),
            compacted: 3,
        };
        let differs = |state: State, hash, compacted| {
            let state = state as i32;
            let response = HashResponse {
                state,
                hash,
                compacted,
                ..HashResponse::default()
            };
            hash_differs(MemberId(1), MemberId(2), &own, &response)
        };
        assert!(!differs(State::Hashed, 7, 3));
        assert!(differs(State::Hashed, 8, 3));
        assert!(!differs(State::Hashed, 8, 4), "compacted at another revision");
        for state in [State::Future, State::Compacted, State::Failed] {
            assert!(!differs(state, 0, 3));
        }
    }
}
