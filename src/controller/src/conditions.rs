//! The conditions of a cluster, from which its status, its events and its metrics follow.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use crate::plan;
use crate::reason::Reason;

/// One condition, without the times that the status adds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterCondition {
    /// The type of the condition.
    pub kind: &'static str,
    /// `None`: the controller can't tell.
    pub is_true: Option<bool>,
    pub reason: Reason,
    pub message: String,
}

impl From<plan::Condition> for ClusterCondition {
    fn from(condition: plan::Condition) -> Self {
        let kind = condition.kind.name();
        Self::new(kind, condition.is_true, condition.reason, condition.message)
    }
}

/// The controller can't go on until the user or an administrator acts.
pub const STALLED: &str = "Stalled";
/// All certificates of the members can be used.
pub const CERTIFICATES: &str = "CertificatesValid";
pub const AVAILABLE: &str = "Available";
pub const DEGRADED: &str = "Degraded";
pub const PROGRESSING: &str = "Progressing";
pub const AT_RISK: &str = "AtRisk";
pub const CA_ROTATING: &str = "CARotating";
/// A member foresees an outage. The cluster stays ready, because it still serves.
pub const OUTAGE_AHEAD: &str = "OutageAhead";
/// With [`STALLED`], these two sum up the others for Helm, Flux and all else that uses kstatus.
pub const READY: &str = "Ready";
pub const RECONCILING: &str = "Reconciling";

/// All types that a cluster may have.
pub const KINDS: [&str; 10] = [
    READY,
    RECONCILING,
    STALLED,
    AVAILABLE,
    PROGRESSING,
    DEGRADED,
    CERTIFICATES,
    CA_ROTATING,
    OUTAGE_AHEAD,
    AT_RISK,
];

impl ClusterCondition {
    pub fn new(kind: &'static str, is_true: bool, reason: Reason, message: impl Into<String>) -> Self {
        Self {
            kind,
            is_true: Some(is_true),
            reason,
            message: message.into(),
        }
    }

    /// Whether a person should look at it.
    pub fn is_bad(&self) -> bool {
        if self.kind == CA_ROTATING {
            return self.reason == Reason::NotOwnCA;
        }
        let is_meant = matches!(
            self.reason,
            Reason::Hibernates | Reason::Founds | Reason::AwaitsRestore | Reason::RunsTask
        );
        let should_be = matches!(self.kind, AVAILABLE | CERTIFICATES);
        !matches!(self.kind, PROGRESSING | READY | RECONCILING) && !is_meant && self.is_true != Some(should_be)
    }

    fn status(&self) -> &'static str {
        match self.is_true {
            Some(true) => "True",
            Some(false) => "False",
            None => "Unknown",
        }
    }

    fn to_kubernetes(&self, before: Option<&Condition>, generation: Option<i64>, now: Timestamp) -> Condition {
        let since = before.filter(|before| before.status == self.status());
        Condition {
            type_: self.kind.to_owned(),
            status: self.status().to_owned(),
            reason: self.reason.to_string(),
            message: truncated(&self.message, 32_768),
            last_transition_time: since.map_or(Time(now), |since| since.last_transition_time.clone()),
            observed_generation: generation,
        }
    }
}

/// The conditions as the status has them. Those that did not change keep their time.
pub fn for_status(
    conditions: &[ClusterCondition],
    before: &[Condition],
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let old = |condition: &ClusterCondition| before.iter().find(|before| before.type_ == condition.kind);
    conditions
        .iter()
        .map(|condition| condition.to_kubernetes(old(condition), generation, now))
        .collect()
}

/// Adds [`READY`] and [`RECONCILING`].
pub fn with_summary(mut conditions: Vec<ClusterCondition>) -> Vec<ClusterCondition> {
    let Some(first) = headline(&conditions).cloned() else {
        return conditions;
    };
    let is = |kind: &str| {
        conditions
            .iter()
            .any(|one| one.kind == kind && one.is_true == Some(true))
    };
    let is_up = is(AVAILABLE) || first.reason == Reason::Hibernates;
    let is_ready = is_up && !is(STALLED) && !is(PROGRESSING) && !is(DEGRADED);
    let summary = [(READY, is_ready), (RECONCILING, !is_ready && !is(STALLED))];
    conditions
        .extend(summary.map(|(kind, is_true)| ClusterCondition::new(kind, is_true, first.reason, &first.message)));
    conditions
}

/// The most important condition: what is wrong, or else what the controller does.
pub fn headline(conditions: &[ClusterCondition]) -> Option<&ClusterCondition> {
    let of = |kind: &str| conditions.iter().find(|condition| condition.kind == kind);
    let bad = |kind: &str| of(kind).filter(|condition| condition.is_bad());
    let awaits_restore = of(AVAILABLE).filter(|condition| condition.reason == Reason::AwaitsRestore);
    bad(STALLED)
        .or(awaits_restore)
        .or_else(|| [AVAILABLE, DEGRADED, CERTIFICATES].into_iter().find_map(bad))
        .or_else(|| of(AVAILABLE).filter(|condition| condition.is_true != Some(true)))
        .or_else(|| of(CA_ROTATING).filter(|condition| condition.is_true == Some(true)))
        .or_else(|| of(PROGRESSING))
}

pub(crate) fn truncated(text: &str, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        let end = text.floor_char_boundary(bytes_max - '…'.len_utf8());
        format!("{}…", &text[..end])
    } else {
        text.to_owned()
    }
}
