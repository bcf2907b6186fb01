//! `QuorateUser`: keeps a user of the cluster, and the Secret `NAME-quorate` with which its application connects.

mod secret_metadata;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::api::ObjectMeta;
use kube::{Resource as _, ResourceExt as _};
use quorate_pki::lifetime::Lifetime;
use quorate_pki::{certificate, utc};
use serde_json::json;

use super::Rounds;
use crate::certificates::{self, CA, CERTIFICATE, CertificateError, ENDPOINTS, Entries, SecretUpdate};
use crate::crd::user::UserStatus;
use crate::crd::{ClientMode, QuorateUser};
use crate::execute;
use crate::kubernetes::{Error, Namespace};
use crate::layout::Layout;
use crate::members::{Account, Credentials, Member, Obstacle};
use crate::observe::{MemberClients, Resources, assemble};
use crate::ownership::NameConflict;
use crate::progress::Progress;
use crate::reason::Reason;
use crate::reconcile::Context;
use crate::secrets::{self, PASSWORD};

/// Keeps the object until the cluster has deleted the user.
const FINALIZER: &str = "quorate.io/user";
const POLL_BUSY: Duration = Duration::from_secs(3);

pub struct User {
    namespace: Namespace,
    name: String,
    clients: MemberClients,
    /// A controller with a Role in this namespace sets none. Kubernetes deletes that Role together with the namespace,
    /// and nothing could remove the finalizer then.
    uses_finalizer: bool,
    /// With a quorum, as of the last round.
    member: Option<Arc<dyn Member>>,
}

/// What the Secret must be like.
struct Desired {
    changes: Entries,
    password: String,
    key_digest: Option<String>,
}

impl Rounds for User {
    fn new(context: Arc<Context>, namespace: Namespace, name: String) -> Self {
        let clients = MemberClients::new(context.network.clone());
        Self {
            namespace,
            name,
            clients,
            uses_finalizer: context.can_read_nodes,
            member: None,
        }
    }

    async fn round(&mut self) -> Result<Option<Duration>, Error> {
        let Some(mut user) = self.namespace.get::<QuorateUser>(&self.name).await? else {
            if let Some(member) = self.member.take().filter(|_| !self.uses_finalizer) {
                // After an error, the cluster's own rounds delete the user.
                let _ = member.delete_user(&self.name).await;
            }
            return Ok(None);
        };
        if !self.uses_finalizer {
            self.set_finalizer(&mut user, false).await?;
        }
        let mut status = user.status.clone().unwrap_or_default();
        let Some(progress) = self.advance(&mut user, &mut status).await.transpose() else {
            return Ok(Some(POLL_BUSY));
        };
        let progress = progress.or_else(execute::status::refusal)?;
        let delay = if progress.is_ready() || progress.is_stalled() {
            secrets::USER_SECRETS_INTERVAL
        } else {
            POLL_BUSY
        };
        execute::status::write(&self.namespace, &user, &status, execute::status::conditions(&progress)).await?;
        Ok(Some(delay))
    }
}

