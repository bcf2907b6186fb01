//! What a backup contains, and which moments can be restored from it.

mod download;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use quorate_stream::Reporter;
use quorate_types::proto::quorate::Changes;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

use crate::encryption::Identities;
use crate::headers::{
    BASE_DATA, BASES, Base, BaseData, FORMAT, HEAD, Head, MANIFEST, Manifest, Moment, SEGMENTS, Segment, base_name,
    segment_name,
};
use crate::object::{self, WrongKey};
use crate::store::{Store, StoreFailed};

/// Every moment in between can be restored.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Range {
    pub from: Moment,
    pub to: Moment,
}

pub struct Catalog<'a> {
    pub(crate) store: &'a Store,
    pub(crate) manifest: Manifest,
    pub(crate) head: Option<Head>,
    /// Oldest first.
    pub bases: Vec<Base>,
    /// The sizes of the segments by their numbers.
    pub(crate) segments: BTreeMap<u64, u64>,
    /// The sizes of the bases' data by their names.
    pub(crate) base_data: BTreeMap<String, u64>,
    /// The descriptions of bases, or a head, that cannot be used.
    pub problems: Vec<String>,
    /// The one of them that may hide the latest state.
    pub(crate) latest_problem: Option<String>,
    /// The bases whose data were found damaged by a download.
    pub(crate) damaged_bases: RefCell<BTreeSet<String>>,
}

impl<'a> Catalog<'a> {
    /// `None` if the store has no backup.
    pub(crate) async fn read_manifest(store: &Store) -> anyhow::Result<Option<Manifest>> {
        let context = || format!("read {MANIFEST} in {}", store.location);
        let Some(object) = store.get(MANIFEST).await.with_context(context)? else {
            return Ok(None);
        };
        let (header, _): (serde_json::Value, _) = object::open(&object).with_context(context)?;
        ensure!(
            header["format"] == FORMAT,
            "{} has a backup of format {}, and this version reads format {FORMAT}: upgrade quoratectl",
            store.location,
            header["format"]
        );
        Ok(Some(serde_json::from_value(header).with_context(context)?))
    }

    pub async fn read(store: &'a Store) -> anyhow::Result<Self> {
        let manifest = Self::read_manifest(store).await?;
        let mut catalog = Self {
            store,
            manifest: manifest.ok_or_else(|| anyhow!("{} has no backup: its {MANIFEST} is missing", store.location))?,
            head: None,
            bases: Vec::new(),
            segments: BTreeMap::new(),
            base_data: BTreeMap::new(),
            problems: Vec::new(),
            latest_problem: None,
            damaged_bases: RefCell::default(),
        };
        // In this order, each object is read before those that it names, so a running writer causes no false alarm.
        if let Some(object) = store.get(HEAD).await? {
            match catalog.header(HEAD, &object, |head: &Head| &head.id) {
                Ok(head) => catalog.head = Some(head),
                Err(error) => catalog.problems.push(format!("{error:#}")),
            }
        }
        let head_problem = catalog.problems.first().cloned();
        let mut base_problem = None;
        for number in numbered(store, BASES).await?.into_keys() {
            let name = base_name(number);
            let Some(object) = store.get(&name).await? else {
                continue;
            };
            let base = catalog.header(&name, &object, |base: &Base| &base.id);
            base_problem = base.as_ref().err().map(|error| format!("{error:#}"));
            catalog.problems.extend(base_problem.clone());
            catalog.bases.extend(base);
        }
        let base_data = store.list(BASE_DATA).await?.into_iter();
        catalog.base_data = base_data
            .map(|(name, bytes)| (format!("{BASE_DATA}/{name}"), bytes))
            .collect();
        catalog.segments = numbered(store, SEGMENTS).await?;
        let lacks_head = catalog.head.is_none() && head_problem.is_none() && catalog.last_segment() > 1;
        let missing_head = lacks_head.then(|| format!("{HEAD} is missing, so the last segments may be missing too"));
        catalog.problems.extend(missing_head.clone());
        catalog.latest_problem = head_problem.or(missing_head).or(base_problem);
        Ok(catalog)
    }

    fn header<H: DeserializeOwned>(&self, name: &str, object: &[u8], id: fn(&H) -> &String) -> anyhow::Result<H> {
        let (header, _) = object::open(object).with_context(|| name.to_owned())?;
        ensure!(*id(&header) == self.manifest.id, "{name} belongs to another backup");
        Ok(header)
    }

    pub fn is_encrypted(&self) -> bool {
        self.manifest.is_encrypted
    }

    pub fn cluster_id(&self) -> &str {
        &self.manifest.cluster_id
    }

    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    pub fn bytes(&self) -> u64 {
        self.segments.values().chain(self.base_data.values()).sum()
    }

    /// The number of the last segment that was written, whether it still exists or not.
    pub(crate) fn last_segment(&self) -> u64 {
        let listed = self.segments.last_key_value().map_or(0, |(number, _)| *number);
        listed.max(self.head.as_ref().map_or(0, |head| head.last_segment))
    }

    /// Downloads and checks a segment. Returns its header and body.
    pub(crate) async fn segment(&self, number: u64) -> anyhow::Result<(Segment, Bytes)> {
        let name = segment_name(number);
        let object = self.store.get(&name).await.with_context(|| format!("read {name}"))?;
        let object = object.ok_or_else(|| anyhow!("{name} is missing"))?;
        let (segment, body): (Segment, _) = object::open(&object).with_context(|| name.clone())?;
        ensure!(
            segment.id == self.manifest.id && segment.number == number,
            "{name} was replaced by another segment"
        );
        Ok((segment, object.slice_ref(body)))
    }

