//! Finds the objects of a backup.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::de::DeserializeOwned;

use super::{Catalog, PARALLEL_REQUESTS};
use crate::headers::{
    BASE_DATA, BASES, Base, BaseData, FORMAT, HEAD, Head, MANIFEST, Manifest, Moment, SEGMENTS, base_name,
    parse_lineage_name,
};
use crate::store::{Listed, Store};
use crate::{Error, Result, object};

/// How much of a backup's past is read. A year has 1,500 bases and six million segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The oldest and the newest base, and the segments since the newest.
    Newest,
    /// All bases, and the segments since the newest.
    Bases,
    All,
}

/// An object that exists.
enum Header<H> {
    Intact(H),
    Corrupt(String),
    Offline(String),
}

impl<H: DeserializeOwned> Header<H> {
    async fn read(store: &Store, name: &str) -> Result<Option<Self>> {
        let object = match store.get(name).await {
            Err(Error::Offline(text)) => return Ok(Some(Self::Offline(text))),
            object => object?,
        };
        Ok(object.map(|object| match object::open(&object) {
            Ok((header, _)) => Self::Intact(header),
            Err(error) => Self::Corrupt(error.context(name).to_string()),
        }))
    }

    fn intact(&self) -> Option<&H> {
        match self {
            Self::Intact(header) => Some(header),
            Self::Corrupt(_) | Self::Offline(_) => None,
        }
    }
}

impl Catalog {
    /// `None` if the store has no backup.
    pub(crate) async fn find(store: &Store, depth: Depth) -> Result<Option<Self>> {
        // In this order, each object is read before those that it names, so a running writer causes no false alarm.
        let stored = read_manifest(store).await?;
        let head = Header::<Head>::read(store, HEAD).await?;
        // A running writer replaces the head all the time, so this backup has ended long ago.
        if let Some(Header::Offline(text)) = head {
            return Err(Error::Offline(text));
        }
        let bases = read_bases(store, depth).await?;
        let newest = bases.values().rev().find_map(Header::intact);
        let first = newest
            .filter(|_| depth != Depth::All)
            .map_or(0, |base| base.first_segment);
        let (base_data, segments) = tokio::try_join!(store.list(BASE_DATA, 0), numbered(store, SEGMENTS, first))?;
        let has_manifest = stored.is_some();
        let of_head = head.as_ref().and_then(|head| head.intact()?.manifest.clone());
        let manifest = match (stored.or(of_head), newest) {
            (Some(manifest), _) => manifest,
            (None, Some(base)) => manifest_of(store, base).await?,
            (None, None) if bases.is_empty() && segments.is_empty() => return Ok(None),
            (None, None) => {
                let location = &store.location;
                return Err(Error::Corrupt(format!(
                    "{location} has objects of a backup, but no {MANIFEST} and no base"
                )));
            }
        };
        check_format(store, &manifest.format.into())?;
        let base_data = base_data
            .into_iter()
            .map(|(name, listed)| (format!("{BASE_DATA}/{name}"), listed));
        let mut catalog = Self {
            store: store.clone(),
            manifest,
            has_manifest,
            head: None,
            bases: Vec::new(),
            last_base: bases.last_key_value().map_or(0, |(number, _)| *number),
            segments,
            base_data: base_data.collect(),
            end: Moment::default(),
            problems: Vec::new(),
            latest_problem: None,
            offline_bases: Vec::new(),
            corrupt: RefCell::default(),
        };
        for (number, base) in bases {
            catalog.latest_problem = None;
            if let Header::Offline(_) = base {
                catalog.offline_bases.push(number);
            }
            let base = catalog.accept(&base_name(number), base, |base| &base.id);
            catalog.bases.extend(base);
        }
        let missing = || Header::Corrupt(format!("{HEAD} is missing, so the last segments may be missing too"));
        let needs_head = catalog.last_segment() > 1 || catalog.last_base > 0;
        if let Some(head) = head.or_else(|| needs_head.then(missing)) {
            catalog.head = catalog.accept(HEAD, head, |head| &head.id);
        }
        catalog.end = catalog.find_end().await?;
        Ok(Some(catalog))
    }

