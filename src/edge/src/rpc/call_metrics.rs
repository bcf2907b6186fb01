//! Reports calls to the metrics, and counts those that clients reset.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_types::{Code, Status};

use super::connection_state::ConnectionState;
use super::{CallContext, CallRecord, Method};

/// Reports a call to the observer exactly once, even if the call is dropped.
pub(crate) struct CallGuard {
    conn: Arc<ConnectionState>,
    method: Method,
    started: Instant,
    /// Time from the call's start to its deadline.
    allowed: Option<Duration>,
    /// Whether the client got a response, or at least one message of it.
    pub(super) has_responded: bool,
    code: Code,
    record: Option<Arc<dyn CallRecord>>,
}

impl CallGuard {
    pub(crate) fn start(conn: &Arc<ConnectionState>, method: Method, call: &mut CallContext) -> Self {
        conn.observer.started(method, call);
        let started = Instant::now();
        call.record = conn.observer.record(method, call, started);
        Self {
            conn: Arc::clone(conn),
            method,
            started,
            allowed: call.deadline.map(|deadline| deadline.into_std() - started),
            has_responded: false,
            code: Code::Canceled,
            record: call.record.clone(),
        }
    }

    pub(crate) fn failed(self, status: &Status) {
        if let Some(record) = &self.record {
            record.failed(status);
        }
        if status.is(quorate_types::Error::TurnedAway) {
            self.conn.turned_away();
        }
        self.done(status.code);
    }

    pub(crate) fn done(mut self, code: Code) {
        self.code = code;
        self.has_responded |= code != Code::Canceled;
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let ended = Instant::now();
        let lived = ended - self.started;
        if let Some(record) = &self.record {
            record.ended(self.code, ended);
        }
        if self.has_responded {
            self.conn.resets.served();
        } else {
            self.conn.resets.count_reset(lived, self.allowed);
        }
        self.conn.observer.handled(self.method, self.code, lived);
    }
}
