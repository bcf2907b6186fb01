//! Follows a request of the v3 API.

use std::time::Instant;

use bytes::Bytes;
use quorate_edge::rpc::{Caller, ClientApi, Method, Reply};
use quorate_runtime::metrics::GRPC_CODES;
use quorate_types::proto::etcdserverpb::WatchCreateRequest;
use quorate_types::{Code, Error, Status};

use super::audit::Entry;
use super::traffic::{Counts, Sample};
use super::wire::{field, fields, integer};
use super::{Activity, audit_fields};
use crate::access;
use crate::member::Member;

/// A request in progress. One that is dropped before its end is recorded as cancelled, because it may still be applied.
pub struct Tracked<'a> {
    member: &'a Member,
    method: Method,
    caller: Caller<'a>,
    /// `None` after the end.
    request: Option<Bytes>,
    began: Instant,
}

impl<'a> Tracked<'a> {
    pub fn begin(member: &'a Member, method: Method, caller: Caller<'a>, request: Bytes) -> Self {
        Self {
            member,
            method,
            caller,
            request: Some(request),
            began: Instant::now(),
        }
    }

    /// Refuses the request if its caller is above its rate limit.
    pub fn admit(&self) -> Result<(), Status> {
        let limits = &self.member.activity.rate_limits;
        if is_limited(self.method) {
            limits.check(self.caller.name(), self.caller.address(), self.began)
        } else {
            Ok(())
        }
    }

    /// `Ok(None)`: the response was a stream.
    pub fn end(&mut self, result: Result<Option<&Reply>, &Status>) {
        let Some(request) = self.request.take() else { return };
        let activity = &self.member.activity;
        let method = self.method;
        let is_read = match method {
            Method::KvTxn => !txn_writes(&request),
            Method::KvRangeStream | Method::ElectionObserve => true,
            Method::MaintenanceAlarm | Method::InspectLogLevel => field(&request, 1).is_none(),
            _ => access::only_reads(method),
        };
        if is_counted(method) {
            let now = Instant::now();
            // These last as long as their callers want.
            let has_latency = !method.is_long_lived();
            let latency_us = if has_latency {
                (now - self.began).as_micros() as u64
            } else {
                0
            };
            let counts = Counts {
                requests: 1,
                writes: u64::from(!is_read),
                errors: u64::from(result.is_err()),
                received_bytes: request.len() as u64,
                sent_bytes: result.ok().flatten().map_or(0, Reply::len) as u64,
                latency_us,
                latency_max_us: latency_us,
            };
            activity.count(self.caller, method, first_key(method, &request), counts, now);
        }
        let Some(audit) = &activity.audit else { return };
        let response = result.ok().flatten().map(Reply::head);
        let mut entry = entry(self.caller, result.err());
        entry.revision = response.and_then(|response| integer(field(response, 1)?, 3));
        // The log decides for each operation of a transaction, because `is_read` has not decoded it.
        let depth_max = self.member.limits.txn_ops.saturating_add(1);
        if method == Method::KvTxn
            && let Ok(txn) = quorate_types::txn::decode(request.clone(), depth_max)
        {
            let is_refused = result.is_err_and(|status| !may_be_applied(status));
            // The head of a long response may end before it names the branch.
            let response = response.filter(|_| matches!(result, Ok(Some(Reply::Message(_)))));
            return audit_fields::write_txn(audit, &entry, &txn, response, is_refused);
        }
        if entry.is_denied || !is_routine(method) && audit.wants(&entry, is_read) {
            audit_fields::write(audit, &entry, method, &request, response);
        }
    }

    /// Records that a stream of all data has begun. Its end may be days away.
    pub fn announce(&self) {
        if let Some(audit) = &self.member.activity.audit {
            let entry = Entry {
                result: "Started",
                ..entry(self.caller, None)
            };
            audit_fields::write(audit, &entry, self.method, &Bytes::new(), None);
        }
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        if self.request.is_some() {
            self.end(Err(&Status::new(Code::Canceled, "")));
        }
    }
}

impl Activity {
    /// Counts a part of a stream's response.
    pub fn sent(&self, caller: Caller<'_>, method: Method, key: Option<&[u8]>, bytes: usize) {
        let counts = Counts {
            sent_bytes: bytes as u64,
            ..Counts::default()
        };
        self.count(caller, method, key, counts, Instant::now());
    }

