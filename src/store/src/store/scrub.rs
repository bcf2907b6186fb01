//! Finds corruption in the file, and tells what it has cost.

use std::ops::ControlFlow;

use super::Store;
use crate::backend::{Damage, PageScrub, ValueScrub};
use crate::error::Error;

impl Store {
    /// The corruption that a read or a scrub has found in the current file.
    pub fn damage(&self) -> Option<Damage> {
        self.root.current.load().backend.damage()
    }

    /// Whether this store holds the place of a corrupt one, until a snapshot replaces it. It lacks the effects of the
    /// entries that it claims, so it must neither apply later ones nor be read or copied.
    pub fn is_stand_in(&self) -> bool {
        self.root.options.load().is_stand_in && self.installed().is_none()
    }

    /// Whether some of the data are missing or corrupt.
    pub fn needs_copy(&self) -> bool {
        self.is_stand_in() || self.damage().is_some()
    }

    /// Tells whether a copy can still bring the corrupt values back. Watchers wait for it. If none can come, they take these
    /// values as compacted, so that their clients read again.
    pub fn set_damage_final(&self, is_final: bool) {
        self.root.current.load().backend.set_damage_final(is_final);
    }

    pub(super) fn is_lost_for_good(&self, error: &Error) -> bool {
        error.is_corruption() && self.root.current.load().backend.is_damage_final()
    }

    /// For the caller whose scrubs have shown that the corrupt bytes are no longer in use.
    pub fn forget_damage(&self) {
        self.root.current.load().backend.forget_damage();
    }

    /// Checks about a MiB, and breaks at the end of the file. Blocks.
    pub fn scrub_pages(&self, scrub: &mut PageScrub) -> Result<ControlFlow<()>, Error> {
        Ok(scrub.step(&self.image()?.image)?)
    }

    /// Checks about a MiB, and breaks after the last value. Blocks.
    pub fn scrub_values(&self, scrub: &mut ValueScrub) -> Result<ControlFlow<()>, Error> {
        Ok(scrub.step(&self.image()?.image)?)
    }

    /// Names the values that a scrub could not read, for an operator. `None` if there are none.
    pub fn describe_loss(&self, scrub: &ValueScrub) -> Option<String> {
        let shared = self.shared();
        let mvcc = shared.mvcc.read();
        let named = scrub.lost.iter().map(|lost| {
            let is_current = mvcc
                .index
                .newest(&lost.key)
                .is_some_and(|newest| newest.row() == lost.id);
            let age = if is_current { "the current" } else { "an old" };
            format!(
                "{age} value of \"{}\" (revision {})",
                lost.key.escape_ascii(),
                lost.id.main
            )
        });
        let more = scrub.lost_count - scrub.lost.len();
        let all = Vec::from_iter(named.chain((more > 0).then(|| format!("{more} more values"))));
        (!all.is_empty()).then(|| all.join(", "))
    }
}
