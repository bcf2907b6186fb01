//! Publishes changes of a cluster's conditions as Kubernetes events.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;

use crate::conditions::{ClusterCondition, PROGRESSING, truncated};
use crate::kubernetes::{Error, Namespace};
use crate::objects::names::MANAGER;

/// The longest text of an event.
const NOTE_BYTES_MAX: usize = 1024;

/// Sends events about one cluster, each once.
pub struct EventRecorder {
    namespace: Namespace,
    /// This replica of the controller.
    identity: String,
    /// The last published state of each type of condition.
    published: BTreeMap<&'static str, (Option<bool>, &'static str, String)>,
}

impl EventRecorder {
    pub fn new(namespace: Namespace, identity: &str) -> Self {
        Self {
            namespace,
            identity: identity.to_owned(),
            published: BTreeMap::new(),
        }
    }

    /// Publishes the conditions that have changed. Fails if Kubernetes does not accept an event, which must not keep
    /// the controller from its work.
    pub async fn publish(&mut self, conditions: &[ClusterCondition], about: &ObjectReference) -> Result<(), Error> {
        for condition in conditions {
            let now = (condition.is_true, condition.reason, condition.message.clone());
            let has_changed = match self.published.get(condition.kind) {
                // Steps are published one by one. Other messages may name other members each time, while the reason
                // stays.
                Some(before) if condition.kind == PROGRESSING => *before != now,
                Some(before) => (before.0, before.1) != (now.0, now.1),
                // After a start, only what is wrong.
                None => condition.is_bad(),
            };
            let is_waiting =
                condition.kind == PROGRESSING && matches!(condition.reason, "Waits" | "AsWanted" | "NoQuorum");
            if has_changed && !is_waiting {
                self.namespace.create(&self.event(condition, about)).await?;
            }
            self.published.insert(condition.kind, now);
        }
        Ok(())
    }

    fn event(&self, condition: &ClusterCondition, about: &ObjectReference) -> Event {
        let now = Timestamp::now();
        let name = about.name.as_deref().unwrap_or_default();
        let kind = if condition.is_bad() { "Warning" } else { "Normal" };
        Event {
            metadata: ObjectMeta {
                name: Some(format!("{name}.{:x}", now.as_nanosecond())),
                ..ObjectMeta::default()
            },
            event_time: Some(MicroTime(now)),
            type_: Some(kind.to_owned()),
            reason: Some(condition.reason.to_owned()),
            note: Some(truncated(&condition.message, NOTE_BYTES_MAX)),
            action: Some(condition.kind.to_owned()),
            regarding: Some(about.clone()),
            reporting_controller: Some(MANAGER.to_owned()),
            reporting_instance: Some(self.identity.clone()),
            ..Event::default()
        }
    }
}
