//! Controllers with a bug. The search must find each of them, or it proves nothing.

use quorate_planner::facts::{Alarm, MemberState, Membership, Ordinal, Owner, Serving, World};
use quorate_planner::plan::{Action, decide};

use crate::rules::{REAL, Rules};

pub struct Bug {
    pub name: &'static str,
    pub controller: fn(&World) -> Option<Action>,
    /// A part of what the search says.
    pub found: &'static str,
}

pub const BUGS: [Bug; 8] = [
    Bug {
        name: "a silent member counts as lost",
        controller: |world| {
            let mut world = world.clone();
            for slot in world
                .slots
                .values_mut()
                .filter(|slot| slot.member_state == MemberState::Unresponsive)
            {
                slot.member_state = MemberState::Waiting { lost_disk: true };
            }
            decide(&world)
        },
        found: "removed without a spec or a proven loss",
    },
    Bug {
        name: "pods go before their members",
        controller: |world| match world.owner {
            Owner::Controller { desired } if desired < world.replicas && !world.members().is_empty() => {
                Some(Action::Scale {
                    from: world.replicas,
                    to: desired,
                    note: None,
                })
            }
            _ => decide(world),
        },
        found: "lowered before the removal",
    },
    Bug {
        name: "pods are not bound to their cluster",
        controller: |world| {
            let mut world = world.clone();
            if let Membership::Confirmed { cluster, .. } = world.table {
                world.records.cluster = Some(cluster);
            }
            decide(&world)
        },
        found: "a second cluster was founded",
    },
    Bug {
        name: "a rollout does not wait for the last pod",
        controller: |world| {
            let action = decide(world);
            let mut world = world.clone();
            let leader = world.slots.values().find_map(|slot| match &slot.member_state {
                MemberState::Serving(serving) => serving.leader,
                _ => None,
            });
            let members: Vec<_> = world
                .members()
                .iter()
                .map(|member| (member.ordinal, member.id))
                .collect();
            for (ordinal, member) in members {
                let slot = ordinal.and_then(|ordinal| world.slots.get_mut(&ordinal));
                if let Some(slot) = slot.filter(|slot| slot.member_state == MemberState::Unresponsive) {
                    slot.member_state = MemberState::Serving(Serving {
                        member,
                        leader,
                        applied: 1_000_000,
                        differs: false,
                        disk_hangs: false,
                    });
                }
            }
            action.or_else(|| decide(&world).filter(|action| matches!(action, Action::DeletePod { .. })))
        },
        found: "a pod is deleted that the quorum needs",
    },
    Bug {
        name: "the controller forgets what the user wanted",
        controller: |world| match decide(world) {
            Some(Action::Scale { from, to, .. }) => Some(Action::Scale { from, to, note: None }),
            action => action,
        },
        found: "or is the user's",
    },
    Bug {
        name: "pods do not come back for a lost quorum",
        controller: |world| decide(world).filter(|action| !matches!(action, Action::Scale { note: Some(_), .. })),
        found: "a fair run ends with no quorum",
    },
    Bug {
        name: "members are added before their pods wait",
        controller: |world| {
            let missing = (0..world.desired()).map(Ordinal).find(|ordinal| {
                let mut members = world.members().iter();
                members.all(|member| member.ordinal != Some(*ordinal))
            });
            decide(world).or(missing.map(Action::AddLearner))
        },
        found: "is refused, again and again",
    },
    Bug {
        name: "members are removed without regard to the quorum",
        controller: |world| {
            let surplus = world
                .members()
                .iter()
                .filter(|member| member.ordinal >= Some(Ordinal(world.desired())));
            let last = surplus
                .max_by_key(|member| member.ordinal)
                .filter(|_| world.desired() > 0);
            last.map(|member| Action::Remove(member.id)).or_else(|| decide(world))
        },
        found: "is refused",
    },
];

