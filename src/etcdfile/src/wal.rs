//! Reads the write-ahead log of a stopped etcd member.
//!
//! ```text
//! <sequence>-<first index>.wal     frames, then zeros
//! frame     length (56 bits, little endian), flag and length of the padding (8 bits), record, padding
//! record    kind, checksum over the data of all records up to this one, data
//! ```

mod segment;

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use prost::Message;

use self::segment::{Frame, HEADER, Scanned};
use crate::raft::{Entry, HardState, Owner, REQUEST, Record, SnapshotRecord};
use crate::reader::Error;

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
    locations: Vec<EntryLocation>,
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

#[derive(Clone, Copy, Debug)]
struct EntryLocation {
    file: usize,
    offset: u64,
    len: usize,
    index: u64,
    term: u64,
}

impl Log {
    /// Checks all segments, as etcd does when it starts.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let mut log = Self {
            dir: dir.to_owned(),
            ..Self::default()
        };
        let segments = segments(dir)?;
        let mut checksum = None;
        for (at, path) in segments.iter().enumerate() {
            log.scan(path, &mut checksum, at + 1 == segments.len())?;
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

    fn scan(&mut self, path: &Path, checksum: &mut Option<u32>, is_last: bool) -> Result<(), Error> {
        let mut file = File::open(path).map_err(|error| Error::corrupt(path, error))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)
            .map_err(|error| Error::corrupt(path, error))?;
        let mut offset = 0;
        loop {
            let bad = move |what: &str| Error::corrupt(path, format!("the record at byte {offset} {what}"));
            match segment::read(&bytes, offset, *checksum) {
                Scanned::Record(frame) => {
                    self.take(&frame, offset).ok_or_else(|| bad("is invalid"))?;
                    *checksum = Some(frame.record.checksum);
                    offset = frame.end;
                }
                // etcd syncs the first records of a segment before it gives the file its name.
                Scanned::End if offset > 0 => break,
                Scanned::Torn if offset > 0 && is_last => {
                    self.is_torn = true;
                    break;
                }
                Scanned::End | Scanned::Torn => return Err(bad("is incomplete")),
                Scanned::Corrupt(what) => return Err(bad(what)),
            }
        }
        self.files.push(file);
        Ok(())
    }

    /// Returns `None` if the record's data do not fit its kind, which the checksum does not cover.
    fn take(&mut self, frame: &Frame, offset: usize) -> Option<()> {
        let data = &frame.record.data[..];
        match frame.record.kind {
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
                self.locations.truncate(self.count_up_to(index - 1));
                let file = self.files.len();
                let offset = (offset + HEADER) as u64;
                let len = frame.len;
                self.locations.push(EntryLocation {
                    file,
                    offset,
                    len,
                    index,
                    term,
                });
            }
            SNAPSHOT => {
                let snapshot = SnapshotRecord::decode(data).ok()?;
                // A leader's snapshot replaces the entries that contradict it.
                if let Ok(at) = self
                    .locations
                    .binary_search_by_key(&snapshot.index, |location| location.index)
                    && self.locations[at].term != snapshot.term
                {
                    self.locations.truncate(at);
                }
                self.snapshots.push(snapshot);
            }
            CHECKSUM => {}
            _ => return None,
        }
        Some(())
    }

    fn count_up_to(&self, index: u64) -> usize {
        self.locations.partition_point(|location| location.index <= index)
    }

    /// Index and term of the last entry. Members whose last entries are the same have the same log.
    pub fn last(&self) -> (u64, u64) {
        let entry = self.locations.last().map(|location| (location.index, location.term));
        let snapshot = self.snapshots.last().map(|snapshot| (snapshot.index, snapshot.term));
        entry.max(snapshot).unwrap_or_default()
    }

    /// All entries after an index, in order. Fails if one of them is missing.
    pub fn entries(&self, after: u64) -> Result<impl Iterator<Item = Result<Entry, Error>>, Error> {
        let locations = &self.locations[self.count_up_to(after)..];
        let mut indexes = locations.iter().map(|location| location.index);
        if let Some(before) = (after..self.last().0).find(|before| indexes.next() != Some(before + 1)) {
            return Err(Error::corrupt(
                &self.dir,
                format!("no segment has the entry after {before}"),
            ));
        }
        Ok(locations.iter().map(|location| {
            let mut raw = vec![0; location.len];
            self.files[location.file].read_exact_at(&mut raw, location.offset)?;
            let decoded = Record::decode(&raw[..]).and_then(|record| Entry::decode(&record.data[..]));
            decoded.map_err(|error| Error::corrupt(&self.dir, format!("entry {}: {error}", location.index)))
        }))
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
