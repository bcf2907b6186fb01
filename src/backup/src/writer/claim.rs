//! Keeps two histories, and two writers, out of one backup.
//!
//! A directory has a lock. In a bucket, a new writer waits until the head stops changing. If two writers run
//! nevertheless, one of them fails at its next segment, because a segment is never overwritten.

use std::fs::File;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use quorate_stream::Reporter;
use quorate_stream::source::Source;
use tokio::time::{Instant, sleep};

use super::Options;
use crate::catalog::Catalog;
use crate::headers::{BASES, DIVERGED, FORMAT, HEAD, Head, MANIFEST, Manifest, SEGMENTS};
use crate::object;
use crate::store::Store;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time that a live writer may need for its uploads, besides its interval.
const UPLOAD_TIME: Duration = Duration::from_secs(3);

pub async fn claim(
    source: &Source,
    store: &Store,
    options: &Options,
    reporter: &dyn Reporter,
) -> anyhow::Result<Option<File>> {
    let location = &store.location;
    let own = Manifest {
        format: FORMAT,
        id: format!("{:016x}", rand::random::<u64>()),
        cluster_id: format!("{:x}", source.cluster_id),
        lineage: format!("{:x}", source.lineage),
        is_encrypted: !options.recipients.0.is_empty(),
    };
    let lock = store.lock()?;
    let Some(manifest) = Catalog::read_manifest(store).await? else {
        let is_empty = store.list(SEGMENTS).await?.is_empty() && store.list(BASES).await?.is_empty();
        ensure!(
            is_empty,
            "{location} has objects of a backup, but no {MANIFEST}: use another location"
        );
        let is_created = store.create(MANIFEST, object::of_header(&own)?).await?;
        ensure!(is_created, "another `backup run` is writing to {location}");
        return Ok(lock);
    };
    ensure!(
        (&manifest.cluster_id, &manifest.lineage) == (&own.cluster_id, &own.lineage),
        "{location} has the backup of another history: cluster {} with lineage {}, not {} with {}. A restored cluster \
         needs a new location",
        manifest.cluster_id,
        manifest.lineage,
        own.cluster_id,
        own.lineage
    );
    ensure!(store.get(DIVERGED).await?.is_none(), diverged(store));
    match (manifest.is_encrypted, own.is_encrypted) {
        (true, false) => bail!("the backup in {location} is encrypted: give --recipient"),
        (false, true) => bail!("the backup in {location} is not encrypted: use another location for --recipient"),
        _ => {}
    }
    if lock.is_none() {
        wait_for_other_writer(store, reporter).await?;
    }
    Ok(lock)
}

pub fn diverged(store: &Store) -> anyhow::Error {
    anyhow!(
        "the cluster has lost writes that the backup in {} has, so it has another history: use a new location",
        store.location
    )
}

async fn wait_for_other_writer(store: &Store, reporter: &dyn Reporter) -> anyhow::Result<()> {
    let read = async || {
        anyhow::Ok(
            store
                .get(HEAD)
                .await?
                .and_then(|object| Some(object::open::<Head>(&object).ok()?.0)),
        )
    };
    let Some(first) = read().await?.filter(|head| head.interval_ms > 0) else {
        return Ok(());
    };
    reporter.note("the last writer did not stop gracefully; checking that it has ended");
    let deadline = Instant::now() + Duration::from_millis(first.interval_ms) + UPLOAD_TIME;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        match read().await? {
            Some(head) if head.interval_ms == 0 => break,
            Some(head) if head != first => bail!("another `backup run` is writing to {}", store.location),
            _ => {}
        }
    }
    Ok(())
}
