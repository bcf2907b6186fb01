//! Keeps reads from pushing changes out of the audit log's old files.
//!
//! With one file too many, the oldest two neighbours whose changes fit into one file become that file. The oldest file
//! is removed only if there are no such neighbours, which means that changes alone fill about half of the space or more.
//!
//! The merged file replaces the newer one before the older one is removed. So a crash can repeat lines, but loses none.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use flate2::read::GzDecoder;
use jiff::{SignedDuration, Timestamp};

use super::Rotation;
use super::retention::{self, RotatedFile};
use crate::logging::audit::UNCHANGED_END;

#[derive(Default)]
pub(super) struct Merger {
    /// The bytes of changes by the name of the file, so that each file is measured once.
    sizes: HashMap<String, u64>,
}

impl Merger {
    pub fn clean_up(&mut self, path: &Path, config: &Rotation, now: Timestamp) -> io::Result<()> {
        loop {
            let mut files = retention::find(path)?;
            // Of two versions of a file, the compressed one may be incomplete.
            files.sort_by(|a, b| (&a.time, a.packed).cmp(&(&b.time, b.packed)));
            files.dedup_by(|a, b| a.time == b.time);
            self.sizes
                .retain(|name, _| files.iter().any(|file| file.plain_name == *name));
            if config.files_max == 0 || files.len() <= config.files_max {
                break;
            }
            let fits =
                |pair: &&[RotatedFile]| self.size(&pair[0]).saturating_add(self.size(&pair[1])) <= config.bytes_max();
            let Some([older, newer]) = files.windows(2).find(fits) else {
                remove(&files[0])?;
                continue;
            };
            self.sizes.remove(&newer.plain_name);
            let unfinished = path.with_added_extension("merging");
            if let Err(error) = merge(older, newer, &unfinished, oldest_time(config, now)) {
                // The disk may be full, and new lines need the space.
                tracing::warn!(%error, "can't merge old files of the audit log; removing the oldest");
                let _ = fs::remove_file(&unfinished);
                remove(&files[0])?;
            }
        }
        // A file that was rotated meanwhile is left to the next run.
        let by_age = Rotation {
            files_max: 0,
            ..config.clone()
        };
        retention::clean_up(path, &by_age, now)
    }

    /// A file that can't be read fits beside no other.
    fn size(&mut self, file: &RotatedFile) -> u64 {
        let measure = || copy_changes(file, &mut io::sink(), None).unwrap_or(u64::MAX);
        *self.sizes.entry(file.plain_name.clone()).or_insert_with(measure)
    }
}

/// A merged file has the time of its newest line in its name, so `maxage` has to apply to its lines.
fn oldest_time(config: &Rotation, now: Timestamp) -> Option<Timestamp> {
    let days = i64::try_from(config.days_max).ok().filter(|days| *days > 0)?;
    now.checked_sub(SignedDuration::from_secs(days.checked_mul(24 * 3600)?))
        .ok()
}

fn merge(older: &RotatedFile, newer: &RotatedFile, unfinished: &Path, since: Option<Timestamp>) -> io::Result<()> {
    let before = fs::metadata(&newer.path)?;
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(unfinished)?;
    // Only root may change the owner.
    let _ = std::os::unix::fs::fchown(&file, Some(before.uid()), Some(before.gid()));
    file.set_permissions(before.permissions())?;
    let mut out = BufWriter::new(file);
    copy_changes(older, &mut out, since)?;
    copy_changes(newer, &mut out, since)?;
    out.into_inner()?.sync_data()?;
    fs::rename(unfinished, newer.path.with_file_name(&newer.plain_name))?;
    if newer.packed {
        fs::remove_file(&newer.path)?;
    }
    remove(older)
}

/// Also removes what an interrupted compression has left.
fn remove(file: &RotatedFile) -> io::Result<()> {
    let _ = fs::remove_file(file.path.with_added_extension("gz"));
    fs::remove_file(&file.path)
}

/// Returns the number of bytes copied.
fn copy_changes(file: &RotatedFile, out: &mut impl Write, since: Option<Timestamp>) -> io::Result<u64> {
    let opened = File::open(&file.path)?;
    let text: Box<dyn Read> = if file.packed {
        Box::new(GzDecoder::new(opened))
    } else {
        Box::new(opened)
    };
    let mut text = BufReader::new(text);
    let mut line = Vec::new();
    let mut bytes = 0;
    while text.read_until(b'\n', &mut line)? > 0 {
        let is_too_old = since.is_some_and(|since| time_of(&line).is_some_and(|time| time < since));
        if !line.ends_with(UNCHANGED_END) && !is_too_old {
            if !line.ends_with(b"\n") {
                line.push(b'\n');
            }
            out.write_all(&line)?;
            bytes += line.len() as u64;
        }
        line.clear();
    }
    Ok(bytes)
}

fn time_of(line: &[u8]) -> Option<Timestamp> {
    let (_, rest) = std::str::from_utf8(line).ok()?.split_once(r#""ts":""#)?;
    rest.split_once('"')?.0.parse().ok()
}