    /// The last moment of a segment. The head extends that of the last one.
    pub(crate) fn end_of(&self, segment: &Segment) -> Moment {
        match &self.head {
            Some(head) if head.last_segment == segment.number => segment.moment.later(head.moment),
            _ => segment.moment,
        }
    }

    pub(crate) fn check_size(&self, base: &Base) -> anyhow::Result<()> {
        match self.base_data.get(&base.data) {
            None => bail!("{} is missing", base.data),
            Some(bytes) if *bytes != base.bytes => bail!("{} has {bytes} bytes instead of {}", base.data, base.bytes),
            Some(_) => Ok(()),
        }
    }

    pub(crate) fn is_usable(&self, base: &Base) -> bool {
        self.check_size(base).is_ok() && !self.damaged_bases.borrow().contains(&base.data)
    }

    /// The problems that show without a download.
    pub fn missing_objects(&self) -> Vec<String> {
        let first = self.bases.first().map_or(u64::MAX, |base| base.first_segment);
        let mut missing = (first..=self.last_segment()).filter(|number| !self.segments.contains_key(number));
        let segments = missing.next().map(|number| match missing.count() {
            0 => format!("{} is missing", segment_name(number)),
            more => format!("{} and {more} later segments are missing", segment_name(number)),
        });
        let bases = self.bases.iter().filter_map(|base| self.check_size(base).err());
        let found = bases.map(|error| error.to_string()).chain(segments);
        self.problems.iter().cloned().chain(found).collect()
    }

    /// Oldest first. Reads only the last segment of each.
    pub async fn ranges(&self) -> anyhow::Result<Vec<Range>> {
        self.ranges_without(&|_| false).await
    }

    /// The ranges if the segments with certain names are damaged.
    pub(crate) async fn ranges_without(&self, is_damaged: &dyn Fn(&str) -> bool) -> anyhow::Result<Vec<Range>> {
        let mut ranges = Vec::<Range>::new();
        let mut covered = 0;
        for base in self.bases.iter().filter(|base| self.is_usable(base)) {
            if let Some(range) = ranges.last_mut().filter(|_| base.first_segment <= covered) {
                range.to = range.to.later(base.moment);
                continue;
            }
            let is_usable = |number: &u64| self.segments.contains_key(number) && !is_damaged(&segment_name(*number));
            let mut to = base.moment;
            covered = base.first_segment - 1 + (base.first_segment..).take_while(is_usable).count() as u64;
            while covered >= base.first_segment {
                match self.segment(covered).await {
                    Ok((segment, _)) if segment.chain == base.chain => {
                        to = to.later(self.end_of(&segment));
                        break;
                    }
                    Ok((segment, _)) => covered = segment.chain.min(covered) - 1,
                    Err(error) if error.is::<StoreFailed>() => return Err(error),
                    Err(_) => covered -= 1,
                }
            }
            ranges.push(Range { from: base.moment, to });
        }
        Ok(ranges)
    }

    /// Adds the last moment that can be restored without certain segments to an error.
    pub(crate) async fn with_last_good(
        &self,
        error: anyhow::Error,
        is_damaged: &dyn Fn(&str) -> bool,
    ) -> anyhow::Error {
        match self
            .ranges_without(is_damaged)
            .await
            .map(|ranges| ranges.last().map(|range| range.to))
        {
            Ok(Some(moment)) => anyhow!("{error:#}. The last good moment is {moment}"),
            Ok(None) => anyhow!("{error:#}. The backup has no good moment"),
            Err(_) => error,
        }
    }

    pub(crate) fn frames<'b>(
        &self,
        body: impl BufRead + 'b,
        identities: &Identities,
    ) -> anyhow::Result<impl BufRead + 'b> {
        object::frames(body, self.is_encrypted().then_some(identities))
    }

    /// Downloads a base. Its checksum is known only at the end, so the caller must discard everything after an error.
    /// Without `identities`, only the checksum is checked.
    pub(crate) fn read_base(
        &self,
        runtime: &Runtime,
        base: &Base,
        identities: Option<&Identities>,
        reporter: &dyn Reporter,
        each: &mut dyn FnMut(Changes) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.check_size(base)?;
        let mut refusal = None;
        let decode = |mut content: &mut dyn BufRead| {
            let header: BaseData = object::read_header(&mut content)?;
            ensure!(
                header.id == base.id && header.name == base.data,
                "it was replaced by another base"
            );
            let Some(identities) = identities else { return Ok(()) };
            let mut frames = self.frames(content, identities)?;
            while let Some(changes) = object::read_frame(&mut frames)? {
                refusal = each(changes).err();
                ensure!(refusal.is_none(), "the reader has failed");
            }
            Ok(())
        };
        let (decoded, checked) = download::read(runtime, self.store, base, reporter, decode);
        // Damage explains all other errors.
        let read = checked.and_then(|()| if refusal.is_some() { Ok(()) } else { decoded });
        match read.with_context(|| base.data.clone()) {
            Ok(()) => refusal.map_or(Ok(()), Err),
            Err(error) if error.is::<StoreFailed>() => bail!(StoreFailed(format!("{error:#}"))),
            Err(error) if error.is::<WrongKey>() => Err(error),
            Err(error) => {
                self.damaged_bases.borrow_mut().insert(base.data.clone());
                Err(error)
            }
        }
    }
}

/// The sizes of the objects whose names are numbers.
async fn numbered(store: &Store, directory: &str) -> anyhow::Result<BTreeMap<u64, u64>> {
    let listed = store.list(directory).await?.into_iter();
    Ok(listed
        .filter_map(|(name, bytes)| Some((name.parse().ok()?, bytes)))
        .collect())
}
