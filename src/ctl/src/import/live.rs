//! The inexact import over the v3 API: the current values, in the order of their creation.
//!
//! ```text
//! bump ─► copy all keys as of one revision ─► follow the changes ─► last changes ─► compare ─► leases
//!                                             └ with --follow, until Ctrl-C
//! ```
//!
//! Keys get their leases at the end, because no client renews them in the new cluster until then.

mod creation_order;
mod leases;
mod preflight;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use quorate_client::{Client, Status, Watch};
use quorate_stream::fence;
use quorate_stream::plan::SAME_CLUSTER;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::quorate::Bump;
use tokio::time::{Instant, timeout};

use self::preflight::Preflight;
use super::{Difference, LiveFlags, PATIENCE, QUIET_TIME, QUIET_TIMEOUT, bump};
use crate::common::{GlobalFlags, Output};
use crate::key_copier::claim::{is_marker, marker_key};
use crate::key_copier::{Copier, Pages, range_of};
use crate::progress::note;
use crate::signals::StopSignal;
use crate::source_flags::client;

/// The new cluster's revision becomes this much higher than the old one's, which may still grow during the import.
const BUMP: i64 = 1_000_000_000;
/// How often the progress is reported while changes are followed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// After this time without an event or a response, there is nothing more to follow. etcd 3.3 does not tell the
/// progress.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Servers accept 128 operations in a transaction by default, and one of them is the marker.
const OPS_MAX: usize = 127;

pub fn text(status: Status) -> anyhow::Error {
    anyhow!("{}", status.message())
}

/// `reason`: why the import cannot be exact.
pub async fn run(
    live: &LiveFlags,
    source: &GlobalFlags,
    destination: &GlobalFlags,
    reason: &str,
    output: &mut Output,
) -> Result<()> {
    let mut copy = Copier {
        from: client(source, "old").await?,
        to: client(destination, "new").await?,
        prefix: live.prefix.clone().into_bytes(),
        new_prefix: live.new_prefix().to_owned().into_bytes(),
        ops_max: OPS_MAX,
        retry_timeout: PATIENCE,
        claim: None,
    };
    reject_same_cluster(&copy).await?;
    let preflight = Preflight::take(&copy, live).await?;
    if live.dry_run {
        output.line(format_args!(
            "would copy {} keys of revision {}",
            preflight.old_keys, preflight.claim.old_revision
        ));
        live.preview(preflight.new_keys, preflight.obstacle(&copy, live).await?, output);
    } else if preflight.is_done(&copy, live).await? {
        if live.stop_writes {
            stop_writes(&copy.from).await?;
        }
        compare(&copy, 0).await?.report(output)?;
        output.line("nothing was copied");
        return Ok(());
    } else {
        let revision = preflight.claim.old_revision.saturating_add(BUMP);
        copy.claim = Some(preflight.clear_destination(&copy, live).await?.into());
        // Before the first key, so that no new revision equals one that a client remembers.
        match bump(destination, Bump { revision, v2_index: 0 }).await? {
            Ok(()) => output.line(format_args!(
                "moved the new cluster past revision {revision} and marked its history as compacted, so that watchers read again"
            )),
            Err(why) => output.warn(format_args!(
                "the revision could not be moved past the old cluster's, because {why}: restart all clients"
            )),
        }
        transfer(&copy, live, output).await?.report(output)?;
        delete_key(&copy, marker_key(&copy.new_prefix)).await?;
    }
    warn_of_omissions(&copy, reason, output).await;
    Ok(())
}

async fn warn_of_omissions(copy: &Copier, reason: &str, output: &mut Output) {
    output.warn(format_args!(
        "the import is not exact, because {reason}. It keeps the values, the order of creation and the leases. Not copied: \
         revisions, versions and history, users and roles, and v2 keys (see --v2)"
    ));
    // etcd 3.4 does not tell whether authentication is on.
    let has_users = match copy.from.send(AuthUserListRequest {}).await {
        Ok(list) => !list.users.is_empty(),
        Err(status) => status.code() == quorate_client::Code::PermissionDenied,
    };
    if has_users
        && copy
            .to
            .send(AuthStatusRequest {})
            .await
            .is_ok_and(|status| !status.enabled)
    {
        output.warn(
            "the old cluster has users, but authentication is off in the new one: add them, and run `auth enable`",
        );
    }
}

