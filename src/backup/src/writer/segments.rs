//! Collects the change stream in a buffer, and uploads it as segments.

use std::sync::atomic::Ordering;

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use quorate_client::StatusExt;
use quorate_stream::source::Start;
use quorate_stream::{Error, Reporter};
use quorate_types::Error as ApiError;
use quorate_types::proto::quorate::{Changes, Checkpoint};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::{BACKOFF, Writer, claim};
use crate::catalog::Catalog;
use crate::headers::{DIVERGED, HEAD, Head, Moment, Segment, segment_name};
use crate::object::{self, Encoder};
use crate::store::StoreFailed;

/// A buffer of this size is uploaded at once, before compression.
const SEGMENT_BYTES: usize = 8 << 20;

/// The next segment.
#[derive(Default)]
pub struct Buffer {
    pub number: u64,
    pub chain: u64,
    frames: Vec<u8>,
    /// Of the last row or checkpoint. 0 until a new chain's stream has begun.
    pub revision: i64,
    /// The last checkpoint.
    pub moment: Moment,
    /// No segment has `moment` yet. It has only a later time than the one before.
    has_heartbeat: bool,
    /// Upload it without waiting for the interval.
    is_urgent: bool,
    pub is_last: bool,
}

impl Buffer {
    /// Continues the last chain if its last segment is intact.
    pub async fn resume(catalog: &Catalog<'_>, reporter: &dyn Reporter) -> anyhow::Result<Self> {
        let last = catalog.last_segment();
        // A base may name a segment that has been lost.
        let number = catalog.bases.last().map_or(0, |base| base.first_segment).max(last) + 1;
        let new_chain = Self {
            number,
            chain: number,
            ..Self::default()
        };
        if last == 0 {
            return Ok(new_chain);
        }
        match catalog.segment(last).await {
            Ok((segment, _)) if number == last + 1 => Ok(Self {
                chain: segment.chain,
                revision: segment.revision,
                moment: catalog.end_of(&segment),
                has_heartbeat: segment.revision == segment.moment.revision,
                ..new_chain
            }),
            Ok(_) => Ok(new_chain),
            Err(error) if error.is::<StoreFailed>() => Err(error),
            Err(error) => {
                reporter.note(&format!("error: {error:#}. Beginning a new chain with a new base"));
                Ok(new_chain)
            }
        }
    }

    fn push(&mut self, changes: &Changes) {
        if self.revision > 0 && is_heartbeat(changes, self.moment) {
            // An idle cluster makes no segments, only a newer head.
            self.has_heartbeat = true;
        } else {
            self.flush_heartbeat();
            object::append_frame(&mut self.frames, changes);
        }
        self.revision = changes.rows.last().map_or(self.revision, |row| row.revision);
        if let Some(checkpoint) = &changes.checkpoint {
            self.revision = checkpoint.revision;
            self.moment = Moment::of(checkpoint);
        }
    }

    /// Makes this segment due, even if the cluster has not changed.
    pub fn close(&mut self) {
        self.has_heartbeat |= self.frames.is_empty();
        self.flush_heartbeat();
        self.is_urgent = true;
    }

    /// Records until when the last state has lasted, so that a restore can tell idle time from an outage.
    fn flush_heartbeat(&mut self) {
        if std::mem::take(&mut self.has_heartbeat) {
            let checkpoint = Some(Checkpoint {
                applied_index: self.moment.applied_index,
                revision: self.moment.revision,
                compacted: self.moment.compacted,
                time_ms: self.moment.time_ms,
                ..Checkpoint::default()
            });
            object::append_frame(
                &mut self.frames,
                &Changes {
                    rows: Vec::new(),
                    checkpoint,
                },
            );
        }
    }
}

/// Whether the changes only say that the state of `moment` has lasted.
fn is_heartbeat(changes: &Changes, moment: Moment) -> bool {
    let is_unchanged = |checkpoint: &Checkpoint| {
        let tables = [&checkpoint.users, &checkpoint.v2_users, &checkpoint.v2_keys];
        (checkpoint.revision, checkpoint.compacted) == (moment.revision, moment.compacted)
            && checkpoint.leases.is_none()
            && tables.iter().all(|table| table.is_none())
    };
    changes.rows.is_empty() && changes.checkpoint.as_ref().is_some_and(is_unchanged)
}

