//! The history of writes that this member belongs to. Members of two histories refuse each other, because raft would
//! take entries with equal term and index for equal entries.
//!
//! | member | its lineage |
//! |---|---|
//! | founder, also after a restore | the first incarnation that the cluster commits. Until then founders compare their base |
//! | added later | that of its first leader |
//! | survivor of a forced start | a new random number |

use parking_lot::Mutex;
use quorate_datadir::{DataDir, Error, History, InitialMembers, Record};
use quorate_history::lineage::Origin;
use quorate_store::Store;
use quorate_types::{Lineage, MemberId};
use std::path::PathBuf;

pub struct OwnLineage {
    data_dir: PathBuf,
    store: Store,
    /// Also true for each member of a conversion from etcd, although only one of them brings the data.
    is_founder: bool,
    /// As in the identity file.
    history: Mutex<History>,
    /// Held while the identity file is written. Readers of `history` must not wait for a sync.
    writing: Mutex<()>,
}

impl OwnLineage {
    pub fn new(data_dir: PathBuf, record: &Record, store: Store) -> Self {
        Self {
            data_dir,
            store,
            is_founder: matches!(record.origin, InitialMembers::Founded(_)) || record.history.base.is_some(),
            history: Mutex::new(record.history.clone()),
            writing: Mutex::default(),
        }
    }

    pub fn get(&self) -> Option<Lineage> {
        // An added member must not use the store's record, because it may have been added after a forced start.
        let founding = || self.store.founding_lineage().filter(|_| self.is_founder);
        self.history().lineage.or_else(founding)
    }

    pub fn history(&self) -> History {
        self.history.lock().clone()
    }

    pub fn origin(&self) -> Origin {
        let base = self.history.lock().base;
        let lineage = self.get();
        Origin { base, lineage }
    }

    /// Whether this member has begun a lineage without that one.
    pub fn has_left(&self, peer: MemberId) -> bool {
        self.history.lock().forked_from.contains(&peer.0)
    }

    /// Records the lineage durably, unless one is recorded. Blocks.
    pub fn settle(&self, of_leader: Option<Lineage>) -> Result<(), Error> {
        self.update(|history| history.lineage = self.get().or(of_leader))
    }

    /// Begins a new history without these members. Blocks.
    pub fn fork(&self, others: impl IntoIterator<Item = u64>, forcing: bool) -> Result<(), Error> {
        self.update(|history| {
            history.lineage = Some(Lineage(rand::random_range(1..=u64::MAX)));
            history.forked_from.extend(others);
            history.forcing = forcing;
        })
    }

    /// Records that the forced start is complete. Blocks.
    pub fn end_forcing(&self) -> Result<(), Error> {
        self.update(|history| history.forcing = false)
    }

    fn update(&self, change: impl FnOnce(&mut History)) -> Result<(), Error> {
        let _writing = self.writing.lock();
        let mut history = self.history();
        change(&mut history);
        if history != self.history() {
            DataDir::write_history(&self.data_dir, history.clone())?;
            *self.history.lock() = history;
        }
        Ok(())
    }
}
