//! Writes etcd's v2 store. Up to 3.5, etcd reads the members from it, under `/0`. The keys of clients are under `/1`, and
//! their users under `/2`.

use jiff::{SignedDuration, Timestamp};
use quorate_store::Store;
use quorate_store::tables::v2::Tree;
use quorate_store::tables::v2::event::NodeView;
use quorate_store::tables::v2::import::ImportedNode;
use quorate_types::proto::etcdserverpb::Member;
use serde_json::{Value, json};

/// The size of etcd's ring of events.
const EVENTS: usize = 1000;
/// Go's zero time.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// Whether clients have stored keys or users.
pub fn has_client_data(store: &Store) -> bool {
    let tree = store.v2(Clone::clone);
    tree.exported_nodes().next().is_some() || store.auth(|auth| auth.v2.records().next().is_some())
}

/// Returns JSON.
pub fn of(store: &Store, members: &[Member], removed: &[u64]) -> Vec<u8> {
    let tree = store.v2(Clone::clone);
    let clock = Clock {
        ours: tree.clock(),
        wall: Timestamp::now(),
    };
    let mut root = directory("/");
    for namespace in ["/0", "/1"] {
        insert(&mut root, directory(namespace));
    }
    for member in members {
        let path = format!("/0/members/{:x}", member.id);
        let raft = json!({ "peerURLs": member.peer_ur_ls, "isLearner": member.is_learner });
        insert(
            &mut root,
            file(&format!("{path}/raftAttributes"), raft.to_string().as_bytes()),
        );
        let attributes = json!({ "name": member.name, "clientURLs": member.client_ur_ls });
        insert(
            &mut root,
            file(&format!("{path}/attributes"), attributes.to_string().as_bytes()),
        );
    }
    for id in removed {
        insert(&mut root, file(&format!("/0/removed_members/{id:x}"), b""));
    }
    for (path, imported) in tree.exported_nodes() {
        insert(&mut root, node(&client_path(&path), &imported, &clock));
    }
    store.auth(|auth| {
        for (name, value) in auth.v2.records() {
            insert(&mut root, file(&format!("/2/{name}"), value));
        }
    });
    let store = json!({
        "Root": root,
        "WatcherHub": { "EventHistory": history(&tree, &clock) },
        "CurrentIndex": tree.index(),
        "CurrentVersion": 2,
    });
    store.to_string().into_bytes()
}

/// Our clock of TTLs stands still while there is no leader, and etcd's is the time of day.
struct Clock {
    ours: i64,
    wall: Timestamp,
}

impl Clock {
    fn time_of(&self, end: i64) -> String {
        let remaining = SignedDuration::from_millis(end.saturating_sub(self.ours));
        self.wall.checked_add(remaining).unwrap_or(Timestamp::MAX).to_string()
    }
}

fn client_path(path: &[u8]) -> String {
    format!("/1{}", String::from_utf8_lossy(path))
}

fn directory(path: &str) -> Value {
    json!({ "Path": path, "CreatedIndex": 0, "ModifiedIndex": 0, "ExpireTime": NEVER, "Value": "", "Children": {} })
}

/// As etcd's own snapshots do, this replaces bytes that are not UTF-8.
fn file(path: &str, value: &[u8]) -> Value {
    let mut file = directory(path);
    file["Value"] = String::from_utf8_lossy(value).into();
    file["Children"] = Value::Null;
    file
}

fn node(path: &str, imported: &ImportedNode, clock: &Clock) -> Value {
    let mut node = match &imported.value {
        Some(value) => file(path, value),
        None => directory(path),
    };
    node["CreatedIndex"] = imported.created.into();
    node["ModifiedIndex"] = imported.modified.into();
    if let Some(end) = imported.end {
        node["ExpireTime"] = clock.time_of(end).into();
    }
    node
}

/// Also creates the missing directories above the node.
fn insert(root: &mut Value, node: Value) {
    let path = node["Path"].as_str().unwrap_or_default().to_owned();
    let mut place = root;
    let mut reached = String::new();
    for name in path.split('/').skip(1) {
        reached = format!("{reached}/{name}");
        place = &mut place["Children"][name];
        if place.is_null() {
            *place = directory(&reached);
        }
    }
    *place = node;
}

/// The last events, so that watches resume.
fn history(tree: &Tree, clock: &Clock) -> Value {
    let view = |view: &NodeView| {
        let mut shown = json!({
            "key": client_path(&view.path).trim_end_matches('/'),
            "dir": view.is_dir,
            "modifiedIndex": view.modified,
            "createdIndex": view.created,
        });
        if let Some(value) = &view.value {
            shown["value"] = String::from_utf8_lossy(value).into();
        }
        if let Some(ttl) = &view.remaining_ttl {
            shown["expiration"] = clock.time_of(ttl.end).into();
            shown["ttl"] = ttl.secs.into();
        }
        shown
    };
    let mut events = Vec::from_iter(tree.history().events_without_gap().map(|event| {
        json!({
            "action": event.action.name(),
            "node": view(&event.node),
            "prevNode": event.before.as_ref().map(view),
            "refresh": event.is_refresh,
        })
    }));
    let size = events.len();
    events.resize(EVENTS, Value::Null);
    json!({
        "Queue": { "Events": events, "Size": size, "Front": 0, "Back": size % EVENTS, "Capacity": EVENTS },
        "StartIndex": tree.index() + 1 - size as u64,
        "LastIndex": tree.index(),
    })
}