impl Writer<'_> {
    /// Returns only an error that no retry can mend.
    pub(super) async fn read_changes(&self) -> anyhow::Error {
        let mut backoff = BACKOFF;
        loop {
            let revision = self.buffer.borrow().revision;
            let before = self.buffer.borrow().moment;
            let start = if revision > 0 {
                Start::After(revision)
            } else {
                Start::Now
            };
            let (sender, mut receiver) = mpsc::channel::<Changes>(4);
            let collect = async move {
                while let Some(changes) = receiver.recv().await {
                    let is_older = |checkpoint: &Checkpoint| checkpoint.applied_index < before.applied_index;
                    if changes.checkpoint.as_ref().is_some_and(is_older) {
                        return true;
                    }
                    self.wait_until(|| self.buffer.borrow().frames.len() < SEGMENT_BYTES)
                        .await;
                    let mut buffer = self.buffer.borrow_mut();
                    buffer.is_urgent |= buffer.revision == 0;
                    buffer.push(&changes);
                    self.changed.send_replace(());
                }
                false
            };
            let read = async {
                let sender = sender;
                self.source.read(start.into(), &sender).await
            };
            let (error, is_behind) = tokio::join!(read, collect);
            if is_behind || matches!(&error, Error::Source(status) if status.is(ApiError::FutureRevision)) {
                return self.mark_diverged().await;
            }
            if self.buffer.borrow().moment != before {
                backoff.reset();
            }
            match error {
                Error::Gap => self.begin_chain().await,
                _ if error.is_transient() => {
                    self.source.use_next_endpoint();
                    self.back_off(error, backoff.next_delay()).await;
                }
                _ => return anyhow!(error),
            }
        }
    }

    /// Once the cluster has passed the backup's revision again, nothing else would show that it has another history.
    async fn mark_diverged(&self) -> anyhow::Error {
        self.retry(DIVERGED, async || self.store.put(DIVERGED, Bytes::new()).await)
            .await;
        claim::diverged(self.store)
    }

    async fn begin_chain(&self) {
        self.metrics.gaps.fetch_add(1, Ordering::Relaxed);
        let revision = self.buffer.borrow().revision;
        self.reporter.note(&format!(
            "warning: the backup has a gap after revision {revision}, because the cluster has compacted the next ones. \
             Taking a new base"
        ));
        // A segment belongs to one chain.
        self.buffer.borrow_mut().close();
        self.changed.send_replace(());
        self.wait_until(|| self.buffer.borrow().frames.is_empty()).await;
        let mut buffer = self.buffer.borrow_mut();
        buffer.chain = buffer.number;
        buffer.revision = 0;
    }

    /// Returns after the last segment, or if another writer has taken over.
    pub(super) async fn upload_segments(&self) -> anyhow::Result<()> {
        let mut due = Instant::now() + self.options.interval;
        loop {
            let is_due = || {
                let buffer = self.buffer.borrow();
                buffer.is_last || buffer.is_urgent || buffer.frames.len() >= SEGMENT_BYTES
            };
            let _ = timeout_at(due, self.wait_until(is_due)).await;
            due = Instant::now() + self.options.interval;
            let (segment, frames, is_last) = {
                let mut buffer = self.buffer.borrow_mut();
                let segment = Segment {
                    id: self.id.clone(),
                    number: buffer.number,
                    chain: buffer.chain,
                    revision: buffer.revision,
                    moment: buffer.moment,
                };
                if !buffer.frames.is_empty() {
                    buffer.flush_heartbeat();
                    buffer.number += 1;
                }
                buffer.is_urgent = false;
                (segment, std::mem::take(&mut buffer.frames), buffer.is_last)
            };
            self.changed.send_replace(());
            let mut last_segment = segment.number - 1;
            let mut bytes = 0;
            if !frames.is_empty() {
                bytes = self.upload(&segment, frames).await?;
                last_segment = segment.number;
            }
            let head = object::of_header(&Head {
                id: self.id.clone(),
                last_segment,
                moment: segment.moment,
                nonce: rand::random(),
                interval_ms: if is_last {
                    0
                } else {
                    self.options.interval.as_millis() as u64
                },
            })?;
            self.retry(HEAD, async || self.store.put(HEAD, head.clone()).await)
                .await;
            self.update(|stored| {
                stored.end = (segment.chain, segment.moment);
                stored.last_segment = last_segment;
                stored.segment_bytes += bytes;
            });
            if is_last {
                return Ok(());
            }
        }
    }

    /// Returns the size of the object.
    async fn upload(&self, segment: &Segment, frames: Vec<u8>) -> anyhow::Result<u64> {
        let mut encoder = Encoder::new(segment, &self.options.recipients)?;
        let mut object = encoder.write(&frames)?;
        drop(frames);
        object.extend(encoder.finish()?);
        let name = segment_name(segment.number);
        let object = Bytes::from(object);
        let is_created = self
            .retry(&name, async || self.store.create(&name, object.clone()).await)
            .await;
        ensure!(is_created, "another `backup run` is writing to {}", self.store.location);
        self.metrics
            .uploaded_bytes
            .fetch_add(object.len() as u64, Ordering::Relaxed);
        Ok(object.len() as u64)
    }
}
