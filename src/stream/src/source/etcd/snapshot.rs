//! Downloads a snapshot of etcd to a temporary file, and reads it as a base.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use prost::Message;
use quorate_client::{Client, Status};
use quorate_etcdfile::snapshot::StreamCheck;
use quorate_etcdfile::{Reader, schema};
use quorate_types::limits;
use quorate_types::proto::etcdserverpb::SnapshotRequest;
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::proto::quorate::{Changes, Checkpoint, Lease, LeaseTable, Row, Table, TableRecord};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::temporary_space;
use crate::{Error, Reporter, now_ms};

const BATCH_BYTES: usize = 256 << 10;
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends the rows to `out`, and returns the checkpoint that follows them.
pub async fn read(
    client: &Client,
    reporter: &Arc<dyn Reporter>,
    out: Option<mpsc::Sender<Changes>>,
) -> Result<Checkpoint, Error> {
    let time_ms = now_ms();
    let file = download(client, &**reporter).await?;
    let decoded = tokio::task::spawn_blocking(move || decode(file, out)).await;
    let checkpoint = decoded
        .map_err(anyhow::Error::new)?
        .context("read the source's snapshot")?;
    Ok(Checkpoint {
        time_ms,
        changed_ms: time_ms,
        ..checkpoint
    })
}

async fn download(client: &Client, reporter: &dyn Reporter) -> Result<File, Error> {
    // It has no name, so a killed process leaves no copy of the data.
    let mut file = tempfile::tempfile().with_context(temporary_space)?;
    let mut parts = client.stream(SnapshotRequest {}).await.map_err(Error::Source)?;
    let mut bytes = 0;
    let mut check = StreamCheck::default();
    loop {
        let part = timeout(SILENCE_TIMEOUT, parts.message()).await;
        let part = part.unwrap_or_else(|_| Err(Status::unavailable("the member has stopped sending its snapshot")));
        let Some(part) = part.map_err(Error::Source)? else {
            check
                .finish()
                .context("the source's snapshot was corrupted in transit")?;
            return Ok(file);
        };
        file.write_all(&part.blob).with_context(temporary_space)?;
        check.update(&part.blob);
        bytes += part.blob.len() as u64;
        reporter.progress("bytes of the snapshot", bytes, bytes + part.remaining_bytes);
    }
}

fn decode(file: File, out: Option<mpsc::Sender<Changes>>) -> anyhow::Result<Checkpoint> {
    let reader = Reader::new(file)?;
    let mut visited = reader.visited();
    let mut revision = 1;
    let mut compacted = 0;
    let mut leases = Vec::new();
    let mut records = Vec::new();
    let mut batch = out.map(|out| Batch {
        out,
        rows: Vec::new(),
        bytes: 0,
    });
    for bucket in reader.buckets(&mut visited)? {
        if bucket.name == schema::KEY.as_bytes() && batch.is_none() {
            continue;
        }
        let is_auth = schema::AUTH.iter().any(|name| name.as_bytes() == bucket.name);
        reader.entries(&bucket, &mut visited, &mut |key, value| {
            match (&bucket.name[..], key, &mut batch) {
                (b"key", _, Some(batch)) => {
                    let row = row_of(key, value)?;
                    revision = row.revision;
                    batch.push(row)?;
                }
                (b"meta", b"finishedCompactRev" | b"scheduledCompactRev", _) => {
                    compacted = compacted.max(schema::parse_revision(value)?.0);
                }
                (b"lease", ..) => {
                    let lease = schema::Lease::decode(value)?;
                    leases.push(Lease {
                        id: lease.id,
                        ttl_secs: lease.ttl_secs,
                        remaining_secs: 0,
                        is_revoked: false,
                    });
                }
                // etcd has carried them along since a restore, without enforcing them.
                (name, ..) if limits::is_record(name, key) => {}
                (name, ..) if is_auth => records.push(TableRecord {
                    name: [name, b"/", key].concat().into(),
                    value: Some(Bytes::copy_from_slice(value)),
                }),
                _ => {}
            }
            anyhow::Ok(())
        })?;
    }
    batch.as_mut().map_or(Ok(()), Batch::send)?;
    Ok(Checkpoint {
        // Older versions of etcd compact the tombstones of the newest revision away.
        revision: revision.max(compacted),
        compacted,
        leases: Some(LeaseTable { is_whole: true, leases }),
        users: Some(Table {
            is_whole: true,
            records,
        }),
        ..Checkpoint::default()
    })
}

fn row_of(key: &[u8], value: &[u8]) -> anyhow::Result<Row> {
    let (revision, sub, is_tombstone) = schema::parse_revision(key)?;
    let kv = KeyValue::decode(Bytes::copy_from_slice(value))?;
    Ok(Row {
        revision,
        sub,
        key: kv.key,
        value: kv.value,
        create_revision: kv.create_revision,
        version: if is_tombstone { 0 } else { kv.version },
        lease: kv.lease,
    })
}

struct Batch {
    out: mpsc::Sender<Changes>,
    rows: Vec<Row>,
    bytes: usize,
}

impl Batch {
    fn push(&mut self, row: Row) -> anyhow::Result<()> {
        if self.bytes >= BATCH_BYTES && self.rows.last().is_some_and(|last| last.revision < row.revision) {
            self.send()?;
        }
        self.bytes += size_of::<Row>() + row.key.len() + row.value.len();
        self.rows.push(row);
        Ok(())
    }

    fn send(&mut self) -> anyhow::Result<()> {
        self.bytes = 0;
        let rows = std::mem::take(&mut self.rows);
        let sent = self.out.blocking_send(Changes { rows, checkpoint: None });
        sent.map_err(|_| anyhow!("the reader of the change stream has ended"))
    }
}
