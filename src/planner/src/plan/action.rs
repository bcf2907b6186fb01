//! The actions of a round, and their preconditions.

use quorate_types::{ClusterId, MemberId};

use crate::facts::tasks::{Binding, Dataset};
use crate::facts::{History, Ordinal, Uid};

/// One step. The controller may crash after any of them, and may do one again because it decided from old facts. So the
/// executor passes on the preconditions that are named here, and takes a refusal as a normal response: the next round
/// decides again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Binds all pods that start without data from now on to this cluster: writes its id to the ConfigMap from which
    /// their containers take `ETCD_EXPECT_CLUSTER_ID`. Without it, founders that lose their disks could found a second
    /// cluster after the first one has outgrown them.
    Bind(ClusterId),
    /// Adds the member and the present time to the annotation `quorate.io/repairs` of the StatefulSet, unless it is
    /// there already.
    RecordRepair(MemberId),
    /// Sets `minAvailable` of the disruption budget, and creates the budget if it does not exist.
    SetMinAvailable(u32),
    /// `MemberAdd` with `isLearner` and the peer URL of this pod.
    AddLearner(Ordinal),
    /// `MemberPromote`. Refused while the learner has not caught up.
    Promote(MemberId),
    /// `MemberRemove`. The data of the member stay on its volume.
    Remove(MemberId),
    /// `MoveLeader`, sent to the member `from`.
    MoveLeader {
        from: MemberId,
        to: MemberId,
    },
    /// Deletes the pod, with its uid as precondition and its own grace period.
    DeletePod {
        ordinal: Ordinal,
        uid: Uid,
    },
    /// Deletes the claim of a lost volume, with its uid as precondition.
    DeleteClaim {
        ordinal: Ordinal,
        uid: Uid,
    },
    /// Sets or removes the annotation `quorate.io/leaves` of the claim, with its uid as precondition.
    MarkClaim {
        ordinal: Ordinal,
        uid: Uid,
        leaves: Option<History>,
    },
    /// Deletes the claim of a removed member, on condition that the claim has not changed since it was read.
    DiscardClaim {
        ordinal: Ordinal,
        uid: Uid,
    },
    /// Sets `spec.replicas` of the StatefulSet, on condition that it is still `from`.
    Scale {
        from: u32,
        to: u32,
        /// The desired number of members. The same patch writes it to the annotation `quorate.io/wanted-replicas`, or
        /// removes that annotation if this is `None`.
        note: Option<u32>,
    },
    /// Disarms the alarm CORRUPT of this member, so that it takes a copy of the leader's data.
    Disarm(MemberId),
    Task(TaskAction),
}

/// A step of a restore or recovery.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TaskAction {
    /// Sets the annotation `quorate.io/consent` of a restore. An export of the object keeps it, unlike the status.
    RecordConsent {
        task: Uid,
        data: Dataset,
    },
    /// Creates the Job that stages the data in this pod's volume.
    StartJob {
        task: Uid,
        pod: Ordinal,
    },
    DeleteJob(Uid),
    /// Writes the binding, on condition that it has not changed since it was read.
    Rebind {
        cluster: Option<ClusterId>,
        binding: Box<Binding>,
    },
    /// Deletes the pods, with their uids as preconditions and a short grace period.
    RestartPods(Vec<(Ordinal, Uid)>),
}
