//! A continuous backup, and a single one that it stands in for.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, PodTemplateSpec};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use tokio::time::Instant;

use super::{LOCATION, Round, current_status, last_time, location};
use crate::conditions::STALLED;
use crate::crd::QuorateBackup;
use crate::crd::backup::BackupMode;
use crate::execute::workload::Workload;
use crate::kubernetes::Error;
use crate::layout::Layout;
use crate::objects::binding;
use crate::objects::jobs::JobPod;
use crate::observe::jobs::{self, Run, age_secs, secs_since};
use crate::observe::resources::node_of;
use crate::progress::Progress;
use crate::reason::Reason;
use crate::secrets;

/// A restart of a member or of the backup's pod interrupts a continuous backup for less than this.
const LAG_MAX_SECS: i64 = 60;
/// A pod that stops responding is replaced after this time, because Kubernetes needs 50 s to notice a lost Node.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// On the pod: the versions of the Secrets that it reads only at its start.
const SECRET_VERSIONS: &str = "quorate.io/secret-versions";
/// On the pod: the last one that stopped responding, as `NODE/POD`.
const REPLACES: &str = "quorate.io/replaces";
/// On the pod: changes with each restore and recovery. The old pod exits then, and Kubernetes would delay its restart.
const DATA: &str = "quorate.io/data";

/// Kept between rounds. Its loss only costs time.
#[derive(Default)]
pub(super) struct Memory {
    silent_since: Option<Instant>,
    /// The first moments that the continuous backup has reported after the creation of this single one.
    moments: Vec<Timestamp>,
    pub hibernated_at: Option<Instant>,
    /// The last template of the members with which one of them was ready.
    pub tried_template: Option<PodTemplateSpec>,
    /// The errors and the gaps that a pod has reported last, with its uid.
    faults: (Option<String>, [u64; 2]),
    /// Those that the metrics lack.
    pub new_faults: Option<[u64; 2]>,
}

impl Memory {
    fn count_faults(&mut self, pod: &Pod, reported: [u64; 2]) {
        let (last_pod, before) = std::mem::replace(&mut self.faults, (pod.uid(), reported));
        // The counters begin again with each start of the container.
        let added = |at: usize| reported[at].checked_sub(before[at]).filter(|_| last_pod == pod.uid());
        self.new_faults = Some([0, 1].map(|at| added(at).unwrap_or(reported[at])));
    }
}

