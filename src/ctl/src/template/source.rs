//! Reads and watches the keys of templates, in the v3 API and in the v2 API.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use http::Method;
use quorate_client::{Client, Code, Status};
use quorate_types::proto::etcdserverpb::{AuthStatusRequest, WatchCreateRequest};
use tokio::sync::mpsc::Sender;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::non_utf8::to_text;
use super::resource::Resource;
use super::selection::{Selection, Subtree};
use super::{DEBOUNCE, RETRY_DELAY};
use crate::common::{Failure, GlobalFlags};
use crate::progress::note;
use crate::v2::connect::with_v3_flags;
use quorate_client::v2;
use quorate_client::v2::keys::{Node, parse_response, path};
use quorate_import::key_copier::{Pages, range_of};

/// For one v2 request to one member, unless `--command-timeout` is given.
const V2_TIMEOUT: Duration = Duration::from_secs(5);
/// A v2 watch is renewed after this time, because a member that is cut off never ends it.
const V2_WAIT_MAX: Duration = Duration::from_secs(60);

/// Values by the names that templates use.
pub type Values = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Api {
    V2,
    V3,
}

pub struct Source {
    v3: Option<Client>,
    v2: Option<v2::Client>,
    /// Once v2 keys were found, no file is rendered without them.
    has_v2_keys: AtomicBool,
    v2_warning: Once,
}

impl Source {
    pub async fn connect(settings: &GlobalFlags, only: Option<Api>) -> Result<Self, Failure> {
        let v2_timeout = settings.given_command_timeout()?.unwrap_or(V2_TIMEOUT);
        Ok(Self {
            v3: match only {
                Some(Api::V2) => None,
                _ => Some(settings.client().await?),
            },
            v2: match only {
                Some(Api::V3) => None,
                _ => Some(with_v3_flags(settings).await?.with_timeout(v2_timeout)),
            },
            has_v2_keys: AtomicBool::new(false),
            v2_warning: Once::new(),
        })
    }

    /// The selected keys of both APIs. If both have a key, the v3 value wins.
    pub async fn read(&self, keys: &[Selection]) -> Result<Values> {
        let v3_values = self
            .read_v3(keys)
            .await
            .map_err(|status| anyhow!("{}", status.message()))?;
        let needs_v2 = self.v3.is_none() || self.has_v2_keys.load(Ordering::Relaxed);
        let mut values = match self.read_v2(keys).await {
            Ok(values) => values,
            Err(error) if needs_v2 => bail!("v2 API: {error}"),
            Err(error) if error.is_api_missing() => Values::new(),
            Err(error) => {
                let text = format!("the v2 keys can't be read (--api=v3 skips them): {error}");
                // All keys may be in v2, and the file would be emptied.
                if v3_values.is_empty() && !(error.is_unauthorized() && self.is_v3_user().await) {
                    bail!(text);
                }
                self.v2_warning.call_once(|| note(format_args!("warning: {text}")));
                Values::new()
            }
        };
        self.has_v2_keys.fetch_or(!values.is_empty(), Ordering::Relaxed);
        values.extend(v3_values);
        Ok(values)
    }

    /// Whether the client had to log in to the v3 API. Such a user normally has no v2 permissions.
    async fn is_v3_user(&self) -> bool {
        let Some(client) = &self.v3 else { return false };
        match client.send(AuthStatusRequest {}).await {
            Ok(response) => response.enabled,
            Err(status) => is_denied(&status),
        }
    }

    /// Reads all keys at one revision, so that a file never shows half a transaction.
    async fn read_v3(&self, keys: &[Selection]) -> Result<Values, Status> {
        let mut values = Values::new();
        let Some(client) = &self.v3 else { return Ok(values) };
        let mut revision = 0;
        for Selection { cleaned, literal } in keys {
            let mut found = read_subtree(client, cleaned, &mut revision).await;
            if let Some(literal) = literal
                && found.as_ref().map_or_else(is_denied, Values::is_empty)
            {
                match read_subtree(client, literal, &mut revision).await {
                    Err(status) if is_denied(&status) => {}
                    other => found = other,
                }
            }
            values.extend(found?);
        }
        Ok(values)
    }

