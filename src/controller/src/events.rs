//! Publishes changes of a cluster's conditions as Kubernetes events.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;

use tokio::time::Instant;

use crate::conditions::{
    AVAILABLE, CA_ROTATING, ClusterCondition, DEGRADED, PROGRESSING, READY, RECONCILING, truncated,
};
use crate::kubernetes::{Error, Namespace};
use crate::objects::names::MANAGER;
use crate::reason::Reason;

/// The longest text of an event.
const NOTE_BYTES_MAX: usize = 1024;

/// How long a condition may be bad in a healthy start or restart.
fn grace_period(condition: &ClusterCondition) -> Duration {
    Duration::from_secs(match (condition.kind, condition.reason) {
        (
            DEGRADED,
            Reason::NoPod
            | Reason::PodStops
            | Reason::PodNotRunning
            | Reason::NoAnswer
            | Reason::Starts
            | Reason::WaitsToJoin
            | Reason::CatchesUp
            | Reason::NotAMember,
        ) => 120,
        (AVAILABLE, Reason::QuorumLost) => 20,
        _ => 0,
    })
}

/// Sends events about one cluster, each once.
pub struct EventRecorder {
    namespace: Namespace,
    /// This replica of the controller.
    identity: String,
    /// The last published state of each type of condition.
    published: BTreeMap<&'static str, (Option<bool>, Reason, String)>,
    bad_since: BTreeMap<&'static str, Instant>,
}

impl EventRecorder {
    pub fn new(namespace: Namespace, identity: &str) -> Self {
        Self {
            namespace,
            identity: identity.to_owned(),
            published: BTreeMap::new(),
            bad_since: BTreeMap::new(),
        }
    }

    /// Publishes the conditions that have changed. Fails if Kubernetes does not accept an event, which must not keep
    /// the controller from its work.
    pub async fn publish(&mut self, conditions: &[ClusterCondition], about: &ObjectReference) -> Result<(), Error> {
        self.bad_since
            .retain(|kind, _| conditions.iter().any(|one| one.kind == *kind && one.is_bad()));
        for condition in conditions.iter().filter(|one| !matches!(one.kind, READY | RECONCILING)) {
            if condition.is_bad()
                && self
                    .bad_since
                    .entry(condition.kind)
                    .or_insert_with(Instant::now)
                    .elapsed()
                    < grace_period(condition)
            {
                continue;
            }
            let now = (condition.is_true, condition.reason, condition.message.clone());
            let has_changed = match self.published.get(condition.kind) {
                // Steps are published one by one. Other messages may name other members each time, while the reason
                // stays.
                Some(before) if matches!(condition.kind, PROGRESSING | CA_ROTATING) => *before != now,
                Some(before) => (before.0, before.1) != (now.0, now.1),
                // After a start, only what is wrong.
                None => condition.is_bad(),
            };
            let is_waiting = condition.kind == PROGRESSING
                && matches!(condition.reason, Reason::Waits | Reason::AsWanted | Reason::NoQuorum);
            // No retry, because a namespace that is being deleted refuses all events.
            self.published.insert(condition.kind, now);
            if has_changed && !is_waiting {
                self.namespace.create(&self.event(condition, about)).await?;
            }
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
            reason: Some(condition.reason.to_string()),
            note: Some(truncated(&condition.message, NOTE_BYTES_MAX)),
            action: Some(condition.kind.to_owned()),
            regarding: Some(about.clone()),
            reporting_controller: Some(MANAGER.to_owned()),
            reporting_instance: Some(self.identity.clone()),
            ..Event::default()
        }
    }
}