impl User {
    /// `None`: the object is released for deletion.
    async fn advance(&mut self, user: &mut QuorateUser, status: &mut UserStatus) -> Result<Option<Progress>, Error> {
        let is_deleted = user.metadata.deletion_timestamp.is_some();
        let cluster = &user.spec.cluster.clone();
        let Some(set) = super::members(&self.namespace, cluster).await? else {
            return if is_deleted {
                self.set_finalizer(user, false).await.map(|()| None)
            } else {
                Ok(Some(Progress::no_cluster(cluster)))
            };
        };
        let resources = Resources::read(&self.namespace, set).await?;
        let layout = &resources.layout;
        let waits = |cause: &str| {
            Ok(Some(Progress::working(
                Reason::WaitsForCluster,
                format!("waits for {cluster}: {cause}"),
            )))
        };
        let checked = secrets::check(&self.namespace, &secrets::SecretNames::of(layout)).await?;
        let Some(root) = checked.credentials else {
            return waits(&checked.fault.map(|fault| fault.to_string()).unwrap_or_default());
        };
        let member = self.connect(&resources, root.clone()).await;
        self.member = member.clone().ok();
        if is_deleted {
            let member = match member {
                Ok(member) => member,
                Err(cause) => return waits(&cause),
            };
            return match member.delete_user(&self.name).await {
                Ok(()) => self.set_finalizer(user, false).await.map(|()| None),
                Err(error) => waits(&error.to_string()),
            };
        }
        let name = format!("{}-quorate", self.name);
        let ca_name = format!("{cluster}-ca");
        let names = [name.clone(), ca_name.clone(), layout.client_secret.clone()];
        let read = secrets::read(&self.namespace, &names).await?;
        let is_own = |secret: &Secret| secret_metadata::is_own(secret, user);
        if let Some(foreign) = read.get(&name).filter(|secret| !is_own(secret)) {
            return Ok(Some(Progress::stalled(
                Reason::NameTaken,
                NameConflict::by(foreign).to_string(),
            )));
        }
        let is_issued = |secret: &Secret| secrets::is_generated(secret, cluster);
        let has_lost_ca = read.get(&layout.client_secret).is_some_and(is_issued) && !read.contains_key(&ca_name);
        if has_lost_ca && layout.client_mode == ClientMode::MutualTls && !read.contains_key(&name) {
            // Without a new key to pin, only this revokes the certificate of the deleted Secret.
            let deleted = match member {
                Ok(member) => member.delete_user(&self.name).await.map_err(|error| error.to_string()),
                Err(cause) => Err(cause),
            };
            if let Err(cause) = deleted {
                return waits(&cause);
            }
            let text = format!("the Secret {ca_name} is missing, so this user has no certificate and no access");
            return Ok(Some(Progress::stalled(Reason::CertificateFault, text)));
        }
        let desired = match self.entries(&name, &resources, &root, &secrets::found(&read, is_own)) {
            Ok(desired) => desired,
            Err(fault) => return Ok(Some(Progress::stalled(Reason::CertificateFault, fault.to_string()))),
        };
        let entries = desired.changes;
        // A new Secret comes last, because its certificate would have all rights in a cluster without authentication.
        let is_new = !read.contains_key(&name);
        let account = Account {
            name: self.name.clone(),
            password: desired.password,
            key_digest: desired.key_digest,
            has_new_credentials: is_new,
            permissions: user.spec.permissions.clone(),
            limits: user.spec.limits.clone().unwrap_or_default(),
        };
        if !is_new {
            self.write(user, layout, &name, entries.clone(), &read).await?;
        }
        let member = match member {
            Ok(member) => member,
            Err(cause) => return waits(&cause),
        };
        self.set_finalizer(user, self.uses_finalizer).await?;
        let ensured = member.ensure_user(&account).await;
        // The cluster has the password now. Without the Secret, the next round would set another one.
        if matches!(ensured, Ok(None | Some(Obstacle::LimitsPending(_)))) {
            if is_new {
                self.write(user, layout, &name, entries, &read).await?;
            }
            status.secret = Some(name.clone());
        }
        // After the cluster has the credentials, so that a mistake in the template holds back no revocation.
        if let Some(secret) = self.namespace.get::<Secret>(&name).await?
            && secret_metadata::is_own(&secret, user)
        {
            secret_metadata::maintain(&self.namespace, &secret, user, layout).await?;
        }
        Ok(Some(match ensured {
            Ok(None) => Progress::ready(
                Reason::Created,
                format!("the Secret {name} has the endpoints and the credentials"),
            ),
            Ok(Some(Obstacle::LimitsPending(cause))) => return waits(&format!("the limits are not applied: {cause}")),
            Ok(Some(Obstacle::AuthDisabled)) => Progress::stalled(
                Reason::AuthDisabled,
                format!(
                    "every client of {cluster} has all rights: set its clients.requireAuth. If that is set, \
                     root has disabled authentication: run `etcdctl auth enable`"
                ),
            ),
            Ok(Some(Obstacle::UserTaken)) => {
                let text = format!(
                    "{cluster} has a user {} already: delete it, or choose another name",
                    self.name
                );
                Progress::stalled(Reason::UserTaken, text)
            }
            Err(error) => return waits(&error.to_string()),
        }))
    }

