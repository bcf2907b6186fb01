//! Takes bases, and prunes the backup in between.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::anyhow;
use object_store::MultipartUpload;
use quorate_stream::now_ms;
use quorate_stream::source::Start;
use quorate_types::Backoff;
use quorate_types::proto::quorate::Changes;
use tokio::sync::mpsc;

use super::Writer;
use crate::catalog::Catalog;
use crate::headers::{BASE_DATA, Base, BaseData, Moment, base_name};
use crate::object::{self, Encoder};
use crate::prune;
use crate::store::flatten;

/// S3 takes 10,000 parts, so a base may have 78 GiB after compression.
const PART_BYTES: usize = 8 << 20;
/// A base is also due when the segments since the last one are larger than it, because a restore reads all of them.
/// These limits keep a busy cluster from spending its time on bases.
const EARLY_BASE_BYTES_MIN: u64 = 256 << 20;
const EARLY_BASE_AGE_MIN: Duration = Duration::from_secs(600);
/// Each attempt reads the whole database, so the pause doubles from here up to the second value.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(120));

impl Writer<'_> {
    pub(super) async fn take_bases(&self) -> Infallible {
        let mut backoff = BACKOFF;
        loop {
            // Also before the first base and after a failed one, because the store may be full.
            if let Err(error) = self.prune().await {
                self.back_off(error.context("prune the backup"), backoff.peek()).await;
            }
            self.wait_until(|| self.is_base_due()).await;
            match self.take_base().await {
                Ok(base) => {
                    self.reporter
                        .note(&format!("stored a base of {} bytes at {}", base.bytes, base.moment));
                    self.update(|stored| {
                        stored.base = Some(base);
                        stored.segment_bytes = 0;
                    });
                    backoff.reset();
                }
                Err(error) => self.back_off(error.context("take a base"), backoff.next_delay()).await,
            }
        }
    }

    pub(super) fn is_base_due(&self) -> bool {
        let buffer = self.buffer.borrow();
        let stored = self.stored.borrow();
        // The segments must have all changes since the base, so their stream has to begin first.
        if buffer.revision == 0 {
            return false;
        }
        let Some(base) = stored.base.as_ref().filter(|base| base.chain == buffer.chain) else {
            return true;
        };
        let age = Duration::from_millis(now_ms().saturating_sub(base.moment.time_ms).max(0).unsigned_abs());
        let is_outgrown = stored.segment_bytes > base.bytes.max(EARLY_BASE_BYTES_MIN) && age > EARLY_BASE_AGE_MIN;
        stored.segment_bytes > 0 && (age >= self.options.base_interval || is_outgrown)
    }

    async fn take_base(&self) -> anyhow::Result<Base> {
        let chain = self.buffer.borrow().chain;
        let first_segment = self.buffer.borrow().number;
        // Then the base's first segment exists, and no other base has its number.
        self.buffer.borrow_mut().close();
        self.changed.send_replace(());
        let header = BaseData {
            id: self.id.clone(),
            name: format!("{BASE_DATA}/{first_segment:012}-{:08x}", rand::random::<u32>()),
        };
        let mut upload = self.store.begin_upload(&header.name).await?;
        let (sender, receiver) = mpsc::channel(4);
        let read = async {
            let sender = sender;
            self.source.read(Start::Base.into(), &sender).await
        };
        // The stream ends when the receiver is dropped. Its own error matters only before that.
        let uploaded = match tokio::join!(read, self.upload_base(&header, receiver, &mut *upload)) {
            (error, Ok(None)) => Err(anyhow!(error)),
            (_, Ok(Some(uploaded))) => Ok(uploaded),
            (_, Err(error)) => Err(error),
        };
        if uploaded.is_err() {
            // If this fails too, the parts stay invisible.
            let _ = upload.abort().await;
        }
        let (moment, bytes) = uploaded?;
        self.wait_until(|| self.stored.borrow().last_segment >= first_segment)
            .await;
        let base = Base {
            id: header.id,
            chain,
            first_segment,
            moment,
            data: header.name,
            bytes,
        };
        let name = base_name(first_segment);
        let description = object::of_header(&base)?;
        self.retry(&name, async || self.store.put(&name, description.clone()).await)
            .await;
        self.metrics.uploaded_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(base)
    }

    /// `None` if the stream ends early.
    async fn upload_base(
        &self,
        header: &BaseData,
        mut receiver: mpsc::Receiver<Changes>,
        upload: &mut dyn MultipartUpload,
    ) -> anyhow::Result<Option<(Moment, u64)>> {
        let mut encoder = Encoder::new(header, &self.options.recipients)?;
        let mut pending = Vec::new();
        let mut frame = Vec::new();
        let mut bytes = 0;
        let newest = self.buffer.borrow().revision;
        // Some stores need parts of one size.
        let mut put_parts = async |pending: &mut Vec<u8>, bytes_min: usize| {
            while pending.len() >= bytes_min {
                let rest = pending.split_off(pending.len().min(PART_BYTES));
                bytes += pending.len() as u64;
                upload
                    .put_part(std::mem::replace(pending, rest).into())
                    .await
                    .map_err(flatten)?;
            }
            anyhow::Ok(())
        };
        let moment = loop {
            let Some(changes) = receiver.recv().await else {
                return Ok(None);
            };
            frame.clear();
            object::append_frame(&mut frame, &changes);
            pending.extend(encoder.write(&frame)?);
            put_parts(&mut pending, PART_BYTES).await?;
            if let Some(checkpoint) = changes.checkpoint {
                break Moment::of(&checkpoint);
            }
            let done = changes.rows.last().map_or(0, |row| row.revision).min(newest);
            self.reporter
                .progress("revisions of the base", done.unsigned_abs(), newest.unsigned_abs());
        };
        drop(receiver);
        pending.extend(encoder.finish()?);
        put_parts(&mut pending, 1).await?;
        upload.complete().await.map_err(flatten)?;
        Ok(Some((moment, bytes)))
    }

    async fn prune(&self) -> anyhow::Result<()> {
        let Some(retention) = self.options.retention else {
            return Ok(());
        };
        let catalog = Catalog::read(self.store).await?;
        let keep_from_ms = now_ms().saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
        prune::delete(&catalog, &prune::find(&catalog, keep_from_ms)?).await
    }
}
