//! Keeps a standby current. All progress is recorded in the standby, so a new process continues where another ended.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::anyhow;
use prost::Message;
use quorate_client::Status;
use quorate_types::proto::quorate::{Changes, ReplicationStatus, StandbySource};
use quorate_types::{Backoff, Error as ApiError};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use crate::destination::{Destination, Writer};
use crate::newer_base::NewerBase;
use crate::source::{Request, Source, Start};
use crate::{Error, Reporter, continuity, tables};

/// Changes that may wait for the destination. Most have 256 KiB or less.
const QUEUED_CHANGES: usize = 32;
/// From this many revisions on, a base is cheaper for etcd than a watch. It reads a watch's whole backlog for each 1,000
/// revisions that it sends, and blocks its writes meanwhile.
const ETCD_BACKLOG_MAX: i64 = 20_000;
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));

#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The standby after the last write.
    pub status: ReplicationStatus,
    /// Writes with a checkpoint, since the call of [`Replicator::during`].
    pub checkpoints: u64,
}

pub struct Replicator<'a> {
    pub source: &'a Source,
    pub destination: &'a Destination,
    pub scope: StandbySource,
    pub reporter: &'a dyn Reporter,
    /// How long the source may be unavailable.
    patience: Duration,
    /// The lower half of this process's writer numbers.
    id: u32,
    has_begun: Cell<bool>,
    /// No stream has failed since the last checkpoint, so the source still has the standby's history.
    is_connected: Cell<bool>,
    progress: watch::Sender<Progress>,
}

impl<'a> Replicator<'a> {
    pub fn new(
        source: &'a Source,
        destination: &'a Destination,
        scope: StandbySource,
        patience: Duration,
        reporter: &'a dyn Reporter,
    ) -> Self {
        Self {
            source,
            destination,
            scope,
            reporter,
            patience,
            id: rand::random(),
            has_begun: false.into(),
            is_connected: false.into(),
            progress: watch::Sender::default(),
        }
    }

    pub fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Waits for a state of the standby. Only useful within [`Replicator::during`].
    pub async fn wait_for(&self, is_reached: impl FnMut(&Progress) -> bool) -> Progress {
        let mut receiver = self.progress.subscribe();
        let reached = receiver.wait_for(is_reached).await;
        // The sender lives as long as `self`.
        reached.map(|progress| *progress).unwrap_or_default()
    }

