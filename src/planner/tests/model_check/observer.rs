//! The controller's view of a model: all of it, or only a part, or parts from different moments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_planner::facts;
use quorate_planner::facts::{
    Alarm, Claim, History, LeaderPriority, ListedMember, Member, MemberState, Membership, Naming, Node, Ordinal, Phase,
    Pod, Records, Serving, Slot, Uid, World,
};
use quorate_types::{ClusterId, MemberId};

use crate::model::{self, Disk, Health, MAX, Mark, Model, ModelSlot, Owner};

const CLUSTER: ClusterId = ClusterId(7);

/// The facts that the controller misses in this round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlindSpot {
    /// This member does not respond.
    pub to_member: Option<u8>,
    /// No member can confirm the table, as during an election.
    pub to_quorum: bool,
}

impl BlindSpot {
    pub const TO_QUORUM: Self = Self {
        to_member: None,
        to_quorum: true,
    };

    pub fn to(member: u8) -> Self {
        Self {
            to_member: Some(member),
            to_quorum: false,
        }
    }
}

/// Strings that all worlds share.
pub struct Observer {
    name: Arc<str>,
    node: Arc<str>,
    uids: [Uid; MAX],
    members: [Member; MAX],
    present: History,
    earlier: History,
    is_node_lost: fn(Duration) -> bool,
}

impl Observer {
    pub fn new(is_node_lost: fn(Duration) -> bool) -> Self {
        let naming = Naming {
            set: "kv".into(),
            service: "kv".into(),
            namespace: "default".into(),
        };
        let listed = Model::ordinals().map(|ordinal| ListedMember {
            id: id(ordinal),
            name: String::new(),
            peer_urls: vec![format!("https://kv-{ordinal}.kv.default.svc:2380")],
            is_learner: false,
        });
        let members = naming.members(listed);
        Self {
            name: "kv".into(),
            node: "node".into(),
            present: History("present".into()),
            earlier: History("earlier".into()),
            is_node_lost,
            uids: std::array::from_fn(|ordinal| Uid(format!("uid-{ordinal}").into())),
            members: std::array::from_fn(|ordinal| members[ordinal].clone()),
        }
    }

    /// `kube`: the state from which the objects of Kubernetes are taken. `members`: the state in which the members
    /// respond.
    pub fn observe(&self, kube: &Model, members: &Model, blind: BlindSpot) -> World {
        let slots = Model::ordinals().filter_map(|ordinal| {
            let slot = Slot {
                pod: self.pod(kube, ordinal),
                claim: self.claim(kube, ordinal),
                may_be_copy: false,
                last_entry: None,
                contents: Default::default(),
                member_state: if blind.to_member == Some(ordinal) {
                    MemberState::Unresponsive
                } else {
                    member_state(members, ordinal, blind)
                },
            };
            let is_known = ordinal < kube.replicas || slot != Slot::default();
            is_known.then_some((Ordinal(ordinal.into()), slot))
        });
        World {
            name: self.name.clone(),
            owner: match kube.owner {
                Owner::User { before_raise } => facts::Owner::User {
                    before_raise: before_raise.map(u32::from),
                },
                Owner::Controller { desired } => facts::Owner::Controller {
                    desired: desired.into(),
                },
            },
            replicas: kube.replicas.into(),
            founders: kube.founders.into(),
            is_paused: false,
            rolls_out: true,
            min_available: None,
            repairs_max: 3,
            deletes_below: if matches!(kube.owner, Owner::Controller { .. }) {
                MAX as u32
            } else {
                0
            },
            history: (members.has_quorum() && !blind.to_quorum).then(|| self.present.clone()),
            records: records(kube),
            slots: slots.collect::<BTreeMap<_, _>>(),
            table: self.table(members, blind),
            alarms: alarms(members),
            has_free_node: false,
            tasks: Default::default(),
        }
    }

    fn pod(&self, kube: &Model, ordinal: u8) -> Option<Pod> {
        let model_slot = &kube.model_slots[ordinal as usize];
        let phase = match model_slot.pod {
            model::Pod::Absent => return None,
            model::Pod::Pending => Phase::Pending,
            model::Pod::Running | model::Pod::PoweredOff => Phase::Running,
            model::Pod::Stopping => Phase::Terminating,
        };
        let has_node = model_slot.pod != model::Pod::Pending;
        Some(Pod {
            uid: self.uids[ordinal as usize].clone(),
            phase,
            is_current: model_slot.is_current,
            node: has_node.then(|| Node {
                name: self.node.clone(),
                is_ready: Some(model_slot.pod != model::Pod::PoweredOff),
            }),
            problem: None,
            is_stuck: !has_node,
            has_crashed: false,
            unready_sidecar: None,
            leader_priority: LeaderPriority::default(),
        })
    }

