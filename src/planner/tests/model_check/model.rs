//! A small cluster on Kubernetes: pods, volumes, the members table, and what all of them do by themselves.
//!
//! The nodes follow the rules of `--initial-cluster-state=auto` and of `--stop-wait`. Raft is taken for granted: a
//! leader with a majority of the voters can commit, and a member with a removed id takes no part.

/// Ordinals of the largest cluster.
pub const MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Model {
    pub model_slots: [ModelSlot; MAX],
    /// The members table, by ordinal.
    pub rows: [Option<Row>; MAX],
    pub founders: u8,
    pub is_founded: bool,
    /// A second cluster was founded while data of the first one were left.
    pub is_split: bool,
    /// Pods that start without data found no other cluster.
    pub is_bound: bool,
    pub leader: Option<u8>,
    /// All members have stopped since there was a leader. Until the next election, none gives the members table.
    pub is_cold: bool,
    /// `spec.replicas` of the StatefulSet.
    pub replicas: u8,
    pub owner: Owner,
    /// Repairs of members that have been removed since.
    pub repaired: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Owner {
    User { before_raise: Option<u8> },
    Controller { desired: u8 },
}

/// One ordinal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ModelSlot {
    pub pod: Pod,
    pub is_current: bool,
    pub claim: Claim,
    pub disk: Disk,
    pub mark: Option<Mark>,
    /// The claim is an owner of the binding.
    pub owns_binding: bool,
    /// The user has asked for a new volume.
    pub must_move: bool,
    /// The claim is deleted, and stays while a pod uses it.
    pub is_deleting: bool,
}

