//! The conditions of a cluster, from which its status, its events and its metrics follow.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use crate::plan;

/// One condition, without the times that the status adds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterCondition {
    /// The type of the condition.
    pub kind: &'static str,
    /// `None`: the controller can't tell.
    pub is_true: Option<bool>,
    pub reason: &'static str,
    pub message: String,
}

impl From<plan::Condition> for ClusterCondition {
    fn from(condition: plan::Condition) -> Self {
        let plan::Condition {
            kind,
            is_true,
            reason,
            message,
        } = condition;
        Self {
            kind: kind.name(),
            is_true: Some(is_true),
            reason,
            message,
        }
    }
}

/// The controller can't go on until the user or an administrator acts.
pub const STALLED: &str = "Stalled";
/// All certificates of the members can be used.
pub const CERTIFICATES: &str = "CertificatesValid";
pub const AVAILABLE: &str = "Available";
const DEGRADED: &str = "Degraded";
pub const PROGRESSING: &str = "Progressing";

impl ClusterCondition {
    pub fn new(kind: &'static str, is_true: bool, reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            kind,
            is_true: Some(is_true),
            reason,
            message: message.into(),
        }
    }

    /// Whether a person should look at it.
    pub fn is_bad(&self) -> bool {
        let is_meant = matches!(self.reason, "Hibernates" | "Founds");
        let should_be = matches!(self.kind, AVAILABLE | CERTIFICATES);
        self.kind != PROGRESSING && !is_meant && self.is_true != Some(should_be)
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
            reason: self.reason.to_owned(),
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

/// The most important condition: what is wrong, or else what the controller does.
pub fn headline(conditions: &[ClusterCondition]) -> Option<&ClusterCondition> {
    let of = |kind: &str| conditions.iter().find(|condition| condition.kind == kind);
    let bad = |kind: &str| of(kind).filter(|condition| condition.is_bad());
    [STALLED, AVAILABLE, DEGRADED, CERTIFICATES]
        .into_iter()
        .find_map(bad)
        .or_else(|| of(AVAILABLE).filter(|condition| condition.is_true != Some(true)))
        .or_else(|| of(PROGRESSING))
}

pub(crate) fn truncated(text: &str, bytes_max: usize) -> String {
    match text.len() > bytes_max {
        false => text.to_owned(),
        true => {
            let end = text.floor_char_boundary(bytes_max - '…'.len_utf8());
            format!("{}…", &text[..end])
        }
    }
}