    /// A member with a quorum, or why there is none.
    async fn connect(&mut self, resources: &Resources, root: Credentials) -> Result<Arc<dyn Member>, String> {
        self.clients.set_credentials(root);
        let statuses = self
            .clients
            .poll(&resources.layout, &assemble::addresses(resources))
            .await
            .map_err(|error| error.to_string())?;
        let member = statuses.confirmed.and_then(|(ordinal, _)| self.clients.member(ordinal));
        member.ok_or_else(|| statuses.denial.unwrap_or_else(|| "no quorum serves".to_owned()))
    }

    fn entries(
        &self,
        secret: &str,
        resources: &Resources,
        root: &Credentials,
        found: &certificates::Secrets,
    ) -> Result<Desired, CertificateError> {
        let layout = &resources.layout;
        let replicas = resources.set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
        let old = found.get(secret);
        let has = |entry: &str| {
            old.and_then(|old| old.entries.get(entry))
                .filter(|text| !text.is_empty())
        };
        let password = has(PASSWORD)
            .cloned()
            .unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
        let mut entries = Entries::new();
        let ca_name = format!("{}-ca", layout.name());
        let of_root = certificate::read(&root.certificate)
            .ok()
            .and_then(|chain| chain.into_iter().next());
        // With the user's own certificates, a Secret of this name may belong to something else.
        let ca = found.get(&ca_name).filter(|ca| {
            let trusted = ca
                .entries
                .get(CERTIFICATE)
                .and_then(|text| certificate::read(text).ok());
            let is_issuer = |ca| of_root.as_ref().is_some_and(|root| root.is_issued_by(ca));
            layout.client_mode == ClientMode::MutualTls && trusted.iter().flatten().any(is_issuer)
        });
        match ca {
            Some(ca) => {
                let lifetime = of_root.map_or(Lifetime::YEAR.0, |root| root.lifetime());
                entries =
                    certificates::for_user(&self.name, secret, (&ca_name, &ca.entries), old, lifetime, utc::now())?;
            }
            None => drop(entries.insert(CA.to_owned(), root.trusted_ca.clone())),
        }
        let more = [
            (ENDPOINTS, layout.endpoints(replicas.unsigned_abs())),
            ("username", self.name.clone()),
            (PASSWORD, password.clone()),
        ];
        entries.extend(more.map(|(entry, text)| (entry.to_owned(), text)));
        let issued = ca.and(entries.get(CERTIFICATE).or_else(|| has(CERTIFICATE)));
        let key_digest = issued.and_then(|text| secrets::key_digest(text));
        entries.retain(|entry, text| has(entry) != Some(text));
        Ok(Desired {
            changes: entries,
            password,
            key_digest,
        })
    }

    async fn write(
        &self,
        user: &QuorateUser,
        layout: &Layout,
        name: &str,
        entries: Entries,
        read: &BTreeMap<String, Secret>,
    ) -> Result<(), Error> {
        if entries.is_empty() {
            return Ok(());
        }
        let metadata = ObjectMeta {
            labels: Some(layout.common_labels.clone()),
            owner_references: user.controller_owner_ref(&()).map(|owner| vec![owner]),
            ..ObjectMeta::default()
        };
        let secret = name.to_owned();
        secrets::write(&self.namespace, SecretUpdate { secret, entries }, read, metadata).await
    }

    async fn set_finalizer(&self, user: &mut QuorateUser, is_wanted: bool) -> Result<(), Error> {
        let mut finalizers: Vec<_> = user.finalizers().iter().map(String::as_str).collect();
        if finalizers.contains(&FINALIZER) == is_wanted {
            return Ok(());
        }
        finalizers.retain(|finalizer| *finalizer != FINALIZER);
        finalizers.extend(is_wanted.then_some(FINALIZER));
        let patch = json!({ "metadata": { "resourceVersion": user.resource_version(), "finalizers": finalizers } });
        *user = self.namespace.merge(&self.name, &patch).await?;
        Ok(())
    }
}
