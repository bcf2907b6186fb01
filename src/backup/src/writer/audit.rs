//! Checks that the store still has what a restore of the latest state reads: the newest base, and the segments since.
//!
//! Each audit lists them. It downloads those that this writer has not read yet, or whose size or time has changed.

use quorate_store::planted;
use std::collections::BTreeMap;

use futures_util::StreamExt;

use super::{BACKOFF, Cluster, Writer};
use crate::catalog::{Catalog, Depth};
use crate::headers::{Base, Moment, base_name, segment_name};
use crate::store::Listed;
use crate::{Error, Result};

/// The result of the last audit.
#[derive(Default)]
pub enum Chain {
    /// The store could not be read.
    #[default]
    Unknown,
    Intact {
        base: Box<Base>,
        segment_bytes: u64,
    },
    /// There is no base yet, or none since a gap or a change of the keys.
    NeedsBase,
    Corrupt {
        error: Error,
        object: Option<String>,
    },
}

/// The objects that were intact, as they were listed then.
#[derive(Default)]
pub struct Verified {
    base: Option<(String, Listed)>,
    segments: BTreeMap<u64, (Listed, Moment)>,
}

/// How far an audit has come.
#[derive(Default)]
struct Progress {
    object: Option<String>,
    restorable: Option<Moment>,
}

impl<C: Cluster> Writer<'_, C> {
    /// Retries until the store has responded. Fails only if another backup has taken this one's place.
    pub(super) async fn audit(&self) -> Result<()> {
        let mut backoff = BACKOFF;
        let (chain, progress) = loop {
            let mut progress = Progress::default();
            match self.check_chain(&mut progress).await {
                Ok(chain) => break (chain, progress),
                Err(error @ (Error::Corrupt(_) | Error::Offline(_))) => {
                    let object = progress.object.take();
                    break (Chain::Corrupt { error, object }, progress);
                }
                Err(error @ Error::Refused(_)) => return Err(error),
                Err(error) => {
                    self.update(|stored| stored.chain = Chain::Unknown);
                    self.back_off(error.context("check the backup"), backoff.next_delay())
                        .await;
                }
            }
        };
        self.update(|stored| {
            if !matches!(chain, Chain::Intact { .. }) {
                stored.restorable = progress.restorable;
            }
            stored.chain = chain;
        });
        Ok(())
    }

    async fn check_chain(&self, progress: &mut Progress) -> Result<Chain> {
        // Before the listing, which may lack later segments.
        let last = self.stored.borrow().last_segment;
        let mut catalog = Catalog::read(&self.store, Depth::Newest).await?;
        catalog.store = self.retrying_store.clone();
        if catalog.manifest.id != self.manifest.borrow().id {
            return Err(Error::other_writer(&self.store.location));
        }
        if !catalog.has_manifest {
            self.update(|stored| stored.manifest = None);
        }
        let newest = catalog.last_base.max(self.stored.borrow().own_base.unwrap_or(0));
        let base = match catalog.bases.last() {
            Some(base) if base.first_segment == newest => base,
            _ if newest == 0 => return Ok(Chain::NeedsBase),
            _ => {
                return Err(Error::Corrupt(format!(
                    "{} is missing, corrupt or offline",
                    base_name(newest)
                )));
            }
        };
        let intact = Chain::Intact {
            base: Box::new(base.clone()),
            segment_bytes: catalog.segments.values().map(|listed| listed.bytes).sum(),
        };
        if planted!(HealthFromMemory) && base.chain == self.stored.borrow().end.0 {
            return Ok(intact);
        }
        progress.object = Some(base.data.clone());
        let listed = Some((base.data.clone(), catalog.check_size(base)?));
        if self.verified.borrow().base != listed {
            catalog.check_base(base).await?;
            self.verified.replace(Verified {
                base: listed,
                segments: BTreeMap::new(),
            });
        }
        progress.restorable = Some(base.moment);
        if !self.check_segments(&catalog, base, last, progress).await? {
            return Ok(Chain::NeedsBase);
        }
        // A running writer replaces the head anyway.
        match catalog.latest_problem.filter(|_| self.buffer.borrow().is_last) {
            Some(problem) => Err(Error::Corrupt(problem)),
            None => Ok(intact),
        }
    }

    /// Returns whether all segments up to `last` continue the base, and open with this writer's keys.
    async fn check_segments(&self, catalog: &Catalog, base: &Base, last: u64, progress: &mut Progress) -> Result<bool> {
        let known_end = |number: u64| {
            let (listed, end) = *self.verified.borrow().segments.get(&number)?;
            (catalog.segments.get(&number) == Some(&listed)).then_some(end)
        };
        let mut first = base.first_segment;
        while let Some(end) = known_end(first) {
            progress.restorable = Some(base.moment.later(end));
            first += 1;
        }
        let mut segments = catalog.download_segments(first..=last);
        while let Some((number, downloaded)) = segments.next().await {
            progress.object = Some(segment_name(number));
            let (segment, _) = downloaded?;
            // A base has the keys of its first segment.
            if segment.recipients != self.options.recipients.fingerprint && !planted!(KeyChangeIgnored) {
                progress.restorable = None;
                return Ok(false);
            }
            if segment.chain != base.chain {
                return Ok(false);
            }
            progress.restorable = Some(base.moment.later(segment.moment));
            if let Some(listed) = catalog.segments.get(&number) {
                self.verified
                    .borrow_mut()
                    .segments
                    .insert(number, (*listed, segment.moment));
            }
        }
        Ok(true)
    }
}
