//! Fetches the snapshot of a member. The errors are those of etcdctl.

use std::ffi::OsStr;
use std::io::Write;
use std::path::Path;

use quorate_client::Client;
use quorate_etcdfile::snapshot::StreamCheck;
use quorate_os::atomic_file::StagedFile;
use quorate_types::go;
use quorate_types::proto::etcdserverpb::SnapshotRequest;

use crate::progress;

/// Pages have a multiple of this many bytes, and the hash follows them.
const SECTOR_BYTES: u64 = 512;
const HASH_BYTES: u64 = 32;

/// Writes the snapshot beside `file`, and gives it that name when it is whole and synced. Returns the version of the
/// member's storage.
pub async fn save(client: &Client, file: &Path) -> Result<String, String> {
    let mut name = file.file_name().unwrap_or(OsStr::new("")).to_owned();
    name.push(".part");
    let path = file.with_file_name(name);
    let shown = path.display();
    let (mut staged, mut out) = StagedFile::at(&path, file)
        .map_err(|error| format!("could not open {shown} (open {shown}: {})", go::error_text(&error)))?;
    let version = receive(client, &mut out).await?;
    out.sync_all()
        .map_err(|error| format!("could not fsync snapshot: {}", go::error_text(&error)))?;
    let renamed = staged.commit();
    renamed.map_err(|error| {
        format!(
            "could not rename {shown} to {} ({})",
            file.display(),
            go::error_text(&error)
        )
    })?;
    Ok(version)
}

/// Fails after the last byte if the snapshot is incomplete or corrupt.
pub async fn receive(client: &Client, out: &mut dyn Write) -> Result<String, String> {
    let text = |status: quorate_client::Status| status.message().to_owned();
    let mut parts = client.stream(SnapshotRequest {}).await.map_err(text)?;
    let mut version = String::new();
    let mut bytes = 0;
    let mut bar = None;
    let mut check = StreamCheck::default();
    while let Some(part) = parts.message().await.map_err(text)? {
        out.write_all(&part.blob)
            .map_err(|error| format!("could not write snapshot: {}", go::error_text(&error)))?;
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
        .map_err(|error| format!("could not write snapshot: {}", go::error_text(&error)))?;
    check
        .finish()
        .map_err(|error| format!("the snapshot was corrupted in transit: {error}"))?;
    Ok(version)
}
