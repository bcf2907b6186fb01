//! Queries of a cluster's [`Ancestry`].

use crate::proto::quorate::Ancestry;

impl Ancestry {
    /// The epoch of an applied log entry; `None` if the list does not reach back to it.
    pub fn epoch_at(&self, index: u64) -> Option<u64> {
        let epoch = self.epochs.iter().rfind(|epoch| epoch.first_index <= index)?;
        Some(epoch.id)
    }
}
