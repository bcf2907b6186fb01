//! The keys of the v2 API in a raft snapshot (`<term>-<index>.snap`) of a stopped etcd member.

use std::collections::BTreeMap;
use std::path::Path;

use jiff::Timestamp;
use prost::Message;
use serde::Deserialize;

use crate::raft::{SnapFile, Snapshot, SnapshotRecord};
use crate::reader::Error;

/// A raft snapshot.
#[derive(Debug)]
pub struct RaftSnapshot {
    /// The last raft entry that it includes.
    pub index: u64,
    pub store: Store,
}

/// etcd's v2 store, as it writes it.
#[derive(Debug, Deserialize)]
pub struct Store {
    #[serde(rename = "Root")]
    pub root: Node,
    #[serde(rename = "CurrentIndex")]
    pub index: u64,
    #[serde(rename = "WatcherHub")]
    hub: Hub,
}

#[derive(Debug, Deserialize)]
pub struct Node {
    #[serde(rename = "CreatedIndex")]
    pub created: u64,
    #[serde(rename = "ModifiedIndex")]
    pub modified: u64,
    #[serde(rename = "ExpireTime", deserialize_with = "end")]
    /// Milliseconds of Unix time.
    pub end: Option<i64>,
    #[serde(rename = "Value")]
    pub value: String,
    /// `None`: a file.
    #[serde(rename = "Children")]
    pub children: Option<BTreeMap<String, Node>>,
}

#[derive(Debug, Deserialize)]
struct Hub {
    #[serde(rename = "EventHistory")]
    history: History,
}

#[derive(Debug, Deserialize)]
struct History {
    #[serde(rename = "Queue")]
    queue: Queue,
}

/// A ring.
#[derive(Debug, Deserialize)]
struct Queue {
    #[serde(rename = "Events")]
    events: Vec<Option<Event>>,
    #[serde(rename = "Size")]
    size: usize,
    #[serde(rename = "Front")]
    front: usize,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Event {
    pub action: String,
    pub node: View,
    #[serde(rename = "prevNode")]
    pub before: Option<View>,
    #[serde(default)]
    pub refresh: bool,
}

/// A node in an event.
#[derive(Clone, Debug, Deserialize)]
pub struct View {
    #[serde(default)]
    pub key: String,
    pub value: Option<String>,
    #[serde(default)]
    pub dir: bool,
    #[serde(default, rename = "expiration", deserialize_with = "end")]
    pub end: Option<i64>,
    #[serde(default)]
    pub ttl: i64,
    #[serde(default, rename = "modifiedIndex")]
    pub modified: u64,
    #[serde(default, rename = "createdIndex")]
    pub created: u64,
}

/// Go's zero time means that the node does not expire.
fn end<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    let text = Option::<String>::deserialize(from)?;
    let Some(text) = text.filter(|text| !text.starts_with("0001-")) else {
        return Ok(None);
    };
    let time: Timestamp = text.parse().map_err(serde::de::Error::custom)?;
    Ok(Some(time.as_millisecond()))
}

impl Store {
    /// The last events, the oldest first.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        let Queue { events, size, front } = &self.hub.history.queue;
        (0..*size).filter_map(move |at| events.get((front + at) % events.len().max(1))?.as_ref())
    }
}

impl RaftSnapshot {
    /// Reads the snapshot in `dir` that the log has recorded.
    pub fn read(dir: &Path, record: &SnapshotRecord) -> Result<Self, Error> {
        let path = dir.join(format!("{:016x}-{:016x}.snap", record.term, record.index));
        let bad = |what: String| Error::corrupt(&path, what);
        let bytes = std::fs::read(&path).map_err(|error| bad(error.to_string()))?;
        let file = SnapFile::decode(&bytes[..]).map_err(|error| bad(error.to_string()))?;
        drop(bytes);
        if file.data.is_empty() || crc32c::crc32c(&file.data) != file.checksum {
            return Err(bad("it has a wrong checksum".to_owned()));
        }
        let snapshot = Snapshot::decode(&file.data[..]).map_err(|error| bad(error.to_string()))?;
        if (snapshot.at.index, snapshot.at.term) != (record.index, record.term) {
            return Err(bad("it contains another snapshot than its name says".to_owned()));
        }
        let store = serde_json::from_slice(&snapshot.data).map_err(|error| bad(error.to_string()))?;
        Ok(Self {
            index: snapshot.at.index,
            store,
        })
    }
}
