//! Reads the text that users write, from files and from standard input.

use std::io::{self, BufRead};
use std::path::Path;

use anyhow::{Context, Result};
use quorate_types::encoding;

/// The text of a file, with `\n` at the end of each line.
pub fn read(path: &Path) -> Result<String> {
    quorate_runtime::text_file::read(path).with_context(|| format!("read {}", path.display()))
}

/// Standard input as UTF-8 without a byte-order mark. It waits for the first bytes, which show the encoding.
pub fn stdin() -> io::Result<Box<dyn BufRead>> {
    decoded(io::stdin().lock())
}

pub fn decoded(mut input: impl BufRead + 'static) -> io::Result<Box<dyn BufRead>> {
    const MARK: &[u8] = "\u{feff}".as_bytes();
    let start = input.fill_buf()?;
    if !encoding::is_utf16(start) {
        if start.starts_with(MARK) {
            input.consume(MARK.len());
        }
        // A person may be typing, so each line must arrive before the input ends.
        return Ok(Box::new(input));
    }
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    Ok(Box::new(io::Cursor::new(
        encoding::text(&bytes).map_err(io::Error::other)?,
    )))
}
