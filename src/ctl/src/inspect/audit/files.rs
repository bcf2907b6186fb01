//! Reads the files of audit logs.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use flate2::bufread::MultiGzDecoder;
use walkdir::WalkDir;

use super::evidence::Evidence;
use super::line::Line;

const STDIN: &str = "-";
/// It can't occur inside a line, because quotes in texts are escaped.
const LINE_START: &[u8] = br#"{"ts":""#;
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
pub fn read(path: &Path, evidence: &mut Evidence) -> io::Result<usize> {
    let mut text = open(path)?;
    let mut bytes = Vec::new();
    let mut damaged = 0;
    let mut previous = Line::default();
    while text.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes)? > 0 {
        // `kubectl logs` and the journal put their own columns first.
        let json = &bytes[bytes.iter().position(|byte| *byte == b'{').unwrap_or(0)..];
        if is_converted(json) {
            return Err(io::Error::other(
                "its lines were converted: give one JSON object on each line, in UTF-8",
            ));
        }
        for part in split_glued(json.trim_ascii_end()) {
            match serde_json::from_slice::<Line>(part) {
                Ok(mut line) => {
                    evidence.add(&line);
                    if line.op.is_empty() {
                        continue;
                    }
                    // Lines are not quite in the order of their times, and none before a damage may pass for a later one.
                    if line.server == previous.server {
                        line.ts = line.ts.max(previous.ts);
                    }
                    previous = line;
                }
                Err(_) if part.starts_with(LINE_START) || part.len() > 1 && LINE_START.starts_with(part) => {
                    damaged += 1;
                    evidence.before_damage.insert(previous.clone());
                }
                Err(_) => {}
            }
        }
        bytes.clear();
    }
    Ok(damaged)
}

/// A member that can't read its output continues a torn line after a restart.
fn split_glued(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let next = text
            .get(1..)?
            .windows(LINE_START.len())
            .position(|window| window == LINE_START);
        text.split_off(..next.map_or(text.len(), |at| at + 1))
    })
}

/// Whether this is an audit line in UTF-16, inside a JSON string, or indented. It must not pass for one of another log.
fn is_converted(line: &[u8]) -> bool {
    let has = |part: &[u8]| line.windows(part.len()).any(|window| window == part);
    // The keys in a plain line may have any text.
    !line.starts_with(LINE_START)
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
            read(file.path(), &mut Evidence::default()).is_ok()
        };
        assert!(is_read(format!("{line}\nanother log\n").into()));
        assert!(!is_read(line.encode_utf16().flat_map(u16::to_le_bytes).collect()));
        assert!(!is_read(serde_json::json!({ "log": line }).to_string().into()));
        assert!(!is_read(line.replace(',', ",\n  ").into()));
    }
}
