//! The protocol of `--discovery-token` and `--discovery-endpoints`: keys of an etcd cluster.
//!
//! ```text
//! /_etcd/registry/TOKEN/_config/size    how many members found the cluster
//! /_etcd/registry/TOKEN/members/ID      a member's entry: name=peer-url, …
//! /_etcd/registry/TOKEN/_quorate/ID     marks a member of Quorate; etcd does not read it
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_client::{Call, Client, ClientTlsOptions, Code, Config, Credentials, Status, Trust};
use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest, RangeResponse, WatchCreateRequest};
use tokio::runtime::Handle;

use super::{Entry, Error, RequestError, Service, StoredEntry};
use quorate_config::KeyDiscovery;

const REGISTRY: &str = "/_etcd/registry";

pub struct KeyService {
    runtime: Handle,
    client: Client,
    token: String,
}

fn client(settings: &KeyDiscovery) -> Config {
    let KeyDiscovery {
        token: _,
        endpoints,
        dial_timeout,
        request_timeout,
        insecure,
        skip_tls_verify,
        cert,
        key,
        ca,
        user,
        password,
    } = settings;
    let has_files = [cert, key, ca].iter().any(|file| file.is_some());
    let tls = ClientTlsOptions {
        identity: cert.clone().zip(key.clone()),
        trusted_ca_file: ca.clone(),
        trust: if *skip_tls_verify {
            Trust::Anyone
        } else {
            Trust::Verified
        },
        ..ClientTlsOptions::default()
    };
    Config {
        tls: (has_files || !insecure).then_some(tls),
        credentials: match user.0.as_str() {
            "" => Credentials::None,
            user => Credentials::Password {
                user: user.to_owned(),
                password: password.0.clone(),
            },
        },
        connect_timeout: *dial_timeout,
        request_timeout: *request_timeout,
        ..Config::new(endpoints.iter().cloned())
    }
}

impl KeyService {
    pub fn new(runtime: Handle, settings: &KeyDiscovery) -> Result<Self, Error> {
        // The client's tasks need the runtime.
        let inside = runtime.enter();
        let client = Client::new(client(settings)).map_err(|error| Error::Settings(error.to_string()))?;
        drop(inside);
        Ok(Self {
            runtime,
            client,
            token: settings.token.0.clone(),
        })
    }

    fn send<C: Call>(&self, request: C) -> Result<C::Response, RequestError> {
        self.runtime.block_on(self.client.send(request)).map_err(failed)
    }

    fn list(&self, below: &str) -> Result<RangeResponse, RequestError> {
        let (key, range_end) = self.range(below);
        self.send(RangeRequest::range(key, range_end))
    }

    fn key(&self, below: &str) -> String {
        format!("{REGISTRY}/{}/{below}", self.token)
    }

    /// The range of all keys below a directory.
    fn range(&self, below: &str) -> (String, String) {
        // `0` follows `/`.
        (self.key(&format!("{below}/")), self.key(&format!("{below}0")))
    }
}

fn failed(status: Status) -> RequestError {
    let text = status.message().to_owned();
    match status.code() {
        // Another attempt would get the same response.
        Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument | Code::Unimplemented => {
            Error::Settings(text).into()
        }
        _ => RequestError::Retry(text),
    }
}

fn name(key: &[u8]) -> String {
    let key = String::from_utf8_lossy(key);
    key.rsplit('/').next().unwrap_or_default().trim().to_owned()
}

impl Service for KeyService {
    fn location(&self) -> &str {
        // The token is enough to join the cluster, so it is not in messages.
        "/_etcd/registry/TOKEN"
    }

    fn size(&self) -> Result<Option<String>, RequestError> {
        let found = self.send(RangeRequest::single(self.key("_config/size")))?;
        let size = found.kvs.first();
        Ok(size.map(|pair| String::from_utf8_lossy(&pair.value).into_owned()))
    }

    fn entries(&self) -> Result<(Vec<StoredEntry>, u64), RequestError> {
        let found = self.list("members")?;
        let revision = found.header.map_or(0, |header| header.revision);
        let entries = found.kvs.iter().map(|pair| StoredEntry {
            id: name(&pair.key),
            value: String::from_utf8_lossy(&pair.value).trim().to_owned(),
            created: pair.create_revision.cast_unsigned(),
        });
        Ok((entries.collect(), revision.cast_unsigned()))
    }

    fn register(&self, ours: &Entry) -> Result<(), RequestError> {
        // The mark comes first, so that a member with an entry has one.
        for (below, value) in [("_quorate", ""), ("members", &ours.value)] {
            self.send(PutRequest::new(
                self.key(&format!("{below}/{}", ours.id)),
                value.to_owned(),
                0,
            ))?;
        }
        Ok(())
    }

    fn marked(&self) -> Result<BTreeSet<String>, RequestError> {
        let found = self.list("_quorate")?;
        Ok(found.kvs.iter().map(|pair| name(&pair.key)).collect())
    }

    fn wait(&self, index: u64, timeout: Duration) -> Result<(), RequestError> {
        let (key, range_end) = self.range("members");
        let request = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: index.cast_signed() + 1,
            ..Default::default()
        };
        let change = async {
            let mut watch = self.client.watch(request).await?;
            while let Some(response) = watch.next().await {
                if !response?.events.is_empty() {
                    return Ok(());
                }
            }
            Err(Status::unavailable("the watch has ended"))
        };
        let changed = self
            .runtime
            .block_on(async { tokio::time::timeout(timeout, change).await });
        changed.unwrap_or(Ok(())).map_err(failed)
    }
}
