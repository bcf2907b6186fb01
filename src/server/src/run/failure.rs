//! Why a start has failed.

use quorate_cluster::bootstrap;
use quorate_datadir::OpenError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    DataDir(#[from] OpenError),
    #[error(transparent)]
    Conversion(anyhow::Error),
    #[error(transparent)]
    Other(#[from] anyhow::Error),
}

impl Failure {
    /// Whether the member could not found or join a cluster.
    pub(super) fn is_of_bootstrap(&self) -> bool {
        matches!(self, Self::Other(error) if error.is::<bootstrap::Error>())
    }
}

impl From<bootstrap::Error> for Failure {
    fn from(error: bootstrap::Error) -> Self {
        match error {
            bootstrap::Error::DataDir(error) => error.into(),
            other => Self::Other(other.into()),
        }
    }
}

impl From<quorate_datadir::Error> for Failure {
    fn from(error: quorate_datadir::Error) -> Self {
        Self::DataDir(error.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::error_chain::with_causes;
    use quorate_store::backend;

    #[test]
    fn each_cause_is_named_once() {
        let error = backend::Error::Corrupt { what: "page 7".into() };
        let error = anyhow::Error::new(quorate_store::Error::Backend(error)).context("open the store");
        assert_eq!(
            with_causes(&Failure::Other(error)),
            "open the store: the storage backend failed: backend is corrupt: page 7"
        );
    }
}
