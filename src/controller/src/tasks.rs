//! [`backup`] and [`user`]: the objects that only read a cluster's objects, so that each has a task of its own.

pub mod backup;
pub mod user;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use tokio::sync::watch;
use tracing::warn;

use crate::kubernetes::{Error, ErrorKind, Namespace};
use crate::objects::names;
use crate::reconcile::Context;

const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A task for one object.
pub trait Rounds: Send {
    fn new(context: Arc<Context>, namespace: Namespace, name: String) -> Self;

    /// Returns the time until the next round. `None`: the object no longer exists.
    fn round(&mut self) -> impl Future<Output = Result<Option<Duration>, Error>> + Send;
}

/// Like [`crate::reconcile::Reconciler::run`].
pub async fn run<T: Rounds>(
    context: Arc<Context>,
    namespace: String,
    name: String,
    mut changes: watch::Receiver<u64>,
) -> u64 {
    let mut rounds = T::new(
        context.clone(),
        Namespace::new(context.client.clone(), &namespace),
        name.clone(),
    );
    loop {
        let seen = *changes.borrow_and_update();
        let delay = match rounds.round().await {
            Ok(Some(delay)) => delay,
            Ok(None) => return seen,
            Err(error) => {
                if error.kind != ErrorKind::Conflict {
                    warn!(%namespace, %name, %error, "could not look after an object; trying again");
                }
                RETRY_DELAY
            }
        };
        // The task's own status is a change too.
        tokio::time::sleep(ROUND_INTERVAL_MIN).await;
        if let Ok(Err(_)) = tokio::time::timeout(delay, changes.changed()).await {
            return seen;
        }
    }
}

/// The StatefulSet of the cluster with this name.
async fn members(namespace: &Namespace, cluster: &str) -> Result<Option<StatefulSet>, Error> {
    let set = namespace.get::<StatefulSet>(cluster).await?;
    Ok(set.filter(|set| set.annotations().contains_key(names::FOUNDERS) && set.metadata.deletion_timestamp.is_none()))
}
