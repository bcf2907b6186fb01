//! Maintenance.Snapshot: this member's data as a database file of etcd, which `etcdctl snapshot save` stores and
//! `etcdutl snapshot restore` reads.
//!
//! ```text
//! image of the last commit ─► count pages ─► write pages ─► pieces ─► client      then their SHA-256
//!                            └── a blocking thread ──┘
//! ```
//!
//! The file is generated while it is sent. While the client reads it, the store can't reuse the space of the data in
//! it. So a client that reads too slowly loses the call.

use crate::access;
use crate::hanging_disks;
use crate::member::Member;
use crate::standby;
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use prost::Message as _;
use quorate_datadir::export::{self, PIECE_BYTES, Part, Sink};
use quorate_edge::rpc::{Caller, Method, Outgoing};
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::{Code, Status, version};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tracing::info;

/// Bytes of the file in one message. etcd sends as many.
const MESSAGE_BYTES: usize = 32 << 10;

/// How many pieces from the writing thread may wait.
const PIECES_WAITING: usize = 2;

/// Memory that a call takes: the waiting pieces, the one that is sent, and the one that is written. Each is as long as a
/// value if that is longer than [`PIECE_BYTES`], and values of 1 MB are common.
const HELD_BYTES: usize = (PIECES_WAITING + 2) * 4 * PIECE_BYTES;

pub async fn send(
    member: &Arc<Member>,
    caller: Caller<'_>,
    message: Bytes,
    mut outgoing: Outgoing,
) -> Result<(), Status> {
    let request = pb::SnapshotRequest::decode(message).map_err(transport::bad_stream_message)?;
    let principal = access::admit(member, caller, Method::MaintenanceSnapshot, &request).await?;
    standby::check_current(&member.store)?;
    crate::fence::admit(member, caller.metadata()).await?;
    hanging_disks::await_disk(&member.node).await?;
    let _held = member.reserve_response(HELD_BYTES).await?;
    let begun = Instant::now();
    let read = member.reclaimer.reads.begin(None, Some(member.store.volume().file));
    let (parts, mut written) = mpsc::channel(PIECES_WAITING);
    let source = member.clone();
    let writing = tokio::task::spawn_blocking(move || {
        let _timer = source.counts.snapshot_took.start_timer();
        write(&source, &mut |part| match parts.blocking_send(part) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        })
    });
    let mut remaining = 0;
    let mut sum = Context::new(&SHA256);
    let mut pace = outgoing.pace().revocable(read.revocation());
    while let Some(part) = written.recv().await {
        let piece = match part {
            Part::Size(size) => {
                // The image is fixed by now, and may be newer than the first check.
                access::recheck(member, caller, Method::MaintenanceSnapshot, &request, &principal)?;
                standby::check_complete(&member.store)?;
                remaining = size;
                info!("total-bytes" = remaining, "sending database snapshot to client");
                continue;
            }
            Part::Piece(piece) => Bytes::from(piece),
        };
        sum.update(&piece);
        for start in (0..piece.len()).step_by(MESSAGE_BYTES) {
            let blob = piece.slice(start..piece.len().min(start + MESSAGE_BYTES));
            remaining = remaining.saturating_sub(blob.len() as u64);
            let len = blob.len();
            pace.keep(outgoing.send(response(remaining, blob))).await??;
            pace.sent(len);
        }
    }
    // The channel also ends when the thread fails.
    match writing.await {
        Ok(written) => written?,
        Err(_) => return Err(Status::new(Code::Internal, "the snapshot could not be written")),
    }
    let sum = Bytes::copy_from_slice(sum.finish().as_ref());
    outgoing.send(response(0, sum)).await?;
    info!(took = ?begun.elapsed(), "successfully sent database snapshot to client");
    Ok(())
}

/// Blocks.
fn write(member: &Member, sink: Sink<'_>) -> Result<(), Status> {
    // The links tell of a lost majority before the leader counts as lost.
    let connected = member.node.connected(Duration::ZERO);
    if member.node.is_quorum(|id| connected.contains(&id)) {
        return Ok(export::write(&member.store, sink)?);
    }
    export::write_with_log(&member.store, member.node.wal(), &member.data_dir, sink).map_err(|error| {
        let text = format!("without a quorum, a snapshot needs a copy of the store with the end of the log: {error:#}");
        Status::new(Code::Internal, text)
    })
}

fn response(remaining_bytes: u64, blob: Bytes) -> Vec<u8> {
    let response = pb::SnapshotResponse {
        // etcd's response has none.
        header: None,
        remaining_bytes,
        blob,
        version: version::STORAGE_VERSION.to_owned(),
    };
    response.encode_to_vec()
}
