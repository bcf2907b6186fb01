//! Writes the changes of the old cluster to the new one, up to the end of the cutover.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use quorate_client::{Status, Watch};
use quorate_stream::cutover::Transfer;
use quorate_stream::source::leases::Expiry;
use quorate_stream::{Error, Reporter};
use quorate_types::proto::etcdserverpb::*;
use tokio::time::{Instant, sleep_until, timeout};

use super::comparison::compare_each;
use super::delete_key;
use super::leases::Leases;
use crate::key_copier::claim::{is_marker, marker_key};
use crate::key_copier::{Copier, range_of};
use crate::{Difference, logins, text};

/// How often the progress is reported while changes are followed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// After this time without an event or a response, there is nothing more to follow. etcd 3.3 does not tell the
/// progress.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The copy has caught up when it reaches the old cluster's revision within this time, or after this many attempts.
const CAUGHT_UP: Duration = Duration::from_millis(300);
const CATCH_UPS_MAX: usize = 10;

pub struct ChangeStream<'a> {
    copy: &'a Copier,
    reporter: &'a dyn Reporter,
    watch: Watch,
    /// The watch covers all keys, so each revision has an event. Otherwise only a comparison proves that none is missing.
    sees_all: bool,
    with_fence: bool,
    /// The client's count of connections at the last comparison. A later one may lead to a restored cluster.
    compared_on: Option<u64>,
    /// All changes up to this revision are copied.
    at: i64,
    changes: u64,
    /// It knows all keys from the first comparison on, as does `found`.
    leases: Leases<'a>,
    pub found: Difference,
    pub expiry: Expiry,
}

impl<'a> ChangeStream<'a> {
    pub async fn new(copy: &'a Copier, revision: i64, with_fence: bool, reporter: &'a dyn Reporter) -> Result<Self> {
        // Only a fence is worth the other keys' events. etcd 3.5 lets users raise it who may not watch all keys.
        let all = if with_fence {
            watch(copy, b"", revision).await.ok()
        } else {
            None
        };
        Ok(Self {
            copy,
            reporter,
            sees_all: all.is_some(),
            watch: match all {
                Some(all) => all,
                None => watch(copy, &copy.prefix, revision).await?,
            },
            with_fence,
            compared_on: None,
            at: revision,
            changes: 0,
            leases: Leases::new(copy, with_fence),
            found: Difference::default(),
            expiry: Expiry::default(),
        })
    }

    pub async fn follow(&mut self, until: impl Future<Output = Result<()>>) -> Result<()> {
        let mut until = std::pin::pin!(until);
        let mut reported = Instant::now();
        loop {
            tokio::select! {
                biased;
                ended = &mut until => return ended,
                () = sleep_until(reported + REPORT_INTERVAL) => {
                    reported = Instant::now();
                    let newest = newest(self.copy).await?;
                    self.reporter.note(&format!("revision {} of {newest}, {} changes", self.at, self.changes));
                }
                // Dropping this between two responses loses nothing.
                response = self.watch.next() => self.take(response).await?,
            }
        }
    }

    async fn take(&mut self, response: Option<Result<WatchResponse, Status>>) -> Result<()> {
        let response = response.context("the old cluster has ended the watch")?;
        let mut response = response
            .map_err(text)
            .context("follow the changes (the next run copies all keys again)")?;
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let at = last.map_or(response.header.unwrap_or_default().revision, |kv| kv.mod_revision);
        if last.is_none() && self.sees_all {
            return Ok(());
        }
        let is_copied = |key: &[u8]| key.starts_with(&self.copy.prefix) && !is_marker(key);
        response
            .events
            .retain(|event| event.kv.as_ref().is_some_and(|kv| is_copied(&kv.key)));
        for kv in response.events.iter().flat_map(|event| &event.kv) {
            self.changes += 1;
            match kv.version {
                0 => self.found.equal = self.found.equal.saturating_sub(1),
                1 => self.found.equal += 1,
                _ => {}
            }
            // The copy of a change has no lease.
            self.leases.record(self.copy.renamed(&kv.key), kv.lease, 0);
        }
        self.copy
            .apply(response.events)
            .await
            .map_err(text)
            .context("write the changes")?;
        self.at = self.at.max(at);
        Ok(())
    }

