//! Tells whether the server has accepted a new connection, by the first bytes that it sends.
//!
//! A finished handshake proves nothing: with TLS 1.3, the server refuses a client certificate only afterwards.

use std::io;
use std::task::Poll;
use std::time::Duration;

use quorate_runtime::tls::explain;
use tokio::sync::oneshot;

/// Without TLS, a silent server gets requests after this time. It may be starting, and the request's timeout decides
/// how long to wait for it.
const SILENCE_MAX: Duration = Duration::from_millis(500);

type Verdict = Result<(), String>;

/// Observes the reads and writes of a connection until the server's HTTP/2 preface arrives.
pub struct Preface {
    verdict: Option<oneshot::Sender<Verdict>>,
    is_tls: bool,
}

impl Preface {
    /// The future resolves when the connection can be used, or with the reason why it can't.
    pub fn new(is_tls: bool) -> (Self, impl Future<Output = Verdict>) {
        let (sender, receiver) = oneshot::channel();
        let accepted = async move {
            tokio::select! {
                biased;
                verdict = receiver => verdict.unwrap_or_else(|_| Err("the connection has ended".to_owned())),
                () = tokio::time::sleep(SILENCE_MAX), if !is_tls => Ok(()),
            }
        };
        let verdict = Some(sender);
        (Self { verdict, is_tls }, accepted)
    }

    pub fn on_read(&mut self, result: Result<&[u8], &io::Error>) {
        if let Some(sender) = self.verdict.take() {
            // The dial may have stopped waiting.
            let _ = sender.send(self.judge(result));
        }
    }

    /// Reports `success` for a failed write before the preface, because the next read has the server's reason.
    pub fn on_write<T>(&self, result: Poll<io::Result<T>>, success: T) -> Poll<io::Result<T>> {
        match result {
            Poll::Ready(Err(_)) if self.verdict.is_some() => Poll::Ready(Ok(success)),
            result => result,
        }
    }

    fn judge(&self, first: Result<&[u8], &io::Error>) -> Verdict {
        let reason = match first {
            // A TLS alert.
            Ok([21, 3, ..]) => "the server expects TLS",
            Ok(bytes) if bytes.starts_with(b"HTTP/") => "the server responds with HTTP/1, but the v3 API needs HTTP/2",
            Ok([_, ..]) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(explain(error)),
            _ if self.is_tls => {
                "the server closed the connection after the TLS handshake, perhaps because of the client certificate"
            }
            _ => "the server closed the connection at once, perhaps because it expects TLS",
        };
        Err(reason.to_owned())
    }
}