    async fn read_v2(&self, keys: &[Selection]) -> Result<Values, v2::Error> {
        let mut values = Values::new();
        let Some(client) = &self.v2 else { return Ok(values) };
        let query = ["quorum", "recursive"].map(|name| (name, "true".to_owned()));
        for key in keys {
            match client
                .send(Method::GET, &path(key.root(), &query), v2::Body::None)
                .await
            {
                Ok(response) => collect(&parse_response(&response)?.node, &key.cleaned, &mut values),
                // With v2 alone, a missing key is an error, as in confd.
                Err(error) if is_absent(&error) && self.v3.is_some() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(values)
    }

    /// Sends the index of a resource whenever its keys may have changed, until the returned tasks are dropped.
    pub fn watch(self: &Arc<Self>, resources: &[Resource], changes: &Sender<usize>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for (index, resource) in resources.iter().enumerate() {
            for key in &resource.keys {
                let watcher = |subtree: &Subtree| Watcher {
                    source: self.clone(),
                    root: subtree.root.clone(),
                    resource: index,
                    changes: changes.clone(),
                };
                tasks.spawn(watcher(&key.cleaned).watch_v2());
                for subtree in key.literal.iter().chain([&key.cleaned]) {
                    tasks.spawn(watcher(subtree).watch_v3());
                }
            }
        }
        tasks
    }
}

fn is_denied(status: &Status) -> bool {
    status.code() == Code::PermissionDenied
}

/// The key is missing, or one of its parents is no directory.
fn is_absent(error: &v2::Error) -> bool {
    error.is_key_error() && !error.is_unauthorized()
}

/// A `revision` of 0 is replaced by the latest one.
async fn read_subtree(client: &Client, subtree: &Subtree, revision: &mut i64) -> Result<Values, Status> {
    let mut values = Values::new();
    let mut pages = Pages::new(client, subtree.root.as_bytes(), *revision);
    while let Some(page) = pages.next().await? {
        values.extend(
            page.iter()
                .filter_map(|kv| Some((subtree.name_of(&to_text(&kv.key))?, to_text(&kv.value)))),
        );
    }
    *revision = pages.revision;
    Ok(values)
}

fn collect(node: &Node, subtree: &Subtree, values: &mut Values) {
    if !node.dir {
        values.extend(
            subtree
                .name_of(&node.key)
                .map(|name| (name, to_text(node.value.as_bytes()))),
        );
    }
    for child in node.nodes.iter().flatten() {
        collect(child, subtree, values);
    }
}

/// Watches one subtree. Each new watch reports a change, because there may have been one before it began.
struct Watcher {
    source: Arc<Source>,
    root: String,
    resource: usize,
    changes: Sender<usize>,
}

impl Watcher {
    async fn notify(&self) {
        // The receiver outlives the watchers.
        let _ = self.changes.send(self.resource).await;
    }

    async fn watch_v3(self) {
        let Some(client) = &self.source.v3 else { return };
        let (key, range_end) = range_of(self.root.as_bytes());
        let request = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..Default::default()
        };
        loop {
            match client.watch(request.clone()).await {
                Ok(mut watch) => {
                    self.notify().await;
                    while let Some(Ok(_)) = watch.next().await {
                        self.notify().await;
                    }
                    // If the permission was revoked, the read reports it.
                    self.notify().await;
                }
                // The other spelling of the key may be permitted. If it is not, the read fails, too.
                Err(status) if is_denied(&status) => {}
                Err(status) => note(format_args!("warning: watch {}: {}", self.root, status.message())),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn watch_v2(self) {
        let Some(client) = &self.source.v2 else { return };
        loop {
            let Err(error) = self.wait_for_v2_change(client).await else {
                sleep(DEBOUNCE).await;
                continue;
            };
            let is_used = self.source.has_v2_keys.load(Ordering::Relaxed);
            if is_used {
                note(format_args!("warning: watch {} in the v2 API: {error}", self.root));
            }
            let is_lasting = !is_used && (error.is_api_missing() || error.is_unauthorized());
            sleep(if is_lasting { V2_WAIT_MAX } else { RETRY_DELAY }).await;
        }
    }

    /// Starts from the current index each time, because the keys are read again anyway and the history is short.
    async fn wait_for_v2_change(&self, client: &v2::Client) -> Result<(), v2::Error> {
        let mut index = self.v2_index(client).await?;
        self.notify().await;
        loop {
            let yes = || "true".to_owned();
            let query = [
                ("recursive", yes()),
                ("wait", yes()),
                ("waitIndex", (index + 1).to_string()),
            ];
            if let Ok(response) = timeout(V2_WAIT_MAX, client.wait(&path(&self.root, &query))).await {
                return response.map(drop);
            }
            let latest = self.v2_index(client).await?;
            if std::mem::replace(&mut index, latest) != latest {
                self.notify().await;
            }
        }
    }

    async fn v2_index(&self, client: &v2::Client) -> Result<u64, v2::Error> {
        let path = path(&self.root, &[("quorum", "true".to_owned())]);
        match client.send(Method::GET, &path, v2::Body::None).await {
            Ok(response) => Ok(parse_response(&response)?.index),
            Err(ref error @ v2::Error::Key(ref key)) if is_absent(error) => Ok(key.index),
            Err(error) => Err(error),
        }
    }
}
