//! Follows a request of the v3 API.

use std::time::Instant;

use bytes::Bytes;
use prost::Message;
use quorate_edge::rpc::{CallContext, Caller, ClientApi, Method, Reply};
use quorate_runtime::logging::audit::Priority;
use quorate_runtime::metrics::GRPC_CODES;
use quorate_types::proto::etcdserverpb::{TxnRequest, TxnResponse, WatchCreateRequest};
use quorate_types::{Code, Error, Status};

use super::audit::{Audit, Entry};
use super::traffic::{Counts, Sample};
use super::wire::{field, fields, integer};
use super::{Activity, audit_fields, scope};
use crate::latency::record::Record;

/// A request in progress. One that is dropped before its end is recorded as cancelled, because it may still be applied.
pub struct Tracked<'a> {
    activity: &'a Activity,
    /// `--max-txn-ops`, which also limits how deep transactions nest.
    txn_ops: usize,
    method: Method,
    caller: Caller<'a>,
    record: Option<&'a Record>,
    /// `None` after the end.
    request: Option<Bytes>,
    began: Instant,
}

impl<'a> Tracked<'a> {
    pub fn begin(
        activity: &'a Activity,
        txn_ops: usize,
        method: Method,
        call: &'a CallContext,
        request: Bytes,
    ) -> Self {
        if method == Method::LeaseRevoke
            && let Some(audit) = &activity.audit
        {
            audit.revocations.begin(integer(&request, 1).unwrap_or_default());
        }
        let began = Instant::now();
        let record = Record::of(call);
        if let Some(record) = record {
            record.handler_began(began);
        }
        Self {
            activity,
            txn_ops,
            method,
            caller: call.caller(),
            record,
            request: Some(request),
            began,
        }
    }

    pub fn began(&self) -> Instant {
        self.began
    }

