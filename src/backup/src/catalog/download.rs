//! Reads a base as it arrives. A second thread downloads it and computes its checksum, because without SHA instructions
//! that takes as long as the rest of a restore.

use std::io::{self, BufRead, Read};
use std::sync::mpsc::{self, Receiver, SyncSender};

use bytes::{Buf, Bytes};
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use quorate_stream::Reporter;
use quorate_types::proto::quorate::Changes;
use tokio::runtime::Runtime;

use super::Catalog;
use crate::encryption::Identities;
use crate::headers::{Base, BaseData};
use crate::object::{self, Checksum};
use crate::store::Store;
use crate::{Error, Result};

/// The size of one request.
const RANGE_BYTES: u64 = 1 << 20;
/// Enough for 160 MB/s at a round trip of 50 ms.
const PARALLEL_RANGES: usize = 8;

impl Catalog {
    /// Downloads a base, and checks its checksum.
    pub(crate) async fn check_base(&self, base: &Base) -> Result<()> {
        self.check_size(base)?;
        let check = async {
            let mut pieces = pieces(&self.store, base);
            let mut checksum = Checksum::new(base.bytes);
            let mut header = None;
            while let Some(piece) = pieces.try_next().await? {
                header.get_or_insert_with(|| check_header(&mut &piece[..], base));
                checksum.update(piece);
            }
            checksum
                .verify()
                .and(header.unwrap_or(Ok(())))
                .map_err(|error| error.context(&base.data))
        };
        check.await.inspect_err(|error| self.remember(&base.data, error))
    }

    /// Downloads a base. Its checksum is known only at the end, so the caller must discard everything after an error.
    pub(crate) fn read_base(
        &self,
        runtime: &Runtime,
        base: &Base,
        identities: &Identities,
        reporter: &dyn Reporter,
        each: &mut dyn FnMut(Changes) -> Result<()>,
    ) -> Result<()> {
        self.check_size(base)?;
        let mut decode = |mut content: &mut dyn BufRead| {
            let named = |error: Error| error.context(&base.data);
            check_header(&mut content, base).map_err(named)?;
            let mut frames = self.frames(content, identities).map_err(named)?;
            while let Some(changes) = object::read_frame(&mut frames).map_err(Error::corrupt).map_err(named)? {
                each(changes)?;
            }
            Ok(())
        };
        let store = &self.store;
        let (sender, pieces) = mpsc::sync_channel(1);
        let read = std::thread::scope(|scope| {
            let downloading = scope.spawn(|| download(runtime, store, base, sender));
            let mut content = Content {
                pieces,
                piece: Bytes::new(),
                received: 0,
                total: base.bytes,
                reporter,
            };
            let decoded = decode(&mut content);
            // A failed download or a wrong checksum explains all other errors, so the rest is read in any case.
            while content.receive() {}
            let checked = downloading
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            checked.and(decoded)
        });
        read.inspect_err(|error| self.remember(&base.data, error))
    }
}

fn check_header(content: &mut impl BufRead, base: &Base) -> Result<()> {
    let header: BaseData = object::read_header(content)?;
    if header.id != base.id || header.name != base.data {
        return Err(Error::corrupt("it was replaced by another base"));
    }
    Ok(())
}

fn pieces(store: &Store, base: &Base) -> impl Stream<Item = Result<Bytes>> + Unpin {
    let starts = stream::iter((0..base.bytes).step_by(RANGE_BYTES as usize));
    let requests = starts.map(|start| store.get_range(&base.data, start..base.bytes.min(start + RANGE_BYTES)));
    // The kernel reads ahead in a file, and each further thread would keep its buffers in an arena of its own.
    requests.buffered(if store.is_directory() { 1 } else { PARALLEL_RANGES })
}

fn download(runtime: &Runtime, store: &Store, base: &Base, sender: SyncSender<Bytes>) -> Result<()> {
    let mut pieces = pieces(store, base);
    let mut checksum = Checksum::new(base.bytes);
    // The thread must leave the runtime before it waits in `send`, because the reader may need the runtime too.
    while let Some(piece) = runtime.block_on(pieces.try_next())? {
        sender.send(checksum.update(piece)).map_err(Error::local)?;
    }
    checksum.verify().map_err(|error| error.context(&base.data))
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
