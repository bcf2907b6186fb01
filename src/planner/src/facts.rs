//! The facts of one round, from which [`crate::plan`] decides. They are plain values: no I/O, no clock.
//!
//! ```text
//!   StatefulSet, QuorateCluster ─┐
//!   pods, claims, volumes, nodes ├─► World ─► plan::decide ─► at most one Action
//!   GET /quorate/member          │
//!   MemberList, linearizable     ┘
//! ```
//!
//! A fact that the controller could not read is left at the value that proves nothing: [`MemberState::Unresponsive`],
//! [`Membership::Unknown`], no claim that is lost. The facts may be old, and each action must be safe all the same.

mod naming;
pub mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use quorate_types::{ClusterId, MemberId};

pub use self::naming::{ListedMember, Naming};
use self::tasks::{Contents, Tasks};

/// The most pods that the controller manages in one cluster. It is far more than raft can use, and limits the memory
/// that one object can cost.
pub const REPLICAS_MAX: u32 = 64;

/// The number at the end of a pod's name: `kv-3` has ordinal 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ordinal(pub u32);

impl fmt::Display for Ordinal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// `metadata.uid`. An object that is created again under the same name has another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uid(pub Arc<str>);

/// One cluster, as the controller sees it in one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct World {
    /// Name of the StatefulSet.
    pub name: Arc<str>,
    pub owner: Owner,
    /// `spec.replicas` of the StatefulSet.
    pub replicas: u32,
    /// Annotation `quorate.io/founders` of the StatefulSet: the pods below this ordinal found the cluster together.
    pub founders: u32,
    pub is_paused: bool,
    /// The update strategy is `OnDelete`, so the controller replaces pods that have an old revision.
    pub rolls_out: bool,
    /// `minAvailable` of the disruption budget; 0 if the budget does not exist yet. `None` if the user wants none.
    pub min_available: Option<u32>,
    /// How many members may be repaired in an hour.
    pub repairs_max: u32,
    /// A scale-down deletes the volumes of removed members below this ordinal. 0 if it keeps all volumes.
    pub deletes_below: u32,
    pub records: Records,
    /// All ordinals that have a pod or a claim, and all below `replicas`.
    pub slots: BTreeMap<Ordinal, Slot>,
    pub table: Membership,
    /// The history that the confirmed table belongs to.
    pub history: Option<History>,
    /// The alarms that members report. Each member knows all of them.
    pub alarms: BTreeSet<Alarm>,
    /// A Node without a member could take one. It is looked for only while one Node holds the quorum.
    pub has_free_node: bool,
    pub tasks: Tasks,
}

/// Identifies one unbroken log under one StatefulSet. A founding, a restore and a forced start each begin another
/// history, even if the cluster id stays the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History(pub Arc<str>);

/// The owner of `spec.replicas` of the StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The user, with `kubectl scale statefulset`.
    User {
        /// The desired number when the controller raised `replicas` ([`Action::Scale`](crate::plan::Action::Scale)).
        /// It is in the annotation `quorate.io/wanted-replicas`, and counts only while the controller is still the
        /// manager of the field `spec.replicas` in `metadata.managedFields`. If another client has changed the number
        /// since, that is what the user wants now.
        before_raise: Option<u32>,
    },
    /// The controller, because a `QuorateCluster` says how many members the user wants.
    Controller { desired: u32 },
}

/// The records that the controller has written to Kubernetes before it acted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// The cluster to which pods without data are bound ([`Action::Bind`](crate::plan::Action::Bind)).
    pub cluster: Option<ClusterId>,
    /// The members that the controller has begun to repair within the last hour
    /// ([`Action::RecordRepair`](crate::plan::Action::RecordRepair)).
    pub repairs: BTreeSet<MemberId>,
}

/// The pod, the claim and the member of one ordinal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slot {
    pub pod: Option<Pod>,
    pub claim: Option<Claim>,
    pub member_state: MemberState,
    /// The end of the member's log, if it reports one.
    pub last_entry: Option<LastEntry>,
    pub contents: Contents,
    /// Its data list it at another address, as those of a copied namespace do.
    pub may_be_copy: bool,
}