    /// `Ok(None)`: the response was a stream.
    pub fn end(&mut self, result: Result<Option<&Reply>, &Status>) {
        let Some(request) = self.request.take() else { return };
        let activity = self.activity;
        let method = self.method;
        if let Err(status) = result {
            activity.record_refusal(self.caller, status);
        }
        let is_read = match method {
            Method::KvTxn => !txn_writes(&request),
            Method::KvRangeStream | Method::ElectionObserve => true,
            Method::MaintenanceAlarm | Method::InspectLogLevel => field(&request, 1).is_none(),
            _ => method.only_reads(),
        };
        let now = Instant::now();
        let (key, range_end) = first_range(method, &request);
        let response_bytes = result.ok().flatten().map_or(0, Reply::len);
        if let Some(record) = self.record {
            record.handler_ended(now, |subject| {
                subject.set_names(key.unwrap_or_default(), range_end, self.caller.name());
                subject.is_read = is_read;
                subject.request_bytes = request.len();
                subject.response_bytes += response_bytes;
            });
        }
        if is_counted(method) {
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
                sent_bytes: response_bytes as u64,
                latency_us,
                latency_max_us: latency_us,
            };
            let scope = key.and_then(|key| scope::of_request(method, &request, key));
            activity.count(self.caller, key, scope, counts, now);
        }
        let Some(audit) = &activity.audit else { return };
        let response = result.ok().flatten().map(Reply::head);
        let mut entry = entry(self.caller, result.err());
        entry.revision = response.and_then(|response| integer(field(response, 1)?, 3));
        if method == Method::LeaseRevoke {
            let lease = integer(&request, 1).unwrap_or_default();
            let deleted = audit.revocations.end(lease);
            if let Some(deleted) = deleted.filter(|deleted| Some(deleted.revision.0) == entry.revision) {
                return audit_fields::write_revocation(audit, &entry, lease, &deleted);
            }
        }
        // The log decides for each operation of a transaction, because `is_read` has not decoded it.
        let depth_max = self.txn_ops.saturating_add(1);
        if method == Method::KvTxn
            && let Ok(txn) = quorate_types::txn::decode(request.clone(), depth_max)
        {
            let is_refused = result.is_err_and(|status| !may_be_applied(status));
            return audit_fields::write_txn(audit, &entry, &txn, response, is_refused);
        }
        if entry.is_denied() || !is_routine(method) && audit.wants(&entry, is_read) {
            // A client may log in for each of its reads.
            let changes_nothing = is_read || method == Method::AuthAuthenticate;
            let entry = if changes_nothing { entry.of_read() } else { entry };
            audit_fields::write(audit, &entry, method, &request, response);
        }
    }

    /// Records that a stream of all data has begun. Its end may be days away.
    pub fn announce(&self) {
        if let Some(audit) = &self.activity.audit {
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
    /// Does nothing unless a limit has caused the status.
    pub fn record_refusal(&self, caller: Caller<'_>, status: &Status) {
        self.refusals.record_status(status, caller.name(), caller.address());
    }

    /// Counts a part of a stream's response.
    pub fn sent(&self, caller: Caller<'_>, key: Option<&[u8]>, bytes: usize) {
        let counts = Counts {
            sent_bytes: bytes as u64,
            ..Counts::default()
        };
        self.count(caller, key, None, counts, Instant::now());
    }

    /// Records one request of a watch stream or a keepalive stream.
    pub fn streamed(&self, caller: Caller<'_>, watch: Option<&WatchCreateRequest>, refusal: Option<&Status>) {
        if let Some(status) = refusal {
            self.record_refusal(caller, status);
        }
        let counts = Counts {
            requests: 1,
            errors: u64::from(refusal.is_some()),
            ..Counts::default()
        };
        self.count(
            caller,
            watch.map(|watch| &watch.key[..]),
            watch.map(|watch| scope::of_range(&watch.key, &watch.range_end)),
            counts,
            Instant::now(),
        );
        let entry = entry(caller, refusal).of_read();
        if let (Some(watch), Some(audit)) = (watch, &self.audit)
            && audit.wants(&entry, true)
        {
            audit.write(&entry, ["Watch", "Create"], |line| {
                line.range(&watch.key, &watch.range_end)
            });
        }
    }

    fn count(&self, caller: Caller<'_>, key: Option<&[u8]>, scope: Option<&[u8]>, counts: Counts, now: Instant) {
        let sample = Sample {
            // Looking at a key in the console must not make it the hottest.
            key: key.filter(|_| counts.writes > 0 || !matches!(caller.api(), ClientApi::Console)),
            scope,
            is_v2: false,
            user: caller.name(),
            address: caller.address(),
            counts,
        };
        self.traffic.record(&sample, now);
    }
}

impl Audit {
    /// Records a request that was not read, if the reason is that its caller has no valid login.
    pub fn refused_unread(&self, caller: Caller<'_>, method: Method, status: &Status) {
        let entry = entry(caller, Some(status));
        if entry.is_denied() {
            audit_fields::write_unread(self, &entry, method);
        }
    }

    /// Records a request that its entry point has denied. `request` is `None` if it could not be read.
    pub fn denied(&self, caller: Caller<'_>, method: Method, request: Option<&Bytes>, reason: &'static str) {
        /// A transaction that is nested deeper gets a line without keys.
        const DEPTH_MAX: usize = 16;
        let entry = Entry {
            error: Some(reason),
            ..entry(caller, Some(&Error::PermissionDenied.into()))
        };
        let Some(request) = request else {
            return audit_fields::write_unread(self, &entry, method);
        };
        if method == Method::KvTxn
            && let Ok(txn) = quorate_types::txn::decode(request.clone(), DEPTH_MAX)
        {
            return audit_fields::write_txn(self, &entry, &txn, None, true);
        }
        audit_fields::write(self, &entry, method, request, None);
    }

    /// Records a transaction that a lock or an election has run for its caller, whose request does not name the key.
    pub fn queue_written(&self, caller: Caller<'_>, txn: &TxnRequest, response: &TxnResponse) {
        let entry = Entry {
            revision: response.header.map(|header| header.revision),
            ..entry(caller, None)
        };
        audit_fields::write_txn(self, &entry, txn, Some(&response.encode_to_vec()), false);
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
        headers: Some(caller.metadata()),
        priority: match error {
            Some(error) if error.is_auth_error() || kind == Some(Error::AuthFailed) => Priority::Denial,
            Some(error) if !may_be_applied(error) => Priority::Read,
            _ => Priority::Change,
        },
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

/// Calls that programs repeat all the time, and that touch no key. The audit log has only their denials.
fn is_routine(method: Method) -> bool {
    use Method::*;
    method.is_reflection()
        || matches!(
            method,
            Watch | LeaseKeepAlive | HealthCheck | HealthList | HealthWatch | InspectOverview | InspectReportBackup
        )
}

/// The first key of a request, and the end of its range.
fn first_range(method: Method, request: &[u8]) -> (Option<&[u8]>, &[u8]) {
    use Method::*;
    // The message that has them, and the numbers of their fields.
    let (message, key, range_end) = match method {
        KvRange | KvDeleteRange | KvRangeStream => (request, 1, Some(2)),
        KvPut | LockLock | LockUnlock | ElectionCampaign | ElectionLeader | ElectionObserve => (request, 1, None),
        KvTxn => match fields(request).next() {
            Some((1, compare)) => (compare, 3, Some(64)),
            Some((_, op)) => match fields(op).next() {
                Some((RANGE | DELETE_RANGE, range)) => (range, 1, Some(2)),
                Some((PUT, put)) => (put, 1, None),
                _ => return (None, &[]),
            },
            None => return (None, &[]),
        },
        _ => return (None, &[]),
    };
    let range_end = range_end.and_then(|number| field(message, number));
    (field(message, key), range_end.unwrap_or_default())
}

/// Field numbers in a `RequestOp`.
const RANGE: u32 = 1;
const PUT: u32 = 2;
const DELETE_RANGE: u32 = 3;

fn txn_writes(request: &[u8]) -> bool {
    let mut ops = fields(request).filter(|(number, _)| matches!(number, 2 | 3));
    ops.any(|(_, op)| fields(op).any(|(kind, _)| kind != RANGE))
}
