//! Creates and deletes the Job, CronJob or Deployment of a backup or restore.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::kubernetes::{Error, ErrorKind, Namespace, Object, or_default};
use crate::objects::jobs::{JobPod, OWNER_LABEL, WORKLOAD_LABEL};
use crate::objects::names;
use crate::observe::jobs;
use crate::ownership::{self, NameConflict};
use crate::progress::Progress;
use crate::reason::Reason;

const HASH: &str = "quorate.io/hash";

pub struct Workload<'a> {
    namespace: &'a Namespace,
    pub name: String,
    pub owner_uid: String,
    owner: Value,
    /// An object that exists stays as it is.
    pub is_frozen: bool,
}

impl<'a> Workload<'a> {
    pub fn new<K: Object>(namespace: &'a Namespace, owner: &K, suffix: &str) -> Self {
        Self {
            namespace,
            name: format!("{}-{suffix}", owner.name_any()),
            owner_uid: owner.uid().unwrap_or_default(),
            owner: json!(owner.controller_owner_ref(&())),
            is_frozen: false,
        }
    }

    pub async fn pod(&self, set: &StatefulSet) -> Result<JobPod, Error> {
        let constraints = jobs::constraints(self.namespace).await?;
        Ok(JobPod::new(set, &self.name, &self.owner_uid, &constraints))
    }

    fn owns(&self, object: &impl Object) -> bool {
        object
            .owner_references()
            .iter()
            .any(|owner| owner.uid == self.owner_uid)
    }

    /// Creates the object, or brings it up to date. A Job stays as it was created. `Err`: its name is taken.
    pub async fn ensure<K: Object>(&self, cluster: &str, mut spec: Value) -> Result<Result<K, Progress>, Error> {
        if let Some(job) = spec.get_mut("jobTemplate") {
            job["metadata"]["annotations"][HASH] = hash(&job["spec"]).into();
        }
        let hash = hash(&spec);
        match self.namespace.get::<K>(&self.name).await? {
            Some(found) if found.meta().deletion_timestamp.is_some() => {
                return Ok(Err(Progress::working(
                    Reason::Starting,
                    format!("waits until {} is deleted", self.name),
                )));
            }
            // Its pods have the uid of the earlier owner, and a Job can't change.
            Some(found) if is_orphan(&found, cluster) && K::kind(&()) == "Job" => {
                let uid = found.uid().unwrap_or_default();
                self.namespace.delete::<K>(&self.name, &uid, None).await?;
            }
            Some(found) if is_orphan(&found, cluster) => {}
            Some(found) if !self.owns(&found) => {
                return Ok(Err(Progress::stalled(
                    Reason::NameTaken,
                    NameConflict::by(&found).to_string(),
                )));
            }
            Some(found) if self.is_frozen || K::kind(&()) == "Job" || found.annotations().get(HASH) == Some(&hash) => {
                return Ok(Ok(found));
            }
            _ => {}
        }
        // A platform that demands labels of pods demands them of their owners too.
        let pod = spec.pointer("/jobTemplate/spec").unwrap_or(&spec);
        let mut of_pod: BTreeMap<String, String> =
            serde_json::from_value(pod["template"]["metadata"]["labels"].clone()).unwrap_or_default();
        of_pod.retain(|key, _| key != WORKLOAD_LABEL && key != OWNER_LABEL);
        let labels = names::with_labels(&of_pod, labels(cluster));
        let metadata = json!({
            "name": self.name, "labels": labels, "annotations": { HASH: hash }, "ownerReferences": [self.owner],
        });
        let object: K =
            serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).map_err(|error| Error {
                kind: ErrorKind::Invalid,
                call: format!("build {}", self.name),
                message: error.to_string(),
            })?;
        self.namespace.apply(&object).await.map(Ok)
    }

    pub async fn delete<K: Object>(&self) -> Result<(), Error> {
        match self
            .namespace
            .get::<K>(&self.name)
            .await?
            .filter(|found| self.owns(found))
        {
            Some(found) => {
                self.namespace
                    .delete::<K>(&self.name, &found.uid().unwrap_or_default(), None)
                    .await
            }
            None => Ok(()),
        }
    }
}

fn labels(cluster: &str) -> BTreeMap<String, String> {
    let mut labels = names::labels(cluster);
    labels.insert(names::NAME_LABEL.to_owned(), names::JOB_APP.to_owned());
    labels
}

/// The restore of a namespace leaves the controller's objects without their owners.
fn is_orphan(object: &impl Object, cluster: &str) -> bool {
    object.owner_references().is_empty() && ownership::has_labels(object, &labels(cluster))
}

fn hash(spec: &Value) -> String {
    let mut hasher = DefaultHasher::new();
    spec.to_string().hash(&mut hasher);
    format!("{:x}", hasher.finish())
}

/// Whether a Job was created from this specification of a Job or CronJob.
pub fn is_current(job: &Job, spec: &Value) -> bool {
    job.annotations().get(HASH) == Some(&hash(spec.pointer("/jobTemplate/spec").unwrap_or(spec)))
}

/// Also deletes its pods.
pub async fn delete_job(namespace: &Namespace, job: &Job) -> Result<(), Error> {
    or_default(
        namespace
            .delete::<Job>(&job.name_any(), &job.uid().unwrap_or_default(), None)
            .await,
    )
}
