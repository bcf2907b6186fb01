//! A snapshot is a database file, followed by its SHA-256.

use std::collections::HashSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use prost::Message;
use quorate_types::proto::mvccpb::KeyValue;

use crate::reader::{Error, Reader};
use crate::schema::{self, KEY};

#[derive(Debug, thiserror::Error)]
pub enum HashError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("snapshot missing hash but --skip-hash-check=false")]
    Missing,
    #[error("the snapshot is {0}")]
    OtherFormat(&'static str),
    #[error("expected sha256 {expected}, got {found}")]
    Different { expected: String, found: String },
}

/// The offset and the bytes by which each format is known.
const ARCHIVES: [(u64, &[u8], &str); 6] = [
    (0, b"\x1f\x8b", "compressed with gzip: decompress it first"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd: decompress it first"),
    (0, b"\xfd7zXZ", "compressed with xz: decompress it first"),
    (0, b"BZh", "compressed with bzip2: decompress it first"),
    (0, b"PK\x03\x04", "a zip archive: unpack it first"),
    (257, b"ustar", "a tar archive: unpack it first"),
];

/// Compares the file with the hash at its end. A database that was copied from a data directory has none.
pub fn check_hash(path: &Path) -> Result<(), HashError> {
    let file = File::open(path)?;
    if !file.metadata()?.is_file() {
        return Err(HashError::OtherFormat("a pipe or a directory: give a regular file"));
    }
    let is_at = |at, mark: &[u8]| {
        let mut found = vec![0; mark.len()];
        file.read_exact_at(&mut found, at).is_ok() && found == mark
    };
    if let Some((.., format)) = ARCHIVES.iter().find(|(at, mark, _)| is_at(*at, mark)) {
        return Err(HashError::OtherFormat(format));
    }
    // Pages have a multiple of 512 bytes.
    if file.metadata()?.len() % 512 != SHA256_OUTPUT_LEN as u64 {
        return Err(HashError::Missing);
    }
    let mut reader = BufReader::with_capacity(1 << 20, file);
    let mut check = StreamCheck::default();
    while let piece @ [_, ..] = reader.fill_buf()? {
        check.update(piece);
        let length = piece.len();
        reader.consume(length);
    }
    check.finish()
}

/// Checks the hash of a snapshot while it is being received.
pub struct StreamCheck {
    checksum: Context,
    /// The last bytes so far, which may be the hash.
    tail: Vec<u8>,
}

impl Default for StreamCheck {
    fn default() -> Self {
        Self {
            checksum: Context::new(&SHA256),
            tail: Vec::new(),
        }
    }
}

impl StreamCheck {
    pub fn update(&mut self, piece: &[u8]) {
        self.tail.extend_from_slice(piece);
        let content = self.tail.len().saturating_sub(SHA256_OUTPUT_LEN);
        self.checksum.update(&self.tail[..content]);
        self.tail.drain(..content);
    }

    pub fn finish(self) -> Result<(), HashError> {
        let found = self.checksum.finish();
        if found.as_ref() == self.tail {
            return Ok(());
        }
        Err(HashError::Different {
            expected: format_like_go(&self.tail),
            found: format_like_go(found.as_ref()),
        })
    }
}

/// Bytes as Go prints them.
fn format_like_go(bytes: &[u8]) -> String {
    let numbers: Vec<_> = bytes.iter().map(u8::to_string).collect();
    format!("[{}]", numbers.join(" "))
}

/// The output of `snapshot status`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// CRC-32C of all names, keys and values.
    pub hash: u32,
    pub revision: i64,
    /// Keys that exist at that revision.
    pub keys: usize,
    pub bytes: u64,
    /// The version of the storage layout. Files of etcd 3.5 and older have none.
    pub version: String,
}

impl Status {
    /// Reads and checks the whole file.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let reader = Reader::open(path)?;
        let mut visited = reader.visited();
        let mut status = Self {
            bytes: reader.bytes(),
            ..Self::default()
        };
        let mut keys = HashSet::new();
        for bucket in reader.buckets(&mut visited)? {
            status.hash = crc32c::crc32c_append(status.hash, &bucket.name);
            let is_key = bucket.name == KEY.as_bytes();
            reader.entries(&bucket, &mut visited, &mut |key, value| {
                status.hash = crc32c::crc32c_append(crc32c::crc32c_append(status.hash, key), value);
                if key == b"storageVersion" && bucket.name == b"meta" {
                    status.version = String::from_utf8_lossy(value).into_owned();
                }
                if !is_key {
                    return Ok(());
                }
                let (main, _, tombstone) = schema::parse_revision(key)?;
                let pair = KeyValue::decode(value).map_err(|error| Error::CorruptDatabase(error.to_string()))?;
                status.revision = main;
                if tombstone {
                    keys.remove(&pair.key)
                } else {
                    keys.insert(pair.key)
                };
                Ok::<_, Error>(())
            })?;
        }
        status.keys = keys.len();
        reader.check_free_pages(visited)?;
        Ok(status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compressed_snapshot_is_not_taken_for_one_without_a_hash() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"\x1f\x8b\x08").unwrap();
        assert!(check_hash(file.path()).unwrap_err().to_string().contains("gzip"));
    }
}
