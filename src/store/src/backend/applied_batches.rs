//! The record from which the state machine recognises repeated batches, see [`crate::tables::batch_dedup`].

use bytes::Bytes;

/// The batches of a member that were applied last.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AppliedBatches {
    pub member: u64,
    /// Number of the member's start that proposed them.
    pub boot: u64,
    /// Number of the newest.
    pub sequence: u64,
    /// Bit n: the batch n before the newest was applied. Bit 0 is the newest itself.
    pub recent: u64,
}

impl AppliedBatches {
    pub fn name(member: u64) -> Bytes {
        Bytes::copy_from_slice(&member.to_be_bytes())
    }

    /// Name and content of the record.
    pub fn encode(self) -> (Bytes, Bytes) {
        let mut value = [0; 24];
        value[..8].copy_from_slice(&self.boot.to_le_bytes());
        value[8..16].copy_from_slice(&self.sequence.to_le_bytes());
        value[16..].copy_from_slice(&self.recent.to_le_bytes());
        (Self::name(self.member), Bytes::copy_from_slice(&value))
    }

    /// `None` if the record is corrupt.
    pub fn decode(name: &[u8], value: &[u8]) -> Option<Self> {
        let member = u64::from_be_bytes(name.try_into().ok()?);
        let (&[boot, sequence, recent], []) = value.as_chunks::<8>() else {
            return None;
        };
        Some(Self {
            member,
            boot: u64::from_le_bytes(boot),
            sequence: u64::from_le_bytes(sequence),
            recent: u64::from_le_bytes(recent),
        })
    }
}
