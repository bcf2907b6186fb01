//! The responses of a server, in a form that must be equal on both servers.
//!
//! [`Normal`] replaces only what may differ: the cluster id, member id and raft term, the revision at which the
//! sequence began, lease ids that the server chose, the remaining seconds of a lease, and the order of unordered lists.
//! It replaces an id or term only if it is this server's own, so a missing or wrong one still fails the comparison.

use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::{
    CompactionResponse, DeleteRangeResponse, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeResponse, LeaseTimeToLiveResponse, PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest,
    TxnResponse, WatchResponse,
};
use quorate_types::proto::mvccpb::{Event, KeyValue};
use tonic::Status;

use crate::op::Op;

/// Replaces the revision at which the sequence began.
const BASE: i64 = 1_000;
/// Replaces a lease id that the server chose.
const PICKED_LEASE: i64 = 7_777;
/// The remaining seconds of a lease may be this much below its TTL. A larger difference is a fault.
const ELAPSED_MAX: i64 = 300;

#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Range(RangeResponse),
    Put(PutResponse),
    Delete(DeleteRangeResponse),
    Txn(TxnResponse),
    /// The response, and the response to a second, physical compaction at the same revision.
    Compact(CompactionResponse, Box<Reply>),
    Grant(LeaseGrantResponse),
    GrantAndRevoke(LeaseGrantResponse, Box<Reply>),
    Revoke(LeaseRevokeResponse),
    TimeToLive(LeaseTimeToLiveResponse),
    Leases(LeaseLeasesResponse),
    KeepAlive(Vec<LeaseKeepAliveResponse>, Box<Reply>),
    /// All responses without events on the watch stream, until the operation was certainly finished.
    Watch(Vec<WatchResponse>),
    Error {
        code: i32,
        message: String,
    },
    /// There is no response, for example because the operation had nothing to send.
    Nothing,
    /// A stream ended with OK.
    End,
}

/// One event that a watcher got.
#[derive(Clone, Debug, PartialEq)]
pub struct Seen {
    pub stream: usize,
    pub watch_id: i64,
    /// The revision in the header of its response.
    pub header: i64,
    pub event: Event,
}

/// Everything that clients see of one operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub reply: Reply,
    /// The events that each watcher got, in order, grouped by watcher.
    pub seen: Vec<Seen>,
    /// All changes of the store, as the recorder got them.
    pub recorded: Vec<Event>,
    /// Faults of this server that show without a comparison.
    pub broken: Vec<String>,
}

impl Reply {
    pub fn error(code: tonic::Code, message: &str) -> Self {
        Self::Error {
            code: code as i32,
            message: message.to_owned(),
        }
    }

    pub fn from_status(status: &Status) -> Self {
        Self::error(status.code(), status.message())
    }
}

/// The ids and raft term of one server, and the revision at which the sequence began on it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Normal {
    pub cluster_id: u64,
    pub member_id: u64,
    pub raft_term: u64,
    pub base: i64,
}

impl Normal {
    pub fn revision(&self, revision: &mut i64) {
        if *revision > 0 {
            *revision += BASE - self.base;
        }
    }

    pub fn header(&self, header: &mut Option<ResponseHeader>) {
        let Some(header) = header else { return };
        // A correct id or term becomes 1. A wrong one stays, so that the comparison fails.
        if header.cluster_id == self.cluster_id {
            header.cluster_id = 1;
        }
        if header.member_id == self.member_id {
            header.member_id = 1;
        }
        if header.raft_term == self.raft_term {
            header.raft_term = 1;
        }
        self.revision(&mut header.revision);
    }

    pub fn key_value(&self, kv: &mut KeyValue) {
        self.revision(&mut kv.create_revision);
        self.revision(&mut kv.mod_revision);
    }

    pub fn event(&self, event: &mut Event) {
        for kv in event.kv.iter_mut().chain(&mut event.prev_kv) {
            self.key_value(kv);
        }
    }

    pub fn seen(&self, seen: &mut Seen) {
        self.revision(&mut seen.header);
        self.event(&mut seen.event);
    }

