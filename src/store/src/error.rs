//! Errors of the store.

use quorate_types::refusal::Limit;
use quorate_types::{ClusterId, Code, Error as ApiError, Status};

use crate::backend;

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A refusal that the client gets as its response. Nothing was changed, and the store is healthy.
    #[error(transparent)]
    Refused(#[from] ApiError),
    /// The disk failed or its data is corrupt. During apply this is final: a member that can't apply entries must stop.
    #[error("the storage backend failed: {0}")]
    Backend(#[from] backend::Error),
    #[error("stored {what} of {name} can't be read: corrupt, or written by a newer version")]
    Corrupt { what: &'static str, name: String },
    /// The result of a range, or of a whole transaction, would need more memory than allowed.
    #[error("the result would need more than {budget} bytes of memory; request fewer keys, or no sort order")]
    Memory { budget: usize },
    /// Entries must be applied once each and in order.
    #[error("entry {index} does not follow the applied entry {applied}")]
    OutOfOrder { index: u64, applied: u64 },
    /// A snapshot can replace only an older state.
    #[error("the snapshot ends at entry {image}, and entry {applied} is already applied")]
    NotNewer { image: u64, applied: u64 },
    /// A later entry can't have a lower revision.
    #[error("the snapshot has revision {image}, this member has {own} at an earlier entry; it came from a wrong peer")]
    Backwards { image: i64, own: i64 },
    #[error("the snapshot is of cluster {image}, this member belongs to {own}; it came from a wrong peer")]
    OtherCluster { image: ClusterId, own: ClusterId },
    #[error("the snapshot was received for another store")]
    OtherStore,
    /// Only one snapshot can be received at a time.
    #[error("another snapshot is being received; finish or drop that one first")]
    Receiving,
    /// A snapshot is being received, or was waiting to be: see [`crate::Store::defragment`].
    #[error("nothing was defragmented, because a snapshot from another member is replacing the file")]
    SnapshotInProgress,
    #[error("defragmentation failed, and the current file stays in use: {0}")]
    NotDefragmented(backend::Error),
    /// Only one new file can be written at a time.
    #[error("the file is being defragmented; try again after that")]
    Defragmenting,
    /// An earlier apply failed half-way.
    #[error("the store applies no more entries, because an earlier one failed")]
    Poisoned,
}

impl Error {
    /// True if a single stored item is corrupt, and everything else can still be read.
    pub fn is_corruption(&self) -> bool {
        matches!(
            self,
            Error::Backend(backend::Error::Corrupt { .. }) | Error::Corrupt { .. }
        )
    }

    /// The gRPC status that a client gets.
    pub fn status(&self) -> Status {
        match self {
            Error::Refused(refusal) => (*refusal).into(),
            Error::Memory { .. } => {
                Status::new(Code::ResourceExhausted, self.to_string()).because_of(Limit::ResponseSize)
            }
            Error::Backend(backend::Error::Corrupt { .. })
            | Error::NotDefragmented(backend::Error::Corrupt { .. })
            | Error::Corrupt { .. } => Status::new(Code::DataLoss, self.to_string()),
            Error::NotDefragmented(backend::Error::NoSpaceForCopy) => {
                Status::new(Code::ResourceExhausted, self.to_string()).because_of(Limit::DiskFull)
            }
            Error::SnapshotInProgress | Error::Defragmenting => Status::new(Code::Unavailable, self.to_string()),
            Error::Backend(_)
            | Error::NotDefragmented(_)
            | Error::OutOfOrder { .. }
            | Error::NotNewer { .. }
            | Error::Backwards { .. }
            | Error::OtherCluster { .. }
            | Error::OtherStore
            | Error::Receiving
            | Error::Poisoned => Status::new(Code::Unknown, self.to_string()),
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        error.status()
    }
}
