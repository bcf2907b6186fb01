//! The errors of a proposal.

/// Why a command has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("too many commands wait to be written")]
    TooManyRequests,
    #[error("no disk space left for the log; nothing was proposed")]
    NoSpace,
    /// The command may have been executed, or may still be.
    #[error("the command's outcome is unknown")]
    Unknown,
    #[error("the node is stopping")]
    Stopped,
}
