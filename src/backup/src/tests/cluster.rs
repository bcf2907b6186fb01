//! A model of a cluster that sends a change stream.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::Status;
use quorate_stream::Error;
use quorate_stream::source::Start;
use quorate_types::proto::quorate::{Ancestor, Ancestry, Changes, Checkpoint, Epoch, LeaseTable, Row};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::lineage_name;
use crate::writer::Cluster;

/// All lineages have this id, as clusters with equal flags do.
const CLUSTER_ID: u64 = 0xc1c1_c1c1_c1c1_c1c1;

thread_local! {
    pub static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub fn true_time_ms() -> i64 {
    1_800_000_000_000 + ORIGIN.get().unwrap().elapsed().as_millis() as i64
}

pub type Keys = BTreeMap<Bytes, Row>;

pub fn keys_of(rows: &[Row]) -> Keys {
    let mut keys: Keys = rows.iter().map(|row| (row.key.clone(), row.clone())).collect();
    keys.retain(|_, row| row.version > 0);
    keys
}

#[derive(Clone, Default)]
pub struct Disk {
    pub lineage: u64,
    pub rows: Vec<Row>,
    pub revision: i64,
    pub compacted: i64,
    pub index: u64,
    pub ancestry: Ancestry,
}

impl Disk {
    pub fn name(&self) -> String {
        lineage_name(CLUSTER_ID, self.lineage)
    }

    pub fn as_ancestor(&self) -> Ancestor {
        Ancestor {
            cluster_id: CLUSTER_ID,
            lineage: self.lineage,
            revision: 0,
        }
    }

    pub fn compact(&mut self) {
        let live = keys_of(&self.rows);
        self.compacted = self.revision;
        self.rows
            .retain(|row| row.revision == self.revision || live.get(&row.key) == Some(row));
        self.index += 1;
    }
}

#[derive(Default)]
pub struct Model {
    pub disk: RefCell<Disk>,
    pub clock_offset_ms: Cell<i64>,
    pub host: Cell<u8>,
    starts: Cell<u64>,
}

impl Model {
    pub fn now_ms(&self) -> i64 {
        true_time_ms() + self.clock_offset_ms.get()
    }

    /// Ends all streams, and begins an epoch.
    pub fn start_on(&self, mut disk: Disk) {
        self.starts.set(self.starts.get() + 1);
        disk.index += 1;
        disk.ancestry.epochs.push(Epoch {
            id: self.starts.get(),
            first_index: disk.index,
            revision: disk.revision,
            earlier_progress: 0,
        });
        self.disk.replace(disk);
    }

    /// The first checkpoint of a stream.
    fn checkpoint(&self) -> Checkpoint {
        let disk = self.disk.borrow();
        let leases = Vec::new();
        Checkpoint {
            revision: disk.revision,
            compacted: disk.compacted,
            applied_index: disk.index,
            time_ms: self.now_ms(),
            changed_ms: self.now_ms(),
            epoch: self.starts.get(),
            leases: Some(LeaseTable { is_whole: true, leases }),
            ancestry: Some(disk.ancestry.clone()),
            ..Checkpoint::default()
        }
    }
}

impl Cluster for Model {
    type Proven = ();

    fn identity(&self) -> (u64, u64) {
        (CLUSTER_ID, self.disk.borrow().lineage)
    }

    async fn present(&self) -> Result<Checkpoint, Error> {
        Ok(self.checkpoint())
    }

    async fn peer_urls(&self) -> Result<Vec<String>, Error> {
        Ok(vec![format!("https://host{}:2380", self.host.get())])
    }

    async fn prove<E>(&self, compare: impl FnOnce(Checkpoint) -> Result<(), E>) -> Result<(), E> {
        compare(self.checkpoint())
    }

    async fn read_base(&self, out: mpsc::Sender<Changes>) -> Error {
        self.follow((), Start::Base, out).await
    }

    async fn follow(&self, (): (), start: Start, out: mpsc::Sender<Changes>) -> Error {
        let starts = self.starts.get();
        let mut checkpoint = self.checkpoint();
        let mut sent = match start {
            Start::After(revision) if revision < checkpoint.compacted - 1 => return Error::Gap,
            Start::After(revision) => revision,
            Start::Base => 0,
            Start::Now => checkpoint.revision,
        };
        loop {
            let mut rows = self.disk.borrow().rows.clone();
            rows.retain(|row| row.revision > sent);
            sent = checkpoint.revision;
            let changes = Changes {
                rows,
                checkpoint: Some(checkpoint),
            };
            let is_sent = out.send(changes).await.is_ok();
            tokio::select! {
                biased;
                () = out.closed() => {}
                () = sleep(Duration::from_millis(100)) => {}
            }
            checkpoint = Checkpoint {
                leases: None,
                ancestry: None,
                ..self.checkpoint()
            };
            if !is_sent || self.starts.get() != starts || checkpoint.compacted > sent + 1 {
                return Error::Source(Status::unavailable("the stream has ended"));
            }
        }
    }

    async fn report(&self, _: i64) {}
}
