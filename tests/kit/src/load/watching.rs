//! A watcher that survives broken connections, as etcd's client does: it opens its watch again at another member, from
//! the revision after the last one that it got.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_types::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse, watch_request};
use quorate_types::proto::mvccpb;
use tokio::task::JoinHandle;

use super::{lock, requests};
use crate::background;
use crate::check::{Batch, Change, Event, Keys, Previous, Watcher};
use crate::client::{Client, WATCH};
use crate::wait::until;

/// How long a member may take to open a watch. The kernel accepts connections for a paused member, which never
/// responses.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// After this time without a response the watch is opened at another member, because this one may be cut off.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);

/// A running watcher. It stops when this is dropped.
#[derive(Debug)]
pub struct Watching {
    log: Arc<Mutex<Log>>,
    task: JoinHandle<()>,
}

/// Shows another task how far a watcher is.
#[derive(Debug)]
pub(super) struct Progress(Arc<Mutex<Log>>);

#[derive(Debug)]
struct Log {
    watcher: Watcher,
    /// Why the watcher stopped for good.
    ended: Option<String>,
}

enum Interrupted {
    /// Open the watch again at another member.
    Broken,
    Ended(String),
}

impl Watching {
    pub fn start(name: String, client: Client, keys: Keys, from: i64) -> Self {
        let watcher = Watcher {
            name,
            keys,
            from,
            batches: Vec::new(),
        };
        let log = Arc::new(Mutex::new(Log { watcher, ended: None }));
        let task = background::handle().spawn(follow(client, log.clone()));
        Self { log, task }
    }

    pub(super) fn progress(&self) -> Progress {
        Progress(self.log.clone())
    }

    /// Waits until the watcher has got all events up to `revision`, and returns everything that it got.
    pub fn wait_until(&self, revision: i64, limit: Duration) -> Watcher {
        let name = lock(&self.log).watcher.name.clone();
        until(
            &format!("watcher {name} to get all events up to revision {revision}"),
            limit,
            || {
                let log = lock(&self.log);
                if let Some(why) = &log.ended {
                    panic!("watcher {name} stopped: {why}");
                }
                (log.watcher.complete_until() >= revision).then(|| log.watcher.clone())
            },
        )
    }
}

impl Progress {
    pub(super) fn complete_until(&self) -> i64 {
        lock(&self.0).watcher.complete_until()
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn follow(client: Client, log: Arc<Mutex<Log>>) {
    loop {
        match one_stream(&client, &log).await {
            Interrupted::Broken => {
                tokio::time::sleep(PAUSE).await;
                let _ = tokio::time::timeout(OPEN_TIMEOUT, client.log_in_again()).await;
            }
            Interrupted::Ended(why) => {
                lock(&log).ended = Some(why);
                return;
            }
        }
    }
}

/// Opens one watch stream and records its responses until it ends.
async fn one_stream(client: &Client, log: &Mutex<Log>) -> Interrupted {
    let create = resume(&lock(log).watcher);
    let request = WatchRequest {
        request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
    };
    let opened = tokio::time::timeout(OPEN_TIMEOUT, client.next().bidi(WATCH, &request)).await;
    let Ok(Ok(mut stream)) = opened else {
        return Interrupted::Broken;
    };
    let mut limit = OPEN_TIMEOUT; // applies until the member confirms the watch
    loop {
        let Ok(Some(response)) = stream.next::<WatchResponse>(limit).await else {
            return Interrupted::Broken;
        };
        limit = SILENCE_TIMEOUT;
        if response.compact_revision != 0 {
            return Interrupted::Ended(format!("revisions up to {} were compacted", response.compact_revision));
        }
        if response.canceled {
            return Interrupted::Broken; // the member has lost its leader or shuts down
        }
        if response.created {
            continue; // its header's revision does not mean that all events up to there were sent
        }
        let Some(batch) = batch(response) else {
            return Interrupted::Ended("an event without a key".to_owned());
        };
        lock(log).watcher.batches.push(batch);
    }
}

/// The request for the events that `watcher` has yet to get.
pub(super) fn resume(watcher: &Watcher) -> WatchCreateRequest {
    WatchCreateRequest {
        key: watcher.keys.first.clone(),
        range_end: watcher.keys.end.clone().unwrap_or_default(),
        start_revision: watcher.complete_until() + 1,
        prev_kv: true,
        progress_notify: true,
        ..WatchCreateRequest::default()
    }
}

/// `None` if an event has no key.
pub(super) fn batch(response: WatchResponse) -> Option<Batch> {
    Some(Batch {
        revision: response.header.map_or(0, |header| header.revision),
        events: response.events.into_iter().map(event).collect::<Option<_>>()?,
    })
}

fn event(event: mvccpb::Event) -> Option<Event> {
    let deletes = event.r#type == i32::from(mvccpb::event::EventType::Delete);
    let new = event.kv?;
    let previous = match event.prev_kv {
        Some(previous) => Previous::Was(Some(requests::kv(previous))),
        // The previous value may have been compacted, so its absence proves nothing.
        None if deletes || new.version != 1 => Previous::NotAsked,
        None => Previous::Was(None),
    };
    Some(Event {
        revision: new.mod_revision,
        key: new.key.clone(),
        change: if deletes {
            Change::Delete
        } else {
            Change::Put(requests::kv(new))
        },
        previous,
    })
}
