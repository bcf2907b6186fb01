//! What kube-apiserver sends besides its guarded writes: [`informer`]s list and watch, and a [`compactor`] drops the
//! history behind them.

mod compactor;
mod informer;

use std::sync::Arc;

use tokio::task::JoinHandle;
use tonic::Status;

use super::watching::Progress;
use super::{END_TIMEOUT, Load, Shared, lock};
use crate::background;
use crate::check::{List, Watcher};
use crate::client::Client;
use crate::wait::until;

use compactor::Compactor;
use informer::Informer;

const INFORMERS: usize = 2;

/// What the informers and the compactor have recorded.
#[derive(Debug, Default)]
pub struct Traffic {
    pub lists: Vec<List>,
    /// Every watch that followed a list.
    pub watchers: Vec<Watcher>,
    /// The number of acknowledged compactions.
    pub compactions: usize,
}

/// The running informers and compactor. They stop when this is dropped.
#[derive(Debug)]
pub(super) struct ApiServer {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

impl ApiServer {
    /// `client` makes a client that starts at the member with the given number. The compactor keeps the history that
    /// `watchers` have yet to get.
    pub(super) fn start(
        load: &Load,
        shared: &Arc<Shared>,
        watchers: Vec<Progress>,
        mut client: impl FnMut(usize) -> Client,
    ) -> Self {
        let mut tasks = Vec::new();
        for number in 0..INFORMERS {
            let informer = Informer::new(load, number, client(number), shared.clone());
            tasks.push(background::handle().spawn(informer.run()));
        }
        let root = client(INFORMERS).with_token(load.root_token.as_deref());
        let compactor = Compactor::new(root, shared.clone(), watchers);
        tasks.push(background::handle().spawn(compactor.run()));
        Self {
            shared: shared.clone(),
            tasks,
        }
    }

    /// Stops once the record has each kind of traffic, so that a short load can't pass without it. The load's clients
    /// must still be writing.
    pub(super) fn finish(mut self) {
        until("a list, an event after it, and a compaction", END_TIMEOUT, || {
            let recorded = lock(&self.shared.recorded);
            let traffic = &recorded.traffic;
            let has_event = traffic.watchers.iter().any(|watcher| watcher.events().next().is_some());
            (has_event && traffic.compactions > 0 || !recorded.violations.is_empty()).then_some(())
        });
        let tasks = std::mem::take(&mut self.tasks);
        background::wait_for(async move {
            for task in tasks {
                task.abort();
                let ended = task.await.unwrap_err();
                assert!(ended.is_cancelled(), "{ended}");
            }
        });
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

fn is_compacted(status: &Status) -> bool {
    status.message() == "etcdserver: mvcc: required revision has been compacted"
}

fn is_future(status: &Status) -> bool {
    status.message() == "etcdserver: mvcc: required revision is a future revision"
}