impl Slot {
    /// Whether its data last only as long as its pod.
    pub fn is_claim_deleted(&self) -> bool {
        self.claim.as_ref().is_some_and(|claim| claim.is_deleting)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LastEntry {
    pub term: u64,
    pub index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub uid: Uid,
    pub phase: Phase,
    /// It was created from the newest template: its label `controller-revision-hash` is `status.updateRevision`.
    pub is_current: bool,
    /// The Node that it was assigned to.
    pub node: Option<Node>,
    /// Why it does not run, in the words of Kubernetes, such as `ImagePullBackOff: …`.
    pub problem: Option<Arc<str>>,
    /// Its container has failed, or it has no address yet.
    pub is_stuck: bool,
    /// Its container has exited, and does not run again yet.
    pub has_crashed: bool,
    /// Another container that is not ready, so that the Service sends the member no clients.
    pub unready_sidecar: Option<Arc<str>>,
    pub leader_priority: LeaderPriority,
}

/// `--leader-priority`. A member that has caught up takes leadership from one with a lower priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderPriority(pub u16);

impl Default for LeaderPriority {
    fn default() -> Self {
        Self(1)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It has not started its container yet, or the container has exited.
    Pending,
    Running,
    /// It has a `deletionTimestamp`. Its member may serve for a long time yet.
    Terminating,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub name: Arc<str>,
    /// `None` if the controller has no permission to read Nodes.
    pub is_ready: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub uid: Uid,
    /// It has a `deletionTimestamp`.
    pub is_deleting: bool,
    /// Its volume is lost for good: it is local to a Node that has been missing for some time or has the taint
    /// `node.kubernetes.io/out-of-service`.
    pub is_lost: bool,
    /// It is older than the StatefulSet, so an earlier installation may have left data in it.
    pub is_inherited: bool,
    /// It has the annotation `quorate.io/move` or an old storage class, so its member is to get a new volume.
    pub must_move: bool,
    /// The history from which the controller removes its member
    /// ([`Action::MarkClaim`](crate::plan::Action::MarkClaim)).
    pub leaves: Option<History>,
}

/// The state that the member in a pod reports at `/quorate/member`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// It gives no response, which proves nothing.
    #[default]
    Unresponsive,
    /// It opens its data, or looks for a leader.
    Starting,
    /// It has no data, and waits until it may found a cluster or join one.
    Waiting {
        /// A quorum lists it as a member that has served with another data directory.
        lost_disk: bool,
    },
    /// It can't read its data. Once it is removed from the cluster, it moves them aside and waits.
    Corrupt,
    /// Its data belong to another history than those of the quorum.
    OtherHistory,
    Serving(Serving),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serving {
    pub member: MemberId,
    /// The leader that it follows, or itself.
    pub leader: Option<MemberId>,
    /// Index of the last log entry that it has applied.
    pub applied: u64,
    /// It knows that its data differ from the majority's, and serves none of them. When the alarm CORRUPT is disarmed,
    /// it takes a copy of the leader's data.
    pub differs: bool,
    /// It may still apply the entries of the others, but commits none.
    pub disk_hangs: bool,
}

/// The members of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Membership {
    /// No member has responded.
    #[default]
    Unknown,
    /// No quorum has confirmed it. If several members respond, this is the table of the one that has applied most.
    Unconfirmed(Vec<Member>),
    /// The members have a leader, and their client port gives the controller this error.
    Denied(Arc<str>),
    /// Several clusters have a quorum each. These are their pods.
    Split(Vec<Vec<Ordinal>>),
    /// The response to a linearizable `MemberList`.
    Confirmed {
        /// From the header of the response.
        cluster: ClusterId,
        members: Vec<Member>,
    },
}

/// A row of the members table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// Its pod, from [`Naming::members`]. `None`: it belongs to no pod of this StatefulSet.
    pub ordinal: Option<Ordinal>,
    pub is_learner: bool,
    /// It has a name, which it publishes when it starts for the first time.
    pub has_started: bool,
    /// Its name and peer URLs, for messages.
    pub label: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Alarm {
    /// The member's data have reached the quota, so the cluster accepts no more of them.
    NoSpace(MemberId),
    /// The member reports that its live data fill its volume or a quota. This is no alarm of the API.
    Full(MemberId),
    /// The member's data may differ from the majority's.
    Corrupt(MemberId),
}

impl Pod {
    /// Whether certainly no process of it runs. The last report of a Node that is not ready proves nothing.
    /// If the state of the Node is unknown, only a stuck pod counts.
    pub fn is_down(&self) -> bool {
        let is_credible = |node: &Node| node.is_ready.unwrap_or(self.is_stuck);
        self.phase == Phase::Pending && self.node.as_ref().is_none_or(is_credible)
    }

    /// Its Node, if Kubernetes says that the Node is not ready.
    pub fn unready_node(&self) -> Option<&Node> {
        self.node.as_ref().filter(|node| node.is_ready == Some(false))
    }

    pub fn is_stopping(&self) -> bool {
        self.phase == Phase::Terminating
    }
}

impl World {
    /// The number of members that the user wants.
    pub fn desired(&self) -> u32 {
        match self.owner {
            Owner::User { before_raise } => before_raise.unwrap_or(self.replicas),
            Owner::Controller { desired } => desired,
        }
    }

    /// The members that are known, confirmed or not.
    pub fn members(&self) -> &[Member] {
        match &self.table {
            Membership::Unknown | Membership::Denied(_) | Membership::Split(_) => &[],
            Membership::Unconfirmed(members) | Membership::Confirmed { members, .. } => members,
        }
    }

    /// The claims that no pod uses or is about to use.
    pub fn idle_claims(&self) -> impl DoubleEndedIterator<Item = (Ordinal, &Claim)> {
        let slots = self.slots.range(Ordinal(self.replicas.max(self.desired()))..);
        let idle = slots.filter(|(_, slot)| slot.pod.is_none());
        let claims = idle.filter_map(|(ordinal, slot)| Some((*ordinal, slot.claim.as_ref()?)));
        claims.filter(|(_, claim)| !claim.is_deleting)
    }

    /// A list of pod names, for messages.
    pub fn pod_names(&self, ordinals: &[Ordinal]) -> String {
        let names: Vec<_> = ordinals.iter().map(|ordinal| self.pod_name(*ordinal)).collect();
        names.join(", ")
    }

    /// The pod's name, for messages.
    pub fn pod_name(&self, ordinal: Ordinal) -> String {
        format!("{}-{ordinal}", self.name)
    }
}
