//! The errors of a round, classified by how the controller reacts.

use crate::apply;
use crate::conditions::{self, AVAILABLE, CERTIFICATES, ClusterCondition, PROGRESSING, STALLED};
use crate::kubernetes::{self, ErrorKind};
use crate::reason::Reason;

#[derive(Debug)]
pub enum RoundError {
    /// Another client was faster, which is normal.
    Conflict(kubernetes::Error),
    /// Kubernetes does not respond.
    Unavailable(kubernetes::Error),
    /// Another controller has yet to do its part for a new cluster.
    Waiting(String),
    /// The user or an administrator must act.
    Stalled { reason: Reason, message: String },
}

impl From<kubernetes::Error> for RoundError {
    fn from(error: kubernetes::Error) -> Self {
        match error.kind {
            ErrorKind::Conflict | ErrorKind::NotFound => Self::Conflict(error),
            ErrorKind::Unavailable => Self::Unavailable(error),
            ErrorKind::Forbidden => Self::Stalled {
                reason: Reason::Denied,
                message: format!(
                    "Kubernetes does not let the controller do this: {error}. If a right is missing, add it: \
                     `quorate-controller rbac` lists all"
                ),
            },
            ErrorKind::NoSuchKind => Self::Stalled {
                reason: Reason::KindMissing,
                message: format!("{error}: install cert-manager or the Prometheus operator, or take back the setting"),
            },
            ErrorKind::Invalid => Self::Stalled {
                reason: Reason::Refused,
                message: format!("Kubernetes refuses an object: {error}"),
            },
        }
    }
}

impl From<apply::Error> for RoundError {
    fn from(error: apply::Error) -> Self {
        match error {
            apply::Error::Kubernetes(error) => error.into(),
            apply::Error::StaleBinding(_) => Self::Stalled {
                reason: Reason::EarlierClusterIsBeingDeleted,
                message: error.to_string(),
            },
            apply::Error::PodTemplate(_) => Self::Stalled {
                reason: Reason::Refused,
                message: error.to_string(),
            },
            apply::Error::SetTaken(_) | apply::Error::NameTaken(_) => Self::Stalled {
                reason: Reason::NameTaken,
                message: error.to_string(),
            },
        }
    }
}

impl RoundError {
    /// For the metrics.
    pub fn outcome(&self) -> &'static str {
        match self {
            Self::Conflict(_) => "conflict",
            Self::Unavailable(_) => "unavailable",
            Self::Waiting(_) => "done",
            Self::Stalled { .. } => "stalled",
        }
    }

    /// The conditions after this error. Availability is unknown, because the controller could not observe the cluster.
    pub fn conditions(&self, before: &[ClusterCondition]) -> Vec<ClusterCondition> {
        let (reason, message) = match self {
            Self::Conflict(error) | Self::Unavailable(error) => (Reason::Unavailable, error.to_string()),
            Self::Waiting(message) => {
                return conditions::with_summary(vec![
                    ClusterCondition::new(AVAILABLE, false, Reason::Founds, message),
                    ClusterCondition::new(PROGRESSING, true, Reason::Waits, message),
                ]);
            }
            Self::Stalled { reason, message } => (*reason, message.clone()),
        };
        let unknown = ClusterCondition {
            kind: AVAILABLE,
            is_true: None,
            reason,
            message: "the controller could not look after this cluster".to_owned(),
        };
        let certificates = before.iter().find(|condition| condition.kind == CERTIFICATES).cloned();
        let mut conditions = vec![unknown, ClusterCondition::new(STALLED, true, reason, message)];
        conditions.extend(certificates);
        conditions::with_summary(conditions)
    }
}
