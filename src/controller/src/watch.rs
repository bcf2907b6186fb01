//! Finds the clusters, and starts a task for each. Changes in Kubernetes wake the task of their cluster.
//!
//! The watches carry only metadata, and only say where to look. A task reads the objects itself, so a watch that has
//! missed something costs time, and no more.

use std::collections::HashMap;
use std::fmt::Debug;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::{SelectAll, Stream};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::PartialObjectMeta;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Resource, ResourceExt as _};
use tokio::sync::watch;
use tokio::task::{Id, JoinSet};
use tracing::warn;

use crate::crd::QuorateCluster;
use crate::objects::names;
use crate::reconcile::{Context, Reconciler};

/// Namespace and name.
type Key = (String, String);

type Changes = std::pin::Pin<Box<dyn Stream<Item = Key> + Send>>;

/// Manages all clusters in these namespaces, or everywhere, until `stop` is done. Then all tasks end at once.
pub async fn run(context: Arc<Context>, namespaces: &[String], stop: impl Future<Output = ()>) {
    let mut changes: SelectAll<Changes> = SelectAll::new();
    let scopes: Vec<Option<&str>> = match namespaces {
        [] => vec![None],
        all => all.iter().map(|namespace| Some(namespace.as_str())).collect(),
    };
    for scope in scopes {
        changes.push(follow::<QuorateCluster>(&context, scope, "", own_name));
        let members = format!("{}={}", names::NAME_LABEL, names::APP);
        changes.push(follow::<StatefulSet>(&context, scope, &members, own_name));
        changes.push(follow::<Pod>(&context, scope, &members, set_of));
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

/// The clusters that changed objects belong to.
fn follow<K>(
    context: &Context,
    namespace: Option<&str>,
    labels: &str,
    cluster: fn(&PartialObjectMeta<K>) -> Option<String>,
) -> Changes
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Send + Sync + 'static,
{
    let client = context.client.clone();
    let api: Api<PartialObjectMeta<K>> = match namespace {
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
                cluster(&object)
                    .zip(object.namespace())
                    .map(|(name, namespace)| (namespace, name))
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

fn own_name<K>(object: &PartialObjectMeta<K>) -> Option<String>
where
    K: Resource<DynamicType = ()>,
{
    object.metadata.name.clone()
}

/// The StatefulSet that a pod belongs to.
fn set_of(pod: &PartialObjectMeta<Pod>) -> Option<String> {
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
        let reconciler = Reconciler::new(self.context.clone(), &key.0, &key.1);
        let (changes, seen) = watch::channel(0);
        let task = self.set.spawn(reconciler.run(seen));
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