/// The history in which the controller has marked a claim for deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mark {
    Present,
    Earlier,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Pod {
    Absent,
    /// No Node can run it.
    Pending,
    Running,
    /// Its Node has no power and comes back later.
    PoweredOff,
    /// It was deleted, and serves until the others can do without it.
    Stopping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Claim {
    Absent,
    Bound,
    /// Its Node has been missing for some seconds, and may register again.
    Away,
    /// Its Node was deleted long ago.
    Lost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Disk {
    Empty,
    /// Data of the member that the table lists at this ordinal. `is_full`: with all acknowledged writes.
    Own {
        is_full: bool,
        health: Health,
    },
    /// Data of a member that has been removed.
    Removed,
    /// Data from before a forced start, perhaps the last copy of some acknowledged writes.
    OtherHistory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Health {
    Good,
    Unreadable,
    /// Other data than the majority. The alarm CORRUPT names the member.
    Differs,
    /// The alarm is disarmed, and the member takes a copy of the majority's data.
    Copies,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Row {
    pub is_learner: bool,
    pub has_started: bool,
    /// The controller has noted a repair of this member.
    pub is_recorded: bool,
}

/// A transition without the controller and without a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Move {
    /// The StatefulSet creates or deletes a pod.
    Pod(u8),
    /// The Node has power again.
    Power(u8),
    /// A pod that was deleted exits, because the others can do without its member.
    Leave(u8),
    /// The founders found the cluster.
    Found,
    /// A member without data joins, or one that was removed moves its data aside.
    Join(u8),
    /// A member gets all writes.
    Sync(u8),
    Elect(u8),
    /// A missing Node registers again.
    Register(u8),
    /// Time passes, and a missing Node stays away.
    Wait(u8),
}

pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

impl Disk {
    pub const fn good(is_full: bool) -> Self {
        Self::Own {
            is_full,
            health: Health::Good,
        }
    }

    /// Whether a member can open it as its own.
    pub fn is_readable(self) -> bool {
        matches!(self, Self::Own { health, .. } if health != Health::Unreadable)
    }

    pub fn differs(self) -> bool {
        matches!(
            self,
            Self::Own {
                health: Health::Differs | Health::Copies,
                ..
            }
        )
    }
}

impl ModelSlot {
    pub const NONE: Self = Self {
        pod: Pod::Absent,
        is_current: true,
        claim: Claim::Absent,
        disk: Disk::Empty,
        mark: None,
        owns_binding: false,
        must_move: false,
        is_deleting: false,
    };

    pub fn runs(&self) -> bool {
        matches!(self.pod, Pod::Running | Pod::Stopping)
    }
}

impl Model {
    /// Nothing runs yet.
    pub fn new(founders: u8, owner: Owner) -> Self {
        Self {
            model_slots: [ModelSlot::NONE; MAX],
            rows: [None; MAX],
            founders,
            is_founded: false,
            is_split: false,
            is_bound: false,
            leader: None,
            is_cold: true,
            replicas: founders,
            owner,
            repaired: 0,
        }
    }

    pub fn desired(&self) -> u8 {
        match self.owner {
            Owner::User { before_raise } => before_raise.unwrap_or(self.replicas),
            Owner::Controller { desired } => desired,
        }
    }

    pub fn ordinals() -> impl Iterator<Item = u8> + Clone {
        0..MAX as u8
    }

    pub fn is_voter(&self, ordinal: u8) -> bool {
        self.rows[ordinal as usize].is_some_and(|row| !row.is_learner)
    }

    pub fn voters(&self) -> usize {
        Self::ordinals().filter(|ordinal| self.is_voter(*ordinal)).count()
    }

    /// Whether a member takes part in the cluster.
    pub fn is_alive(&self, ordinal: u8) -> bool {
        let model_slot = &self.model_slots[ordinal as usize];
        model_slot.runs() && model_slot.disk.is_readable()
    }

    pub fn alive(&self) -> usize {
        Self::ordinals()
            .filter(|ordinal| self.is_voter(*ordinal) && self.is_alive(*ordinal))
            .count()
    }

    pub fn has_majority(&self) -> bool {
        self.is_founded && self.alive() >= majority(self.voters())
    }

    pub fn has_quorum(&self) -> bool {
        self.has_majority() && self.leader.is_some()
    }

    /// Whether the volume of a voter has its data, and they are the majority's.
    pub fn has_right_data(&self, ordinal: u8) -> bool {
        let model_slot = &self.model_slots[ordinal as usize];
        let is_right = model_slot.disk.is_readable() && !model_slot.disk.differs();
        self.is_voter(ordinal) && model_slot.claim == Claim::Bound && is_right
    }

    /// Whether a voter runs, and has all acknowledged writes.
    pub fn has_all_writes(&self, ordinal: u8) -> bool {
        self.is_voter(ordinal) && self.is_alive(ordinal) && self.model_slots[ordinal as usize].disk == Disk::good(true)
    }

    /// Whether too few volumes are left for a quorum, or none with the right data. Then the cluster can't come back by
    /// itself.
    pub fn is_beyond_repair(&self) -> bool {
        let mut voters = Self::ordinals().filter(|ordinal| self.is_voter(*ordinal));
        let left = voters
            .clone()
            .map(|ordinal| &self.model_slots[ordinal as usize])
            .filter(|model_slot| model_slot.disk.is_readable() && model_slot.claim != Claim::Lost);
        let has_quorum = left.count() >= majority(self.voters());
        self.is_founded && !(has_quorum && voters.any(|ordinal| self.has_right_data(ordinal)))
    }

    /// Whether voters without some acknowledged write could elect a leader.
    pub fn may_lose_writes(&self) -> bool {
        let is_old = |ordinal: &u8| {
            matches!(
                self.model_slots[*ordinal as usize].disk,
                Disk::Own { is_full: false, .. }
            )
        };
        let old = Self::ordinals()
            .filter(|ordinal| self.is_voter(*ordinal))
            .filter(is_old)
            .count();
        self.is_founded && old >= majority(self.voters())
    }

    /// Lets a leader step down that can't lead any more.
    pub fn settle(&mut self) {
        let leads = |leader: &u8| self.is_voter(*leader) && self.is_alive(*leader) && self.has_majority();
        self.leader = self.leader.filter(leads);
        let any_runs = Self::ordinals().any(|ordinal| self.is_alive(ordinal));
        self.is_cold = self.leader.is_none() && (self.is_cold || !any_runs);
    }

    pub fn moves(&self) -> impl Iterator<Item = Move> + use<> {
        let each = Self::ordinals().flat_map(|ordinal| {
            [
                Move::Pod(ordinal),
                Move::Power(ordinal),
                Move::Leave(ordinal),
                Move::Join(ordinal),
                Move::Sync(ordinal),
                Move::Elect(ordinal),
                Move::Register(ordinal),
                Move::Wait(ordinal),
            ]
        });
        std::iter::once(Move::Found).chain(each)
    }

    /// The state after this move, if it is possible now.
    pub fn after(&self, step: Move) -> Option<Self> {
        let mut next = *self;
        match step {
            Move::Pod(ordinal) => next.reconcile_pod(ordinal)?,
            Move::Power(ordinal) => {
                let model_slot = &mut next.model_slots[ordinal as usize];
                (model_slot.pod == Pod::PoweredOff).then(|| model_slot.pod = Pod::Running)?;
            }
            Move::Leave(ordinal) => {
                let may_leave = self.model_slots[ordinal as usize].pod == Pod::Stopping && self.may_leave(ordinal);
                may_leave.then(|| next.model_slots[ordinal as usize].pod = Pod::Absent)?;
            }
            Move::Register(ordinal) | Move::Wait(ordinal) => {
                let claim = &mut next.model_slots[ordinal as usize].claim;
                let then = if step == Move::Wait(ordinal) {
                    Claim::Lost
                } else {
                    Claim::Bound
                };
                (*claim == Claim::Away).then(|| *claim = then)?;
            }
            Move::Found => next.found()?,
            Move::Join(ordinal) => next.join(ordinal)?,
            Move::Sync(ordinal) => {
                let disk = &mut next.model_slots[ordinal as usize].disk;
                let is_behind = matches!(
                    disk,
                    Disk::Own {
                        is_full: false,
                        health: Health::Good
                    } | Disk::Own {
                        health: Health::Copies,
                        ..
                    }
                );
                (is_behind && self.has_quorum()).then(|| *disk = Disk::good(true))?;
            }
            Move::Elect(ordinal) => {
                let disk = self.model_slots[ordinal as usize].disk;
                let may_lead = self.is_voter(ordinal) && self.is_alive(ordinal) && self.has_majority();
                // Its log has all entries, even if what it made of them differs.
                let has_all = matches!(disk, Disk::Own { is_full: true, .. });
                (self.leader.is_none() && may_lead && has_all).then(|| next.leader = Some(ordinal))?;
            }
        }
        next.settle();
        Some(next)
    }

    fn reconcile_pod(&mut self, ordinal: u8) -> Option<()> {
        let is_desired = ordinal < self.replicas;
        let model_slot = &mut self.model_slots[ordinal as usize];
        match (model_slot.pod, is_desired) {
            (pod @ (Pod::Absent | Pod::Pending), _) if model_slot.is_deleting => {
                *model_slot = ModelSlot {
                    pod,
                    is_current: model_slot.is_current,
                    ..ModelSlot::NONE
                };
            }
            (Pod::Absent, true) => {
                if model_slot.claim == Claim::Absent {
                    model_slot.claim = Claim::Bound;
                    model_slot.disk = Disk::Empty;
                }
                model_slot.is_current = true;
                model_slot.pod = if model_slot.claim != Claim::Bound {
                    Pod::Pending
                } else {
                    Pod::Running
                };
            }
            // Kubernetes creates the missing claim of a pod that has not started.
            (Pod::Pending, true) if model_slot.claim == Claim::Absent => {
                model_slot.pod = Pod::Running;
                model_slot.claim = Claim::Bound;
                model_slot.disk = Disk::Empty;
            }
            (Pod::Pending, true) if model_slot.claim == Claim::Bound => model_slot.pod = Pod::Running,
            (Pod::Pending, false) => model_slot.pod = Pod::Absent,
            (Pod::Running, false) => model_slot.pod = Pod::Stopping,
            _ => return None,
        }
        Some(())
    }

    /// The rule of `--stop-wait`.
    fn may_leave(&self, ordinal: u8) -> bool {
        if !self.is_voter(ordinal) || !self.is_alive(ordinal) || !self.has_majority() {
            return true;
        }
        let mut alive = Self::ordinals().filter(|other| self.is_voter(*other) && self.is_alive(*other));
        let all_stop = alive.all(|other| self.model_slots[other as usize].pod == Pod::Stopping);
        all_stop || self.alive() > majority(self.voters())
    }

    /// All founders run without data, and know no cluster.
    fn found(&mut self) -> Option<()> {
        let founders = 0..self.founders as usize;
        let waits = |model_slot: &ModelSlot| model_slot.runs() && model_slot.disk == Disk::Empty;
        if self.is_bound || !self.model_slots[founders.clone()].iter().all(waits) {
            return None;
        }
        let has_data = |model_slot: &ModelSlot| matches!(model_slot.disk, Disk::Own { .. } | Disk::OtherHistory);
        self.is_split = self.is_founded && self.model_slots.iter().any(has_data);
        self.is_founded = true;
        self.rows = [None; MAX];
        for ordinal in founders {
            self.rows[ordinal] = Some(Row {
                is_learner: false,
                has_started: true,
                is_recorded: false,
            });
            self.model_slots[ordinal].disk = Disk::good(true);
        }
        Some(())
    }

    fn join(&mut self, ordinal: u8) -> Option<()> {
        let has_quorum = self.has_quorum();
        let model_slot = &mut self.model_slots[ordinal as usize];
        if !has_quorum || !model_slot.runs() {
            return None;
        }
        match (model_slot.disk, &mut self.rows[ordinal as usize]) {
            (Disk::Removed, _) => model_slot.disk = Disk::Empty,
            (Disk::Empty, Some(row)) if !row.has_started => {
                row.has_started = true;
                model_slot.disk = Disk::good(false);
            }
            _ => return None,
        }
        Some(())
    }
}
