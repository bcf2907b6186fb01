//! The place of a backup: a [`directory`], or a prefix in a [`bucket`] of S3, Google Cloud Storage or Azure.

mod answers;
mod bucket;
mod directory;
mod http;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutMode};
use quorate_stream::Reporter;
use url::Url;

use self::answers::Answer;
use self::bucket::Bucket;
use crate::headers::PROBE;
use crate::{Error, Result};

#[derive(Clone)]
pub struct Store {
    /// Retries a request for minutes.
    objects: Arc<dyn ObjectStore>,
    kind: Kind,
    prefix: Path,
    /// For messages.
    pub location: String,
}

#[derive(Clone)]
enum Kind {
    Directory {
        path: PathBuf,
        lock: Option<Arc<File>>,
    },
    Bucket(Bucket),
    #[cfg(test)]
    Memory,
}

/// An object in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub bytes: u64,
    pub modified_micros: i64,
}

impl Store {
    /// Credentials, region and endpoint come from the environment. `create`: a missing directory is created.
    pub fn open(location: &str, create: bool, reporter: Arc<dyn Reporter>) -> Result<Self> {
        if !location.contains("://") {
            if let Some((scheme @ ("s3" | "gs" | "az"), _)) = location.split_once(':') {
                return Err(Error::Refused(format!(
                    "the URL of a bucket begins with {scheme}://. For a directory of this name, put ./ before it"
                )));
            }
            return Self::of_directory(location.into(), create);
        }
        let url = Url::parse(location).map_err(|error| Error::refused(error).context("parse the URL of the backup"))?;
        if url.password().is_some() || url.query().is_some() {
            return Err(Error::refused(
                "the URL of the backup has a password or a query: give credentials and options in the environment",
            ));
        }
        if let ("file", Ok(directory)) = (url.scheme(), url.to_file_path()) {
            return Self::of_directory(directory, create);
        }
        let (bucket, prefix) = Bucket::new(url, reporter)?;
        Ok(Self {
            objects: bucket.connect(bucket::LONG_RETRIES)?,
            kind: Kind::Bucket(bucket),
            prefix,
            location: location.to_owned(),
        })
    }

    fn of_directory(path: PathBuf, create: bool) -> Result<Self> {
        Ok(Self {
            objects: Arc::new(directory::open(&path, create)?),
            prefix: Path::default(),
            location: path.display().to_string(),
            kind: Kind::Directory { path, lock: None },
        })
    }

    #[cfg(test)]
    pub(crate) fn in_memory(objects: Arc<dyn ObjectStore>) -> Self {
        Self {
            objects,
            kind: Kind::Memory,
            prefix: Path::default(),
            location: "memory".to_owned(),
        }
    }

    pub(crate) fn below(&self, name: &str) -> Self {
        let mut store = self.clone();
        store.prefix = self.path(name);
        store.location = format!("{}/{name}", self.location.trim_end_matches('/'));
        if let Kind::Directory { path, .. } = &mut store.kind {
            path.push(name);
        }
        store
    }

    /// For a caller that retries by itself, and reports each failure.
    pub(crate) fn with_short_retries(&self) -> Result<Self> {
        let mut store = self.clone();
        if let Kind::Bucket(bucket) = &self.kind {
            store.objects = bucket.connect(bucket::SHORT_RETRIES)?;
        }
        Ok(store)
    }

    /// Locks a directory for as long as the result lives, and probes what a writer relies on.
    pub(crate) async fn for_writing(mut self) -> Result<Self> {
        self.create_directories()?;
        if let Kind::Directory { path, lock } = &mut self.kind {
            *lock = directory::lock(path)?.map(Arc::new);
        }
        // A directory that is full must be able to start, and to prune.
        if self.is_locked() {
            return Ok(self);
        }
        let probed = self.probe().await;
        // S3 needs checksums under Object Lock, and some other servers reject them.
        if let (Err(_), Kind::Bucket(bucket)) = (&probed, &mut self.kind) {
            bucket.sends_checksums = true;
            self.objects = bucket.connect(bucket::LONG_RETRIES)?;
            if self.probe().await.is_ok() {
                return Ok(self);
            }
        }
        probed.map(|()| self)
    }

