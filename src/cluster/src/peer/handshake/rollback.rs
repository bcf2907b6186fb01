//! Detects that this member runs on an older copy of its disk, or in a virtual machine that was reset to a snapshot. It
//! has then forgotten votes and acknowledged entries, and the cluster would skip its batches as repetitions.

use quorate_types::proto::quorate::peer::Witnessed;

/// The progress that this member finds in its own data.
#[derive(Clone, Copy, Debug)]
pub struct LocalState {
    pub incarnation: u64,
    pub previous_boot: u64,
    pub boot: u64,
    pub next_sequence: u64,
    pub last_index: u64,
}

/// The evidence of a rollback, if there is any. All of `witnessed` is committed, so one witness is enough.
pub fn evidence(own: LocalState, witnessed: Witnessed) -> Option<String> {
    let Witnessed {
        incarnation,
        boot,
        sequence,
        index,
    } = witnessed;
    if incarnation != own.incarnation {
        None
    } else if boot > own.previous_boot && boot != own.boot {
        Some("the cluster has seen a start of this member that its data directory does not know".to_owned())
    } else if boot == own.boot && sequence >= own.next_sequence {
        Some("the cluster has committed a batch of this process that the process does not know".to_owned())
    } else if index > own.last_index {
        Some(format!(
            "this member has acknowledged entry {index}, and its log ends at entry {}",
            own.last_index
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_rolled_back_if_it_lacks_something_that_it_did() {
        let own = LocalState {
            incarnation: 7,
            previous_boot: 10,
            boot: 20,
            next_sequence: 5,
            last_index: 100,
        };
        let is_proven = |incarnation, boot, sequence, index| {
            evidence(
                own,
                Witnessed {
                    incarnation,
                    boot,
                    sequence,
                    index,
                },
            )
            .is_some()
        };
        assert!(!is_proven(7, 3, 900, 0) && !is_proven(7, 10, 900, 100) && !is_proven(7, 20, 4, 100));
        assert!(is_proven(7, 15, 1, 0) && is_proven(7, 25, 1, 0), "a forgotten start");
        assert!(is_proven(7, 20, 5, 0), "a forgotten batch");
        assert!(is_proven(7, 10, 1, 101), "a forgotten entry");
        assert!(!is_proven(8, 25, 1, 101), "another directory did that");
    }
}
