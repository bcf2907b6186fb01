//! Copies the difference between two listings of v2 keys, up to the end of the cutover.

use anyhow::{Context, Result};
use quorate_stream::cutover::Transfer;
use quorate_stream::{Error, Reporter};
use tokio::time::{Duration, Instant, sleep};

use super::target::Target;
use super::{Entries, Entry, all};
use quorate_client::v2::Client;

/// Between two listings. A watch would miss the refreshes of TTLs, and fall behind a busy server.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Keeps the keys of the new cluster equal to the last listing of the old one.
pub struct Mirror<'a> {
    pub from: &'a Client,
    pub reporter: &'a dyn Reporter,
    pub prefix: &'a str,
    /// See [`super::collect`].
    pub inherits: bool,
    pub target: Target<'a>,
    pub copied: Entries,
    pub index: u64,
    pub changes: u64,
}

impl Mirror<'_> {
    /// Writes the difference to the last listing.
    pub async fn copy(&mut self, entries: Entries) -> Result<()> {
        let is_replaced = |key, old: &Entry| {
            entries
                .get(key)
                .is_none_or(|new| new.value.is_some() != old.value.is_some())
        };
        let removed: Vec<_> = self.copied.iter().filter(|(key, old)| is_replaced(*key, old)).collect();
        for (key, _) in &removed {
            self.target
                .remove(&self.target.renamed(key))
                .await
                .with_context(|| format!("copy the deletion of {key}"))?;
        }
        let is_changed = |key, new: &Entry| self.copied.get(key).is_none_or(|old| old.version != new.version);
        let changed: Vec<_> = entries.iter().filter(|(key, new)| is_changed(*key, new)).collect();
        for (done, (key, entry)) in changed.iter().enumerate() {
            self.target
                .set(key, entry)
                .await
                .with_context(|| format!("copy {key}"))?;
            self.reporter.progress("keys", done as u64 + 1, changed.len() as u64);
        }
        self.changes += (removed.len() + changed.len()) as u64;
        self.copied = entries;
        Ok(())
    }

    async fn poll(&mut self) -> Result<()> {
        let (entries, index) = all(self.from, self.prefix, self.inherits)
            .await
            .context("follow the changes")?;
        self.index = index;
        self.copy(entries).await
    }

    pub async fn follow(&mut self, until: impl Future<Output = Result<()>>) -> Result<()> {
        let mut until = std::pin::pin!(until);
        let mut interval = POLL_INTERVAL;
        loop {
            tokio::select! {
                biased;
                ended = &mut until => return ended,
                () = sleep(interval) => {}
            }
            let begun = Instant::now();
            self.poll().await?;
            interval = POLL_INTERVAL.max(begun.elapsed());
        }
    }
}

impl Transfer for Mirror<'_> {
    async fn prepare(&mut self) -> Result<(), Error> {
        Ok(())
    }

    async fn position(&mut self) -> Result<u64, Error> {
        self.poll().await?;
        Ok(self.changes)
    }

    /// Each listing is copied as it is read.
    async fn copy_rest(&mut self) -> Result<bool, Error> {
        Ok(true)
    }
}
