//! A log file that is rotated when it is full. Rules and names are those of lumberjack, the library that etcd uses:
//! `etcd.log` is renamed to `etcd-2026-11-20T21-27-00.082.log`, and later compressed to `….log.gz`.
//!
//! ```text
//!  log writer ─ line ─► etcd.log ─ full: renamed ─► wakes ─► thread "log-cleanup": removes and compresses old files
//! ```
//!
//! The writer never waits for work on old files. If a full file cannot be renamed, the writer logs that and continues
//! in it, because a log that is too long is better than none.
//!
//! The crate `file-rotate` (0.8) does not fit. It finds old files only by a suffix after the whole name (`etcd.log.…`),
//! its timestamps limit either their number or their age, and it compresses them inside `write`.

mod config;
mod merge;
mod retention;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

use jiff::Timestamp;

use super::{Format, Level, Record, plain_io_error};
use crate::background_thread;
pub use config::{Rotation, RotationError};
use merge::Merger;

/// The current log file.
pub(super) struct RotatingFile {
    path: PathBuf,
    config: Rotation,
    format: Format,
    file: File,
    bytes: u64,
    /// A line that would make the file longer than this starts a new file.
    full_at: u64,
    /// The last write ended inside a line.
    inside_line: bool,
    clean_up: SyncSender<()>,
}

impl RotatingFile {
    /// Opens the file at `path` to append to it. Creates the file and its directory if they don't exist.
    pub fn open(path: &Path, config: &Rotation, format: Format) -> io::Result<Box<dyn Write + Send>> {
        let file = open_to_append(path)?;
        if !file.metadata()?.is_file() {
            return Ok(Box::new(file)); // a pipe or a terminal is never full
        }
        Ok(Box::new(Self::new(file, path, config, format, None)?))
    }

    /// Like [`Self::open`], but merges old files to keep their changes. `path` must not be a pipe or a device.
    pub fn open_audit_log(path: &Path, config: &Rotation) -> io::Result<Self> {
        Self::new(
            open_to_append(path)?,
            path,
            config,
            Format::Json,
            Some(Merger::default()),
        )
    }

    fn new(file: File, path: &Path, config: &Rotation, format: Format, mut merger: Option<Merger>) -> io::Result<Self> {
        let metadata = file.metadata()?;
        // A capacity of 1 is enough, because each run of the thread checks all old files.
        let (clean_up, wanted) = sync_channel(1);
        let at = path.to_owned();
        let thread_config = config.clone();
        drop(background_thread::spawn("log-cleanup", move || {
            for () in wanted {
                // A file that can't be removed or compressed now is tried again after the next rotation.
                let _ = match &mut merger {
                    Some(merger) => merger.clean_up(&at, &thread_config, Timestamp::now()),
                    None => retention::clean_up(&at, &thread_config, Timestamp::now()),
                };
            }
        }));
        let rotated = Self {
            path: path.to_owned(),
            config: config.clone(),
            format,
            file,
            bytes: metadata.len(),
            full_at: config.bytes_max(),
            inside_line: false,
            clean_up,
        };
        rotated.clean_up();
        Ok(rotated)
    }

    /// Continues in the file that is at the path now, if another program has renamed, removed or truncated ours.
    pub fn follow_path(&mut self) -> io::Result<()> {
        let ours = self.file.metadata()?;
        self.bytes = ours.len();
        if fs::metadata(&self.path).is_ok_and(|named| (named.dev(), named.ino()) == (ours.dev(), ours.ino())) {
            return Ok(());
        }
        let is_removed = ours.nlink() == 0;
        self.file = match open_to_append(&self.path) {
            Ok(file) => file,
            Err(error) if is_removed => return Err(error),
            // Lines in the renamed file are better than none.
            Err(_) => return Ok(()),
        };
        self.bytes = self.file.metadata()?.len();
        self.full_at = self.config.bytes_max();
        self.inside_line = false;
        if is_removed {
            tracing::warn!(path = %self.path.display(), "the audit log's file was removed; continuing in a new one");
        }
        Ok(())
    }

    /// Whether the file ends inside a line, as a crash or a full disk leaves it. False if it can't be read.
    pub fn is_torn(&self) -> bool {
        let mut last = [0];
        let read = |at| File::open(&self.path)?.read_exact_at(&mut last, at);
        matches!(self.bytes.checked_sub(1).map(read), Some(Ok(()))) && last != *b"\n"
    }

    fn clean_up(&self) {
        // If the channel is full, the thread is about to run anyway.
        let _ = self.clean_up.try_send(());
    }

    fn rotate(&mut self) {
        match self.replace_file() {
            Ok(file) => {
                self.file = file;
                self.bytes = 0;
                self.full_at = self.config.bytes_max();
                self.clean_up();
            }
            Err(error) => {
                self.full_at = self.bytes + self.config.bytes_max();
                let mut line = Vec::new();
                Record::new(
                    Level::Warn,
                    "cannot rotate the full log file; continuing to append to it",
                )
                .field("error", plain_io_error(&error))
                .encode(self.format, &mut line);
                if self.file.write_all(&line).is_ok() {
                    self.bytes += line.len() as u64;
                }
            }
        }
    }

    /// Renames the full file and creates a new one with the same mode and owner.
    fn replace_file(&self) -> io::Result<File> {
        let before = match fs::metadata(&self.path) {
            Ok(before) => Some(before),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let aside = retention::rotated_name(&self.path, &self.config, Timestamp::now());
        if before.is_some() {
            fs::rename(&self.path, &aside)?;
        }
        let created = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&self.path);
        match (&created, &before) {
            (Ok(file), Some(before)) => {
                // Only root may change the owner. Without root, both files belong to this user anyway.
                let _ = std::os::unix::fs::fchown(file, Some(before.uid()), Some(before.gid()));
                let _ = file.set_permissions(before.permissions());
            }
            (Err(_), Some(_)) => fs::rename(&aside, &self.path)?,
            (_, None) => {}
        }
        created
    }
}

fn open_to_append(path: &Path) -> io::Result<File> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

impl Write for RotatingFile {
    /// Writes as many whole lines as fit. A line longer than the size limit gets a file of its own.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let first = bytes
            .iter()
            .position(|byte| *byte == b'\n')
            .map_or(bytes.len(), |at| at + 1);
        if !self.inside_line && self.bytes > 0 && self.bytes + first as u64 > self.full_at {
            self.rotate();
        }
        let room = usize::try_from(self.full_at.saturating_sub(self.bytes)).unwrap_or(usize::MAX);
        let fitting = match bytes.get(..room) {
            Some(fitting) => fitting.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1),
            None => bytes.len(),
        };
        let taken = self.file.write(&bytes[..fitting.max(first)])?;
        self.bytes += taken as u64;
        self.inside_line = taken > 0 && bytes[taken - 1] != b'\n';
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests;