    pub(crate) async fn read(store: &Store, depth: Depth) -> Result<Self> {
        let catalog = Self::find(store, depth).await?;
        catalog.ok_or_else(|| Error::Corrupt(format!("the objects in {} are gone", store.location)))
    }

    pub(super) async fn read_again(&self) -> Result<Self> {
        let mut catalog = Self::read(&self.store, Depth::All).await?;
        catalog.corrupt = self.corrupt.clone();
        Ok(catalog)
    }

    /// Records a problem unless the header is usable.
    fn accept<H>(&mut self, name: &str, header: Header<H>, id: fn(&H) -> &String) -> Option<H> {
        let problem = match header {
            Header::Intact(header) if *id(&header) == self.manifest.id => return Some(header),
            Header::Intact(_) => format!("{name} belongs to another backup"),
            Header::Corrupt(problem) => problem,
            // That is no fault, unless it is the newest base.
            Header::Offline(text) => {
                self.latest_problem = Some(text);
                return None;
            }
        };
        self.problems.push(problem.clone());
        self.latest_problem = Some(problem);
        None
    }

    async fn find_end(&self) -> Result<Moment> {
        let mut end = self.head.as_ref().map(|head| head.moment).unwrap_or_default();
        let after_head = self.head.as_ref().map_or(0, |head| head.last_segment + 1);
        for (number, _) in self.segments.range(after_head..).rev() {
            match self.segment(*number).await {
                Ok((segment, _)) => {
                    end = segment.moment;
                    break;
                }
                Err(Error::Corrupt(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(self
            .bases
            .last()
            .map_or(end, |base| self.manifest.later(base.moment, end)))
    }
}

/// `None` if it is missing, corrupt or offline.
async fn read_manifest(store: &Store) -> Result<Option<Manifest>> {
    let Some(Header::Intact(header)) = Header::<serde_json::Value>::read(store, MANIFEST).await? else {
        return Ok(None);
    };
    check_format(store, &header["format"])?;
    Ok(serde_json::from_value(header).ok())
}

fn check_format(store: &Store, format: &serde_json::Value) -> Result<()> {
    if *format == FORMAT {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "{} has a backup of format {format}, and this version reads format {FORMAT}: upgrade quoratectl",
        store.location
    )))
}

async fn read_bases(store: &Store, depth: Depth) -> Result<BTreeMap<u64, Header<Base>>> {
    let mut numbers: Vec<_> = numbered(store, BASES, 0).await?.into_keys().collect();
    if depth == Depth::Newest && numbers.len() > 2 {
        numbers.drain(1..numbers.len() - 1);
    }
    let read = async |number| {
        Ok(Header::read(store, &base_name(number))
            .await?
            .map(|base| (number, base)))
    };
    let bases: Vec<_> = stream::iter(numbers)
        .map(read)
        .buffered(PARALLEL_REQUESTS)
        .try_collect()
        .await?;
    Ok(bases.into_iter().flatten().collect())
}

/// A base of release 0.3 has no copy of the manifest. Then only the name of its directory can tell the lineage.
async fn manifest_of(store: &Store, base: &Base) -> Result<Manifest> {
    const HEADER_BYTES: u64 = 512;
    if let Some(manifest) = &base.manifest {
        return Ok(manifest.clone());
    }
    let beginning = store.get_range(&base.data, 0..base.bytes.min(HEADER_BYTES)).await?;
    let mut body = &beginning[..];
    object::read_header::<BaseData>(&mut body).map_err(|error| error.context(&base.data))?;
    let directory = store.location.rsplit('/').next().unwrap_or_default();
    let (cluster_id, lineage) = parse_lineage_name(directory).unwrap_or((u64::MAX, 0));
    Ok(Manifest {
        format: FORMAT,
        id: base.id.clone(),
        cluster_id: format!("{cluster_id:x}"),
        lineage: format!("{lineage:x}"),
        is_encrypted: body.starts_with(object::AGE_MAGIC),
        ..Manifest::default()
    })
}

/// The objects whose names are numbers, from `first` on.
async fn numbered(store: &Store, directory: &str, first: u64) -> Result<BTreeMap<u64, Listed>> {
    let listed = store.list(directory, first).await?.into_iter();
    Ok(listed
        .filter_map(|(name, listed)| Some((name.parse().ok()?, listed)))
        .collect())
}
