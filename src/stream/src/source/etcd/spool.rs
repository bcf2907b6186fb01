//! A queue of rows in a temporary file, so that a watch can run ahead of its reader in constant memory.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::os::unix::fs::FileExt;

use anyhow::Context;
use bytes::Bytes;
use prost::Message;
use quorate_types::proto::quorate::{Changes, Row};
use tokio::sync::Notify;

use crate::Error;
use crate::temporary_space;

/// A reader that falls further behind needs a new base, so that a standby's outage cannot fill the disk.
const FILE_BYTES_MAX: u64 = 4 << 30;

pub struct Spool {
    file: File,
    read: Cell<u64>,
    written: Cell<u64>,
    error: RefCell<Option<Error>>,
    changed: Notify,
}

impl Spool {
    pub fn new() -> Result<Self, Error> {
        Ok(Self {
            file: tempfile::tempfile().with_context(temporary_space)?,
            read: 0.into(),
            written: 0.into(),
            error: None.into(),
            changed: Notify::new(),
        })
    }

    pub fn push(&self, rows: Vec<Row>) -> Result<(), Error> {
        if self.written.get() > FILE_BYTES_MAX {
            return Err(Error::Gap);
        }
        let changes = Changes { rows, checkpoint: None };
        let mut frame = (changes.encoded_len() as u64).to_le_bytes().to_vec();
        changes.encode_raw(&mut frame);
        let written = self.file.write_all_at(&frame, self.written.get());
        written.with_context(temporary_space)?;
        self.written.set(self.written.get() + frame.len() as u64);
        self.changed.notify_one();
        Ok(())
    }

    /// [`Spool::pop`] returns this error after the last rows.
    pub fn close(&self, error: Error) {
        self.error.replace(Some(error));
        self.changed.notify_one();
    }

    /// Waits for rows. Dropping the future loses none.
    pub async fn pop(&self) -> Result<Vec<Row>, Error> {
        while self.read.get() == self.written.get() {
            if let Some(error) = self.error.take() {
                return Err(error);
            }
            self.changed.notified().await;
        }
        Ok(self.read_frame().with_context(temporary_space)?)
    }

    fn read_frame(&self) -> anyhow::Result<Vec<Row>> {
        let mut length = [0; 8];
        self.file.read_exact_at(&mut length, self.read.get())?;
        let mut frame = vec![0; usize::try_from(u64::from_le_bytes(length))?];
        self.file.read_exact_at(&mut frame, self.read.get() + 8)?;
        self.read.set(self.read.get() + 8 + frame.len() as u64);
        if self.read == self.written {
            self.read.set(0);
            self.written.set(0);
        }
        Ok(Changes::decode(Bytes::from(frame))?.rows)
    }
}