/// Name, rules, and a part of what the search says. All but the last were bugs of a release.
pub const DISASTER_BUGS: [(&str, Rules, &str); 7] = [
    (
        "the founders are chosen without a look at the claims",
        Rules {
            founders: |requested, _| requested.max(1),
            ..REAL
        },
        "a second cluster was founded",
    ),
    (
        "the binding is deleted with the StatefulSet",
        Rules {
            claims_own_binding: false,
            ..REAL
        },
        "a second cluster was founded",
    ),
    (
        "a volume that is not listed counts as removed",
        Rules {
            decide: |world| decide(&with_marks(world, |_| true)),
            ..REAL
        },
        "the last copy of acknowledged data is deleted",
    ),
    (
        "a Node that is missing for a moment counts as gone",
        Rules {
            is_node_lost: |_| true,
            ..REAL
        },
        "a volume is deleted that is not lost",
    ),
    (
        "without a binding, a volume on a missing Node counts as empty",
        Rules {
            decide: |world| decide(world).or_else(|| delete_unbound(world)),
            ..REAL
        },
        "or that holds a member",
    ),
    (
        "without a members table, replicas rise only from 0",
        Rules {
            decide: |world| {
                let is_stuck = world.table == Membership::Unknown && (1..world.desired()).contains(&world.replicas);
                decide(world).filter(|_| !is_stuck)
            },
            ..REAL
        },
        "a fair run ends with no quorum",
    ),
    (
        "the mark of an earlier history counts",
        Rules {
            decide: |world| decide(&with_marks(world, |is_marked| is_marked)),
            ..REAL
        },
        "the last copy of acknowledged data is deleted",
    ),
];

/// Gives idle claims the mark of the present history.
fn with_marks(world: &World, counts: fn(bool) -> bool) -> World {
    let mut marked = world.clone();
    for (ordinal, _) in world.idle_claims().filter(|(_, claim)| counts(claim.leaves.is_some())) {
        let claim = marked.slots.get_mut(&ordinal).unwrap().claim.as_mut().unwrap();
        claim.leaves = world.history.clone();
    }
    marked
}

fn delete_unbound(world: &World) -> Option<Action> {
    let is_unbound = world.records.cluster.is_none() && world.table == Membership::Unknown;
    world.slots.iter().find_map(|(ordinal, slot)| {
        let claim = slot.claim.as_ref().filter(|claim| claim.is_lost && is_unbound)?;
        Some(Action::DeleteClaim {
            ordinal: *ordinal,
            uid: claim.uid.clone(),
        })
    })
}

/// Like [`DISASTER_BUGS`], for moves and for [`crate::promises`].
pub const PROMISE_BUGS: [(&str, Rules, &str); 5] = [
    (
        "a quorum is enough to be ready",
        Rules {
            is_ready: |world| world.history.is_some(),
            ..REAL
        },
        "it is ready while",
    ),
    (
        "a full member goes unnoticed",
        Rules {
            is_ready: |world| {
                let mut world = world.clone();
                world.alarms.retain(|alarm| !matches!(alarm, Alarm::Full(_)));
                (REAL.is_ready)(&world)
            },
            ..REAL
        },
        "refuses writes",
    ),
    (
        "a free Node goes unnoticed",
        Rules {
            is_ready: |world| {
                (REAL.is_ready)(&World {
                    has_free_node: false,
                    ..world.clone()
                })
            },
            ..REAL
        },
        "one Node holds the quorum",
    ),
    (
        "a quorum is enough to release a volume",
        Rules {
            may_release: |world| world.history.is_some(),
            ..REAL
        },
        "a volume is released",
    ),
    (
        "a move begins with the claim",
        Rules {
            decide: |world| match decide(world)? {
                Action::MarkClaim { ordinal, uid, .. } => Some(Action::DeleteClaim { ordinal, uid }),
                action => Some(action),
            },
            ..REAL
        },
        "a member that has not moved",
    ),
];
