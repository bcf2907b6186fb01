//! Finds the clusters, backups and users, and starts a task for each. Changes in Kubernetes wake the task of their
//! cluster.
//!
//! The watches carry little more than metadata, and only say where to look. A task reads the objects itself, so a watch
//! that has missed something costs time, and no more.
//!
//! `kube::runtime::Controller` would not replace this: it has one root kind, while a cluster is a `QuorateCluster` or a
//! bare StatefulSet, and its reconcile function has no place for a cluster's open connections.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::{SelectAll, Stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::PartialObjectMeta as Meta;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Resource, ResourceExt as _};
use tokio::sync::watch;
use tokio::task::{Id, JoinSet};
use tracing::warn;

use crate::claim_protection::protect_leftovers;
use crate::crd::{QuorateBackup, QuorateCluster, QuorateRecovery, QuorateRestore, QuorateUser};
use crate::kubernetes::{Namespace, Object};
use crate::objects::names;
use crate::pvc_cleanup::yield_to_namespace_deletion;
use crate::reconcile::{Context, Reconciler};
use crate::tasks::{self, backup::Backup, user::User};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Cluster,
    Backup,
    User,
}

/// With namespace and name.
type Key = (Kind, String, String);

type Changes = std::pin::Pin<Box<dyn Stream<Item = Key> + Send>>;

/// Manages all clusters in these namespaces, or everywhere, until `stop` is done. Then all tasks end at once.
pub async fn run(context: Arc<Context>, namespaces: &[String], stop: impl Future<Output = ()>) {
    let mut changes: SelectAll<Changes> = SelectAll::new();
    let scopes: Vec<Option<&str>> = match namespaces {
        [] => vec![None],
        all => all.iter().map(|namespace| Some(namespace.as_str())).collect(),
    };
    // Dropping the set aborts its tasks.
    let mut sweeps = JoinSet::new();
    for scope in scopes {
        sweeps.spawn(protect_leftovers(context.client.clone(), scope.map(str::to_owned)));
        if let Some(name) = scope {
            sweeps.spawn(yield_to_namespace_deletion(Namespace::new(
                context.client.clone(),
                name,
            )));
        }
        let context = &context;
        let members = format!("{}={}", names::NAME_LABEL, names::APP);
        changes.extend([
            follow::<Meta<QuorateCluster>>(context, scope, "", Kind::Cluster, own_name),
            follow::<Meta<StatefulSet>>(context, scope, &members, Kind::Cluster, own_name),
            follow::<Meta<Pod>>(context, scope, &members, Kind::Cluster, set_of),
            follow::<QuorateRestore>(context, scope, "", Kind::Cluster, |task| {
                Some(task.spec.cluster.clone())
            }),
            follow::<QuorateRecovery>(context, scope, "", Kind::Cluster, |task| {
                Some(task.spec.cluster.clone())
            }),
            follow::<Meta<QuorateBackup>>(context, scope, "", Kind::Backup, own_name),
            follow::<Meta<QuorateUser>>(context, scope, "", Kind::User, own_name),
        ]);
    }
    let mut tasks = Tasks::new(context);
    let mut stop = pin!(stop);
    loop {
        tokio::select! {
            () = &mut stop => break,
            Some(key) = changes.next() => tasks.wake(key),
            Some(ended) = tasks.set.join_next_with_id() => tasks.ended(ended),
        }
    }
}

/// The tasks that changed objects belong to.
fn follow<K: Object + Send + Sync + 'static>(
    context: &Context,
    namespace: Option<&str>,
    labels: &str,
    kind: Kind,
    task: fn(&K) -> Option<String>,
) -> Changes {
    let client = context.client.clone();
    let api: Api<K> = match namespace {
        Some(namespace) => Api::namespaced(client, namespace),
        None => Api::all(client),
    };
    let config = watcher::Config::default().any_semantic();
    let config = if labels.is_empty() {
        config
    } else {
        config.labels(labels)
    };
    let mut last_error = String::new();
    let touched = watcher(api, config).default_backoff().filter_map(move |event| {
        let found = match event {
            Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object) | watcher::Event::Delete(object)) => {
                last_error.clear();
                task(&object)
                    .zip(object.namespace())
                    .map(|(name, namespace)| (kind, namespace, name))
            }
            Ok(watcher::Event::Init | watcher::Event::InitDone) => None,
            Err(error) => {
                let text = error.to_string();
                // It is repeated every few seconds until it is over.
                if text != last_error {
                    warn!(kind = %K::kind(&()), error = %text, "can't follow changes in Kubernetes; trying again");
                    last_error = text;
                }
                None
            }
        };
        std::future::ready(found)
    });
    touched.boxed()
}

fn own_name(object: &impl Resource) -> Option<String> {
    object.meta().name.clone()
}

/// The StatefulSet that a pod belongs to.
fn set_of(pod: &Meta<Pod>) -> Option<String> {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    owners
        .find(|owner| owner.kind == "StatefulSet")
        .map(|owner| owner.name.clone())
}

/// One task for each cluster.
struct Tasks {
    context: Arc<Context>,
    set: JoinSet<u64>,
    /// Counts the changes of each cluster.
    clusters: HashMap<Key, (Id, watch::Sender<u64>)>,
}

impl Tasks {
    fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            set: JoinSet::new(),
            clusters: HashMap::new(),
        }
    }

    fn wake(&mut self, key: Key) {
        match self.clusters.get(&key) {
            Some((_, changes)) => changes.send_modify(|count| *count += 1),
            None => self.start(key),
        }
    }

    fn start(&mut self, key: Key) {
        let context = self.context.clone();
        let (kind, namespace, name) = key.clone();
        let (changes, seen) = watch::channel(0);
        let task = match kind {
            Kind::Cluster => self.set.spawn(Reconciler::new(context, &namespace, &name).run(seen)),
            Kind::Backup => self.set.spawn(tasks::run::<Backup>(context, namespace, name, seen)),
            Kind::User => self.set.spawn(tasks::run::<User>(context, namespace, name, seen)),
        };
        self.clusters.insert(key, (task.id(), changes));
    }

    /// A task ends when its cluster no longer exists. If it was created again since the task looked, a new task starts.
    fn ended(&mut self, ended: Result<(Id, u64), tokio::task::JoinError>) {
        let (id, seen) = match ended {
            Ok((id, seen)) => (id, Some(seen)),
            Err(error) => {
                // A panic was logged with its place. The cluster gets a new task, which reads everything again.
                warn!(%error, "a task has failed; starting it again");
                (error.id(), None)
            }
        };
        let found = self.clusters.iter().find(|(_, (task, _))| *task == id);
        let Some((key, changes)) = found.map(|(key, (_, changes))| (key.clone(), *changes.borrow())) else {
            return;
        };
        self.clusters.remove(&key);
        if seen != Some(changes) {
            self.start(key);
        }
    }
}
