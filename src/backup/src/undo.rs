//! Puts the v3 keys below a prefix of a serving cluster back as they were at a moment.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::fs::FileExt;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use quorate_client::{Client, Status};
use quorate_stream::pages;
use quorate_stream::temporary_space;
use quorate_types::proto::etcdserverpb::compare::CompareResult;
use quorate_types::proto::etcdserverpb::*;

use crate::replay::Replay;

/// etcd's defaults allow 128 operations and 1.5 MiB.
const TXN_OPS_MAX: usize = 128;
const TXN_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    Overwrite,
    Delete,
    /// The key had a lease that has ended since, so it would never expire.
    Skip,
}

#[derive(Debug)]
pub struct Difference {
    pub key: Bytes,
    pub action: Action,
    /// 0 if the key does not exist now.
    mod_revision: i64,
}

/// The keys at the moment. Their values are in a temporary file.
pub struct Past {
    range: (Bytes, Bytes),
    keys: BTreeMap<Bytes, Stored>,
    values: File,
}

#[derive(Clone, Copy)]
struct Stored {
    offset: u64,
    length: usize,
    lease: i64,
}

impl Past {
    /// `range`: start and end, as in a request.
    pub fn read(replay: &Replay<'_>, range: (Bytes, Bytes)) -> anyhow::Result<Self> {
        let values = tempfile::tempfile().with_context(temporary_space)?;
        let mut keys = BTreeMap::new();
        let mut writer = BufWriter::new(values.try_clone()?);
        let mut offset = 0;
        replay.read(i64::MAX, &mut |row| {
            if row.key < range.0 || range.1 != b"\0"[..] && row.key >= range.1 {
                return Ok(());
            }
            if row.version == 0 {
                keys.remove(&row.key);
                return Ok(());
            }
            writer.write_all(&row.value).with_context(temporary_space)?;
            let length = row.value.len();
            let lease = row.lease;
            keys.insert(Bytes::copy_from_slice(&row.key), Stored { offset, length, lease });
            offset += length as u64;
            Ok(())
        })?;
        writer.flush().with_context(temporary_space)?;
        Ok(Self { range, keys, values })
    }

    fn value(&self, stored: Stored) -> anyhow::Result<Bytes> {
        let mut value = vec![0; stored.length];
        self.values.read_exact_at(&mut value, stored.offset)?;
        Ok(value.into())
    }

    /// Compares with one revision of the cluster. Returns the differences by key, and the cluster's id.
    pub async fn compare(&self, client: &Client) -> anyhow::Result<(Vec<Difference>, u64)> {
        let mut differences = Vec::new();
        let mut past = self.keys.iter().peekable();
        let mut differs = |key: &Bytes, action, mod_revision| {
            let key = Bytes::copy_from_slice(key);
            differences.push(Difference {
                key,
                action,
                mod_revision,
            });
        };
        let mut next = Some(pages::first(self.range.0.clone(), self.range.1.clone(), 0));
        let mut cluster_id = 0;
        while let Some(request) = next {
            let page = client
                .send(request.clone())
                .await
                .map_err(text)
                .context("read the cluster")?;
            next = pages::next(request, &page);
            cluster_id = page.header.unwrap_or_default().cluster_id;
            for kv in page.kvs {
                while let Some((key, _)) = past.next_if(|(key, _)| **key < kv.key) {
                    differs(key, Action::Create, 0);
                }
                match past.next_if(|(key, _)| **key == kv.key) {
                    None => differs(&kv.key, Action::Delete, kv.mod_revision),
                    Some((_, stored)) if stored.lease == kv.lease && self.value(*stored)? == kv.value => {}
                    Some(_) => differs(&kv.key, Action::Overwrite, kv.mod_revision),
                }
            }
        }
        past.for_each(|(key, _)| differs(key, Action::Create, 0));
        let mut is_alive = BTreeMap::from([(0, true)]);
        for difference in &mut differences {
            let id = self.keys.get(&difference.key).map_or(0, |stored| stored.lease);
            if let std::collections::btree_map::Entry::Vacant(entry) = is_alive.entry(id) {
                entry.insert(
                    client
                        .send(LeaseTimeToLiveRequest { id, keys: false })
                        .await
                        .map_err(text)?
                        .ttl
                        > 0,
                );
            }
            if !is_alive[&id] {
                difference.action = Action::Skip;
            }
        }
        Ok((differences, cluster_id))
    }

    /// Writes in several transactions. Stops before it overwrites what a client has written since the comparison.
    pub async fn write(&self, client: &Client, differences: &[Difference]) -> anyhow::Result<()> {
        let mut txn = TxnRequest::default();
        let mut bytes = 0;
        let mut written = 0;
        let mut commit = async |txn: TxnRequest| {
            let count = txn.success.len();
            let advice = format!("{written} keys were put back. Run this command again for the rest");
            match client.send(txn).await {
                Ok(response) if response.succeeded => written += count,
                Ok(_) => bail!("a client has just written below the prefix. {advice}"),
                Err(status) => bail!("{}. {advice}", status.message()),
            }
            Ok(())
        };
        for difference in differences
            .iter()
            .filter(|difference| difference.action != Action::Skip)
        {
            let key = difference.key.clone();
            let stored = self.keys.get(&key).copied();
            let size = 2 * key.len() + stored.map_or(0, |stored| stored.length);
            if txn.success.len() == TXN_OPS_MAX || bytes > 0 && bytes + size > TXN_BYTES_MAX {
                commit(std::mem::take(&mut txn)).await?;
                bytes = 0;
            }
            bytes += size;
            let unchanged = Compare::modified(key.clone(), CompareResult::Equal, difference.mod_revision);
            txn.compare.push(unchanged);
            txn.success.push(match stored {
                Some(stored) => PutRequest::new(key, self.value(stored)?, stored.lease).into(),
                None => DeleteRangeRequest::single(key).into(),
            });
        }
        if txn.success.is_empty() {
            Ok(())
        } else {
            commit(txn).await
        }
    }
}

fn text(status: Status) -> anyhow::Error {
    anyhow!("{}", status.message())
}
