//! Opens a store: the state from its file, the applier that writes to it, and the first handle for readers.

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::Store;
use crate::apply::Applier;
use crate::backend::Backend;
use crate::backend::disk::{FileLocation, Location};
use crate::error::Error;
use crate::event::EventSink;
use crate::simulation_hooks::OnWork;
use crate::state::compaction_progress::Compaction;
use crate::state::load::Restored;
use crate::state::new_file::NewFileState;
use crate::state::{Options, Root};

impl Store {
    /// Opens the file at `path`, or creates it.
    pub fn open(path: &Path, options: Options, sink: Box<dyn EventSink>) -> Result<(Store, Applier), Error> {
        Self::open_in(Box::new(FileLocation::new(path)), options, sink)
    }

    /// Like [`Store::open`], for any [`Location`].
    pub fn open_in(
        location: Box<dyn Location>,
        options: Options,
        sink: Box<dyn EventSink>,
    ) -> Result<(Store, Applier), Error> {
        Self::open_with(location, options, sink, None)
    }

    /// Opens the store. With `on_work` it has no threads.
    pub(crate) fn open_with(
        location: Box<dyn Location>,
        options: Options,
        sink: Box<dyn EventSink>,
        on_work: Option<OnWork>,
    ) -> Result<(Store, Applier), Error> {
        let opened = Backend::open_with(&*location, options.backend.clone(), on_work.clone())?;
        let compaction = Arc::new(Compaction::new(on_work.clone()));
        let restored = Restored::of(opened, &options, compaction)?;
        restored.shared.compaction.restart(restored.is_compacted());
        let root = Arc::new(Root {
            current: ArcSwap::new(restored.shared.clone()),
            location: location.into(),
            options: ArcSwap::from_pointee(options),
            on_work,
            new_file: NewFileState::default(),
            synced_log: Default::default(),
        });
        let applier = Applier::new(root.clone(), restored, sink)?;
        Ok((Store { root }, applier))
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};

    use bytes::Bytes;

    use super::*;
    use crate::backend::Applied;
    use crate::command::Command;

    fn open(path: &Path) -> (Store, Applier) {
        let mut options = Options {
            background_compaction: false,
            ..Options::default()
        };
        options.backend.reserve_bytes = 0;
        Store::open(path, options, Box::new(())).unwrap()
    }

    /// Also when the store is closed in the middle of a removal (etcd#8127: the index was wrong after a restore).
    #[test]
    fn restored_index_equals_live_index() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store");
        let (mut store, mut applier) = open(&path);
        for index in 0..400u64 {
            let key = Bytes::from(format!("{:03}", index * 7919 % 150));
            let command = match index % 10 {
                3 => Command::DeleteRange(DeleteRangeRequest {
                    range_end: Bytes::from_static(b"1"),
                    key,
                    prev_kv: false,
                }),
                7 => Command::Compact(CompactionRequest {
                    revision: store.revision().0 - 10,
                    physical: false,
                }),
                _ => Command::Put(PutRequest {
                    value: key.clone(),
                    key,
                    ..Default::default()
                }),
            };
            applier
                .apply(Applied { index, term: 1 }, vec![command], &mut Vec::new())
                .unwrap();
            if index % 10 == 8 {
                applier.compact_step(40).unwrap();
            }
            if index % 40 == 9 {
                // Finish the compaction first, because until then the file has rows that the index no longer has.
                while applier.compact_step(40).unwrap() {}
                store.flush().unwrap();
                let live = {
                    let shared = store.shared();
                    let mvcc = shared.mvcc.read();
                    (
                        mvcc.index.dump(),
                        mvcc.index.keys(),
                        mvcc.index.live_keys(),
                        mvcc.compacted,
                    )
                };
                drop((store, applier));
                (store, applier) = open(&path);
                let shared = store.shared();
                let mvcc = shared.mvcc.read();
                assert_eq!(
                    (
                        mvcc.index.dump(),
                        mvcc.index.keys(),
                        mvcc.index.live_keys(),
                        mvcc.compacted
                    ),
                    live
                );
            }
        }
    }
}
