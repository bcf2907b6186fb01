//! Queues of callers, on which locks and elections are built. It is the recipe of etcd's clients, run in the server.
//!
//! ```text
//! NAME/694d7a1c  created at revision 12   owns the lock, or leads
//! NAME/694d7a25  created at revision 15   waits for the deletion of the one above
//! NAME/694d7a30  created at revision 17   waits for the one above
//! ```
//!
//! An entry in the queue is a key that is attached to a lease, which is also its name. So a caller that dies loses its
//! place, and a caller that retries with the same lease keeps it. The steps are ordinary requests with the permissions
//! of the caller. Waiting costs nothing, because each caller watches only two keys.

mod place;
#[cfg(test)]
mod search;

use self::place::Place;
use super::{keep_alive, kv, lease, range};
use crate::access;
use crate::member::Member;
use bytes::Bytes;
use quorate_edge::rpc::{Caller, Method};
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::etcdserverpb::compare::CompareResult;
use quorate_types::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_types::proto::etcdserverpb::watch_create_request::FilterType;
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::proto::quorate::LeaseRevoke;
use quorate_types::{Code, Error, Status};
use std::future::poll_fn;
use std::sync::Arc;
use tokio::runtime::Handle;

/// The TTL of the lease that a caller without one gets. No server renews it.
const TTL_SECS: i64 = 60;

/// All keys of a queue.
#[derive(Clone)]
pub struct Queue {
    prefix: Bytes,
    end: Bytes,
}

impl Queue {
    pub fn of(name: &[u8]) -> Self {
        Self {
            prefix: [name, b"/"].concat().into(),
            // `0` follows `/`.
            end: [name, b"0"].concat().into(),
        }
    }

    /// Requests the first key of the queue in this order of creation.
    fn first(&self, order: SortOrder) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.prefix.clone(),
            range_end: self.end.clone(),
            limit: 1,
            sort_order: order as i32,
            sort_target: SortTarget::Create as i32,
            ..Default::default()
        }
    }

    /// The oldest key, which owns the lock, or leads.
    pub async fn owner(
        &self,
        member: &Arc<Member>,
        caller: Caller<'_>,
    ) -> Result<(pb::ResponseHeader, Option<KeyValue>), Status> {
        let owner = vec![self.first(SortOrder::Ascend)];
        let (header, pairs) = range::pairs(member, caller, owner).await?;
        Ok((header, pairs.into_iter().flatten().next()))
    }

    /// Whether no key of the queue was created before this revision.
    fn has_none_before(&self, revision: i64) -> pb::Compare {
        pb::Compare {
            range_end: self.end.clone(),
            result: CompareResult::Greater as i32,
            ..pb::Compare::created_at(self.prefix.clone(), revision - 1)
        }
    }

    /// Requests the puts of all keys after this revision.
    pub fn puts_after(&self, revision: i64) -> pb::WatchCreateRequest {
        pb::WatchCreateRequest {
            key: self.prefix.clone(),
            range_end: self.end.clone(),
            start_revision: revision + 1,
            filters: vec![FilterType::Nodelete as i32],
            ..Default::default()
        }
    }
}

/// A caller's entry in a queue. If it is dropped before [`QueueEntry::keep`], the caller has given up, and leaves the
/// queue.
pub struct QueueEntry<'a> {
    member: &'a Arc<Member>,
    caller: Caller<'a>,
    pub place: Place,
    /// Whether the lease was granted for this entry.
    has_own_lease: bool,
    /// The response header of this call's write.
    pub header: pb::ResponseHeader,
    is_kept: bool,
}

impl<'a> QueueEntry<'a> {
    /// Enters the queue, or finds the entry that this lease has already. `lease` 0 requests a new lease.
    /// Without a `value`, an entry keeps the one that it has.
    pub async fn take(
        member: &'a Arc<Member>,
        caller: Caller<'a>,
        name: &[u8],
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<QueueEntry<'a>, Status> {
        let given_lease = lease;
        let lease = lease_or_new(member, caller, lease).await?;
        let mut entry = QueueEntry {
            member,
            caller,
            place: Place::new(Queue::of(name), lease),
            has_own_lease: given_lease == 0,
            header: pb::ResponseHeader::default(),
            is_kept: false,
        };
        let ((), lease_state) = while_renewing(member, caller, given_lease, entry.enter(value)).await?;
        if lease_state == LeaseState::Ended {
            return Err(Error::LeaseNotFound.into());
        }
        Ok(entry)
    }

    async fn enter(&mut self, value: Option<Bytes>) -> Result<(), Status> {
        let response = write(self.member, self.caller, self.place.entrance(value)).await?;
        self.header = response.header.unwrap_or_default();
        self.place.entered(self.header.revision, response);
        Ok(())
    }

