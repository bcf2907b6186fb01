//! Reads whole buckets by name, of a snapshot, of a stopped member or of a running one.

use std::path::Path;
use std::time::Duration;

use crate::live::LiveReader;
use crate::reader::{Each, Error};
use crate::{Access, Reader, schema};

/// Takes the name of a bucket, a key and its value. Its error ends the scan.
pub type EachOfAll<'a, E> = &'a mut dyn FnMut(&[u8], &[u8], &[u8]) -> Result<(), E>;

#[derive(Debug)]
pub enum Scanner {
    Stopped(Reader),
    Running(LiveReader),
}

impl Scanner {
    pub fn open(path: &Path, access: Access) -> Result<Self, Error> {
        match access {
            Access::Stopped => Reader::open(path).map(Self::Stopped),
            Access::Running => LiveReader::open(path).map(Self::Running),
        }
    }

    /// Reads all buckets, and returns their names. The keys come last, because their meaning depends on `meta`.
    pub fn all<E: From<Error>>(&self, each: EachOfAll<'_, E>) -> Result<Vec<Vec<u8>>, E> {
        let is_keys = |name: &[u8]| name == schema::KEY.as_bytes();
        match self {
            Self::Stopped(file) => {
                let mut visited = file.visited();
                let mut buckets = file.buckets(&mut visited)?;
                buckets.sort_by_key(|bucket| is_keys(&bucket.name));
                for bucket in &buckets {
                    file.entries(bucket, &mut visited, &mut |key, value| each(&bucket.name, key, value))?;
                }
                file.check_free_pages(visited)?;
                Ok(buckets.into_iter().map(|bucket| bucket.name).collect())
            }
            Self::Running(file) => {
                let mut names = file.bucket_names()?;
                names.sort_by_key(|name| is_keys(name));
                for name in &names {
                    file.entries(name, &mut |key, value| each(name, key, value))?;
                }
                Ok(names)
            }
        }
    }

    /// A missing bucket has no entries.
    pub fn bucket<E: From<Error>>(&self, name: &str, each: Each<'_, E>) -> Result<(), E> {
        match self {
            Self::Stopped(file) => {
                let mut visited = file.visited();
                let buckets = file.buckets(&mut visited)?;
                let bucket = buckets.iter().find(|bucket| bucket.name == name.as_bytes());
                bucket.map_or(Ok(()), |bucket| file.entries(bucket, &mut visited, each))
            }
            Self::Running(file) => file.entries(name.as_bytes(), each),
        }
    }

    /// See [`LiveReader::rested`].
    pub fn rested(&self) -> Duration {
        match self {
            Self::Stopped(_) => Duration::ZERO,
            Self::Running(file) => file.rested(),
        }
    }
}
