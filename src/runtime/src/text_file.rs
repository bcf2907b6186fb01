//! Reads the text files that people write.

use std::io;
use std::path::Path;

use quorate_types::encoding;

/// See [`encoding::text`]. The error has nothing of the file's name or content.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    encoding::text(&std::fs::read(path)?).map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))
}