    /// Takes `op` as it was sent, because the responses of a transaction can only be read together with its operations.
    pub fn reply(&self, op: &Op, reply: &mut Reply) {
        match (op, reply) {
            (Op::Range(request) | Op::RangeStream(request), Reply::Range(response)) => self.range(request, response),
            (Op::Txn(request), Reply::Txn(response)) => self.txn(request, response),
            (_, Reply::Put(response)) => {
                self.header(&mut response.header);
                response.prev_kv.iter_mut().for_each(|kv| self.key_value(kv));
            }
            (_, Reply::Delete(response)) => {
                self.header(&mut response.header);
                response.prev_kvs.iter_mut().for_each(|kv| self.key_value(kv));
            }
            (_, Reply::Compact(response, again)) => {
                self.header(&mut response.header);
                self.reply(op, again);
            }
            (_, Reply::Grant(response)) => self.header(&mut response.header),
            (Op::GrantAndRevoke(request), Reply::GrantAndRevoke(response, revoked)) => {
                self.header(&mut response.header);
                if request.id == 0 && response.id > 0 {
                    response.id = PICKED_LEASE;
                }
                self.reply(op, revoked);
            }
            (_, Reply::Revoke(response)) => self.header(&mut response.header),
            (_, Reply::TimeToLive(response)) => {
                self.header(&mut response.header);
                if response.granted_ttl > 0
                    && (response.granted_ttl - ELAPSED_MAX..=response.granted_ttl).contains(&response.ttl)
                {
                    response.ttl = response.granted_ttl;
                }
                response.keys.sort();
            }
            (_, Reply::Leases(response)) => {
                self.header(&mut response.header);
                response.leases.sort_by_key(|lease| lease.id);
            }
            (_, Reply::KeepAlive(responses, end)) => {
                responses
                    .iter_mut()
                    .for_each(|response| self.header(&mut response.header));
                self.reply(op, end);
            }
            (_, Reply::Watch(responses)) => responses.iter_mut().for_each(|response| {
                self.header(&mut response.header);
                self.revision(&mut response.compact_revision);
            }),
            // A response of the wrong kind stays as it is, so that the comparison fails.
            (_, Reply::Range(_) | Reply::Txn(_) | Reply::GrantAndRevoke(..)) => {}
            (_, Reply::Error { .. } | Reply::Nothing | Reply::End) => {}
        }
    }

    fn range(&self, request: &RangeRequest, response: &mut RangeResponse) {
        self.header(&mut response.header);
        response.kvs.iter_mut().for_each(|kv| self.key_value(kv));
        order_ties(request, &mut response.kvs);
    }

    fn txn(&self, request: &TxnRequest, result: &mut TxnResponse) {
        self.header(&mut result.header);
        for_each_pair(request, result, &mut |question, response| match (question, response) {
            (Some(Request::RequestRange(request)), Some(Response::ResponseRange(result))) => {
                self.range(request, result);
            }
            (Some(Request::RequestTxn(request)), Some(Response::ResponseTxn(result))) => self.txn(request, result),
            (_, Some(Response::ResponsePut(result))) => {
                self.header(&mut result.header);
                result.prev_kv.iter_mut().for_each(|kv| self.key_value(kv));
            }
            (_, Some(Response::ResponseDeleteRange(result))) => {
                self.header(&mut result.header);
                result.prev_kvs.iter_mut().for_each(|kv| self.key_value(kv));
            }
            _ => {}
        });
    }
}

/// Calls `visit` for each operation of the branch that ran, with its response. The caller must handle nested
/// transactions.
pub fn for_each_pair(
    request: &TxnRequest,
    txn: &mut TxnResponse,
    visit: &mut impl FnMut(&Option<Request>, &mut Option<Response>),
) {
    let branch = if txn.succeeded {
        &request.success
    } else {
        &request.failure
    };
    for (op, response) in branch.iter().zip(&mut txn.responses) {
        visit(&op.request, &mut response.response);
    }
}

/// Sorts pairs by key where they are equal in the requested order, because the servers may return those in any order.
/// Changes nothing if the response does not follow the requested order.
fn order_ties(request: &RangeRequest, kvs: &mut [KeyValue]) {
    let descending = request.sort_order == 2;
    let attribute = |kv: &KeyValue| match request.sort_target {
        1 => (kv.version, Vec::new()),
        2 => (kv.create_revision, Vec::new()),
        3 => (kv.mod_revision, Vec::new()),
        4 => (0, kv.value.to_vec()), // all are empty and so equal with `keys_only`
        _ => (0, kv.key.to_vec()),
    };
    if request.sort_target == 0 {
        return;
    }
    let kept = kvs.windows(2).all(|two| {
        let left = attribute(&two[0]);
        let right = attribute(&two[1]);
        if descending { left >= right } else { left <= right }
    });
    if kept {
        kvs.sort_by(|left, right| {
            let by_attribute = attribute(left).cmp(&attribute(right));
            let by_attribute = if descending {
                by_attribute.reverse()
            } else {
                by_attribute
            };
            by_attribute.then_with(|| left.key.cmp(&right.key))
        });
    }
}
