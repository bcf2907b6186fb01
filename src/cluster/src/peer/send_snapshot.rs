//! Sends a snapshot to a peer, on a connection of its own. It is read as the peer receives it, at a limited rate,
//! because both members serve requests meanwhile. The store defines its format (`backend/snapshot_format`).

use super::dial::{Dialer, Path, PeerStream};
use super::frames::{self, Reader};
use super::protocol::{self, SNAPSHOT_PATH};
use super::transfer_priority::{Urgency, watch_backlog};
use bytes::Bytes;
use quorate_raft::peer::{Backlog, PeerError, Snapshot, message};
use quorate_raft::snapshot::SnapshotData;
use quorate_raft::types::Vote;
use quorate_runtime::tls::Alpn;
use quorate_telemetry::metrics::peers::Peer;
use quorate_types::Url;
use quorate_types::proto::quorate::peer::{self as pb, snapshot_part::Body, snapshot_response};
use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

/// Number of pieces that are read ahead. The store sets their size in `snapshot_export::PIECE_BYTES`.
const READ_AHEAD: usize = 4;

/// The socket's own buffer keeps the network busy.
const UNSENT_BYTES: usize = 2 * frames::FRAME_BYTES as usize;

/// Maximum bytes per second. A faster transfer would take too much disk and CPU time from writes.
const BYTES_PER_SEC_MAX: u32 = 256 << 20;

/// How much lost time a transfer may catch up after the peer has delayed it.
const BURST: Duration = Duration::from_millis(20);

/// A transfer fails after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A transfer fails if the peer's kernel acknowledges no bytes for this long. A small snapshot fits into the buffers, so
/// only this tells that its packets are lost.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the peer may take to verify, sync and install the snapshot after it has received everything.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

pub struct SnapshotSender {
    pub to: u64,
    pub hello: pb::Hello,
    pub dialer: Dialer,
    pub metrics: Arc<Peer>,
    pub urls: Vec<Url>,
    /// The directories of the store and the log.
    pub directories: Vec<PathBuf>,
}

impl SnapshotSender {
    /// Returns the peer's vote when the peer has installed the snapshot, or has refused it because its own vote is
    /// newer.
    pub async fn send(self, vote: Vote, snapshot: Snapshot, backlog: Backlog) -> Result<Vote, PeerError> {
        let urgency = Urgency::default();
        let sent_bytes = AtomicU64::new(0);
        let watching = watch_backlog(backlog, &sent_bytes, urgency.clone(), self.directories.clone());
        tokio::select! {
            sent = self.transfer(vote, snapshot, &sent_bytes, urgency) => sent,
            never = watching => match never {},
        }
    }

