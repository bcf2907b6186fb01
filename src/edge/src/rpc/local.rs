//! Calls that another transport carries, such as the JSON gateway. They have the same handlers, limits and metrics as
//! gRPC calls.

use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::Bytes;
use quorate_types::error::transport;
use quorate_types::{Code, Error, Status};
use tokio::time::Instant;

use super::connection::Rpc;
use super::slow_readers::{Pace, PaceLimits};
use super::{Api, CallContext, Incoming, Limits, Method, Outgoing, Reply, RpcObserver};
use crate::admission::{Charge, Ticket};

impl<A: Api> Rpc<A> {
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Measures how fast a client reads a response that is produced meanwhile.
    pub fn pace(&self) -> Pace {
        Pace::new(PaceLimits::of(&self.limits))
    }

    /// Authenticates and admits a call before its first message is read. A long-lived call holds `open_bytes`.
    pub async fn admit(
        &self,
        method: Method,
        call: &CallContext,
        ticket: &Ticket,
        open_bytes: usize,
    ) -> Result<(), Status> {
        super::admit(&*self.api, method, call, ticket, open_bytes).await
    }

    /// Refuses a request message that is longer than a gRPC client may send, and charges its decoding.
    pub fn check_message(&self, method: Method, ticket: &Ticket, message: &Bytes) -> Result<Option<Charge>, Status> {
        let limit = self.limits.message_bytes_max;
        if message.len() > limit {
            Err(transport::message_too_large(message.len(), limit))
        } else {
            ticket.charge_decoding(method, message)
        }
    }

    /// See [`Api::refused_unread`].
    pub fn refused_unread(&self, method: Method, call: &CallContext, status: &Status) {
        self.api.refused_unread(method, call, status);
    }

    /// Begins a call, for the metrics.
    pub fn begin(&self, method: Method, call: &CallContext) -> CallMetrics {
        self.observer.started(method, call);
        CallMetrics {
            observer: Arc::clone(&self.observer),
            method,
            started: Instant::now(),
            code: Code::Canceled,
        }
    }

    /// Runs the handler of a unary call, within the call's deadline. `message` has passed [`Rpc::check_message`].
    pub async fn unary(&self, method: Method, call: &CallContext, message: Bytes) -> Result<Reply, Status> {
        in_time(call.deadline, pin!(self.api.unary(method, call, message))).await
    }

    /// Runs the handler of a streaming call, within the call's deadline. The transport holds the other ends of
    /// `incoming` and `outgoing`.
    pub async fn stream(
        &self,
        method: Method,
        call: CallContext,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        in_time(call.deadline, pin!(self.api.stream(method, call, incoming, outgoing))).await
    }
}

async fn in_time<T>(
    deadline: Option<Instant>,
    work: Pin<&mut impl Future<Output = Result<T, Status>>>,
) -> Result<T, Status> {
    match deadline {
        Some(deadline) => tokio::time::timeout_at(deadline, work)
            .await
            .unwrap_or(Err(Error::DeadlineExceeded.into())),
        None => work.await,
    }
}

/// Reports a call to the metrics. One that is dropped before its end counts as cancelled.
pub struct CallMetrics {
    observer: Arc<dyn RpcObserver>,
    method: Method,
    started: Instant,
    code: Code,
}

impl CallMetrics {
    /// Counts a message from the client.
    pub fn received(&self, bytes: usize) {
        self.observer.received(self.method, bytes);
    }

    /// Counts a message to the client.
    pub fn sent(&self, bytes: usize) {
        self.observer.sent(self.method, 1, bytes);
    }

    /// Says how the call ended.
    pub fn ended(&mut self, error: Option<&Status>) {
        self.code = error.map_or(Code::Ok, |error| error.code);
    }
}

impl Drop for CallMetrics {
    fn drop(&mut self) {
        self.observer.handled(self.method, self.code, self.started.elapsed());
    }
}