impl Round<'_> {
    pub(super) async fn continuous(
        &mut self,
        workload: &Workload<'_>,
        set: &StatefulSet,
        binding: &ConfigMap,
        mut template: JobPod,
    ) -> Result<Progress, Error> {
        let pods = jobs::pods(self.namespace, &workload.name, &workload.owner_uid).await?;
        let pod = pods
            .first()
            .filter(|pod| self.is_own_location(pod.annotations().get(LOCATION).map(String::as_str)));
        let silent_since = self.memory.silent_since.take();
        let health = match pod {
            Some(pod) => self.poll(pod, silent_since).await,
            None => Health::Starting,
        };
        let found = self.namespace.get::<Deployment>(&workload.name).await?;
        let replaced = pod.and_then(|pod| self.lost_pod(pod));
        let mut before = found
            .and_then(|found| found.spec?.template.metadata?.annotations)
            .unwrap_or_default();
        let replaced = replaced.or(before.remove(REPLACES));
        if let Some(replaced) = replaced {
            template.annotate(REPLACES, &replaced);
            template.avoid_node(replaced.split('/').next().unwrap_or_default());
        }
        let versions = self.secret_versions(set).await?.or(before.remove(SECRET_VERSIONS));
        template.annotate(SECRET_VERSIONS, &versions.unwrap_or_default());
        let bound = binding::read(binding, &Layout::of(set));
        let data = format!("{}/{}", bound.restored.unwrap_or_default(), bound.superseded.len());
        // Once the new data are served, so that the new pod need not wait for them.
        let old_data = before.remove(DATA).filter(|_| bound.switch.is_some());
        template.annotate(DATA, &old_data.unwrap_or(data));
        let deployment = match workload
            .ensure::<Deployment>(&self.backup.spec.cluster, template.deployment())
            .await?
        {
            Ok(deployment) => deployment,
            Err(taken) => return Ok(taken),
        };
        let is_recent = last_time(&self.status).is_some_and(|time| secs_since(time) <= LAG_MAX_SECS);
        let refusal = pod_refusal(deployment).filter(|_| pod.is_none());
        Ok(match refusal.map_or(health, Health::Failing) {
            Health::Failing(error) if is_recent || self.has_just_hibernated() => {
                Progress::working(Reason::Retrying, error)
            }
            Health::Failing(error) => Progress::stalled(Reason::BackupFailed, error),
            Health::Writing if is_recent => self.restorable(Reason::Running),
            _ => Progress::working(
                Reason::Starting,
                "the backup is starting, catching up or storing a base",
            ),
        })
    }

    async fn poll(&mut self, pod: &Pod, silent_since: Option<Instant>) -> Health {
        let address = pod
            .status
            .as_ref()
            .and_then(|status| status.pod_ip.as_ref()?.parse().ok());
        let (address, last_error) = match (jobs::run(self.namespace, pod).await, address) {
            (Run::Running(last_error), Some(address)) => (address, last_error),
            (Run::Failed(error) | Run::Stuck(error), _) => return Health::Failing(error),
            _ => return Health::Starting,
        };
        let error = match self.network.backup(address).await {
            Ok(result) if result.time.is_some() || result.error.is_some() => {
                self.memory.count_faults(pod, [result.errors, result.gaps]);
                return self.record(result).map_or(Health::Writing, Health::Failing);
            }
            Ok(_) => last_error,
            Err(error) => {
                self.memory.silent_since = silent_since.or(Some(Instant::now()));
                let is_late = silent_since.is_some() && age_secs(pod) > LAG_MAX_SECS;
                last_error.or_else(|| is_late.then(|| format!("the pod {} does not respond: {error}", pod.name_any())))
            }
        };
        error.map_or(Health::Starting, Health::Failing)
    }

    /// A pod that has never responded stays, because a network policy would hide its successors too.
    fn lost_pod(&self, pod: &Pod) -> Option<String> {
        let has_responded = last_time(&self.status)? > pod.creation_timestamp()?.0;
        let is_lost = has_responded && self.memory.silent_since?.elapsed() >= SILENCE_MAX;
        is_lost.then_some(format!("{}/{}", node_of(pod)?, pod.name_any()))
    }

    /// No hash of their contents, because it would let a reader of pods guess a password. `None` if one is missing,
    /// because no new pod could start.
    async fn secret_versions(&self, set: &StatefulSet) -> Result<Option<String>, Error> {
        let store = &self.backup.spec.store;
        let password = Layout::of(set).root_password.map(|password| password.secret);
        let names: Vec<_> = [store.credentials_secret.clone(), store.ca_secret.clone(), password]
            .into_iter()
            .flatten()
            .collect();
        let secrets = secrets::read(self.namespace, &names).await?;
        let versions: Vec<_> = secrets
            .values()
            .filter_map(|secret| secret.resource_version())
            .collect();
        Ok(names
            .iter()
            .all(|name| secrets.contains_key(name))
            .then(|| versions.join(",")))
    }

    /// A location has one writer, so a single backup only waits for a continuous one there. `None` if there is none.
    pub(super) async fn follow_continuous(&mut self) -> Result<Option<Progress>, Error> {
        let own = &self.backup.spec;
        let is_writer = |QuorateBackup { spec, .. }: &QuorateBackup| {
            let is_same_store =
                location(spec) == location(own) && spec.store.credentials_secret == own.store.credentials_secret;
            spec.mode == BackupMode::Continuous && spec.cluster == own.cluster && is_same_store
        };
        let Some(writer) = self.namespace.list("", is_writer).await?.pop() else {
            return Ok(None);
        };
        let name = writer.name_any();
        let status = current_status(&writer);
        if let Some(stalled) = status
            .conditions
            .iter()
            .find(|one| one.type_ == STALLED && one.status == "True")
        {
            return Ok(Some(Progress::stalled(
                Reason::BackupFailed,
                format!("the backup {name}: {}", stalled.message),
            )));
        }
        // Kubernetes rounds the time of creation down to seconds.
        let created = self.backup.creation_timestamp().map(|time| time.0.as_second());
        let moment = last_time(&status).filter(|time| Some(time.as_second()) > created);
        let moments = &mut self.memory.moments;
        moments.extend(moment.filter(|moment| !moments.contains(moment)));
        // The first one may be older than the request if the writer's clock is ahead.
        if moments.len() < 2 {
            return Ok(Some(Progress::working(
                Reason::Starting,
                format!("waits until the backup {name} has the present moment"),
            )));
        }
        moments.clear();
        self.status.last_restorable_time = status.last_restorable_time;
        self.status.last_restorable_revision = status.last_restorable_revision;
        Ok(Some(self.restorable(Reason::Completed)))
    }
}

enum Health {
    Starting,
    Writing,
    Failing(String),
}

/// Why Kubernetes creates no pod, such as a quota.
fn pod_refusal(deployment: Deployment) -> Option<String> {
    let mut conditions = deployment.status?.conditions?.into_iter();
    conditions
        .find(|one| one.type_ == "ReplicaFailure" && one.status == "True")?
        .message
}
