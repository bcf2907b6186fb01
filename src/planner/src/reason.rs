//! The reasons of all conditions. Users' scripts match on their names, and the manual explains each.

use std::fmt;

macro_rules! reasons {
    ($($name:ident),* $(,)?) => {
        /// The `reason` of a condition: one word for programs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Reason {
            $($name),*
        }

        impl Reason {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name)),*
                }
            }
        }
    };
}

reasons! {
    AccessDenied, AddsMember, AddsPods, AllServe, AnotherCluster, AsWanted, AuthDisabled, AwaitsConfirmation,
    AwaitsRestore, BackupFailed, Binds, CatchesUp, CertificateFault, CertificateMissing, ClaimDeleted,
    ClusterHasData, Completed, ConsentExpired, ConsentUsed, Created, Damaged, DeletesVolume, Denied,
    EarlierClusterIsBeingDeleted, EvenNumber, Forcing, Founds, Hibernates, Interrupted, Joining, KindMissing,
    MarksVolume, MembersWarn, MovesLeader, NameTaken, NoAnswer, NoCluster, NoKnownRisk, NoPod, NoQuorum, NoSpace,
    NoSurvivor, NodeNotReady, NotAMember, NotBackedUp, NotNeeded, NotOwnCA, NotRead, NotYet, OtherHistory, Overdue,
    Paused, PodNotRunning, PodStops, Promotes, QuorumLost, QuorumOnOneNode, QuorumServes, Recovered, RecoveryFailed,
    Refused, RegainsQuorum, ReleaseTooOld, RemovesMember, RemovesPods, Repairs, ReplacesPod, ReplacesVolume,
    RestoreFailed, Restored, Retrying, Rotated, RotatesCA, Running, RunsTask, Scheduled, SeparateLog, SetsBudget,
    SidecarKeepsRunning, SplitBrain, Staging, Starting, Starts, Switching, TooManyReplicas, TrialFailed,
    Unavailable, UnknownMembers, UserTaken, Valid, VolumeLost, VolumesKeepTheirSize, Waits, WaitsForCluster,
    WaitsForPod, WaitsForTask, WaitsToJoin, Works,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::Reason;

    #[test]
    fn the_manual_explains_each_reason() {
        let read = |page| std::fs::read_to_string(format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let manual = read("runbook.md") + &read("kubernetes/controller.md");
        let is_missing = |reason: &&Reason| !manual.contains(&format!("`{reason}`"));
        let missing = Vec::from_iter(Reason::ALL.iter().filter(is_missing));
        assert!(missing.is_empty(), "{missing:?}");
    }
}
