//! Hooks through which the transport reports calls to the metrics. They run on the hot path, so an implementation
//! should find its counters by [`Method::index`] and not by name.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_types::{Code, Status};

use super::{CallContext, Method};

/// Is notified of every call of a known method. By default, the hooks do nothing.
pub trait RpcObserver: Send + Sync + 'static {
    /// The headers of a call were read.
    fn started(&self, _method: Method, _call: &CallContext) {}

    /// Begins the record of a call over HTTP/2. Its handler finds it in [`CallContext::record`].
    fn record(&self, _method: Method, _call: &CallContext, _began: Instant) -> Option<Arc<dyn CallRecord>> {
        None
    }

    /// A whole request message was read; `bytes` counts the message without its prefix.
    fn received(&self, _method: Method, _bytes: usize) {}

    /// Reply messages were handed to the connection; `bytes` counts them without their prefixes.
    fn sent(&self, _method: Method, _messages: usize, _bytes: usize) {}

    /// A call ended. Called exactly once per `started`. A call that the client abandoned ends as [`Code::Canceled`].
    fn handled(&self, _method: Method, _code: Code, _took: Duration) {}
}

/// What an observer keeps about one call, from its headers to the last byte of its response.
pub trait CallRecord: Any + Send + Sync {
    /// The client gets this error.
    fn failed(&self, status: &Status);

    /// Called exactly once, as [`RpcObserver::handled`] is.
    fn ended(&self, code: Code, at: Instant);
}

/// An observer that does nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoObserver;

impl RpcObserver for NoObserver {}