    /// Replicates from a new stream until `work` ends.
    pub async fn during<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.progress.send_modify(|progress| progress.checkpoints = 0);
        tokio::select! {
            error = self.run(false) => Err(error),
            done = work => done,
        }
    }

    /// Copies the source's current state, with the time that each lease has left. Other streams leave those times out,
    /// because they report no renewals.
    pub(crate) async fn copy_last_changes(&self) -> Result<ReplicationStatus, Error> {
        self.progress.send_modify(|progress| progress.checkpoints = 0);
        tokio::select! {
            error = self.run(true) => Err(error),
            progress = self.wait_for(|progress| progress.checkpoints > 0) => Ok(progress.status),
        }
    }

    async fn run(&self, with_remaining_times: bool) -> Error {
        let mut has_gap = false;
        let mut backoff = BACKOFF;
        let mut failing_since = Instant::now();
        loop {
            let before = self.progress().checkpoints;
            let Err(error) = self.run_stream(has_gap, with_remaining_times).await;
            self.is_connected.set(false);
            if self.progress().checkpoints > before {
                has_gap = false;
                backoff.reset();
                failing_since = Instant::now();
            }
            match error {
                Error::Gap => {
                    self.reporter.note(&format!("{error}; continuing from a new base"));
                    has_gap = true;
                }
                _ if error.is_transient() && failing_since.elapsed() < self.patience => {
                    self.reporter.note(&format!("{error}; retrying"));
                    self.source.use_next_endpoint();
                }
                _ => return error,
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn run_stream(&self, has_gap: bool, with_remaining_times: bool) -> Result<Infallible, Error> {
        let before = self.destination.status().await?;
        if let Some(standby) = before.standby.filter(|_| self.has_begun.get()) {
            let refusal = |error: ApiError| Error::Destination(Status::aborted(error.text()));
            if standby.is_promoted {
                return Err(refusal(ApiError::NotStandby));
            }
            if standby.writer as u32 != self.id {
                return Err(refusal(ApiError::StandbyTakenOver));
            }
        }
        // Before the standby gets a new writer, because a source that is away must not keep it from being promoted.
        let (newest, _) = self.source.position().await?;
        if self.scope.has_v3 && newest < before.revision {
            return Err(continuity::behind(newest, before.revision));
        }
        let mut needs_base = has_gap
            || !before
                .standby
                .is_some_and(|standby| standby.is_complete && !standby.is_promoted);
        if self.scope.has_v3 && !needs_base && !self.is_connected.get() {
            continuity::check(self.source.client()?, self.destination, before.revision).await?;
            let backlog = newest - before.revision;
            if !self.source.is_quorate() && backlog > ETCD_BACKLOG_MAX {
                self.reporter
                    .note(&format!("{backlog} revisions behind; continuing from a new base"));
                needs_base = true;
            }
        }
        let mut writer = self.destination.begin(self.scope, &before, self.id).await?;
        self.has_begun.set(true);
        let standby = writer
            .status
            .standby
            .ok_or_else(|| anyhow!("the destination has not become a standby"))?;
        let request = Request {
            start: match self.scope.has_v3 {
                false => Start::Now,
                true if standby.is_complete && !needs_base => Start::After(writer.status.revision),
                true => Start::Base,
            },
            users_version: standby.users_version,
            with_remaining_times: with_remaining_times && self.scope.has_v3,
        };
        let is_base = request.start == Start::Base || !standby.is_complete;
        let mut newer_base = None;
        if is_base && self.scope.has_v3 && writer.status.revision > 1 {
            newer_base = Some(NewerBase::new(self.destination, writer.status.revision).await?);
        }
        let (sender, receiver) = mpsc::channel(QUEUED_CHANGES);
        tokio::select! {
            error = self.source.read(request, &sender) => Err(error),
            ended = self.write(&mut writer, Queue { receiver, held: None }, is_base, newer_base, newest) => ended,
        }
    }

    async fn write(
        &self,
        writer: &mut Writer<'_>,
        mut queue: Queue,
        mut is_base: bool,
        mut newer_base: Option<NewerBase>,
        newest: i64,
    ) -> Result<Infallible, Error> {
        loop {
            let mut changes = queue.next(writer.part_bytes, is_base).await;
            if !self.scope.has_v3 {
                changes.rows.clear();
            }
            if let Some(skipping) = &mut newer_base {
                let Some(first) = skipping.skip(changes, self.destination).await? else {
                    continue;
                };
                changes = first;
                newer_base = None;
            }
            changes.rows.retain(|row| !row.key.is_empty());
            let has_checkpoint = changes.checkpoint.is_some();
            writer.write(changes, is_base).await?;
            if is_base && self.scope.has_v3 {
                let done = writer.status.revision.min(newest);
                self.reporter
                    .progress("revisions of the base", done.unsigned_abs(), newest.unsigned_abs());
            }
            self.progress.send_modify(|progress| {
                progress.status = writer.status;
                progress.checkpoints += u64::from(has_checkpoint);
            });
            is_base &= !has_checkpoint;
            self.is_connected.set(self.is_connected.get() || has_checkpoint);
        }
    }
}

/// Merges the changes that have arrived during a write, so that a long round trip does not limit the throughput.
struct Queue {
    receiver: mpsc::Receiver<Changes>,
    held: Option<Changes>,
}

impl Queue {
    /// `is_base`: nothing may be merged past the checkpoint that ends the base.
    async fn next(&mut self, bytes_max: usize, is_base: bool) -> Changes {
        let mut changes = match self.held.take() {
            Some(held) => held,
            // The sender outlives this queue.
            None => self.receiver.recv().await.unwrap_or_default(),
        };
        let mut bytes = changes.encoded_len();
        while let Ok(next) = self.receiver.try_recv() {
            bytes += next.encoded_len();
            if bytes > bytes_max || changes.checkpoint.is_some() && (is_base || next.checkpoint.is_none()) {
                self.held = Some(next);
                break;
            }
            tables::append(&mut changes, next);
        }
        changes
    }
}
