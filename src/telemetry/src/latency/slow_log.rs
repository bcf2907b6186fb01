//! The log lines of slow requests. The two warnings have etcd's messages and main fields, because operators search for them.

use std::fmt;
use std::time::Duration;

use quorate_raft::batch::Batch;
use quorate_store::command::{Command, Op};
use tracing::{info, warn};

use super::cause::Cause;
use super::record::Finished;
use super::request::{Kind, Operation};
use super::steps::Step;

/// The line of a slow entry names this many of its commands, and this much of their keys.
const SHOWN_COMMANDS: usize = 3;
const SHOWN_BYTES: usize = 200;

pub(super) struct Thresholds {
    /// `--warning-apply-duration`
    pub apply: Duration,
    /// `--warning-unary-request-duration`
    pub unary: Duration,
}

impl Thresholds {
    pub fn is_slow(&self, request: &Finished<'_>) -> bool {
        let threshold = match request.kind {
            Some(kind) if kind.is_routine() => self.apply.min(self.unary),
            _ => self.unary,
        };
        request.has_latency && request.took > threshold
    }

    pub fn log(&self, request: &Finished<'_>, cause: &Cause) {
        let subject = request.subject;
        let keys = Keys(subject.key(), subject.range_end());
        macro_rules! line {
            ($level:ident, $message:literal, $($fields:tt)*) => {
                $level!(
                    cause = %cause,
                    stages = %request.steps,
                    $($fields)*,
                    remote = request.address.map(tracing::field::display),
                    user = %subject.user().escape_ascii(),
                    api = request.api.name(),
                    "response type" = match request.operation {
                        Operation::V3(method) => method.path(),
                        Operation::V2(_, method) => method,
                    },
                    result = request.ending.name(),
                    "request size" = subject.request_bytes,
                    "response size" = subject.response_bytes,
                    trace_id = request.trace.map(|trace| tracing::field::display(trace.id())),
                    $message
                )
            };
        }
        let took = request.took;
        let is_v3_read = subject.is_read
            && matches!(request.operation, Operation::V3(_))
            && matches!(request.kind, Some(Kind::Get | Kind::Txn));
        let at_member = took - request.steps.sum(&[Step::Arrival, Step::Send]);
        let is_slow_read = is_v3_read && at_member > self.apply;
        if is_slow_read {
            let prefix = match request.kind {
                Some(Kind::Txn) => "read-only txn ",
                _ => "read-only range ",
            };
            line!(warn, "apply request took too long", took = ?at_member, "expected-duration" = ?self.apply, prefix, request = %keys);
        }
        if took > self.unary {
            line!(warn, "request stats", "time spent" = ?took, "expected-duration" = ?self.unary, "request content" = %keys);
        } else if !is_slow_read {
            line!(info, "slow request", "time spent" = ?took, "expected-duration" = ?self.apply, "request content" = %keys);
        }
    }
}

/// Logs an entry whose apply was slow. Every member does, and only one of them knows the clients.
#[cold]
pub fn slow_entry(batch: &Batch, took: Duration, expected: Duration) {
    let commands = batch.commands().unwrap_or_default();
    // A put changes one key, so the others are the likelier cause.
    let mut suspects: Vec<_> = commands.iter().collect();
    suspects.sort_by_key(|command| matches!(command, Command::Put(_)));
    let shown: Vec<_> = suspects.into_iter().take(SHOWN_COMMANDS).map(describe).collect();
    warn!(
        ?took,
        "expected-duration" = ?expected,
        commands = commands.len(),
        request = shown.join(", "),
        "received-by" = format_args!("{:x}", batch.origin().member),
        "apply request took too long"
    );
}

fn describe(command: &Command) -> String {
    use quorate_types::proto::etcdserverpb::request_op::Request;
    let op = Op::of(command);
    let keys = match command {
        Command::Put(put) => Some(Keys(&put.key, &[])),
        Command::DeleteRange(delete) => Some(Keys(&delete.key, &delete.range_end)),
        Command::Txn(txn) => txn.success.iter().chain(&txn.failure).find_map(|op| match &op.request {
            Some(Request::RequestPut(put)) => Some(Keys(&put.key, &[])),
            Some(Request::RequestDeleteRange(delete)) => Some(Keys(&delete.key, &delete.range_end)),
            _ => None,
        }),
        Command::LeaseRevoke(revoke) => return format!("{op:?} id:{:x}", revoke.id),
        _ => None,
    };
    match keys {
        Some(keys) => format!("{op:?} {keys}"),
        None => format!("{op:?}"),
    }
}

/// A key and the end of its range, as etcd prints them.
struct Keys<'a>(&'a [u8], &'a [u8]);

impl fmt::Display for Keys<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [key, range_end] = shown_range(self.0, self.1).map(|key| &key[..key.len().min(SHOWN_BYTES)]);
        if !key.is_empty() {
            write!(out, "key:\"{}\"", key.escape_ascii())?;
        }
        if !range_end.is_empty() {
            write!(out, " range_end:\"{}\"", range_end.escape_ascii())?;
        }
        Ok(())
    }
}

/// A range without the token of the discovery service, which is a secret.
pub(super) fn shown_range<'a>(key: &'a [u8], range_end: &'a [u8]) -> [&'a [u8]; 2] {
    [key, range_end].map(crate::activity::scope::without_token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_escaped_and_cut_and_hide_tokens() {
        assert_eq!(Keys(b"a\n", b"b").to_string(), r#"key:"a\n" range_end:"b""#);
        assert_eq!(Keys(&[b'a'; 999], b"").to_string().len(), SHOWN_BYTES + 6);
        let shown = Keys(b"/_etcd/registry/secret/", b"/_etcd/registry/secret0").to_string();
        assert!(!shown.contains("secret"), "{shown}");
    }
}
