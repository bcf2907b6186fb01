//! Takes the steps of a CA rotation, each when all members have loaded the one before and clients have had time to.

use std::time::Duration;

use kube::ResourceExt as _;
use kube::api::ObjectMeta;
use quorate_pki::lifetime::Lifetime;
use quorate_runtime::tls::files::digest;
use tokio::time::Instant;
use tracing::info;

use crate::certificates::rotation::{self, State};
use crate::certificates::{CA, CERTIFICATE, ExistingSecret, SecretUpdate, Secrets};
use crate::conditions::{CA_ROTATING, ClusterCondition};
use crate::crd::QuorateCluster;
use crate::facts::{Ordinal, World};
use crate::kubernetes::Namespace;
use crate::members::Report;
use crate::objects::names;
use crate::observe::{MemberStatuses, Resources};
use crate::reason::Reason;
use crate::{ownership, secrets};

const PAUSE_DEFAULT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Rotation {
    /// The request, or its absence, for which the Secrets are known to need no step.
    settled: Option<Option<String>>,
    checked_at: Option<Instant>,
    /// Since when the members have used the present files. A new controller starts the pause again.
    loaded_at: Option<Instant>,
    pub condition: Option<ClusterCondition>,
}

impl Rotation {
    /// Returns whether it has changed a CA's Secret. The caller then updates the others before the next call.
    pub async fn advance(
        &mut self,
        namespace: &Namespace,
        owner: Option<&QuorateCluster>,
        (resources, world, statuses): (&Resources, &World, &MemberStatuses),
    ) -> Result<bool, secrets::Error> {
        let annotation = |key| {
            let of_owner = owner.and_then(|owner| owner.annotations().get(key));
            of_owner
                .into_iter()
                .chain(resources.set.annotations().get(key))
                .cloned()
                .collect::<Vec<_>>()
        };
        let request = Some(annotation(names::ROTATE_CA).join(" ")).filter(|request| !request.is_empty());
        let is_recent = self.checked_at.is_some_and(|at| at.elapsed() < POLL_INTERVAL);
        if self.settled.as_ref() == Some(&request) || is_recent || world.is_paused {
            return Ok(false);
        }
        self.checked_at = Some(Instant::now());
        self.settled = None;
        let name = |suffix: &str| format!("{}-{suffix}", world.name);
        let read = secrets::read(namespace, &["ca", "peer-ca", "server", "peer", "client"].map(name)).await?;
        let found = secrets::found(&read, |secret| ownership::is_part_of(secret, &world.name));
        let is_own = |secret: &ExistingSecret| secret.is_own && !secret.is_managed;
        let uses_own = resources.layout.member_secrets == ["server", "peer"].map(name) && found.values().all(is_own);
        let cas = ["ca", "peer-ca"].map(name);
        let cas = cas.iter().filter_map(|name| Some((name, &found.get(name)?.entries)));
        let pending: Vec<_> = cas
            .filter(|(_, ca)| rotation::is_pending(ca, request.as_deref()))
            .collect();
        let condition = |is_true, reason, text: &str| Some(ClusterCondition::new(CA_ROTATING, is_true, reason, text));
        if !uses_own || !found.contains_key(&name("ca")) || pending.is_empty() {
            self.condition = match uses_own {
                _ if request.is_none() => None,
                true => condition(false, Reason::Rotated, "all certificates are from the new CA"),
                false => condition(
                    false,
                    Reason::NotOwnCA,
                    "only a CA of the controller or of the chart's Job can be rotated",
                ),
            };
            self.settled = Some(request);
            return Ok(false);
        }
        let pause = annotation(names::ROTATE_CA_PAUSE)
            .first()
            .and_then(|text| text.parse::<Lifetime>().ok());
        let pause = pause.map_or(PAUSE_DEFAULT, |pause| {
            pause.0.unsigned_abs().max(secrets::USER_SECRETS_INTERVAL)
        });
        let states: Vec<_> = pending.iter().map(|(_, ca)| State::of(ca)).collect();
        let step = if states.contains(&State::Reissuing) {
            "step 2 of 3, the new CA has issued all certificates"
        } else {
            "step 1 of 3, both CAs are trusted"
        };
        if let Some(cause) = self.wait(&states, pause, behind(world, statuses, &found)) {
            self.condition = condition(true, Reason::RotatesCA, &format!("{step}: {cause}"));
            return Ok(false);
        }
        self.loaded_at = None;
        for (secret, ca) in pending {
            let entries = rotation::step(secret, ca, request.as_deref().unwrap_or_default())?;
            let secret = secret.clone();
            secrets::write(
                namespace,
                SecretUpdate { secret, entries },
                &read,
                ObjectMeta::default(),
            )
            .await?;
        }
        info!(namespace = %namespace.name, cluster = %world.name, action = "rotate-ca", "changed a cluster");
        self.condition = condition(true, Reason::RotatesCA, "updating the Secrets");
        Ok(true)
    }

    /// Why the next step has to wait.
    fn wait(&mut self, states: &[State], pause: Duration, behind: Option<String>) -> Option<String> {
        if states.iter().all(|state| *state == State::Idle) {
            return None;
        }
        if behind.is_some() {
            self.loaded_at = None;
            return behind;
        }
        let elapsed = self.loaded_at.get_or_insert_with(Instant::now).elapsed();
        (elapsed < pause).then(|| format!("clients get {pause:?} to load their Secrets"))
    }
}

/// The Secrets or members that do not have the present step yet.
fn behind(world: &World, statuses: &MemberStatuses, found: &Secrets) -> Option<String> {
    let entries = |suffix: &str| {
        found
            .get(&format!("{}-{suffix}", world.name))
            .map(|secret| &secret.entries)
    };
    for (leaf, ca) in [("server", "ca"), ("client", "ca"), ("peer", "peer-ca")] {
        let secrets = entries(leaf).zip(entries(ca).or(entries("ca")));
        if !secrets.is_some_and(|(leaf, ca)| rotation::is_followed(ca, leaf)) {
            return Some(format!("the Secret {}-{leaf} has not followed its CA", world.name));
        }
    }
    let has_loaded = |report: &Report| {
        let is_current = |(listener, files): (&String, &crate::members::TlsFiles)| {
            let secret = entries(if listener == "peer" { "peer" } else { "server" });
            let wanted = |entry| {
                secret
                    .and_then(|secret| secret.get(entry))
                    .map(|text| digest(text.as_bytes()))
            };
            files.certificate == wanted(CERTIFICATE) && (files.trusted_ca.is_none() || files.trusted_ca == wanted(CA))
        };
        !report.tls.is_empty() && report.tls.iter().all(is_current)
    };
    let ordinals = (0..world.replicas.max(world.desired())).map(Ordinal);
    let late: Vec<_> = ordinals
        .filter(|ordinal| !statuses.reports.get(ordinal).is_some_and(has_loaded))
        .collect();
    (!late.is_empty()).then(|| format!("waits until {} serve with the new files", world.pod_names(&late)))
}
