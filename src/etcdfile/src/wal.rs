//! Reads the write-ahead log of an etcd member. It keeps neither a segment nor the place of each entry in memory, because
//! the member may have a small memory limit.
//!
//! ```text
//! <sequence>-<first index>.wal     frames, then zeros
//! frame     length (56 bits, little endian), flag and length of the padding (8 bits), record, padding
//! record    kind, checksum over the data of all records up to this one, data
//! ```

mod frames;
mod segment;

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use prost::Message;

use self::frames::Frames;
use self::segment::Ending;
use crate::Access;
use crate::raft::{Entry, HardState, Owner, REQUEST, Record, SnapshotRecord};
use crate::reader::Error;

/// A reader skips fewer entries than this before the first one that it needs.
const RUN_ENTRIES_MAX: u64 = 256;

/// Kinds of records.
pub(crate) const OWNER: i64 = 1;
pub(crate) const ENTRY: i64 = 2;
pub(crate) const STATE: i64 = 3;
pub(crate) const CHECKSUM: i64 = 4;
pub(crate) const SNAPSHOT: i64 = 5;

/// A log whose records were all checked. Entries are read again when they are requested.
#[derive(Debug, Default)]
pub struct Log {
    dir: PathBuf,
    files: Vec<File>,
    /// By ascending index. Entries that the member received as a snapshot are missing.
    runs: Vec<Run>,
    pub owner: Option<Owner>,
    /// The last entry that the log records as committed. Later ones may be committed, too.
    pub commit: u64,
    /// The last term that the member knew of.
    pub term: u64,
    /// The committed raft snapshots, by ascending index.
    pub snapshots: Vec<SnapshotRecord>,
    /// The log ends with a write that a crash interrupted.
    pub is_torn: bool,
}

/// Entries of one term that follow each other in a segment, with only other kinds of records between them.
#[derive(Clone, Copy, Debug)]
struct Run {
    file: usize,
    offset: u64,
    first: u64,
    last: u64,
    term: u64,
    /// Replaced entries follow it in the segment, so it can't grow.
    is_cut: bool,
}

