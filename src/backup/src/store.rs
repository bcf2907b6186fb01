//! The place of a backup: a directory, or a prefix in S3, Google Cloud Storage or Azure Blob Storage.

mod http;

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, ObjectStoreScheme, PutMode, RetryConfig};
use url::Url;

use self::http::Connector;
use crate::headers::{BASE_DATA, BASES, SEGMENTS};

pub struct Store {
    objects: Arc<dyn ObjectStore>,
    prefix: Path,
    directory: Option<PathBuf>,
    /// For messages.
    pub location: String,
}

impl Store {
    /// Credentials, region and endpoint come from the environment. `create`: a missing directory is created.
    pub fn open(location: &str, create: bool) -> anyhow::Result<Self> {
        if !location.contains("://") {
            return Self::of_directory(location.into(), create);
        }
        let url = Url::parse(location).context("parse the URL of the backup")?;
        if url.password().is_some() || url.query().is_some() {
            bail!("the URL of the backup has a password or a query: give credentials and options in the environment");
        }
        if let ("file", Ok(directory)) = (url.scheme(), url.to_file_path()) {
            return Self::of_directory(directory, create);
        }
        // Short, so that a store that is away gets reported. A writer retries for ever.
        let retry = RetryConfig {
            max_retries: 4,
            retry_timeout: Duration::from_secs(60),
            ..RetryConfig::default()
        };
        macro_rules! build {
            ($builder:ident) => {
                Arc::new(
                    $builder::from_env()
                        .with_url(location)
                        .with_retry(retry)
                        .with_http_connector(Connector)
                        .build()?,
                )
            };
        }
        let (objects, prefix): (Arc<dyn ObjectStore>, _) = match ObjectStoreScheme::parse(&url) {
            Ok((ObjectStoreScheme::AmazonS3, prefix)) => (build!(AmazonS3Builder), prefix),
            Ok((ObjectStoreScheme::GoogleCloudStorage, prefix)) => (build!(GoogleCloudStorageBuilder), prefix),
            Ok((ObjectStoreScheme::MicrosoftAzure, prefix)) => (build!(MicrosoftAzureBuilder), prefix),
            _ => bail!("{location} is neither a directory nor a URL like s3://BUCKET/PREFIX, gs://… or az://…"),
        };
        Ok(Self {
            objects,
            prefix,
            directory: None,
            location: location.to_owned(),
        })
    }

    fn of_directory(directory: PathBuf, create: bool) -> anyhow::Result<Self> {
        let location = directory.display().to_string();
        if create {
            create_durably(&directory).with_context(|| format!("create {location}"))?;
        }
        fs::read_dir(&directory).with_context(|| format!("open {location}"))?;
        Ok(Self {
            objects: Arc::new(LocalFileSystem::new_with_prefix(&directory)?.with_fsync(true)),
            prefix: Path::default(),
            directory: Some(directory),
            location,
        })
    }

    /// Excludes other writers from a directory while the file is open, and removes what a killed one has left. `None`
    /// for a bucket.
    pub(crate) fn lock(&self) -> anyhow::Result<Option<File>> {
        let Some(directory) = &self.directory else {
            return Ok(None);
        };
        let lock = File::create(directory.join("lock")).with_context(|| format!("lock {}", self.location))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => bail!("another `backup run` is writing to {}", self.location),
            // Some network file systems have no locks.
            Err(TryLockError::Error(_)) => return Ok(None),
        }
        for name in [SEGMENTS, BASES, BASE_DATA] {
            // The directory may have been there before, and be open to all.
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory.join(name))?;
            for entry in fs::read_dir(directory.join(name))? {
                let path = entry?.path();
                // `object_store` writes `NAME#1` and renames it.
                let suffix = path.to_str().and_then(|path| path.rsplit_once('#'));
                if suffix.is_some_and(|(_, number)| number.parse::<u32>().is_ok()) {
                    fs::remove_file(path)?;
                }
            }
        }
        Ok(Some(lock))
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// `None` if the object does not exist.
    pub(crate) async fn get(&self, name: &str) -> anyhow::Result<Option<Bytes>> {
        match self.objects.get(&self.path(name)).await {
            Ok(object) => Ok(Some(object.bytes().await.map_err(flatten)?)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(flatten(error)),
        }
    }

    pub(crate) async fn get_range(&self, name: &str, range: std::ops::Range<u64>) -> anyhow::Result<Bytes> {
        self.objects.get_range(&self.path(name), range).await.map_err(flatten)
    }

    pub(crate) async fn put(&self, name: &str, object: Bytes) -> anyhow::Result<()> {
        self.objects
            .put(&self.path(name), object.into())
            .await
            .map(drop)
            .map_err(flatten)
    }

    /// Returns false if another object has this name.
    pub(crate) async fn create(&self, name: &str, object: Bytes) -> anyhow::Result<bool> {
        let path = self.path(name);
        match self
            .objects
            .put_opts(&path, object.clone().into(), PutMode::Create.into())
            .await
        {
            Ok(_) => Ok(true),
            // An earlier attempt may have succeeded without a response.
            Err(object_store::Error::AlreadyExists { .. }) => match self.get(name).await? {
                Some(existing) => Ok(existing == object),
                None => bail!("another request is writing {name}"),
            },
            Err(error) => Err(flatten(error)),
        }
    }

    pub(crate) async fn begin_upload(&self, name: &str) -> anyhow::Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart(&self.path(name)).await.map_err(flatten)
    }

    pub(crate) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self.objects.delete(&self.path(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(flatten(error).context(format!("delete {name}"))),
        }
    }

    /// The names of the directories at the top.
    pub(crate) async fn directories(&self) -> anyhow::Result<Vec<String>> {
        let listed = self.objects.list_with_delimiter(Some(&self.prefix)).await;
        let listed = listed
            .map_err(flatten)
            .with_context(|| format!("list {}", self.location))?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// The file names and sizes of the objects in a directory.
    pub(crate) async fn list(&self, directory: &str) -> anyhow::Result<Vec<(String, u64)>> {
        let objects = self.objects.list(Some(&self.path(directory)));
        let entries = objects.map_ok(|object| (object.location.filename().unwrap_or_default().to_owned(), object.size));
        let listed = entries.try_collect().await.map_err(flatten);
        listed.with_context(|| format!("list {}", self.location))
    }
}

/// Creates a directory and its missing parents. A new directory survives a power cut only if its parent is synced.
fn create_durably(directory: &std::path::Path) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    let missing = directory.ancestors().take_while(|path| !path.exists()).count();
    // Only for this user, because a backup has all keys and password hashes.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    let mut parents = directory.ancestors().skip(1).take(missing);
    parents.try_for_each(|parent| File::open(parent)?.sync_all())
}

/// A request to the store has failed. The object may be intact.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct StoreFailed(pub String);

/// The texts of `object_store` include those of their causes, which `anyhow` would print again.
pub(crate) fn flatten(error: object_store::Error) -> anyhow::Error {
    StoreFailed(error.to_string()).into()
}
