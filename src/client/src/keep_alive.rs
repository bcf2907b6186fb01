//! Renews a lease for as long as its holder wants.

use std::time::Duration;

use quorate_types::Error;
use quorate_types::proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::Status;

use crate::client::{Client, Duplex, StreamError};

const PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// How long a server may take for the first response. The TTL is not known before it.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a new stream.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// Responses that wait for the holder. Further ones are dropped: the lease is renewed also if the holder never looks.
const RESPONSES_MAX: usize = 16;

/// A lease that is being renewed. Dropping it ends the renewal, but not the lease.
#[derive(Debug)]
pub struct KeepAlive {
    responses: mpsc::Receiver<Result<LeaseKeepAliveResponse, Status>>,
}

impl KeepAlive {
    /// The response to the next renewal. An error says why the lease is lost, or may be; nothing follows it.
    pub async fn next(&mut self) -> Option<Result<LeaseKeepAliveResponse, Status>> {
        self.responses.recv().await
    }
}

impl Client {
    /// Renews the lease `id` now, and whenever a third of its TTL has passed.
    pub fn keep_alive(&self, id: i64) -> KeepAlive {
        let (out, responses) = mpsc::channel(RESPONSES_MAX);
        let renewal = Renewal {
            client: self.clone(),
            id,
            expiry: Instant::now() + FIRST_RESPONSE_TIMEOUT,
            out,
        };
        tokio::spawn(renewal.run());
        KeepAlive { responses }
    }

    /// Renews each lease once, on one stream. A response with the TTL 0 says that its lease has ended.
    pub async fn renew_all(&self, ids: &[i64]) -> Result<Vec<LeaseKeepAliveResponse>, Status> {
        let Some((&id, others)) = ids.split_first() else {
            return Ok(Vec::new());
        };
        let opened = self.open(PATH, LeaseKeepAliveRequest { id }).await;
        let mut stream: Duplex<_, LeaseKeepAliveResponse> = opened.map_err(|error| error.status)?;
        let send = async {
            for &id in others {
                // The receiving side reports why the stream has ended.
                let _ = stream.requests.send(LeaseKeepAliveRequest { id }).await;
            }
            Ok(())
        };
        let receive = async {
            let mut responses = Vec::with_capacity(ids.len());
            while responses.len() < ids.len() {
                match timeout(FIRST_RESPONSE_TIMEOUT, stream.responses.message()).await {
                    Ok(Ok(Some(response))) => responses.push(response),
                    Ok(Ok(None)) | Err(_) => return Err(no_response().status),
                    Ok(Err(status)) => return Err(self.classify_stream_error(status, &stream.token).status),
                }
            }
            Ok(responses)
        };
        let ((), responses) = tokio::try_join!(send, receive)?;
        Ok(responses)
    }
}

struct Renewal {
    client: Client,
    id: i64,
    /// The time at which the lease expires, if no further renewal succeeds.
    expiry: Instant,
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
            let error = self.use_one_stream().await;
            if !error.resumable {
                return error.status;
            }
            let next = Instant::now() + RECONNECT_DELAY;
            if next >= self.expiry {
                return self.client.connection_failure().unwrap_or(error.status);
            }
            sleep_until(next).await;
        }
    }

    /// Renews until the stream breaks, or a member does not respond for a third of the time that is left.
    async fn use_one_stream(&mut self) -> StreamError {
        let request = LeaseKeepAliveRequest { id: self.id };
        let mut sent_at = Instant::now();
        let opened = timeout_at(self.response_deadline(sent_at), self.client.open(PATH, request)).await;
        let mut stream: Duplex<_, LeaseKeepAliveResponse> = match opened {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return error,
            Err(_) => return no_response(),
        };
        loop {
            let response = match timeout_at(self.response_deadline(sent_at), stream.responses.message()).await {
                Ok(Ok(Some(response))) => response,
                Ok(Ok(None)) | Err(_) => return no_response(),
                Ok(Err(status)) => return self.client.classify_stream_error(status, &stream.token),
            };
            let Some(ttl) = u64::try_from(response.ttl).ok().filter(|ttl| *ttl > 0) else {
                return StreamError {
                    status: Status::not_found(Error::LeaseNotFound.text()),
                    resumable: false,
                };
            };
            let ttl = Duration::from_secs(ttl);
            // Counted from the request, because the server may have renewed the lease long before its response came.
            self.expiry = sent_at + ttl;
            // If the holder does not read, the response is dropped.
            let _ = self.out.try_send(Ok(response));
            sleep_until(sent_at + ttl / 3).await;
            sent_at = Instant::now();
            if stream.requests.send(request).await.is_err() {
                return no_response();
            }
        }
    }

    /// The deadline for a response. A third of the remaining time leaves enough to try other members.
    fn response_deadline(&self, sent_at: Instant) -> Instant {
        sent_at + self.expiry.saturating_duration_since(sent_at) / 3
    }
}

fn no_response() -> StreamError {
    StreamError {
        status: Status::unavailable("the lease may have ended: no member renewed it in time"),
        resumable: true,
    }
}
