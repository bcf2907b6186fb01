//! Deletes the declared users whose `QuorateUser` no longer exists. A restore brings such users back, and so do volumes
//! that have outlived their cluster.

use std::time::Duration;

use kube::ResourceExt as _;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::crd::QuorateUser;
use crate::facts::{History, World};
use crate::kubernetes::Namespace;
use crate::members::Member;

const INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Sweep {
    last: Option<(Option<History>, Instant)>,
}

impl Sweep {
    /// `member` has a quorum.
    pub async fn run_if_due(&mut self, namespace: &Namespace, world: &World, member: &dyn Member) {
        let is_recent = |(history, at): &(_, Instant)| *history == world.history && at.elapsed() < INTERVAL;
        if world.is_paused || self.last.as_ref().is_some_and(is_recent) {
            return;
        }
        self.last = Some((world.history.clone(), Instant::now()));
        if let Err(error) = sweep(namespace, &world.name, member).await {
            warn!(namespace = %namespace.name, cluster = %world.name, %error, "could not check the declared users");
        }
    }
}

async fn sweep(namespace: &Namespace, cluster: &str, member: &dyn Member) -> anyhow::Result<()> {
    // Before the objects, so that a user that is created in between does not look undeclared.
    let mut users = member.declared_users().await?;
    if users.is_empty() {
        return Ok(());
    }
    let objects = namespace
        .list("", |user: &QuorateUser| user.spec.cluster == cluster)
        .await?;
    users.retain(|user| objects.iter().all(|object| object.name_any() != *user));
    for user in users {
        member.delete_user(&user).await?;
        info!(namespace = %namespace.name, cluster, user, action = "delete-user", "changed a cluster");
    }
    Ok(())
}
