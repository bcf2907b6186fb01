//! Fetches the snapshot of a member. The errors are those of etcdctl.

use std::ffi::OsStr;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use quorate_client::Client;
use quorate_etcdfile::snapshot::StreamCheck;
use quorate_types::proto::etcdserverpb::SnapshotRequest;

use crate::atomic_file::sync_dir;
use crate::common::go_text;
use crate::progress;

/// Pages have a multiple of this many bytes, and the hash follows them.
const SECTOR_BYTES: u64 = 512;
const HASH_BYTES: u64 = 32;

/// The unfinished file. Dropping it removes it.
struct PartialFile(PathBuf);

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0); // it has its final name if all went well
    }
}

/// Writes the snapshot beside `file`, and gives it that name when it is whole and synced. Returns the version of the
/// member's storage.
pub async fn save(client: &Client, file: &Path) -> Result<String, String> {
    let mut name = file.file_name().unwrap_or(OsStr::new("")).to_owned();
    name.push(".part");
    let path = file.with_file_name(name);
    let mut options = OpenOptions::new();
    let opened = options.write(true).create(true).truncate(true).mode(0o600).open(&path);
    let shown = path.display();
    let mut out = opened.map_err(|error| format!("could not open {shown} (open {shown}: {})", go_text(&error)))?;
    let _part = PartialFile(path.clone());
    let version = receive(client, &mut out).await?;
    out.sync_all()
        .map_err(|error| format!("could not fsync snapshot: {}", go_text(&error)))?;
    let renamed = fs::rename(&path, file).and_then(|()| sync_dir(file));
    renamed.map_err(|error| format!("could not rename {shown} to {} ({})", file.display(), go_text(&error)))?;
    Ok(version)
}

/// Fails after the last byte if the snapshot is incomplete or corrupt.
pub async fn receive(client: &Client, out: &mut dyn Write) -> Result<String, String> {
    let text = |status: quorate_client::Status| status.message().to_owned();
    let mut parts = client.stream(SnapshotRequest {}).await.map_err(text)?;
    let (mut version, mut bytes) = (String::new(), 0);
    let (mut bar, mut check) = (None, StreamCheck::default());
    while let Some(part) = parts.message().await.map_err(text)? {
        out.write_all(&part.blob)
            .map_err(|error| format!("could not write snapshot: {}", go_text(&error)))?;
        check.update(&part.blob);
        bytes += part.blob.len() as u64;
        bar.get_or_insert_with(|| progress::of_bytes(bytes + part.remaining_bytes))
            .set_position(bytes);
        if !part.version.is_empty() {
            version = part.version;
        }
    }
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    if bytes % SECTOR_BYTES != HASH_BYTES {
        return Err(format!("sha256 checksum not found [bytes: {bytes}]"));
    }
    out.flush()
        .map_err(|error| format!("could not write snapshot: {}", go_text(&error)))?;
    check
        .finish()
        .map_err(|error| format!("the snapshot was corrupted in transit: {error}"))?;
    Ok(version)
}
