//! Reads a base as it arrives. A second thread downloads it and computes its checksum, because without SHA instructions
//! that takes as long as the rest of a restore.

use std::io::{self, BufRead, Read};
use std::sync::mpsc::{self, Receiver, SyncSender};

use bytes::{Buf, Bytes};
use quorate_stream::Reporter;
use tokio::runtime::Runtime;

use crate::headers::Base;
use crate::object::Checksum;
use crate::store::Store;

/// The size of one request. Up to three such pieces are in memory.
const RANGE_BYTES: u64 = 4 << 20;

/// Calls `decode` with the content of the base. Returns its result, and that of the download and the checksum, which
/// cover the whole object even if `decode` stops early.
pub(super) fn read<T>(
    runtime: &Runtime,
    store: &Store,
    base: &Base,
    reporter: &dyn Reporter,
    decode: impl FnOnce(&mut dyn BufRead) -> T,
) -> (T, anyhow::Result<()>) {
    let (sender, pieces) = mpsc::sync_channel(1);
    std::thread::scope(|scope| {
        let downloading = scope.spawn(|| download(runtime, store, base, sender));
        let mut content = Content {
            pieces,
            piece: Bytes::new(),
            received: 0,
            total: base.bytes,
            reporter,
        };
        let decoded = decode(&mut content);
        while content.receive() {}
        let checked = downloading.join();
        (
            decoded,
            checked.unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        )
    })
}

fn download(runtime: &Runtime, store: &Store, base: &Base, pieces: SyncSender<Bytes>) -> anyhow::Result<()> {
    let mut checksum = Checksum::new(base.bytes);
    for start in (0..base.bytes).step_by(RANGE_BYTES as usize) {
        let range = start..base.bytes.min(start + RANGE_BYTES);
        // The thread must leave the runtime before it waits in `send`, because `decode` may need the runtime too.
        let piece = runtime.block_on(store.get_range(&base.data, range))?;
        pieces.send(checksum.update(piece))?;
    }
    checksum.verify()
}

struct Content<'a> {
    pieces: Receiver<Bytes>,
    piece: Bytes,
    received: u64,
    total: u64,
    reporter: &'a dyn Reporter,
}

impl Content<'_> {
    /// Returns false at the end of the download.
    fn receive(&mut self) -> bool {
        let Ok(piece) = self.pieces.recv() else { return false };
        self.piece = piece;
        self.received = self.total.min(self.received + RANGE_BYTES);
        self.reporter.progress("bytes of the base", self.received, self.total);
        true
    }
}

impl BufRead for Content<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.piece.is_empty() && self.receive() {}
        Ok(&self.piece)
    }

    fn consume(&mut self, bytes: usize) {
        self.piece.advance(bytes);
    }
}

impl Read for Content<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}
