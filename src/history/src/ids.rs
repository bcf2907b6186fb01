//! Newtypes for the numbers that identify parts of a history. [`quorate_types::Lineage`] is another one.

/// The random number of a data directory. A copy of the directory has the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation(pub u64);

/// One start of a member's process. A later start has a higher number, which no other copy of the directory chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Boot(pub u64);

/// A hash of the current boots of all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochId(pub u64);

impl EpochId {
    /// Messages and backups have 0 for an unknown epoch.
    pub fn if_known(id: u64) -> Option<Self> {
        (id != 0).then_some(Self(id))
    }
}
