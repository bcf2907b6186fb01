//! Tells whether the server has accepted a new connection, by the first bytes that it sends.
//!
//! A finished handshake proves nothing: with TLS 1.3, the server refuses a client certificate only afterwards.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use quorate_runtime::tls::explain;
use tokio::sync::oneshot;

/// Without TLS, a silent server gets requests after this time. It may be starting, and the request's timeout decides how long
/// to wait for it.
const PREFACE_TIMEOUT: Duration = Duration::from_millis(500);
/// The same if another endpoint may serve by then. It is below the default timeout of a dial, in case all of them are starting.
const PREFACE_TIMEOUT_WITH_ALTERNATIVES: Duration = Duration::from_millis(1500);

/// The reason why the server's preface did not arrive.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the server expects TLS")]
    ExpectsTls,
    #[error("the server responds with HTTP/1, but the v3 API needs HTTP/2")]
    Http1,
    /// Only the text, because the reader of the connection gets the error itself.
    #[error("{0}")]
    Tls(String),
    #[error("the server closed the connection after the TLS handshake, perhaps because of the client certificate")]
    ClosedAfterHandshake,
    #[error("the server closed the connection at once, perhaps because it expects TLS")]
    ClosedImmediately,
    #[error("the connection has ended")]
    Dropped,
}

/// Whether the server has sent anything on a connection.
#[derive(Clone, Debug, Default)]
pub struct Greeting(Arc<AtomicBool>);

impl Greeting {
    pub fn has_arrived(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Observes the reads and writes of a connection until the server's HTTP/2 preface arrives.
pub struct Preface {
    outcome: Option<oneshot::Sender<Result<(), Error>>>,
    is_tls: bool,
    pub greeting: Greeting,
}

impl Preface {
    /// The future resolves when the connection can be used, or with the reason why it can't.
    pub fn new(is_tls: bool, has_alternatives: bool) -> (Self, impl Future<Output = Result<(), Error>>) {
        let (sender, receiver) = oneshot::channel();
        let timeout = if has_alternatives {
            PREFACE_TIMEOUT_WITH_ALTERNATIVES
        } else {
            PREFACE_TIMEOUT
        };
        let accepted = async move {
            tokio::select! {
                biased;
                outcome = receiver => outcome.unwrap_or(Err(Error::Dropped)),
                () = tokio::time::sleep(timeout), if !is_tls => Ok(()),
            }
        };
        let outcome = Some(sender);
        let greeting = Greeting::default();
        (
            Self {
                outcome,
                is_tls,
                greeting,
            },
            accepted,
        )
    }

    pub fn on_read(&mut self, result: Result<&[u8], &io::Error>) {
        if let Some(sender) = self.outcome.take() {
            self.greeting.0.store(true, Ordering::Release);
            // The dial may have stopped waiting.
            let _ = sender.send(self.check(result));
        }
    }

    /// Reports `success` for a failed write before the preface, because the next read has the server's reason.
    pub fn on_write<T>(&self, result: Poll<io::Result<T>>, success: T) -> Poll<io::Result<T>> {
        match result {
            Poll::Ready(Err(_)) if self.outcome.is_some() => Poll::Ready(Ok(success)),
            result => result,
        }
    }

    fn check(&self, first: Result<&[u8], &io::Error>) -> Result<(), Error> {
        match first {
            // A TLS alert.
            Ok([21, 3, ..]) => Err(Error::ExpectsTls),
            Ok(bytes) if bytes.starts_with(b"HTTP/") => Err(Error::Http1),
            Ok([_, ..]) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(Error::Tls(explain(error))),
            _ if self.is_tls => Err(Error::ClosedAfterHandshake),
            _ => Err(Error::ClosedImmediately),
        }
    }
}
