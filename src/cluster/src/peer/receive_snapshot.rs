//! Receives a snapshot, on a connection of its own.

use super::frames::{self, Reader};
use super::incoming_state::PeerPort;
use super::protocol::{head, trailers};
use super::snapshot_slot::SlotGuard;
use super::transfer_priority::Urgency;
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use quorate_raft::node::peer_requests::IncomingSnapshot;
use quorate_raft::peer::Reason;
use quorate_store::Incoming;
use quorate_telemetry::metrics::peers::Peer;
use quorate_types::proto::quorate::peer::{self as pb, snapshot_part::Body};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{info, warn};

/// Number of received pieces that may wait to be written.
const PIECES: usize = 4;

/// A transfer fails after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a new transfer waits for the one that it replaces to end. That one ends at once unless it is being
/// verified.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(5);
const REPLACE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Receives a snapshot and responds when it is installed.
pub(super) async fn receive(
    port: PeerPort,
    body: RecvStream,
    mut respond: SendResponse<Bytes>,
    from: Option<std::net::SocketAddr>,
) {
    let Ok(mut responses) = respond.send_response(head(), false) else {
        return;
    };
    let received = take_in(port, Reader::new(body)).await;
    let body = match received {
        Ok(vote) => pb::snapshot_response::Body::Vote(vote),
        Err(refused) => {
            warn!(?from, reason = refused.text, "failed to receive a snapshot");
            pb::snapshot_response::Body::Refused(refused)
        }
    };
    let response = frames::frame(&pb::SnapshotResponse { body: Some(body) });
    if responses.send_data(response, false).is_ok() {
        let _ = responses.send_trailers(trailers());
    }
}

async fn take_in(port: PeerPort, mut reader: Reader) -> Result<pb::Vote, pb::Refused> {
    let (arrival, peer) = match arrive(&port, &mut reader).await {
        Ok(arrived) => arrived,
        Err(refused) => {
            port.metrics.snapshot_refused();
            return Err(refused);
        }
    };
    let transfer = peer.receives_snapshot();
    let guard = port.receiving.begin(arrival.term());
    let taken = match guard {
        Some(guard) => take_from(&peer, arrival, reader, guard).await,
        None => Err(replaced()),
    };
    match &taken {
        Ok(_) => transfer.done(),
        Err(_) => peer.receive_failed(),
    }
    taken
}

/// Reads the head of the transfer, and checks whether its sender may send a snapshot.
async fn arrive(port: &PeerPort, reader: &mut Reader) -> Result<(IncomingSnapshot, Arc<Peer>), pb::Refused> {
    let Body::Head(head) = part(reader, &Urgency::default()).await? else {
        return Err(malformed("a snapshot begins with its head".to_owned()));
    };
    let from = head.hello.as_ref().map_or(0, |hello| hello.from);
    let arrival = port.service()?.snapshot(head)?;
    Ok((arrival, port.metrics.peer(from)))
}

async fn take_from(
    peer: &Peer,
    arrival: IncomingSnapshot,
    mut reader: Reader,
    mut guard: SlotGuard,
) -> Result<pb::Vote, pb::Refused> {
    let begun = Instant::now();
    let mut incoming = Some(begin(&arrival, &guard).await?);
    info!("applying snapshot: receiving from the leader");
    let (parts, mut queue) = mpsc::channel(PIECES);
    let urgency = Urgency::default();
    let writing = urgency.run("take snapshot", move || {
        match (queue.blocking_recv(), incoming.take()) {
            (Some(Part::Piece(piece)), Some(mut file)) => match file.push(piece) {
                Ok(()) => {
                    incoming = Some(file);
                    ControlFlow::Continue(())
                }
                Err(error) => ControlFlow::Break(Err(error)),
            },
            (Some(Part::End), Some(file)) => ControlFlow::Break(file.finish().map(Some)),
            _ => ControlFlow::Break(Ok(None)),
        }
    });
    let mut bytes = 0;
    let whole = loop {
        let part = tokio::select! {
            biased;
            () = guard.cancelled() => Err(replaced()),
            part = part(&mut reader, &urgency) => part,
        };
        match part {
            Ok(Body::Piece(piece)) => {
                bytes += piece.len() as u64;
                peer.received(reader.count());
                if parts.send(Part::Piece(piece)).await.is_err() {
                    break Ok(()); // the writer returns the error
                }
            }
            Ok(Body::End(end)) if end == bytes => {
                let _ = parts.send(Part::End).await;
                break Ok(());
            }
            Ok(_) => break Err(malformed("the snapshot does not have the announced length".to_owned())),
            Err(refused) => break Err(refused),
        }
    };
    drop(parts);
    let written = writing.await;
    whole?;
    let received = match written {
        Ok(Some(Ok(received))) => received,
        // With its causes, because they name a full disk.
        Ok(Some(Err(quorate_store::Error::Backend(error)))) => {
            return Err(not_taken(&format_args!("{:#}", anyhow::Error::new(error))));
        }
        Ok(Some(Err(error))) => return Err(not_taken(&error)),
        Ok(None) | Err(_) => return Err(not_taken(&"the writing thread has failed")),
    };
    let received = received.ok_or_else(replaced)?;
    peer.saved(begun.elapsed(), received.sync_time());
    let applying = peer.applies_snapshot();
    let vote = arrival.install(received).await?;
    drop(applying);
    info!(bytes, "applied snapshot");
    Ok(vote)
}

/// Waits until a replaced transfer or a running defragmentation has ended.
async fn begin(arrival: &IncomingSnapshot, guard: &SlotGuard) -> Result<Incoming, pb::Refused> {
    let deadline = Instant::now() + REPLACE_TIMEOUT;
    loop {
        // This creates a file, so it blocks.
        if let Some(incoming) = quorate_raft::runtime::blocking(|| arrival.begin())? {
            return Ok(incoming);
        }
        if Instant::now() > deadline || guard.was_replaced() {
            return Err(replaced());
        }
        tokio::time::sleep(REPLACE_POLL_INTERVAL).await;
    }
}

/// A message to the writing thread.
enum Part {
    Piece(Bytes),
    End,
}

fn not_taken(error: &dyn std::fmt::Display) -> pb::Refused {
    pb::Refused {
        reason: Reason::NotReady as i32,
        text: format!("the snapshot could not be received: {error}"),
    }
}

fn replaced() -> pb::Refused {
    pb::Refused {
        reason: Reason::NotReady as i32,
        text: "another snapshot is being received".to_owned(),
    }
}

fn malformed(text: String) -> pb::Refused {
    pb::Refused {
        reason: Reason::Malformed as i32,
        text,
    }
}

/// Reads the next part, and raises `urgency` if the part says so.
async fn part(reader: &mut Reader, urgency: &Urgency) -> Result<Body, pb::Refused> {
    match tokio::time::timeout(STALL_TIMEOUT, reader.next::<pb::SnapshotPart>()).await {
        Err(_) => Err(malformed("the snapshot transfer made no progress".to_owned())),
        Ok(None) => Err(malformed("the snapshot was cut off".to_owned())),
        Ok(Some(Err(error))) => Err(malformed(error.to_string())),
        Ok(Some(Ok(part))) => {
            if part.urgent {
                urgency.raise();
            }
            part.body.ok_or_else(|| malformed("a part has no content".to_owned()))
        }
    }
}