    pub(crate) fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::Directory { .. })
    }

    pub(crate) fn is_locked(&self) -> bool {
        matches!(self.kind, Kind::Directory { lock: Some(_), .. })
    }

    /// Before each write, because `object_store` would create a deleted directory again with a mode that is open to all.
    fn create_directories(&self) -> Result<()> {
        match &self.kind {
            Kind::Directory { path, .. } => directory::create_parts(path),
            _ => Ok(()),
        }
    }

    async fn probe(&self) -> Result<()> {
        const CONTENT: Bytes = Bytes::from_static(b"kept\n");
        let location = &self.location;
        let created = self.create(PROBE, CONTENT).await;
        created.map_err(|error| match self.kind {
            Kind::Directory { .. } => error.followed_by("A backup needs a file system with locks or hard links"),
            _ if Answer::of(&error.to_string()) == Some(Answer::Unsupported) => error
                .followed_by("A backup needs conditional writes (If-None-Match): use another server, or a directory"),
            _ => error,
        })?;
        match self.put(PROBE, CONTENT).await {
            // Azure replaces no archived object.
            Ok(()) | Err(Error::Offline(_)) => {}
            Err(error) => {
                return Err(error.followed_by(
                    "A backup has to replace objects: use a bucket with versioning instead of a retention policy",
                ));
            }
        }
        if self.create(PROBE, "overwritten\n".into()).await? {
            return Err(Error::Refused(format!(
                "{location} ignores conditional writes (If-None-Match), so two writers could overwrite each other's \
                 segments: use another server, or a directory"
            )));
        }
        Ok(())
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn failure(&self, verb: &str, name: &str, error: object_store::Error) -> Error {
        let location = &self.location;
        match Answer::of(&error.to_string()) {
            Some(Answer::Offline) => Error::Offline(format!(
                "{name} in {location} is in an archive tier, and can't be read until you bring it back"
            )),
            _ => Error::Unavailable(format!("{verb} {name} in {location}: {error}")),
        }
    }

    /// `None` if the object does not exist.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let read = async { self.objects.get(&self.path(name)).await?.bytes().await };
        match read.await {
            Ok(object) => Ok(Some(object)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failure("read", name, error)),
        }
    }

    /// Needs only `bytes_max` of memory. `None` leaves it to [`Store::get`] to fetch the object, or to tell the cause.
    pub(crate) async fn get_if_small(&self, name: &str, bytes_max: u64) -> Option<Bytes> {
        let beginning = self.get_range(name, 0..bytes_max).await.ok()?;
        ((beginning.len() as u64) < bytes_max).then_some(beginning)
    }

    pub(crate) async fn get_range(&self, name: &str, range: std::ops::Range<u64>) -> Result<Bytes> {
        match self.objects.get_range(&self.path(name), range).await {
            Err(object_store::Error::NotFound { .. }) => Err(Error::missing(name)),
            read => read.map_err(|error| self.failure("read", name, error)),
        }
    }

    pub(crate) async fn put(&self, name: &str, object: Bytes) -> Result<()> {
        self.create_directories()?;
        let written = self.objects.put(&self.path(name), object.into()).await;
        written.map(drop).map_err(|error| self.failure("write", name, error))
    }

    /// Returns false if another object has this name.
    pub(crate) async fn create(&self, name: &str, object: Bytes) -> Result<bool> {
        self.create_directories()?;
        let path = self.path(name);
        let exists = match self
            .objects
            .put_opts(&path, object.clone().into(), PutMode::Create.into())
            .await
        {
            Ok(_) => return Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => true,
            // A creation needs a hard link, which SMB and FUSE volumes lack. The lock makes a rename as safe.
            Err(_) if self.is_locked() => false,
            Err(error) => return Err(self.failure("write", name, error)),
        };
        let existing = match self.get(name).await {
            Err(Error::Offline(_)) => return Ok(false),
            existing => existing?,
        };
        match existing {
            Some(existing) if existing != object => Ok(false),
            // An earlier attempt has succeeded without a response.
            Some(_) if exists && !self.is_locked() => Ok(true),
            None if exists => Err(Error::Unavailable(format!("another request is writing {name}"))),
            // An equal file is written again, because its sync may have failed.
            _ => self.put(name, object).await.map(|()| true),
        }
    }

    pub(crate) async fn begin_upload(&self, name: &str) -> Result<Box<dyn MultipartUpload>> {
        self.create_directories()?;
        let upload = self.objects.put_multipart(&self.path(name)).await;
        upload.map_err(|error| self.failure("write", name, error))
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        match self.objects.delete(&self.path(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failure("delete", name, error)),
        }
    }

    /// The names of the directories at the top. Those that sort after `segments` may be left out.
    pub(crate) async fn directories(&self) -> Result<BTreeSet<String>> {
        let listed = match &self.kind {
            Kind::Bucket(bucket) => bucket::directories(&*bucket.connect(bucket::LONG_RETRIES)?, &self.prefix).await,
            _ => self
                .objects
                .list_with_delimiter(Some(&self.prefix))
                .await
                .map(|listed| listed.common_prefixes),
        };
        let listed = listed.map_err(|error| self.failure("list", "the lineages", error))?;
        let names = listed.iter().filter_map(|path| path.prefix_match(&self.prefix)?.next());
        Ok(names.map(|name| name.as_ref().to_owned()).collect())
    }

    /// The objects in a directory whose names begin with a number of at least `first`, by their file names.
    pub(crate) async fn list(&self, directory: &str, first: u64) -> Result<BTreeMap<String, Listed>> {
        let path = self.path(directory);
        let objects = match first.checked_sub(1) {
            Some(before) => self
                .objects
                .list_with_offset(Some(&path), &self.path(&format!("{directory}/{before:012}"))),
            None => self.objects.list(Some(&path)),
        };
        let entries = objects.map_ok(|object| {
            let listed = Listed {
                bytes: object.size,
                modified_micros: object.last_modified.timestamp_micros(),
            };
            (object.location.filename().unwrap_or_default().to_owned(), listed)
        });
        entries
            .try_collect()
            .await
            .map_err(|error| self.failure("list", directory, error))
    }
}
