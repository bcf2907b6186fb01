//! The conditions of a task, as Helm, Flux and `kubectl wait` expect them.

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use serde::Serialize;
use serde_json::json;
use tracing::info;

use crate::conditions::{self, ClusterCondition, READY, RECONCILING, STALLED};
use crate::kubernetes::{Error, ErrorKind, Namespace, Object};

#[derive(Clone, Debug)]
pub struct Progress {
    /// The one condition that is true.
    kind: &'static str,
    reason: &'static str,
    message: String,
    pub more: Option<ClusterCondition>,
}

impl Progress {
    fn new(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            kind,
            reason,
            message: message.into(),
            more: None,
        }
    }

    pub fn ready(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new(READY, reason, message)
    }

    pub fn working(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new(RECONCILING, reason, message)
    }

    /// The user has to act.
    pub fn stalled(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new(STALLED, reason, message)
    }

    /// Turns the errors that a retry does not mend into a condition.
    pub fn or_refusal(result: Result<Self, Error>) -> Result<Self, Error> {
        match result {
            Err(error) if error.kind == ErrorKind::Forbidden => Ok(Self::stalled("Denied", error.to_string())),
            Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::NoSuchKind) => {
                Ok(Self::stalled("Refused", error.to_string()))
            }
            result => result,
        }
    }

    pub fn is_ready(&self) -> bool {
        self.kind == READY
    }

    pub fn is_stalled(&self) -> bool {
        self.kind == STALLED
    }

    /// Writes `status` with these conditions, unless the object has it already.
    pub async fn write<K: Object>(
        self,
        namespace: &Namespace,
        object: &K,
        status: &impl Serialize,
    ) -> Result<(), Error> {
        let condition = |kind| ClusterCondition::new(kind, kind == self.kind, self.reason, &self.message);
        let conditions: Vec<_> = [READY, RECONCILING, STALLED]
            .map(condition)
            .into_iter()
            .chain(self.more.clone())
            .collect();
        let old = json!(object)["status"].take();
        let mut new = json!(status);
        let before: Vec<_> = serde_json::from_value(old["conditions"].clone()).unwrap_or_default();
        let generation = object.meta().generation;
        new["conditions"] = json!(conditions::for_status(
            &conditions,
            &before,
            generation,
            Timestamp::now()
        ));
        new["observedGeneration"] = generation.unwrap_or_default().into();
        if new == old {
            return Ok(());
        }
        let kind = K::kind(&());
        let name = object.name_any();
        let whole = json!({
            "apiVersion": K::api_version(&()),
            "kind": kind,
            "metadata": { "name": name, "uid": object.uid() },
            "status": new,
        });
        namespace.apply_status::<K>(&name, &whole).await?;
        if let Some(phase) = new["phase"].as_str().filter(|phase| old["phase"] != *phase) {
            info!(namespace = %namespace.name, %kind, %name, action = phase, "changed a cluster");
        }
        Ok(())
    }
}
