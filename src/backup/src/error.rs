//! Why an operation on a backup has failed. No other error converts to this one by itself, so each place has to say
//! whether the backup is at fault.

use std::fmt::Display;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A request to the store or the cluster has failed. The backup may be intact.
    #[error("{0}")]
    Unavailable(String),
    /// The store has responded, and an object is missing, truncated or changed.
    #[error("{0}")]
    Corrupt(String),
    /// An object is in an archive tier. A retry does not help, but it may be intact.
    #[error("{0}")]
    Offline(String),
    /// The given keys do not decrypt an object.
    #[error("{0}")]
    WrongKey(String),
    /// This machine has failed, for example because its disk is full.
    #[error("{0}")]
    Local(String),
    /// The request does not fit the backup, so a retry would fail too.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    pub(crate) fn unavailable(cause: impl Display) -> Self {
        Self::Unavailable(cause.to_string())
    }

    pub(crate) fn corrupt(cause: impl Display) -> Self {
        Self::Corrupt(cause.to_string())
    }

    pub(crate) fn missing(name: &str) -> Self {
        Self::Corrupt(format!("{name} is missing"))
    }

    pub fn local(cause: impl Display) -> Self {
        Self::Local(format!("{cause:#}"))
    }

    pub(crate) fn temporary_file(cause: impl Display) -> Self {
        Self::local(cause).context(quorate_stream::temporary_space())
    }

    pub(crate) fn refused(reason: impl Display) -> Self {
        Self::Refused(reason.to_string())
    }

    pub(crate) fn other_writer(location: impl Display) -> Self {
        Self::Refused(format!("another `backup run` is writing to {location}"))
    }

    /// Puts an object's name or an action before the message.
    pub fn context(mut self, context: impl Display) -> Self {
        self.message().insert_str(0, &format!("{context}: "));
        self
    }

    pub(crate) fn followed_by(mut self, sentence: impl Display) -> Self {
        self.message().push_str(&format!(". {sentence}"));
        self
    }

    fn message(&mut self) -> &mut String {
        let (Self::Unavailable(text)
        | Self::Corrupt(text)
        | Self::Offline(text)
        | Self::WrongKey(text)
        | Self::Local(text)
        | Self::Refused(text)) = self;
        text
    }
}
