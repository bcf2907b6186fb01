//! What a request counts against its caller's rate. Above the rate, a request that frees something is delayed, the
//! read of a queued lock waits for the rate, and any other one is refused.

use std::time::Instant;

use bytes::Bytes;
use prost::Message;
use quorate_edge::rpc::{Caller, Method};
use quorate_store::command::Command;
use quorate_store::validate;
use quorate_types::Status;
use quorate_types::proto::etcdserverpb::{
    PutRequest, RangeRequest, RequestOp, range_request::SortTarget, request_op::Request,
};
use quorate_types::proto::quorate::{V2Write, v2_write::Kind};

use super::Tenant;
use crate::access;
use crate::member::Member;
use quorate_telemetry::activity::wire::{field, fields};

/// So many bytes of a request or a response count as one more request.
const BYTES_PER_REQUEST: usize = 64 << 10;

/// A longer read is none of a lock. It would hold the memory for request bodies while it waits.
const QUEUE_READ_BYTES_MAX: usize = 4 << 10;

/// Field numbers in a `TxnRequest`, and in a `RequestOp`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
const NESTED_TXN: u32 = 4;

impl Tenant {
    /// Charges a request of the v3 API. If this returns false, call [`Tenant::delay_or_refuse`].
    pub fn is_within_rate(&self, member: &Member, method: Method, message: &[u8], now: Instant) -> bool {
        let operations = match method {
            Method::KvTxn => operations(message, member.limits.txn_ops.min(quorate_types::txn::DEPTH_MAX)),
            _ if is_limited(method) => 1,
            _ => return true,
        };
        member
            .tenants
            .rates
            .admit(self, operations + requests_in(message.len()), now)
    }

    pub async fn delay_or_refuse(
        &self,
        member: &Member,
        method: Method,
        caller: Caller<'_>,
        message: Bytes,
    ) -> Result<(), Status> {
        let must_pass = match method {
            Method::KvDeleteRange => true,
            Method::KvRange if finds_predecessor(&message) => {
                let _permit = self.open_waiting_read(member)?;
                member.tenants.rates.wait(self).await;
                return Ok(());
            }
            _ => permitted_write(member, method, caller, message).is_some_and(|command| frees(member, &command)),
        };
        self.delay_if(member, must_pass).await
    }

    /// `write` is `None` for a read. The caller has been authorized.
    pub async fn admit_v2(&self, member: &Member, write: Option<&Command>) -> Result<(), Status> {
        let requests = 1 + requests_in(write.map_or(0, Command::encoded_len));
        if member.tenants.rates.admit(self, requests, Instant::now()) {
            return Ok(());
        }
        let delayed = self
            .delay_if(member, write.is_some_and(|write| frees(member, write)))
            .await;
        // No v2 client compares this text, so it can name the limit.
        delayed.map_err(|refusal| Status {
            message: format!(
                "{}: the limit is {} per second",
                refusal.message, self.limits.requests_per_second
            )
            .into(),
            ..refusal
        })
    }

    pub fn charge_response(&self, member: &Member, bytes: usize) {
        if bytes >= BYTES_PER_REQUEST {
            member.tenants.rates.charge(self, requests_in(bytes), Instant::now());
        }
    }

    async fn delay_if(&self, member: &Member, must_pass: bool) -> Result<(), Status> {
        let rates = &member.tenants.rates;
        if !must_pass {
            return Err(rates.refuse());
        }
        tokio::time::sleep(rates.delay(self, Instant::now())).await;
        Ok(())
    }
}

fn requests_in(bytes: usize) -> u32 {
    (bytes / BYTES_PER_REQUEST) as u32
}

/// Renewals, revocations, logins and administration are missing on purpose.
fn is_limited(method: Method) -> bool {
    use Method::*;
    matches!(
        method,
        KvPut
            | KvRange
            | KvDeleteRange
            | KvRangeStream
            | LeaseGrant
            | LeaseTimeToLive
            | LeaseLeases
            | LockLock
            | ElectionCampaign
            | ElectionProclaim
            | ElectionLeader
            | ElectionObserve
            | InspectUsage
            | InspectList
            | InspectHistory
            | InspectLeases
            | InspectActivity
    )
}

/// The comparisons of an encoded transaction, or the operations of its longer branch if they are more.
fn operations(txn: &[u8], depth_left: usize) -> u32 {
    let of_op = |op| match field(op, NESTED_TXN) {
        Some(nested) if depth_left > 0 => operations(nested, depth_left - 1),
        _ => 1,
    };
    let mut comparisons = 0;
    let mut success = 0;
    let mut failure = 0;
    for (number, payload) in fields(txn) {
        match number {
            COMPARE => comparisons += 1,
            SUCCESS => success += of_op(payload),
            FAILURE => failure += of_op(payload),
            _ => {}
        }
    }
    success.max(failure).max(comparisons).max(1)
}

/// Without the permission, the kind of the refusal would tell the caller about foreign keys.
fn permitted_write(member: &Member, method: Method, caller: Caller<'_>, message: Bytes) -> Option<Command> {
    match method {
        Method::KvPut => {
            let put = PutRequest::decode(message).ok()?;
            access::check(member, caller, method, &put).ok()?;
            Some(Command::Put(put))
        }
        Method::KvTxn => {
            let txn = quorate_types::txn::decode(message, member.limits.txn_ops.saturating_add(1)).ok()?;
            if validate::is_read_only(&txn) {
                return None;
            }
            validate::txn(&txn, member.limits.txn_ops).ok()?;
            access::check(member, caller, method, &txn).ok()?;
            Some(Command::Txn(txn))
        }
        _ => None,
    }
}

/// A deletion needs no look at its keys, which this member may not have applied yet.
fn frees(member: &Member, command: &Command) -> bool {
    match command {
        Command::V2Write(write)
            if is_renewal(write) || matches!(write.kind(), Kind::Delete | Kind::CompareAndDelete) =>
        {
            true
        }
        Command::Txn(txn) if txn.success.iter().chain(&txn.failure).all(is_part_of_deletion) => true,
        _ => member
            .store
            .predict(&Bytes::new(), command)
            .is_some_and(|delta| delta.shrinks()),
    }
}

/// The keepalives of the v2 API. Clients that are older than `refresh` swap the value for itself.
fn is_renewal(write: &V2Write) -> bool {
    let keeps_value = write.kind() == Kind::CompareAndSwap && write.value == write.prev_value;
    write.refresh || keeps_value && write.ttl_secs.is_some()
}

/// The read with which etcd's client waits for its turn in a lock or an election. If that fails, a candidate leaves its
/// key behind, and no other one can win. Any client can send such a read, so it must not be faster than others.
fn finds_predecessor(message: &Bytes) -> bool {
    message.len() <= QUEUE_READ_BYTES_MAX
        && RangeRequest::decode(message.clone()).is_ok_and(|range| {
            range.limit == 1 && range.sort_target() == SortTarget::Create && range.max_create_revision > 0
        })
}

/// A conditional deletion often reads the key in its other branch.
fn is_part_of_deletion(op: &RequestOp) -> bool {
    match &op.request {
        Some(Request::RequestDeleteRange(_)) => true,
        Some(Request::RequestRange(range)) => range.range_end.is_empty(),
        _ => false,
    }
}
