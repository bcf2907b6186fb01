//! `snapshot save`: the database of one member, in a file.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use futures_util::future::join_all;
use quorate_client::{Client, Code};
use quorate_etcdfile::snapshot::StreamCheck;
use quorate_types::proto::etcdserverpb::{SnapshotRequest, StatusRequest};
use quorate_types::proto::quorate::ReplicationStatusRequest;

use super::{CommandResult, Failure, GlobalFlags, INTERRUPTED, Session};
use crate::atomic_file::sync_dir;
use crate::error_style::Dialect;
use crate::v2::client as v2;
use crate::v2::keys::{parse_response, path};
use crate::{go_text, progress};

/// Pages have a multiple of this many bytes, and the hash follows them.
const SECTOR_BYTES: u64 = 512;
const HASH_BYTES: u64 = 32;

/// A member may take as long as it needs, unless `--command-timeout` is given.
const SAVE_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// The probe for v2 data must not hold up a finished backup.
const V2_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// Write the database of one member to a file, or with `-` to standard output
    Save { file: Vec<OsString> },
}

impl Snapshot {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let Self::Save { file } = self;
        let [file] = &file[..] else {
            return Err(Failure::args("snapshot save expects one argument <filename>"));
        };
        let mut endpoints = session.global.endpoints().await?;
        if endpoints.len() > 1 && session.dialect == Dialect::Quoratectl {
            endpoints = vec![most_recent(session.global, &endpoints).await?];
            writeln!(session.err, "taking the snapshot from {}", endpoints[0])?;
        }
        if endpoints.len() != 1 {
            let text = format!(
                "snapshot must be requested to one selected node, not multiple [{}]",
                endpoints.join(" ")
            );
            return Err(Failure::new(INTERRUPTED, text));
        }
        let limit = session.global.given_command_timeout()?.unwrap_or(SAVE_TIMEOUT);
        let client = session.global.client_for(endpoints)?.within(limit);
        let file = Path::new(file);
        let is_piped = file == Path::new("-");
        let saved = tokio::time::timeout(limit, async {
            match is_piped {
                true => receive(&client, session.out).await,
                false => save(&client, file).await,
            }
        });
        let saved = saved
            .await
            .unwrap_or_else(|_| Err(client.timeout_error().message().to_owned()));
        let version = saved.map_err(|text| Failure::new(INTERRUPTED, text))?;
        if !is_piped {
            writeln!(session.out, "Snapshot saved at {}", file.display())?;
            if !version.is_empty() {
                writeln!(session.out, "Server version {version}")?;
            }
        }
        let probe = async {
            // The snapshots of members with this service have their v2 data.
            let status = client.send(ReplicationStatusRequest {}).await;
            status.err().filter(|status| status.code() == Code::Unimplemented)?;
            has_v2_data(session.global).await
        };
        if let Ok(Some(has)) = tokio::time::timeout(V2_TIMEOUT, probe).await {
            writeln!(
                session.err,
                "warning: this member {has} v2 data, which only snapshots of Quorate 0.3 or later contain. `quoratectl v2 \
                 backup --with-v3` copies them from a stopped member"
            )?;
        }
        Ok(())
    }
}

/// The endpoint of the voter that has applied the most, because a member that is cut off would give an old snapshot.
async fn most_recent(settings: &GlobalFlags, endpoints: &[String]) -> Result<String, Failure> {
    let clients = endpoints
        .iter()
        .map(|endpoint| settings.client_for(vec![endpoint.clone()]));
    let clients: Vec<_> = clients.collect::<Result<_, _>>()?;
    let responses = join_all(clients.iter().map(|client| client.send(StatusRequest {}))).await;
    let (mut voters, mut reasons) = (Vec::new(), Vec::new());
    for (endpoint, response) in endpoints.iter().zip(responses) {
        match response {
            Ok(status) if status.is_learner => reasons.push(format!("{endpoint} is a learner")),
            Ok(status) => voters.push((endpoint, status)),
            Err(status) => reasons.push(status.message().to_owned()),
        }
    }
    let clusters: BTreeSet<_> = voters
        .iter()
        .map(|(_, status)| status.header.unwrap_or_default().cluster_id)
        .collect();
    if clusters.len() > 1 {
        return Err(Failure::new(
            INTERRUPTED,
            "the endpoints belong to different clusters: give one with --endpoints",
        ));
    }
    let best = voters
        .into_iter()
        .max_by_key(|(_, status)| (status.leader != 0, status.raft_applied_index));
    best.map(|(endpoint, _)| endpoint.clone())
        .ok_or_else(|| Failure::new(INTERRUPTED, reasons.join("; ")))
}

/// The verb for the warning; `None` if the member has no v2 data, or does not serve the v2 API.
pub async fn has_v2_data(settings: &GlobalFlags) -> Option<&'static str> {
    let client = v2::Client::of(settings).await.ok()?;
    match client.send(http::Method::GET, &path("/", &[]), v2::Body::None).await {
        Ok(response) => (!parse_response(&response).ok()?.node.nodes?.is_empty()).then_some("has"),
        Err(error) if error.is_unauthorized() => Some("may have"),
        Err(_) => None,
    }
}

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
async fn receive(client: &Client, out: &mut dyn Write) -> Result<String, String> {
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
