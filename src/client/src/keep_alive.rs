//! Renews a lease for as long as its holder wants.

use std::time::Duration;

use quorate_types::Error;
use quorate_types::proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use crate::client::{Broken, Client, Duplex};

const PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// How long a server may take for the first answer. The TTL is not known before it.
const FIRST_MAX: Duration = Duration::from_secs(5);
/// The pause before a new stream.
const PAUSE: Duration = Duration::from_millis(500);
/// Answers that wait for the holder. Further ones are dropped: the lease is renewed also if the holder never looks.
const ANSWERS_MAX: usize = 16;

/// A lease that is being renewed. Dropping it ends the renewal, but not the lease.
#[derive(Debug)]
pub struct KeepAlive {
    answers: mpsc::Receiver<Result<LeaseKeepAliveResponse, Status>>,
}

impl KeepAlive {
    /// The answer to the next renewal. An error says why the lease is lost, or may be; nothing follows it.
    pub async fn next(&mut self) -> Option<Result<LeaseKeepAliveResponse, Status>> {
        self.answers.recv().await
    }
}

impl Client {
    /// Renews the lease `id` now, and whenever a third of its TTL has passed.
    pub fn keep_alive(&self, id: i64) -> KeepAlive {
        let (out, answers) = mpsc::channel(ANSWERS_MAX);
        let renewal = Renewal {
            client: self.clone(),
            id,
            end: Instant::now() + FIRST_MAX,
            out,
        };
        tokio::spawn(renewal.run());
        KeepAlive { answers }
    }
}

struct Renewal {
    client: Client,
    id: i64,
    /// When the lease has ended, if no further renewal succeeds.
    end: Instant,
    out: mpsc::Sender<Result<LeaseKeepAliveResponse, Status>>,
}

impl Renewal {
    async fn run(mut self) {
        let out = self.out.clone();
        tokio::select! {
            status = self.renew() => {
                // Waits for room. If the holder has dropped the receiver, it needs no reason.
                let _ = out.send(Err(status)).await;
            }
            () = out.closed() => {}
        }
    }

    /// Returns why the lease can't be renewed any more.
    async fn renew(&mut self) -> Status {
        loop {
            let broken = self.use_one_stream().await;
            if !broken.resumable {
                return broken.status;
            }
            let next = Instant::now() + PAUSE;
            if next >= self.end {
                return self.client.connection_failure().unwrap_or(broken.status);
            }
            sleep_until(next).await;
        }
    }

    /// Renews until the stream breaks, or a member does not answer for a third of the time that is left.
    async fn use_one_stream(&mut self) -> Broken {
        let request = LeaseKeepAliveRequest { id: self.id };
        let mut asked = Instant::now();
        let opened = timeout_at(self.patience(asked), self.client.open(PATH, request)).await;
        let mut stream: Duplex<_, LeaseKeepAliveResponse> = match opened {
            Ok(Ok(stream)) => stream,
            Ok(Err(broken)) => return broken,
            Err(_) => return silent(),
        };
        loop {
            let answer = match timeout_at(self.patience(asked), stream.answers.message()).await {
                Ok(Ok(Some(answer))) => answer,
                Ok(Ok(None)) => return silent(),
                Ok(Err(status)) => return self.client.broken(status, &stream.token).await,
                Err(_) => return silent(),
            };
            let Some(ttl) = u64::try_from(answer.ttl).ok().filter(|ttl| *ttl > 0) else {
                return Broken {
                    status: Status::not_found(Error::LeaseNotFound.text()),
                    resumable: false,
                };
            };
            let ttl = Duration::from_secs(ttl);
            // Counted from the request, because the server may have renewed the lease long before its answer came.
            self.end = asked + ttl;
            // If the holder does not read, the answer is dropped.
            let _ = self.out.try_send(Ok(answer));
            sleep_until(asked + ttl / 3).await;
            asked = Instant::now();
            if stream.requests.send(request).await.is_err() {
                return silent();
            }
        }
    }

    /// Until when to wait for an answer. A third of the rest leaves time to ask other members.
    fn patience(&self, asked: Instant) -> Instant {
        asked + self.end.saturating_duration_since(asked) / 3
    }
}

fn silent() -> Broken {
    Broken {
        status: Status::unavailable("the lease may have ended: no member renewed it in time"),
        resumable: true,
    }
}