    fn claim(&self, kube: &Model, ordinal: u8) -> Option<Claim> {
        let ModelSlot {
            claim,
            mark,
            must_move,
            is_deleting,
            ..
        } = kube.model_slots[ordinal as usize];
        (claim != model::Claim::Absent).then(|| Claim {
            uid: self.uids[ordinal as usize].clone(),
            is_deleting,
            is_lost: match claim {
                model::Claim::Away => (self.is_node_lost)(Duration::from_secs(20)),
                model::Claim::Lost => (self.is_node_lost)(Duration::from_secs(600)),
                model::Claim::Absent | model::Claim::Bound => false,
            },
            is_inherited: false,
            must_move,
            leaves: mark.map(|mark| match mark {
                Mark::Present => self.present.clone(),
                Mark::Earlier => self.earlier.clone(),
            }),
        })
    }

    fn table(&self, members: &Model, blind: BlindSpot) -> Membership {
        let responds = |ordinal: u8| members.is_alive(ordinal) && blind.to_member != Some(ordinal);
        if members.is_cold || !Model::ordinals().any(responds) {
            return Membership::Unknown;
        }
        let rows = members.rows.iter().zip(&self.members);
        let rows = rows.filter_map(|(row, member)| {
            let row = (*row)?;
            Some(Member {
                is_learner: row.is_learner,
                has_started: row.has_started,
                ..member.clone()
            })
        });
        let rows = rows.collect();
        if members.has_quorum() && !blind.to_quorum {
            Membership::Confirmed {
                cluster: CLUSTER,
                members: rows,
            }
        } else {
            Membership::Unconfirmed(rows)
        }
    }
}

/// Whether [`Observer::observe`] gets the same from Kubernetes.
pub fn objects_are_same(one: &Model, other: &Model) -> bool {
    let model_slot = |(one, other): (&ModelSlot, &ModelSlot)| {
        (one.pod, one.claim, one.is_current) == (other.pod, other.claim, other.is_current)
            && (one.must_move, one.is_deleting) == (other.must_move, other.is_deleting)
    };
    let set = |model: &Model| (model.replicas, model.owner, model.is_bound);
    set(one) == set(other) && one.model_slots.iter().zip(&other.model_slots).all(model_slot)
}

/// Whether [`Observer::observe`] gets the same from the members.
pub fn members_are_same(one: &Model, other: &Model) -> bool {
    let model_slot = |(one, other): (&ModelSlot, &ModelSlot)| (one.runs(), one.disk) == (other.runs(), other.disk);
    (one.rows, one.leader) == (other.rows, other.leader)
        && one.model_slots.iter().zip(&other.model_slots).all(model_slot)
}

/// The id of the member that the table lists at this ordinal. One that was removed has another id.
pub fn id(ordinal: u8) -> MemberId {
    MemberId(u64::from(ordinal) + 1)
}

pub fn ordinal_of(id: MemberId) -> u8 {
    (id.0 - 1) as u8
}

fn records(kube: &Model) -> Records {
    let recorded = |ordinal: &u8| kube.rows[*ordinal as usize].is_some_and(|row| row.is_recorded);
    let removed = (0..kube.repaired).map(|number| MemberId(100 + u64::from(number)));
    Records {
        cluster: kube.is_bound.then_some(CLUSTER),
        repairs: Model::ordinals().filter(recorded).map(id).chain(removed).collect(),
    }
}

fn alarms(members: &Model) -> BTreeSet<Alarm> {
    let is_named = |ordinal: &u8| {
        let disk = members.model_slots[*ordinal as usize].disk;
        matches!(
            disk,
            Disk::Own {
                health: Health::Differs,
                ..
            }
        )
    };
    let named = Model::ordinals().filter(is_named);
    named.map(|ordinal| Alarm::Corrupt(id(ordinal))).collect()
}

fn member_state(members: &Model, ordinal: u8, blind: BlindSpot) -> MemberState {
    let model_slot = &members.model_slots[ordinal as usize];
    let has_quorum = members.has_quorum() && !blind.to_quorum;
    if !model_slot.runs() {
        return MemberState::Unresponsive;
    }
    match model_slot.disk {
        Disk::Empty => MemberState::Waiting {
            lost_disk: has_quorum && members.rows[ordinal as usize].is_some_and(|row| row.has_started),
        },
        Disk::Own {
            health: Health::Unreadable,
            ..
        } => MemberState::Corrupt,
        Disk::OtherHistory if has_quorum => MemberState::OtherHistory,
        Disk::Removed | Disk::OtherHistory => MemberState::Starting,
        Disk::Own { .. } if members.is_cold => MemberState::Starting,
        Disk::Own { is_full, .. } => MemberState::Serving(Serving {
            member: id(ordinal),
            leader: members.leader.filter(|_| has_quorum).map(id),
            applied: if is_full { 1_000_000 } else { 10 },
            differs: model_slot.disk.differs(),
            disk_hangs: false,
        }),
    }
}