/// Copies keys, changes and leases into an empty destination, and compares the clusters.
async fn transfer(copy: &Copier, live: &LiveFlags, output: &mut Output) -> Result<Difference> {
    let revision = creation_order::copy(copy, output).await.context("copy the keys")?;
    note(format_args!("copied the keys of revision {revision}"));

    let mut stream = ChangeStream::new(copy, revision).await?;
    if live.follow {
        let mut stop = StopSignal::new()?;
        note(format_args!("following the changes. Ctrl-C or SIGTERM finishes"));
        let mut reported = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = stop.received() => break,
                // Dropping this between two responses loses nothing.
                response = stream.watch.next() => stream.take(response).await?,
                () = tokio::time::sleep_until(reported + REPORT_INTERVAL) => {
                    reported = Instant::now();
                    let newest = newest(copy).await?;
                    note(format_args!("revision {} of {newest}, {} changes", stream.at, stream.changes));
                }
            }
        }
    }
    if live.stop_writes {
        stop_writes(&copy.from).await?;
    }
    let finished = finish(&mut stream, live).await;
    if live.stop_writes
        && !finished.as_ref().is_ok_and(|found| found.count == 0)
        && fence::lift(&copy.from).await.is_ok()
    {
        note(format_args!("the old cluster accepts writes again"));
    }
    finished
}

async fn finish(stream: &mut ChangeStream<'_>, live: &LiveFlags) -> Result<Difference> {
    let copy = stream.copy;
    let deadline = Instant::now() + QUIET_TIMEOUT;
    let found = loop {
        stream.reach(newest(copy).await?).await?;
        let changes = stream.changes;
        let quiet_until = Instant::now() + QUIET_TIME;
        let found = compare(copy, stream.at).await.context("compare the clusters")?;
        if !live.stop_writes {
            tokio::time::sleep_until(quiet_until).await;
            stream.reach(newest(copy).await?).await?;
        }
        if stream.changes == changes {
            break found;
        }
        if Instant::now() > deadline {
            bail!("the old cluster keeps changing: stop its clients or add --stop-writes, and run this command again");
        }
    };
    let leased = leases::copy(copy, stream.at).await.context("copy the leases")?;
    note(format_args!(
        "copied {} changes up to revision {}, and {leased} leases",
        stream.changes, stream.at
    ));
    Ok(found)
}

async fn stop_writes(client: &Client) -> Result<()> {
    fence::raise(client)
        .await
        .map_err(text)
        .context("stop writes to the old cluster")?;
    note(format_args!("{}", fence::ANNOUNCEMENT));
    Ok(())
}

async fn delete_key(copy: &Copier, key: bytes::Bytes) -> Result<()> {
    let success = vec![DeleteRangeRequest::single(key).into()];
    copy.send_with_retries(TxnRequest {
        success,
        ..Default::default()
    })
    .await
    .map(drop)
    .map_err(text)
}

/// The revision of the old cluster. It reads within the prefix, because the user may have no other permission.
async fn newest(copy: &Copier) -> Result<i64> {
    let request = RangeRequest::single(range_of(&copy.prefix).0).count_only();
    let response = copy.from.send(request).await.map_err(text)?;
    Ok(response.header.unwrap_or_default().revision)
}

/// Refuses to copy keys to a place where they are copied again.
async fn reject_same_cluster(copy: &Copier) -> Result<()> {
    if !copy.new_prefix.starts_with(&copy.prefix) && !copy.prefix.starts_with(&copy.new_prefix) {
        return Ok(());
    }
    let cluster = async |client: &Client| {
        let request = MemberListRequest { linearizable: false };
        let response = client.send(request).await.map_err(text)?;
        anyhow::Ok(response.header.unwrap_or_default().cluster_id)
    };
    let old = cluster(&copy.from).await.context("ask the old cluster")?;
    let new = cluster(&copy.to).await.context("ask the new cluster")?;
    if old == new && shares_leases(copy).await.context("compare the clusters")? {
        bail!(SAME_CLUSTER)
    } else {
        Ok(())
    }
}

