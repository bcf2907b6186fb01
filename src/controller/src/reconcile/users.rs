//! Deletes the declared users whose `QuorateUser` no longer exists. A restore brings such users back, and so do volumes
//! that have outlived their cluster. After a restore, it also corrects the others at once.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::certificates::CERTIFICATE;
use crate::crd::QuorateUser;
use crate::facts::{History, World};
use crate::kubernetes::Namespace;
use crate::members::{Account, Member};
use crate::secrets;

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
        let has_new_history = match &self.last {
            Some((history, _)) => *history != world.history,
            None => world.tasks.unfinished().next().is_some(),
        };
        self.last = Some((world.history.clone(), Instant::now()));
        if let Err(error) = sweep(namespace, &world.name, member, has_new_history).await {
            warn!(namespace = %namespace.name, cluster = %world.name, %error, "could not check the declared users");
        }
    }
}

async fn sweep(namespace: &Namespace, cluster: &str, member: &dyn Member, corrects: bool) -> anyhow::Result<()> {
    // Before the objects, so that a user that is created in between does not look undeclared.
    let mut users = member.declared_users().await?;
    if users.is_empty() && !corrects {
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
    for object in objects
        .iter()
        .filter(|object| corrects && object.metadata.deletion_timestamp.is_none())
    {
        correct(namespace, object, member).await?;
    }
    Ok(())
}

/// Restored data may have a password, a key or permissions that were revoked since.
async fn correct(namespace: &Namespace, user: &QuorateUser, member: &dyn Member) -> anyhow::Result<()> {
    let name = user.status.as_ref().and_then(|status| status.secret.clone());
    let read = secrets::read(namespace, name.as_slice()).await?;
    // Only a Secret for which the controller has issued a certificate has this type.
    let is_issued = |secret: &Secret| secret.type_.as_deref() == Some("kubernetes.io/tls");
    let found = secrets::found(&read, is_issued).into_values().next();
    if let Some(secret) = found
        && let Some(password) = secret.entries.get(secrets::PASSWORD)
    {
        let certificate = secret.entries.get(CERTIFICATE).filter(|_| secret.is_own);
        let account = Account {
            name: user.name_any(),
            password: password.clone(),
            key_digest: certificate.and_then(|text| secrets::key_digest(text)),
            has_new_credentials: false,
            permissions: user.spec.permissions.clone(),
            limits: user.spec.limits.clone().unwrap_or_default(),
        };
        member.ensure_user(&account).await?;
    }
    Ok(())
}
