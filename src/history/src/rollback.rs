//! Detects that this member runs on an older copy of its disk, or in a virtual machine that was reset to a snapshot. It
//! has then forgotten votes and acknowledged entries, and the cluster would skip its batches as repetitions.

use quorate_planted::planted;
use quorate_types::proto::quorate::peer::Witnessed;

use crate::{Boot, Incarnation, Missing, Proof, Relation};

/// The progress that this member finds in its own data.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub incarnation: Incarnation,
    pub previous_boot: Boot,
    pub boot: Boot,
    pub next_sequence: u64,
    pub last_index: u64,
}

/// All of `witnessed` is committed, so one witness is enough.
pub fn compare(own: Progress, witnessed: Option<Witnessed>) -> Relation {
    let Some(witnessed) = witnessed.filter(|witnessed| Incarnation(witnessed.incarnation) == own.incarnation) else {
        return Relation::Unknown(Missing::Witness);
    };
    let boot = Boot(witnessed.boot);
    if boot > own.previous_boot && boot != own.boot && !planted!(ForgottenBootIgnored) {
        Relation::Forked(Proof::ForgottenBoot)
    } else if boot == own.boot && witnessed.sequence >= own.next_sequence && !planted!(ForgottenBatchIgnored) {
        Relation::Forked(Proof::ForgottenBatch)
    } else if witnessed.index > own.last_index && !planted!(ForgottenEntryIgnored) {
        Relation::Forked(Proof::ForgottenEntry {
            acknowledged: witnessed.index,
            last: own.last_index,
        })
    } else {
        Relation::Same
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub const OWN: Progress = Progress {
        incarnation: Incarnation(7),
        previous_boot: Boot(10),
        boot: Boot(20),
        next_sequence: 5,
        last_index: 100,
    };

    pub fn witnessed(incarnation: u64, boot: u64, sequence: u64, index: u64) -> Option<Witnessed> {
        Some(Witnessed {
            incarnation,
            boot,
            sequence,
            index,
        })
    }

    #[test]
    fn a_member_is_rolled_back_if_it_lacks_something_that_it_did() {
        let forgotten_entry = Proof::ForgottenEntry {
            acknowledged: 101,
            last: 100,
        };
        for (witnessed, expected) in [
            (witnessed(7, 3, 900, 0), Relation::Same),
            (witnessed(7, 10, 900, 100), Relation::Same),
            (witnessed(7, 20, 4, 100), Relation::Same),
            (witnessed(7, 15, 1, 0), Relation::Forked(Proof::ForgottenBoot)),
            (witnessed(7, 25, 1, 0), Relation::Forked(Proof::ForgottenBoot)),
            (witnessed(7, 20, 5, 0), Relation::Forked(Proof::ForgottenBatch)),
            (witnessed(7, 10, 1, 101), Relation::Forked(forgotten_entry)),
            (witnessed(8, 25, 1, 101), Relation::Unknown(Missing::Witness)),
        ] {
            assert_eq!(compare(OWN, witnessed), expected, "{witnessed:?}");
        }
    }
}