    async fn transfer(
        self,
        vote: Vote,
        snapshot: Snapshot,
        sent_bytes: &AtomicU64,
        urgency: Urgency,
    ) -> Result<Vote, PeerError> {
        let to = self.to;
        let unreachable = |reason: String| PeerError::Unreachable { to, reason };
        let SnapshotData::Image(image) = snapshot.snapshot else {
            return Err(unreachable("the snapshot is not this member's own".to_owned()));
        };
        let (io, path) = self.dial().await.map_err(unreachable)?;
        let lost = |_| PeerError::Lost { to };
        let (_, connection, response, mut stream) = protocol::open_call(io, SNAPSHOT_PATH, UNSENT_BYTES)
            .await
            .map_err(lost)?;
        // The task ends when the stream's handles are dropped or the peer closes the connection.
        let driver = tokio::spawn(async move {
            let has_timed_out = |error: h2::Error| error.get_io().is_some_and(|io| io.kind() == ErrorKind::TimedOut);
            if connection.await.is_err_and(has_timed_out) {
                path.stalled();
            }
        });
        let _end = AbortOnDropHandle::new(driver);

        let begun = Instant::now();
        let head = pb::SnapshotHead {
            hello: Some(self.hello),
            vote: Some(message::put_vote(&vote)),
            last: snapshot.meta.last_log_id.as_ref().map(message::put_log_id),
        };
        info!(to = format_args!("{to:x}"), snapshot = %snapshot.meta, "sending database snapshot");
        let (pieces, mut read) = mpsc::channel(READ_AHEAD);
        let metrics = self.metrics;
        let read_by = metrics.clone();
        let mut unread = image.read();
        let told = urgency.clone();
        let reading = urgency.run("send snapshot", move || {
            let Some(piece) = unread.next() else {
                read_by.streamed(begun.elapsed());
                return ControlFlow::Break(());
            };
            let piece = piece.map(|piece| (piece.len(), part(Body::Piece(piece), &told)));
            match pieces.blocking_send(piece) {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        });
        let mut responses = std::pin::pin!(async {
            let response = response.await.map_err(lost)?;
            if response.status() != http::StatusCode::OK {
                return Err(unreachable(format!(
                    "it responds with HTTP status {}",
                    response.status()
                )));
            }
            let mut responses = Reader::new(response.into_body());
            match responses.next::<pb::SnapshotResponse>().await {
                Some(Ok(response)) => Ok(response),
                Some(Err(_)) | None => Err(PeerError::Lost { to }),
            }
        });
        let sending = async {
            send(&metrics, &mut stream, part(Body::Head(head), &urgency))
                .await
                .ok_or(PeerError::Lost { to })?;
            let mut bytes = 0;
            let mut pace = RateLimiter::begin();
            while let Some(piece) = read.recv().await {
                let piece = piece.map_err(|error| unreachable(format!("the store can't be read: {error}")));
                let (len, piece) = piece?;
                bytes += len as u64;
                pace.wait_for(len).await;
                send(&metrics, &mut stream, piece).await.ok_or(PeerError::Lost { to })?;
                sent_bytes.store(bytes, Ordering::Relaxed);
            }
            send(&metrics, &mut stream, part(Body::End(bytes), &urgency))
                .await
                .ok_or(PeerError::Lost { to })?;
            Ok::<u64, PeerError>(bytes)
        };
        let mut sent = None;
        let response = tokio::select! {
            biased;
            response = &mut responses => response?,
            done = sending => {
                // If the store can't be read, the head may not have left yet. A peer that has asked for this snapshot would
                // then wait for it in vain, so it must see the transfer begin and end.
                if matches!(done, Err(PeerError::Unreachable { .. })) && stream.send_data(Bytes::new(), true).is_ok() {
                    let _ = tokio::time::timeout(ACKNOWLEDGE_TIMEOUT, &mut responses).await;
                }
                sent = Some(done?);
                tokio::time::timeout(INSTALL_TIMEOUT, responses).await.map_err(|_| PeerError::Lost { to })??
            }
        };
        // The reading thread stops by itself when its channel is closed.
        drop(reading);
        match response.body {
            Some(snapshot_response::Body::Vote(vote)) => {
                let took_secs = begun.elapsed().as_secs_f64();
                info!(
                    to = format_args!("{to:x}"),
                    bytes = sent,
                    took_secs,
                    "sent database snapshot"
                );
                message::get_vote(Some(vote)).map_err(|_| PeerError::Lost { to })
            }
            Some(snapshot_response::Body::Refused(refused)) => Err(PeerError::Refused {
                to,
                reason: refused.reason(),
                text: refused.text,
            }),
            None => Err(PeerError::Lost { to }),
        }
    }

    /// Connects to the first peer URL that responds.
    async fn dial(&self) -> Result<(Box<dyn PeerStream>, Path), String> {
        let dialer = self.dialer.clone().with_stall_timeout(ACKNOWLEDGE_TIMEOUT);
        let mut reason = "no peer URL is known".to_owned();
        for url in &self.urls {
            match dialer.dial_for(url, Alpn::H2).await {
                Ok(dialled) => return Ok(dialled),
                Err(error) => reason = error.to_string(),
            }
        }
        Err(reason)
    }
}

/// Limits a transfer to [`BYTES_PER_SEC_MAX`].
struct RateLimiter {
    due: Instant,
}

impl RateLimiter {
    fn begin() -> Self {
        Self { due: Instant::now() }
    }

    /// Waits until `bytes` more may be sent.
    async fn wait_for(&mut self, bytes: usize) {
        let now = Instant::now();
        self.due = self.due.max(now.checked_sub(BURST).unwrap_or(now));
        tokio::time::sleep_until(self.due).await;
        self.due += Duration::from_secs_f64(bytes as f64 / f64::from(BYTES_PER_SEC_MAX));
    }
}

fn part(body: Body, urgency: &Urgency) -> Bytes {
    frames::frame(&pb::SnapshotPart {
        body: Some(body),
        urgent: urgency.is_raised(),
    })
}

/// Sends `bytes` in whole frames, each when the peer's window has room for it, because a peer need not copy a message
/// that arrives in one frame. Returns `None` if the peer closed the stream or accepted nothing for [`STALL_TIMEOUT`].
async fn send(peer: &Peer, stream: &mut h2::SendStream<Bytes>, mut bytes: Bytes) -> Option<()> {
    while !bytes.is_empty() {
        stream.reserve_capacity(bytes.len());
        let enough = bytes.len().min(frames::FRAME_BYTES as usize);
        while stream.capacity() < enough {
            let room = std::future::poll_fn(|cx| stream.poll_capacity(cx));
            tokio::time::timeout(STALL_TIMEOUT, room).await.ok()??.ok()?;
        }
        let now = bytes.split_to(enough);
        peer.sent(now.len());
        stream.send_data(now, false).ok()?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_keeps_its_rate_limit_after_a_delay() {
        let piece = 256 << 10;
        let send = async |pace: &mut RateLimiter, seconds: u32| {
            for _ in 0..seconds * BYTES_PER_SEC_MAX / piece {
                pace.wait_for(piece as usize).await;
            }
        };
        let mut pace = RateLimiter::begin();
        let begun = Instant::now();
        send(&mut pace, 2).await;
        assert!(begun.elapsed().abs_diff(Duration::from_secs(2)) < BURST);
        tokio::time::sleep(Duration::from_secs(10)).await;
        let held_up = Instant::now();
        send(&mut pace, 1).await;
        assert!(held_up.elapsed().abs_diff(Duration::from_secs(1)) < BURST * 3 / 2);
    }
}
