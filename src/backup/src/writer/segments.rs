//! Uploads the buffer as segments, and keeps the head and the manifest current.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::{Cluster, Writer};
use crate::headers::{HEAD, Head, MANIFEST, Segment, segment_name};
use crate::object::{self, Encoder};
use crate::{Error, Result};

impl<C: Cluster> Writer<'_, C> {
    /// Returns after the last segment, or if another writer has taken over.
    pub(super) async fn upload_segments(&self) -> Result<()> {
        let mut due = Instant::now() + self.options.interval;
        loop {
            let _ = timeout_at(due, self.wait_until(|| self.buffer.borrow().is_due())).await;
            due = Instant::now() + self.options.interval;
            let is_last = self.buffer.borrow().is_last;
            let manifest = self.manifest.borrow().clone();
            let segment = self.header();
            let frames = self.buffer.borrow_mut().take();
            self.changed.send_replace(());
            // First, because it has the jumps of the clock within the segment.
            if self.stored.borrow().manifest.as_ref() != Some(&manifest) {
                let object = object::of_header(&manifest)?;
                self.retry(async || match self.store.put(MANIFEST, object.clone()).await {
                    // Azure replaces no archived object. Readers then take the head's copy.
                    Err(Error::Offline(_)) => Ok(()),
                    written => written,
                })
                .await;
                self.stored.borrow_mut().manifest = Some(manifest.clone());
            }
            let mut last_segment = segment.number - 1;
            if !frames.is_empty() {
                self.upload(&segment, frames).await?;
                last_segment = segment.number;
            }
            let head = Head {
                id: segment.id,
                last_segment,
                moment: segment.moment,
                nonce: rand::random(),
                interval_ms: if is_last {
                    0
                } else {
                    self.options.interval.as_millis() as u64
                },
                manifest: Some(manifest),
            };
            self.put_header(HEAD, &head).await?;
            self.update(|stored| {
                stored.end = (segment.chain, segment.moment);
                stored.last_segment = last_segment;
            });
            if is_last {
                return Ok(());
            }
        }
    }

    fn header(&self) -> Segment {
        let buffer = self.buffer.borrow();
        Segment {
            id: self.manifest.borrow().id.clone(),
            number: buffer.number,
            chain: buffer.chain,
            revision: buffer.revision,
            moment: buffer.moment,
            last_row: buffer.last_row,
            recipients: self.options.recipients.fingerprint.clone(),
        }
    }

    pub(super) async fn put_header(&self, name: &str, header: &impl Serialize) -> Result<()> {
        let object = object::of_header(header)?;
        self.retry(async || self.store.put(name, object.clone()).await).await;
        Ok(())
    }

    async fn upload(&self, segment: &Segment, frames: Vec<u8>) -> Result<()> {
        let object = self.encode(segment, frames).map_err(Error::local)?;
        let name = segment_name(segment.number);
        if !self
            .retry(async || self.store.create(&name, object.clone()).await)
            .await
        {
            return Err(Error::other_writer(&self.store.location));
        }
        self.metrics
            .uploaded_bytes
            .fetch_add(object.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn encode(&self, segment: &Segment, frames: Vec<u8>) -> io::Result<Bytes> {
        let mut encoder = Encoder::new(segment, &self.options.recipients)?;
        let mut object = encoder.write(&frames)?;
        drop(frames);
        object.extend(encoder.finish()?);
        Ok(object.into())
    }
}
