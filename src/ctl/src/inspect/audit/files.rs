//! Reads the files of audit logs.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use flate2::bufread::MultiGzDecoder;
use walkdir::WalkDir;

use super::line::Line;

const STDIN: &str = "-";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
/// Those of zstd, xz and bzip2, which logrotate can be told to use.
const OTHER_MAGICS: [&[u8]; 3] = [b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh"];
/// No member writes a longer line. It bounds the memory for a file that is no log.
const LINE_BYTES_MAX: u64 = 8 << 20;

/// Replaces each directory with the files below it.
pub fn list(given: &[PathBuf]) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for path in given {
        if !path.is_dir() {
            files.insert(path.clone());
            continue;
        }
        for entry in WalkDir::new(path).follow_links(true) {
            let entry = entry.map_err(|error| anyhow!("list the logs: {error}"))?;
            if entry.file_type().is_file() {
                files.insert(entry.into_path());
            }
        }
    }
    Ok(files)
}

/// Skips the lines of other logs. Returns the number of damaged lines.
pub fn read(path: &Path, mut visit: impl FnMut(Line)) -> io::Result<usize> {
    let mut text = open(path)?;
    let mut bytes = Vec::new();
    let mut damaged = 0;
    while text.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes)? > 0 {
        // `kubectl logs` and the journal put their own columns first.
        let json = &bytes[bytes.iter().position(|byte| *byte == b'{').unwrap_or(0)..];
        if is_converted(json) {
            return Err(io::Error::other(
                "its lines were converted: give one JSON object on each line, in UTF-8",
            ));
        }
        match serde_json::from_slice(json) {
            Ok(line) => visit(line),
            Err(_) => damaged += usize::from(json.starts_with(br#"{"ts":""#)),
        }
        bytes.clear();
    }
    Ok(damaged)
}

/// Whether this is an audit line in UTF-16, inside a JSON string, or indented. It must not pass for one of another log.
fn is_converted(line: &[u8]) -> bool {
    let has = |part: &[u8]| line.windows(part.len()).any(|window| window == part);
    // The keys in a plain line may have any text.
    !line.starts_with(br#"{"ts":""#)
        && (has(b"\"\0o\0p\0\"")
            || has(br#",\"op\":\""#) && has(br#"{\"ts\":\""#)
            || line.trim_ascii_start().starts_with(br#""op":"#))
}

fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let mut raw: Box<dyn BufRead> = if path == Path::new(STDIN) {
        Box::new(io::stdin().lock())
    } else {
        Box::new(BufReader::new(File::open(path)?))
    };
    let start = raw.fill_buf()?;
    if OTHER_MAGICS.iter().any(|magic| start.starts_with(magic)) {
        return Err(io::Error::other("its compression is not gzip, so decompress it first"));
    }
    if start.starts_with(GZIP_MAGIC) {
        return Ok(Box::new(BufReader::new(MultiGzDecoder::new(raw))));
    }
    Ok(raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_converted_log_is_an_error() {
        let line = r#"{"ts":"2026-12-26T08:15:02Z","op":"KV.Put","key":"a","revision":2}"#;
        let is_read = |bytes: Vec<u8>| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            read(file.path(), drop).is_ok()
        };
        assert!(is_read(format!("{line}\nanother log\n").into()));
        assert!(!is_read(line.encode_utf16().flat_map(u16::to_le_bytes).collect()));
        assert!(!is_read(serde_json::json!({ "log": line }).to_string().into()));
        assert!(!is_read(line.replace(',', ",\n  ").into()));
    }
}
