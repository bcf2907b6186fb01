//! Reads the database of a running etcd, without a lock and without its help.
//!
//! bbolt copies on write, so the pages of a commit stay intact at least until the next commit has ended. A read is
//! therefore valid if the newest commit is the same before and after it. The reader takes a bucket in short steps,
//! repeats a step that a commit has overtaken, and continues after its last key.
//!
//! So each entry is one that etcd has committed, but the entries come from different commits. The bucket of keys only
//! grows at its end, so only a compaction can make it differ from all of etcd's states: the reader may keep a version and
//! miss its tombstone. **The result is fit for checks and measurements, but must never be served.**

use std::cell::Cell;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::reader::{Each, Error, Reader};

/// A step ends with the entry that reaches its size. The size halves after each conflict, down to a single entry.
const STEP_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub struct LiveReader {
    file: File,
    rested: Cell<Duration>,
}

/// The entries of one step.
#[derive(Default)]
struct Step {
    entries: Vec<(Vec<u8>, Vec<u8>)>,
    is_last: bool,
}

enum Stop {
    Full,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl LiveReader {
    pub fn open(path: &Path) -> Result<Self, Error> {
        Ok(Self {
            file: File::open(path)?,
            rested: Cell::default(),
        })
    }

    pub fn bucket_names(&self) -> Result<Vec<Vec<u8>>, Error> {
        loop {
            if let Some(buckets) = self.within_one_commit(|reader| reader.buckets(&mut reader.visited()))? {
                return Ok(buckets.into_iter().map(|bucket| bucket.name).collect());
            }
        }
    }

    /// Calls `each` with the entries of a bucket, ascending. After each full step it rests as long as the step and `each`
    /// have taken, so that etcd keeps half of the disk's time.
    pub fn entries<E: From<Error>>(&self, bucket: &[u8], each: Each<'_, E>) -> Result<(), E> {
        let mut after = None;
        let mut step_bytes = STEP_BYTES_MAX;
        loop {
            let begun = Instant::now();
            let read = |reader: &Reader| step(reader, bucket, after.as_deref(), step_bytes);
            let Some(Step { entries, is_last }) = self.within_one_commit(read)? else {
                step_bytes /= 2;
                continue;
            };
            for (key, value) in entries {
                each(&key, &value)?;
                after = Some(key);
            }
            if is_last {
                return Ok(());
            }
            step_bytes = (2 * step_bytes + 1).min(STEP_BYTES_MAX);
            self.rest(begun.elapsed());
        }
    }

    /// The time for which [`Self::entries`] has rested.
    pub fn rested(&self) -> Duration {
        self.rested.get()
    }

    fn rest(&self, duration: Duration) {
        let begun = Instant::now();
        std::thread::sleep(duration);
        self.rested.set(self.rested.get() + begun.elapsed());
    }

    /// `None` if a commit has overtaken the read. An error of such a read means nothing.
    fn within_one_commit<T>(&self, read: impl FnOnce(&Reader) -> Result<T, Error>) -> Result<Option<T>, Error> {
        let before = Reader::new(self.file.try_clone()?)?;
        let result = read(&before);
        let after = Reader::new(self.file.try_clone()?)?;
        (after.transaction() == before.transaction())
            .then_some(result)
            .transpose()
    }
}

fn step(reader: &Reader, name: &[u8], after: Option<&[u8]>, bytes_max: usize) -> Result<Step, Error> {
    let mut visited = reader.visited();
    let mut step = Step::default();
    let mut bytes = 0;
    let mut take = |key: &[u8], value: &[u8]| {
        step.entries.push((key.to_vec(), value.to_vec()));
        bytes += key.len() + value.len();
        if bytes >= bytes_max { Err(Stop::Full) } else { Ok(()) }
    };
    let bucket = reader
        .buckets(&mut visited)?
        .into_iter()
        .find(|bucket| bucket.name == name);
    match bucket.map_or(Ok(()), |bucket| {
        reader.entries_after(&bucket, after, &mut visited, &mut take)
    }) {
        Ok(()) => step.is_last = true,
        Err(Stop::Full) => {}
        Err(Stop::Failed(error)) => return Err(error),
    }
    Ok(step)
}
