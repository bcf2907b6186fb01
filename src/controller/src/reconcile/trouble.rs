//! Why a round could not be completed, as far as the controller does something else then.

use crate::kubernetes::{self, Kind};
use crate::provide;
use crate::report::{AVAILABLE, CERTIFICATES, STALLED, Said};

#[derive(Debug)]
pub enum Trouble {
    /// Another client was faster, which is normal.
    Changed(kubernetes::Error),
    /// Kubernetes does not answer.
    Away(kubernetes::Error),
    /// The user or an administrator must act.
    Stalled { reason: &'static str, message: String },
}

impl From<kubernetes::Error> for Trouble {
    fn from(error: kubernetes::Error) -> Self {
        match error.kind {
            Kind::Conflict | Kind::Missing => Self::Changed(error),
            Kind::Away => Self::Away(error),
            Kind::Denied => Self::Stalled {
                reason: "Denied",
                message: format!(
                    "Kubernetes does not let the controller do this: {error}. If a right is missing, add it: \
                     `quorate-controller rbac` lists all"
                ),
            },
            Kind::Invalid => Self::Stalled {
                reason: "Refused",
                message: format!("Kubernetes refuses an object: {error}"),
            },
        }
    }
}

impl From<provide::Error> for Trouble {
    fn from(error: provide::Error) -> Self {
        match error {
            provide::Error::Kubernetes(error) => error.into(),
            provide::Error::StaleBinding(_) => Self::Stalled {
                reason: "EarlierClusterIsBeingDeleted",
                message: error.to_string(),
            },
            provide::Error::SetTaken(_) | provide::Error::NameTaken(_) => Self::Stalled {
                reason: "NameTaken",
                message: error.to_string(),
            },
        }
    }
}

impl Trouble {
    /// For the metrics.
    pub fn outcome(&self) -> &'static str {
        match self {
            Self::Changed(_) => "conflict",
            Self::Away(_) => "unavailable",
            Self::Stalled { .. } => "stalled",
        }
    }

    /// What the status says then. It must not go on saying that all is well, because the controller did not come to look.
    pub fn said(&self, before: &[Said]) -> Vec<Said> {
        let (reason, message) = match self {
            Self::Changed(error) | Self::Away(error) => ("Unavailable", error.to_string()),
            Self::Stalled { reason, message } => (*reason, message.clone()),
        };
        let unknown = Said {
            kind: AVAILABLE,
            is_true: None,
            reason,
            message: "the controller could not look after this cluster".to_owned(),
        };
        let certificates = before.iter().find(|said| said.kind == CERTIFICATES).cloned();
        let mut said = vec![unknown, Said::new(STALLED, true, reason, message)];
        said.extend(certificates);
        said
    }
}