    /// Waits until the caller is the first in the queue. Returns the header of the read that showed it. Fails if the
    /// caller has lost its place meanwhile, for example because its lease has expired.
    pub async fn wait(&self) -> Result<pb::ResponseHeader, Status> {
        if self.place.was_first {
            return Ok(self.header);
        }
        loop {
            let read = range::pairs(self.member, self.caller, self.place.reads()).await;
            // The entry is written, so the call must not look as if it had no effect.
            let after_effect = |error: Status| {
                if error.is(Error::TurnedAway) {
                    Error::Timeout.into()
                } else {
                    error
                }
            };
            let (header, pairs) = read.map_err(after_effect)?;
            let Some(older) = self.place.predecessor(&pairs)? else {
                return Ok(header);
            };
            deletion(self.member, self.caller, [&self.place.key, older], header.revision).await?;
        }
    }

    /// The caller gets its response, so it keeps the entry until it leaves or its lease expires.
    pub fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        let command = match (self.is_kept, self.has_own_lease, self.place.written) {
            (true, _, _) | (false, false, 0) => return,
            // The caller does not know this lease. Revoking it also deletes the key.
            (false, true, _) => Command::LeaseRevoke(LeaseRevoke {
                id: self.place.lease,
                expired_in_term: 0,
            }),
            (false, false, _) => Command::Txn(self.place.withdrawal()),
        };
        let member = self.member.clone();
        // Without a runtime the process is exiting, and the lease will remove the key.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { drop(member.propose_own(&command).await) });
        }
    }
}

/// The lease for an entry: the caller's, or a new one.
pub async fn lease_or_new(member: &Arc<Member>, caller: Caller<'_>, lease: i64) -> Result<i64, Status> {
    if lease == 0 {
        let grant = pb::LeaseGrantRequest { ttl: TTL_SECS, id: 0 };
        let principal = access::check(member, caller, Method::LeaseGrant, &grant)?;
        return Ok(lease::granted(member, &principal, grant).await?.id);
    }
    Ok(lease)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeaseState {
    /// It had expired or was revoked, so the key is deleted even if the write has succeeded.
    Ended,
    NotKnownToHaveEnded,
}

/// Runs `write`, and renews the caller's lease once, unless that is 0. As in etcd, the write does not wait for the
/// renewal, and stands if the renewal fails.
pub async fn while_renewing<T>(
    member: &Member,
    caller: Caller<'_>,
    lease: i64,
    write: impl Future<Output = Result<T, Status>>,
) -> Result<(T, LeaseState), Status> {
    let renewal = async {
        if lease != 0 && matches!(keep_alive::renew_one(member, caller, lease).await, Ok(None)) {
            return Ok(LeaseState::Ended);
        }
        Ok::<_, Status>(LeaseState::NotKnownToHaveEnded)
    };
    // Boxed, because a caller that waits in the queue would otherwise keep their memory.
    tokio::try_join!(Box::pin(write), Box::pin(renewal))
}

/// Waits until one of the keys has been deleted after `revision`, or may have been.
async fn deletion(member: &Member, caller: Caller<'_>, keys: [&Bytes; 2], revision: i64) -> Result<(), Status> {
    let mut stream = member.hub.stream();
    for key in keys {
        let create = pb::WatchCreateRequest {
            key: key.clone(),
            start_revision: revision + 1,
            filters: vec![FilterType::Noput as i32],
            ..Default::default()
        };
        stream.set_principal(access::admit(member, caller, Method::Watch, &create).await?);
        stream.create(create);
    }
    loop {
        let next = poll_fn(|cx| stream.poll_next(cx)).await;
        let response = next.ok_or(Error::LostWatcher)?;
        // A watcher also ends if the revision was compacted, or if the caller has lost the permission to read the key.
        if response.events_len() > 0 || response.canceled {
            return Ok(());
        }
    }
}

/// Runs a transaction with the permissions of the caller.
pub async fn write(member: &Arc<Member>, caller: Caller<'_>, txn: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
    let size = prost::Message::encoded_len(&txn);
    let audited = member.activity.audit().map(|audit| (audit, txn.clone()));
    let response = kv::write_txn(member, caller, txn, size).await?;
    if let Some((audit, txn)) = audited {
        audit.queue_written(caller, &txn, &response);
    }
    Ok(response)
}

pub fn txn(compare: Option<pb::Compare>, success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: compare.into_iter().collect(),
        success,
        failure: Vec::new(),
    }
}

/// A number as Go prints it.
fn hex(lease: i64) -> Vec<u8> {
    let sign = if lease < 0 { "-" } else { "" };
    format!("{sign}{:x}", lease.unsigned_abs()).into_bytes()
}

/// etcd's services run the steps through a client, which loses the codes of their errors. Clients need that of
/// [`Error::TurnedAway`] to go to another member.
pub fn without_code(error: Status) -> Status {
    if error.is(Error::TurnedAway) {
        return error;
    }
    Status {
        code: Code::Unknown,
        ..error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_names_that_clients_use() {
        assert_eq!(hex(0x694d_7a1c_2b3e_f001), b"694d7a1c2b3ef001");
        assert_eq!(hex(-5), b"-5");
        assert_eq!(hex(i64::MIN), b"-8000000000000000");
        let queue = Queue::of(b"a");
        assert_eq!((&queue.prefix[..], &queue.end[..]), (&b"a/"[..], &b"a0"[..]));
    }
}