    /// Records one request of a watch stream or a keepalive stream.
    pub fn streamed(&self, caller: Caller<'_>, watch: Option<&WatchCreateRequest>, refusal: Option<&Status>) {
        let counts = Counts {
            requests: 1,
            errors: u64::from(refusal.is_some()),
            ..Counts::default()
        };
        let method = watch.map_or(Method::LeaseKeepAlive, |_| Method::Watch);
        self.count(
            caller,
            method,
            watch.map(|watch| &watch.key[..]),
            counts,
            Instant::now(),
        );
        let entry = entry(caller, refusal);
        if let (Some(watch), Some(audit)) = (watch, &self.audit)
            && audit.wants(&entry, true)
        {
            audit.write(&entry, ["Watch", "Create"], |line| {
                line.range(&watch.key, &watch.range_end)
            });
        }
    }

    fn count(&self, caller: Caller<'_>, method: Method, key: Option<&[u8]>, counts: Counts, now: Instant) {
        let sample = Sample {
            operation: method.name(),
            key,
            is_v2: false,
            user: caller.name(),
            address: caller.address(),
            counts,
        };
        self.traffic.record(&sample, now);
    }
}

fn entry<'a>(caller: Caller<'a>, error: Option<&Status>) -> Entry<'a> {
    let kind = error.and_then(|error| error.kind);
    Entry {
        api: match caller.api() {
            ClientApi::Grpc => "grpc",
            ClientApi::JsonGateway => "gateway",
            ClientApi::Console => "console",
        },
        user: caller.name(),
        address: caller.address(),
        result: GRPC_CODES[error.map_or(Code::Ok, |error| error.code).number() as usize],
        // Other texts may quote the request.
        error: kind.map(Error::text),
        revision: None,
        is_denied: error.is_some_and(access::is_auth_error) || kind == Some(Error::AuthFailed),
    }
}

fn may_be_applied(status: &Status) -> bool {
    matches!(
        status.code,
        Code::Canceled | Code::DeadlineExceeded | Code::Unavailable | Code::Unknown | Code::DataLoss | Code::Internal
    )
}

/// Whether the statistics count its calls. Streams in both directions count their messages instead.
fn is_counted(method: Method) -> bool {
    use Method::*;
    matches!(
        method,
        KvPut
            | KvRange
            | KvTxn
            | KvDeleteRange
            | KvRangeStream
            | KvCompact
            | LeaseGrant
            | LeaseRevoke
            | LeaseTimeToLive
            | LeaseLeases
            | LockLock
            | LockUnlock
            | ElectionCampaign
            | ElectionProclaim
            | ElectionLeader
            | ElectionObserve
            | ElectionResign
    )
}

/// A caller above its limit can still renew and release what it holds, and an administrator can still act.
fn is_limited(method: Method) -> bool {
    use Method::*;
    match method {
        LeaseRevoke | LockUnlock | ElectionResign | KvCompact => false,
        InspectUsage | InspectList | InspectHistory | InspectLeases | InspectActivity => true,
        _ => is_counted(method),
    }
}

/// Calls that programs repeat all the time, and that touch no key. The audit log has only their denials.
fn is_routine(method: Method) -> bool {
    use Method::*;
    method.is_reflection()
        || matches!(
            method,
            Watch | LeaseKeepAlive | HealthCheck | HealthList | HealthWatch | InspectOverview | InspectReportBackup
        )
}

fn first_key(method: Method, request: &[u8]) -> Option<&[u8]> {
    use Method::*;
    match method {
        KvPut | KvRange | KvDeleteRange | KvRangeStream | LockLock | LockUnlock | ElectionCampaign | ElectionLeader
        | ElectionObserve => field(request, 1),
        KvTxn => match fields(request).next()? {
            (1, compare) => field(compare, 3),
            (_, op) => fields(op)
                .next()
                .filter(|(kind, _)| *kind != NESTED_TXN)
                .and_then(|(_, op)| field(op, 1)),
        },
        _ => None,
    }
}

/// Field numbers in a `RequestOp`.
const RANGE: u32 = 1;
const NESTED_TXN: u32 = 4;

fn txn_writes(request: &[u8]) -> bool {
    let mut ops = fields(request).filter(|(number, _)| matches!(number, 2 | 3));
    ops.any(|(_, op)| fields(op).any(|(kind, _)| kind != RANGE))
}