impl Log {
    /// Checks all segments, as etcd does when it starts.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        Self::open_with(dir, Access::Stopped)
    }

    /// The log of a running member ends where the reader has caught up with it.
    pub fn open_with(dir: &Path, access: Access) -> Result<Self, Error> {
        let mut log = Self {
            dir: dir.to_owned(),
            ..Self::default()
        };
        // All are opened first, because a running member purges the oldest ones.
        let mut opened = Vec::new();
        for path in segments(dir)? {
            match File::open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound && access == Access::Running => opened.clear(),
                file => opened.push((file.map_err(|error| Error::corrupt(&path, error))?, path)),
            }
        }
        let mut checksum = None;
        let count = opened.len();
        for (at, (file, path)) in opened.into_iter().enumerate() {
            let last = (at + 1 == count).then_some(access);
            log.scan(&file, &path, &mut checksum, last)?;
            log.files.push(file);
        }
        let commit = log.commit;
        log.snapshots.retain(|snapshot| (1..=commit).contains(&snapshot.index));
        log.snapshots.sort_by_key(|snapshot| snapshot.index);
        let (last, _) = log.last();
        if last < commit {
            let what = format!("the log ends at entry {last}, and entries up to {commit} were committed");
            return Err(Error::corrupt(dir, what));
        }
        Ok(log)
    }

    /// `last` is set for the last segment.
    fn scan(
        &mut self,
        file: &File,
        path: &Path,
        checksum: &mut Option<u32>,
        last: Option<Access>,
    ) -> Result<(), Error> {
        let unreadable = |error| Error::corrupt(path, error);
        let bad = |offset: u64, what: &str| Error::corrupt(path, format!("the record at byte {offset} {what}"));
        let mut frames = Frames::at(file, 0);
        let mut offset = 0;
        while let Some(record) = frames.next_after(*checksum).map_err(unreadable)? {
            self.take(&record, offset).ok_or_else(|| bad(offset, "is invalid"))?;
            *checksum = Some(record.checksum);
            offset = frames.offset();
        }
        let ending = segment::ending(file, offset, *checksum).map_err(unreadable)?;
        // etcd writes in order. So if the check has seen later records, this one is complete by now.
        let is_appended = || Frames::at(file, offset).next_after(*checksum).map_err(unreadable);
        match ending {
            // etcd syncs the first records of a segment before it gives the file its name.
            Ending::Clean if offset > 0 => Ok(()),
            Ending::Torn if offset > 0 && last.is_some() => {
                self.is_torn = last == Some(Access::Stopped);
                Ok(())
            }
            Ending::Corrupt(_) if last == Some(Access::Running) && is_appended()?.is_some() => Ok(()),
            Ending::Clean | Ending::Torn => Err(bad(offset, "is incomplete")),
            Ending::Corrupt(what) => Err(bad(offset, what)),
        }
    }

    /// Returns `None` if the record's data do not fit its kind, which the checksum does not cover.
    fn take(&mut self, record: &Record, offset: u64) -> Option<()> {
        let data = &record.data[..];
        match record.kind {
            OWNER => {
                let owner = Owner::decode(data).ok()?;
                (*self.owner.get_or_insert(owner) == owner).then_some(())?;
            }
            STATE => {
                // The entry of a request decodes as a state of term 0.
                let state = HardState::decode(data).ok().filter(|state| state.term > 0)?;
                self.commit = self.commit.max(state.commit);
                self.term = self.term.max(state.term);
            }
            ENTRY => {
                let Entry {
                    kind,
                    index,
                    term,
                    data,
                } = Entry::decode(data).ok()?;
                (index > 0 && (kind == REQUEST || !data.is_empty())).then_some(())?;
                // A new leader may have replaced the entries from here on.
                self.remove_from(index);
                self.append(index, term, offset);
            }
            SNAPSHOT => {
                let snapshot = SnapshotRecord::decode(data).ok()?;
                // A leader's snapshot replaces the entries that contradict it.
                let contradicts = |run: &Run| run.first <= snapshot.index && run.term != snapshot.term;
                if self.runs_from(snapshot.index).first().is_some_and(contradicts) {
                    self.remove_from(snapshot.index);
                }
                self.snapshots.push(snapshot);
            }
            CHECKSUM => {}
            _ => return None,
        }
        Some(())
    }

    fn append(&mut self, index: u64, term: u64, offset: u64) {
        let file = self.files.len();
        let continues = |run: &&mut Run| {
            !run.is_cut
                && (run.file, run.term) == (file, term)
                && run.last == index - 1
                && index - run.first < RUN_ENTRIES_MAX
        };
        match self.runs.last_mut().filter(continues) {
            Some(run) => run.last = index,
            None => self.runs.push(Run {
                file,
                offset,
                first: index,
                last: index,
                term,
                is_cut: false,
            }),
        }
    }

    fn remove_from(&mut self, index: u64) {
        if self.runs.last().is_none_or(|run| run.last < index) {
            return;
        }
        self.runs.truncate(self.runs.partition_point(|run| run.first < index));
        if let Some(run) = self.runs.last_mut() {
            run.last = run.last.min(index - 1);
            run.is_cut = true;
        }
    }

    /// The runs that have this entry or later ones.
    fn runs_from(&self, index: u64) -> &[Run] {
        &self.runs[self.runs.partition_point(|run| run.last < index)..]
    }

    /// Index and term of the last entry. Members whose last entries are the same have the same log.
    pub fn last(&self) -> (u64, u64) {
        let entry = self.runs.last().map(|run| (run.last, run.term));
        let snapshot = self.snapshots.last().map(|snapshot| (snapshot.index, snapshot.term));
        entry.max(snapshot).unwrap_or_default()
    }

    /// All entries after an index, in order. Fails if one of them is missing.
    pub fn entries(&self, after: u64) -> Result<impl Iterator<Item = Result<Entry, Error>>, Error> {
        let runs = self.runs_from(after.saturating_add(1));
        let mut reached = after;
        for run in runs {
            if run.first - 1 <= reached {
                reached = run.last;
            }
        }
        if reached < self.last().0 {
            return Err(Error::corrupt(
                &self.dir,
                format!("no segment has the entry after {reached}"),
            ));
        }
        let entries = runs.iter().flat_map(move |run| {
            let mut frames = Frames::at(&self.files[run.file], run.offset);
            (run.first..=run.last).map(move |index| {
                let entry = frames.next_entry()?.filter(|entry| entry.index == index);
                entry.ok_or_else(|| Error::corrupt(&self.dir, format!("entry {index} can't be read again")))
            })
        });
        Ok(entries.filter(move |entry| !entry.as_ref().is_ok_and(|entry| entry.index <= after)))
    }
}

/// Whether a file has the name of a segment.
pub fn is_segment(name: &str) -> bool {
    sequence(name).is_some()
}

/// The sequence number in the name of a segment.
fn sequence(name: &str) -> Option<u64> {
    let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
    let hex = |text: &str| u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
    hex(index).and(hex(sequence))
}

/// The paths of all segments, in order.
fn segments(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(|error| Error::corrupt(dir, error))? {
        let entry = entry?;
        if let Some(sequence) = entry.file_name().to_str().and_then(sequence) {
            found.push((sequence, entry.path()));
        }
    }
    found.sort();
    if found.is_empty() {
        return Err(Error::corrupt(dir, "the log has no segments"));
    }
    if let Some(gap) = found.windows(2).find(|pair| pair[1].0 - pair[0].0 != 1) {
        return Err(Error::corrupt(&gap[1].1, "the segment before it is missing"));
    }
    Ok(found.into_iter().map(|(_, path)| path).collect())
}
