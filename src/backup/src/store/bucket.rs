//! The clients of S3, Google Cloud Storage and Azure Blob Storage.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStore, ObjectStoreScheme, RetryConfig};
use quorate_stream::Reporter;
use url::Url;

use super::http::Connector;
use crate::headers::SEGMENTS;
use crate::{Error, Result};

/// How long a request is retried. S3 responds with 503 for minutes while it scales.
pub const LONG_RETRIES: Duration = Duration::from_secs(300);
pub const SHORT_RETRIES: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

pub trait Client: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Client for T {}

#[derive(Clone)]
pub struct Bucket {
    url: Url,
    scheme: ObjectStoreScheme,
    connector: Connector,
    pub sends_checksums: bool,
}

impl Bucket {
    /// Also returns the prefix.
    pub fn new(url: Url, reporter: Arc<dyn Reporter>) -> Result<(Self, Path)> {
        let (scheme, prefix) = ObjectStoreScheme::parse(&url).map_err(|_| unknown(&url))?;
        let bucket = Self {
            url,
            scheme,
            connector: Connector::new(reporter),
            sends_checksums: false,
        };
        Ok((bucket, prefix))
    }

    pub fn connect(&self, retry_timeout: Duration) -> Result<Arc<dyn Client>> {
        let retry = RetryConfig {
            max_retries: 1000,
            retry_timeout,
            backoff: BackoffConfig {
                max_backoff: RETRY_DELAY_MAX,
                ..BackoffConfig::default()
            },
        };
        macro_rules! build {
            ($builder:expr) => {{
                let builder = $builder.with_url(self.url.as_str()).with_retry(retry);
                let client = builder.with_http_connector(self.connector.clone()).build();
                Ok(Arc::new(client.map_err(Error::refused)?))
            }};
        }
        match self.scheme {
            ObjectStoreScheme::AmazonS3 if self.sends_checksums => {
                build!(AmazonS3Builder::from_env().with_checksum_algorithm(Checksum::SHA256))
            }
            ObjectStoreScheme::AmazonS3 => build!(AmazonS3Builder::from_env()),
            ObjectStoreScheme::GoogleCloudStorage => build!(GoogleCloudStorageBuilder::from_env()),
            ObjectStoreScheme::MicrosoftAzure => build!(MicrosoftAzureBuilder::from_env()),
            _ => Err(unknown(&self.url)),
        }
    }
}

fn unknown(url: &Url) -> Error {
    Error::Refused(format!(
        "{url} is neither a directory nor a URL like s3://BUCKET/PREFIX, gs://… or az://…"
    ))
}

/// A path at or below each directory under the prefix. A server that ignores the delimiter lists all objects, so the
/// listing ends at the segments, which sort after all lineages.
pub async fn directories(client: &dyn Client, prefix: &Path) -> object_store::Result<Vec<Path>> {
    let with_slash = (!prefix.as_ref().is_empty()).then(|| format!("{prefix}/"));
    let segments = prefix.clone().join(SEGMENTS);
    let mut options = PaginatedListOptions {
        delimiter: Some("/".into()),
        ..PaginatedListOptions::default()
    };
    let mut paths = Vec::new();
    loop {
        let page = client.list_paginated(with_slash.as_deref(), options.clone()).await?;
        let has_segments = page
            .result
            .objects
            .iter()
            .any(|object| object.location.prefix_matches(&segments));
        paths.extend(page.result.common_prefixes);
        paths.extend(page.result.objects.into_iter().map(|object| object.location));
        options.page_token = page.page_token.filter(|token| !token.is_empty());
        if options.page_token.is_none() || has_segments {
            return Ok(paths);
        }
    }
}
