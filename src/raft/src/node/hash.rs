//! Hashes of members' data, to find members whose data differs.

use super::{Node, Shared};
use crate::peer::{Lane, PeerError, Request, Response};
use crate::runtime;
use quorate_store::Error;
use quorate_types::Error as Refused;
use quorate_types::proto::quorate::peer::{HashRequest, HashResponse, hash_response::State};
use std::time::Instant;

impl Node {
    /// Asks another member for its hash of all data up to `revision`, and of all events of v2 keys up to `v2_index`.
    /// The caller sets the time limit.
    pub async fn hash_of(&self, member: u64, revision: i64, v2_index: u64) -> Result<HashResponse, PeerError> {
        let request = HashRequest {
            revision,
            v2_index,
            now: true,
        };
        self.request_hash(member, request).await
    }

    /// Asks another member for the hash that its compaction at `revision` computed, if it remembers that one.
    pub async fn compaction_hash_of(&self, member: u64, revision: i64) -> Result<HashResponse, PeerError> {
        let request = HashRequest {
            revision,
            ..HashRequest::default()
        };
        self.request_hash(member, request).await
    }

    async fn request_hash(&self, member: u64, request: HashRequest) -> Result<HashResponse, PeerError> {
        let request = Request::Hash(request);
        match self.shared.network.call(member, Lane::Control, request).await {
            Ok(Ok(Response::Hash(response))) => Ok(response),
            Ok(Err(error)) => Err(error),
            Ok(Ok(_)) | Err(_) => Err(PeerError::Lost { to: member }),
        }
    }
}

impl Shared {
    /// Computes this member's hash for a peer.
    pub(crate) async fn hash(&self, request: HashRequest) -> HashResponse {
        let HashRequest {
            revision,
            v2_index,
            now,
        } = request;
        let applied = self.store.applied_index();
        let v2_sum = self.store.v2(|keys| keys.history().checksum_at(v2_index));
        let guard = self.hashing.clone().lock_owned().await;
        let store = self.store.clone();
        let state = |state: State| HashResponse {
            state: state as i32,
            applied,
            ..HashResponse::default()
        };
        // The difference is known. Another alarm for it would keep the repair from starting.
        if self.doubts_data() {
            return state(State::Failed);
        }
        // After a restart or a snapshot, a new hash would read the whole file, and could not be compared with the leader's.
        let is_remembered = || store.compaction_hashes().iter().any(|hash| hash.at.0 == revision);
        if !now && revision <= store.compacted() && !is_remembered() {
            return state(State::Compacted);
        }
        // The blocking task owns the lock. It runs to its end even if the peer disconnects, and no second one may run
        // beside it.
        let work = move || {
            let _guard = guard;
            if now {
                store.hash_now(revision)
            } else {
                store.hash_kv(revision)
            }
        };
        let begun = Instant::now();
        let hashed = runtime::spawn_blocking(work).await;
        if matches!(hashed, Ok(Ok(_))) {
            self.observer.hashed(begun.elapsed());
        }
        match hashed {
            Ok(Ok(hashed)) => HashResponse {
                state: State::Hashed as i32,
                hash: hashed.hash,
                compacted: hashed.compacted,
                v2_sum,
                applied,
            },
            Ok(Err(Error::Refused(Refused::FutureRevision))) => state(State::Future),
            Ok(Err(Error::Refused(Refused::Compacted))) => state(State::Compacted),
            Ok(Err(_)) | Err(_) => state(State::Failed),
        }
    }
}
