//! The state of a backup, restore, recovery or user, as Helm, Flux and `kubectl wait` read it.

use crate::reason::Reason;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    pub state: State,
    pub reason: Reason,
    pub message: String,
}

/// The one condition that is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Ready,
    Reconciling,
    /// The user has to act.
    Stalled,
}

impl Progress {
    fn new(state: State, reason: Reason, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { state, reason, message }
    }

    pub fn ready(reason: Reason, message: impl Into<String>) -> Self {
        Self::new(State::Ready, reason, message)
    }

    pub fn working(reason: Reason, message: impl Into<String>) -> Self {
        Self::new(State::Reconciling, reason, message)
    }

    pub fn stalled(reason: Reason, message: impl Into<String>) -> Self {
        Self::new(State::Stalled, reason, message)
    }

    pub fn no_cluster(cluster: &str) -> Self {
        let text = format!(
            "this namespace has no cluster {cluster} yet: create it, or name a QuorateCluster or a StatefulSet of the chart"
        );
        Self::working(Reason::NoCluster, text)
    }

    pub fn is_ready(&self) -> bool {
        self.state == State::Ready
    }

    pub fn is_stalled(&self) -> bool {
        self.state == State::Stalled
    }
}