/// Whether both are one cluster. Those that were founded with the same peer URLs, such as the default ones, have the
/// same id, so only a lease shows it.
async fn shares_leases(copy: &Copier) -> Result<bool> {
    let grant = LeaseGrantRequest { ttl: 60, id: 0 };
    let id = copy.to.send(grant).await.map_err(text)?.id;
    let found = copy.from.send(LeaseTimeToLiveRequest { id, keys: false }).await;
    copy.to.send(LeaseRevokeRequest { id }).await.map_err(text)?;
    Ok(found.map_err(text)?.ttl > 0)
}

/// Writes the changes of the old cluster to the new one.
struct ChangeStream<'a> {
    copy: &'a Copier,
    watch: Watch,
    /// All changes up to this revision are copied.
    at: i64,
    changes: u64,
}

impl<'a> ChangeStream<'a> {
    async fn new(copy: &'a Copier, revision: i64) -> Result<Self> {
        let (key, range_end) = range_of(&copy.prefix);
        let request = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: revision + 1,
            ..Default::default()
        };
        let watch = copy.from.watch(request).await.map_err(text);
        Ok(Self {
            copy,
            watch: watch.context("watch the old cluster")?,
            at: revision,
            changes: 0,
        })
    }

    async fn take(&mut self, response: Option<Result<WatchResponse, Status>>) -> Result<()> {
        let response = response.context("the old cluster has ended the watch")?;
        let response = response.map_err(text).context("follow the changes")?;
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let at = match last {
            Some(kv) => kv.mod_revision,
            None => response.header.unwrap_or_default().revision,
        };
        self.changes += response.events.len() as u64;
        self.copy
            .apply(response.events)
            .await
            .map_err(text)
            .context("write the changes")?;
        self.at = self.at.max(at);
        Ok(())
    }

    /// Returns when all changes up to this revision are copied.
    async fn reach(&mut self, revision: i64) -> Result<()> {
        while self.at < revision {
            self.watch.request_progress().await;
            match timeout(IDLE_TIMEOUT, self.watch.next()).await {
                Ok(response) => self.take(response).await?,
                Err(_) => self.at = revision,
            }
        }
        Ok(())
    }
}

/// Compares all keys with their values: those of the old cluster at the revision up to which they are copied, and those
/// that the new one has now.
async fn compare(copy: &Copier, revision: i64) -> Result<Difference> {
    let mut old = Keys::new(Pages::new(&copy.from, &copy.prefix, revision));
    let mut new = Keys::new(Pages::new(&copy.to, &copy.new_prefix, 0));
    let mut found = Difference::default();
    let mut one = old.next().await?;
    let mut other = new.next().await?;
    loop {
        let key = one.as_ref().map(|kv| copy.renamed(&kv.key));
        match (&one, &other, key) {
            (None, None, _) => return Ok(found),
            (Some(left), Some(right), Some(key)) if key == right.key => {
                if left.value == right.value {
                    found.equal += 1;
                } else {
                    found.add(&right.key);
                }
                one = old.next().await?;
                other = new.next().await?;
            }
            (_, Some(right), key) if key.as_ref().is_none_or(|key| *key > right.key) => {
                found.add(&right.key);
                other = new.next().await?;
            }
            (_, _, key) => {
                found.add(&key.unwrap_or_default());
                one = old.next().await?;
            }
        }
    }
}

/// The keys of a range, one after another.
struct Keys {
    pages: Pages,
    page: std::vec::IntoIter<quorate_types::proto::mvccpb::KeyValue>,
}

impl Keys {
    fn new(pages: Pages) -> Self {
        let page = Vec::new().into_iter();
        Self { pages, page }
    }

    async fn next(&mut self) -> Result<Option<quorate_types::proto::mvccpb::KeyValue>> {
        loop {
            if let Some(kv) = self.page.find(|kv| !is_marker(&kv.key)) {
                return Ok(Some(kv));
            }
            match self.pages.next().await.map_err(text)? {
                Some(page) => self.page = page.into_iter(),
                None => return Ok(None),
            }
        }
    }
}
