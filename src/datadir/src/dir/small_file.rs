//! Reads and writes the markers and records of a data directory.

use std::path::Path;
use std::{fs, io};

use prost::Message;
use quorate_os::atomic_file;

use super::Error;

/// The content of a file, or `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match fs::read(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("read", path)(error)),
    }
}

/// The message that [`write_sealed`] has written. `None` if the file is missing, unreadable or corrupt.
pub(crate) fn read_sealed<M: Message + Default>(path: &Path) -> Option<M> {
    let content = fs::read(path).ok()?;
    let (message, sum) = content.split_last_chunk()?;
    let is_intact = crc32c::crc32c(message).to_le_bytes() == *sum;
    M::decode(message).ok().filter(|_| is_intact)
}

/// Replaces the file durably by a message and its CRC-32C.
pub(crate) fn write_sealed(path: &Path, message: &impl Message) -> io::Result<()> {
    let mut content = message.encode_to_vec();
    content.extend(crc32c::crc32c(&content).to_le_bytes());
    atomic_file::replace(path, &content)
}
