//! Worlds and the one action that each of them requests.

mod messages;
mod moves;
mod repairs;
mod rollouts;
mod scaling;
mod tasks;

use std::collections::BTreeSet;

use quorate_types::{ClusterId, MemberId};

use super::{Action, decide};
use crate::facts::{
    Claim, History, LeaderPriority, Member, MemberState, Membership, Node, Ordinal, Owner, Phase, Pod, Records,
    Serving, Slot, Uid, World,
};

const CLUSTER: ClusterId = ClusterId(0xc1);

/// The member in the pod with this ordinal.
fn id(ordinal: u32) -> MemberId {
    MemberId(u64::from(ordinal) + 1)
}

fn uid(kind: &str, ordinal: u32) -> Uid {
    Uid(format!("{kind}-{ordinal}").into())
}

fn member(ordinal: u32) -> Member {
    Member {
        id: id(ordinal),
        ordinal: Some(Ordinal(ordinal)),
        is_learner: false,
        has_started: true,
        label: format!("kv-{ordinal}").into(),
    }
}

fn serves(ordinal: u32) -> MemberState {
    MemberState::Serving(Serving {
        member: id(ordinal),
        leader: Some(id(0)),
        applied: 100_000,
        differs: false,
        disk_hangs: false,
    })
}

fn slot(ordinal: u32, member_state: MemberState) -> Slot {
    Slot {
        pod: Some(Pod {
            uid: uid("pod", ordinal),
            phase: Phase::Running,
            is_current: true,
            node: Some(Node {
                name: format!("node-{ordinal}").into(),
                is_ready: Some(true),
            }),
            problem: None,
            is_stuck: false,
            has_crashed: false,
            unready_sidecar: None,
            leader_priority: LeaderPriority::default(),
        }),
        claim: Some(Claim {
            uid: uid("claim", ordinal),
            is_deleting: false,
            is_lost: false,
            is_inherited: false,
            must_move: false,
            leaves: None,
        }),
        member_state,
        may_be_copy: false,
        last_entry: None,
        contents: Default::default(),
    }
}

/// The user wants `members` members, and all of them serve. The first one leads.
fn healthy(members: u32) -> World {
    World {
        name: "kv".into(),
        owner: Owner::User { before_raise: None },
        replicas: members,
        founders: 3,
        is_paused: false,
        rolls_out: true,
        min_available: None,
        repairs_max: 3,
        deletes_below: 0,
        history: Some(History("first".into())),
        records: Records {
            cluster: Some(CLUSTER),
            repairs: BTreeSet::new(),
        },
        slots: (0..members)
            .map(|ordinal| (Ordinal(ordinal), slot(ordinal, serves(ordinal))))
            .collect(),
        table: Membership::Confirmed {
            cluster: CLUSTER,
            members: (0..members).map(member).collect(),
        },
        alarms: BTreeSet::new(),
        has_free_node: false,
        tasks: Default::default(),
    }
}

impl World {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    /// The controller owns `replicas`, and the user wants this number.
    fn owned(self, desired: u32) -> Self {
        self.with(|world| world.owner = Owner::Controller { desired })
    }

    /// `kubectl scale statefulset`.
    fn scaled(self, replicas: u32) -> Self {
        self.with(|world| world.replicas = replicas)
    }

    fn slot(&mut self, ordinal: u32) -> &mut Slot {
        self.slots.entry(Ordinal(ordinal)).or_default()
    }

    fn prioritized(mut self, priorities: &[u16]) -> Self {
        for (ordinal, priority) in (0..).zip(priorities) {
            self.pod(ordinal).leader_priority = LeaderPriority(*priority);
        }
        self
    }

    fn pod(&mut self, ordinal: u32) -> &mut Pod {
        self.slot(ordinal).pod.as_mut().unwrap()
    }

    fn reports(self, ordinal: u32, member_state: MemberState) -> Self {
        self.with(|world| world.slot(ordinal).member_state = member_state)
    }

    fn waits(self, ordinal: u32) -> Self {
        let waits = MemberState::Waiting { lost_disk: false };
        self.with(|world| *world.slot(ordinal) = slot(ordinal, waits))
    }

    /// Its pod is deleted, and the volume is kept.
    fn pod_deleted(self, ordinal: u32) -> Self {
        self.with(|world| {
            let slot = world.slot(ordinal);
            slot.pod = None;
            slot.member_state = MemberState::Unresponsive;
        })
    }

    fn members_mut(&mut self) -> &mut Vec<Member> {
        match &mut self.table {
            Membership::Confirmed { members, .. } | Membership::Unconfirmed(members) => members,
            Membership::Unknown | Membership::Denied(_) | Membership::Split(_) => panic!("no members are known"),
        }
    }

    fn unlisted(self, ordinal: u32) -> Self {
        self.with(|world| world.members_mut().retain(|member| member.id != id(ordinal)))
    }

    fn learner(self, ordinal: u32) -> Self {
        self.with(|world| {
            let members = world.members_mut();
            members
                .iter_mut()
                .find(|member| member.id == id(ordinal))
                .unwrap()
                .is_learner = true;
        })
    }

    fn recorded(self, ids: &[MemberId]) -> Self {
        self.with(|world| world.records.repairs.extend(ids))
    }

    fn led_by(self, leader: u32) -> Self {
        self.with(|world| {
            for slot in world.slots.values_mut() {
                if let MemberState::Serving(serving) = &mut slot.member_state {
                    serving.leader = Some(id(leader));
                }
            }
        })
    }

    /// No member can reach enough others.
    fn without_quorum(self) -> Self {
        self.with(|world| {
            world.table = Membership::Unconfirmed(std::mem::take(world.members_mut()));
            for slot in world.slots.values_mut() {
                if let MemberState::Serving(serving) = &mut slot.member_state {
                    serving.leader = None;
                }
            }
        })
    }
}

fn delete_pod(ordinal: u32) -> Option<Action> {
    Some(Action::DeletePod {
        ordinal: Ordinal(ordinal),
        uid: uid("pod", ordinal),
    })
}

fn scale(from: u32, to: u32, note: Option<u32>) -> Option<Action> {
    Some(Action::Scale { from, to, note })
}

#[test]
fn a_healthy_cluster_needs_nothing() {
    for members in 1..=7 {
        assert_eq!(decide(&healthy(members)), None);
        assert_eq!(decide(&healthy(members).owned(members)), None);
    }
}

#[test]
fn a_paused_cluster_is_left_alone() {
    let busy = healthy(3).scaled(1);
    assert_eq!(decide(&busy), Some(Action::Remove(id(2))));
    assert_eq!(decide(&busy.with(|world| world.is_paused = true)), None);
}

#[test]
fn the_first_confirmed_response_binds_the_pods_to_their_cluster() {
    let new = healthy(1).scaled(3).waits(1).with(|world| world.records.cluster = None);
    assert_eq!(decide(&new), Some(Action::Bind(CLUSTER)), "before any member is added");
    let other = healthy(3)
        .scaled(1)
        .with(|world| world.records.cluster = Some(ClusterId(0xc2)));
    assert_eq!(decide(&other), None, "another cluster has taken the place of this one");
}
