//! How commands fail, and their exit codes.

use quorate_client::{Status, StatusExt};
use quorate_types::Error;

/// The exit codes of etcdctl.
pub const FAILED: u8 = 1;
pub const BAD_CONNECTION: u8 = 2;
pub const BAD_INPUT: u8 = 3;
pub const BAD_FEATURE: u8 = 4;
pub const INTERRUPTED: u8 = 5;
pub const BAD_ARGS: u8 = 128;
/// What a shell reports for a process that SIGPIPE has ended.
const BROKEN_PIPE: u8 = 141;

/// The exit code of quoratectl's own commands for a [`UsageError`].
pub const WRONG_COMMAND_LINE: u8 = 2;

/// The command line was wrong, which only showed when the command ran.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

/// The exit code and message of a failed command.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    pub code: u8,
    /// Empty if the command has printed everything.
    pub text: String,
}

impl Failure {
    pub fn new(code: u8, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { code, text }
    }

    pub fn args(text: impl Into<String>) -> Self {
        Self::new(BAD_ARGS, text)
    }

    /// The command has already printed why.
    pub fn already_printed(code: u8) -> Self {
        Self::new(code, "")
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        // etcdctl logs in while it connects.
        let code = if status.is(Error::AuthFailed) {
            BAD_CONNECTION
        } else {
            FAILED
        };
        match status.message() {
            // Scripts look for the words of etcdctl. The reason follows them.
            text if status.is_unreachable() => Self::new(code, format!("context deadline exceeded: {text}")),
            text => Self::new(code, text),
        }
    }
}

/// The output has been closed.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            // A reader such as `head` has all that it wants.
            std::io::ErrorKind::BrokenPipe => Self::already_printed(BROKEN_PIPE),
            _ => Self::new(FAILED, error.to_string()),
        }
    }
}

pub type CommandResult = Result<(), Failure>;