    /// Returns when all changes from before the call are copied.
    async fn catch_up(&mut self) -> Result<()> {
        const TASK: &str = "revisions of the backlog";
        let revision = newest(self.copy).await?;
        let first = self.at;
        let total = revision.abs_diff(first);
        while self.at < revision {
            self.reporter.progress(TASK, self.at.abs_diff(first), total);
            if !self.sees_all {
                self.watch.request_progress().await;
            }
            match timeout(IDLE_TIMEOUT, self.watch.next()).await {
                Ok(response) => self.take(response).await?,
                Err(_) => {
                    self.sees_all = false;
                    self.at = revision;
                }
            }
        }
        self.reporter.progress(TASK, total, total);
        Ok(())
    }

    async fn compare(&mut self) -> Result<()> {
        self.compared_on = Some(self.copy.from.connections_opened());
        self.leases.forget_keys();
        let compared = compare_each(self.copy, self.at, |old, new| {
            self.leases.record(new.key.to_vec(), old.lease, new.lease);
            true
        });
        self.found = compared.await.context("compare the clusters")?;
        Ok(())
    }

    async fn copy_leases(&mut self) -> Result<()> {
        self.leases.copy().await.map_err(text).context("copy the leases")
    }
}

impl Transfer for ChangeStream<'_> {
    async fn prepare(&mut self) -> Result<(), Error> {
        if logins::would_be_open(self.copy).await? {
            return Err(anyhow!(
                "the old cluster requires logins now, and everyone can read the copied keys in the new one: run `auth enable` \
                 there, and this command again with --user"
            ).into());
        }
        if !self.with_fence {
            return Ok(());
        }
        self.catch_up().await?;
        self.compare().await?;
        self.found.check()?;
        self.copy_leases().await?;
        let mut last = Duration::MAX;
        for _ in 0..CATCH_UPS_MAX {
            let begun = Instant::now();
            self.catch_up().await?;
            self.copy_leases().await?;
            if begun.elapsed() < CAUGHT_UP {
                break;
            }
            if begun.elapsed() > last.max(IDLE_TIMEOUT) {
                return Err(anyhow!(
                    "the old cluster changes faster than this import can copy, because each revision takes a round trip: run it \
                     closer to the new cluster, or stop some clients"
                ).into());
            }
            last = begun.elapsed();
        }
        Ok(())
    }

    async fn position(&mut self) -> Result<u64, Error> {
        self.catch_up().await?;
        Ok(self.changes)
    }

    async fn copy_rest(&mut self) -> Result<bool, Error> {
        self.catch_up().await?;
        let has_reconnected = self.compared_on != Some(self.copy.from.connections_opened());
        if !self.sees_all || has_reconnected {
            self.compare().await?;
        }
        Ok(true)
    }

    async fn complete(&mut self) -> Result<(), Error> {
        self.found.check()?;
        let copied = self.leases.finish().await;
        let (count, expiry) = copied.map_err(text).context("copy the leases")?;
        self.expiry = expiry;
        self.reporter.note(&format!(
            "copied {} changes up to revision {}, and {count} leases",
            self.changes, self.at
        ));
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), Error> {
        Ok(delete_key(self.copy, marker_key(&self.copy.new_prefix)).await?)
    }
}

async fn watch(copy: &Copier, prefix: &[u8], after: i64) -> Result<Watch> {
    let (key, range_end) = range_of(prefix);
    let request = WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: after + 1,
        ..Default::default()
    };
    copy.from
        .watch(request)
        .await
        .map_err(text)
        .context("watch the old cluster")
}

/// The revision of the old cluster. It reads within the prefix, because the user may have no other permission.
pub async fn newest(copy: &Copier) -> Result<i64> {
    let request = RangeRequest::single(range_of(&copy.prefix).0).count_only();
    let response = copy.from.send(request).await.map_err(text)?;
    Ok(response.header.unwrap_or_default().revision)
}
