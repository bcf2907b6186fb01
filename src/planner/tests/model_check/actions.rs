//! Applies the controller's actions to a model, and detects those that must never happen.

use quorate_planner::facts::Ordinal;
use quorate_planner::plan::Action;

use crate::model::{Claim, Disk, Health, Mark, Model, ModelSlot, Owner, Pod, Row, majority};
use crate::observer::ordinal_of;

/// An action that names ordinals instead of ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ModelAction {
    Bind,
    RecordRepair(u8),
    AddLearner(u8),
    Promote(u8),
    Remove(u8),
    MoveLeader { from: u8, to: u8 },
    DeletePod(u8),
    DeleteClaim(u8),
    MarkClaim(u8, Option<Mark>),
    DiscardClaim(u8),
    Scale { from: u8, to: u8, note: Option<u8> },
    Disarm(u8),
}

impl From<Action> for ModelAction {
    fn from(action: Action) -> Self {
        let at = |ordinal: Ordinal| small(ordinal.0);
        match action {
            Action::Bind(_) => Self::Bind,
            Action::RecordRepair(member) => Self::RecordRepair(ordinal_of(member)),
            Action::AddLearner(ordinal) => Self::AddLearner(at(ordinal)),
            Action::Promote(member) => Self::Promote(ordinal_of(member)),
            Action::Remove(member) => Self::Remove(ordinal_of(member)),
            Action::MoveLeader { from, to } => Self::MoveLeader {
                from: ordinal_of(from),
                to: ordinal_of(to),
            },
            Action::DeletePod { ordinal, .. } => Self::DeletePod(at(ordinal)),
            Action::DeleteClaim { ordinal, .. } => Self::DeleteClaim(at(ordinal)),
            Action::MarkClaim { ordinal, leaves, .. } => Self::MarkClaim(at(ordinal), leaves.map(|_| Mark::Present)),
            Action::DiscardClaim { ordinal, .. } => Self::DiscardClaim(at(ordinal)),
            Action::Scale { from, to, note } => Self::Scale {
                from: small(from),
                to: small(to),
                note: note.map(small),
            },
            Action::Disarm(member) => Self::Disarm(ordinal_of(member)),
            Action::Task(_) => unreachable!("restores and recoveries have a model of their own"),
            Action::SetMinAvailable(_) => unreachable!("the model has no disruption budget"),
        }
    }
}

fn small(number: u32) -> u8 {
    u8::try_from(number).unwrap()
}

impl ModelAction {
    /// Why the controller must not want this in the state from which it decides. `None`: it may.
    pub fn is_wrong(self, at: &Model) -> Option<&'static str> {
        let model_slot = |ordinal: u8| &at.model_slots[ordinal as usize];
        let is_wrong = match self {
            Self::Remove(ordinal) => {
                let has_started = at.rows[ordinal as usize].is_some_and(|row| row.has_started);
                let model_slot = model_slot(ordinal);
                let is_lost = model_slot.claim == Claim::Lost || has_started && !model_slot.disk.is_readable();
                let is_right = |other: &u8| *other != ordinal && at.has_right_data(*other);
                let is_last = at.is_voter(ordinal) && !Model::ordinals().any(|other| is_right(&other));
                let mut others = Model::ordinals().filter(|other| *other != ordinal && at.is_voter(*other));
                let may_move = model_slot.must_move && at.voters() >= 3 && others.all(|other| at.has_all_writes(other));
                ordinal < at.desired() && !is_lost && !may_move || is_last
            }
            Self::DeletePod(ordinal) => {
                let is_needed = at.is_voter(ordinal) && at.is_alive(ordinal) && at.alive() <= majority(at.voters());
                let is_small = at.voters() <= 2 && at.desired() <= 2;
                let leads_others = at.leader == Some(ordinal) && at.alive() > 1;
                is_needed && at.has_majority() && !is_small || leads_others
            }
            Self::DeleteClaim(ordinal) => {
                let has_copy = Model::ordinals().any(|other| at.has_all_writes(other));
                let is_vacated = model_slot(ordinal).must_move && has_copy;
                model_slot(ordinal).claim != Claim::Lost && !is_vacated
                    || matches!(model_slot(ordinal).disk, Disk::Own { .. })
            }
            Self::DiscardClaim(ordinal) => {
                let has_copy = Model::ordinals().any(|other| at.has_right_data(other));
                !has_copy || !matches!(model_slot(ordinal).disk, Disk::Empty | Disk::Removed)
            }
            Self::Scale { to, note, .. } => {
                let would_strand = |ordinal: u8| ordinal >= to && at.rows[ordinal as usize].is_some();
                let is_lowered_early = to < at.replicas && to > 0 && Model::ordinals().any(would_strand);
                let is_users = match at.owner {
                    Owner::User { before_raise } => note.is_none() && before_raise != Some(to),
                    Owner::Controller { .. } => false,
                };
                is_lowered_early || is_users
            }
            Self::Disarm(ordinal) => !model_slot(ordinal).disk.differs(),
            _ => false,
        };
        is_wrong.then_some(match self {
            Self::Remove(_) => {
                "a member is removed without a spec or a proven loss, or is the last with the right data"
            }
            Self::DeletePod(_) => "a pod is deleted that the quorum needs, or that leads",
            Self::DeleteClaim(_) => "a volume is deleted that is not lost, or that holds a member",
            Self::DiscardClaim(_) => "the last copy of acknowledged data is deleted",
            Self::Scale { .. } => "replicas is lowered before the removal of the members, or is the user's",
            _ => "an alarm is disarmed before its member knows that it differs",
        })
    }

    /// Whether a late request still finds the object that it means.
    pub fn survives(self, before: &Model, after: &Model) -> bool {
        match self {
            Self::Bind | Self::AddLearner(_) => true,
            Self::RecordRepair(ordinal)
            | Self::Promote(ordinal)
            | Self::Remove(ordinal)
            | Self::Disarm(ordinal)
            | Self::MoveLeader { to: ordinal, .. } => after.rows[ordinal as usize].is_some(),
            Self::DeletePod(ordinal) => after.model_slots[ordinal as usize].pod != Pod::Absent,
            Self::DeleteClaim(ordinal) => {
                let model_slot = &after.model_slots[ordinal as usize];
                model_slot.claim == Claim::Lost || model_slot.must_move
            }
            Self::MarkClaim(ordinal, _) => after.model_slots[ordinal as usize].claim != Claim::Absent,
            Self::DiscardClaim(ordinal) => after.model_slots[ordinal as usize].mark == Some(Mark::Present),
            Self::Scale { .. } => (before.replicas, before.owner) == (after.replicas, after.owner),
        }
    }

    /// The state afterwards. `None`: Kubernetes or the cluster refuses.
    pub fn apply(self, model: &Model) -> Option<Model> {
        let mut next = *model;
        match self {
            Self::Bind => next.is_bound = true,
            Self::RecordRepair(ordinal) => next.rows[ordinal as usize].as_mut()?.is_recorded = true,
            Self::AddLearner(ordinal) => next.add(ordinal)?,
            Self::Promote(ordinal) => next.promote(ordinal)?,
            Self::Remove(ordinal) => next.remove(ordinal)?,
            Self::MoveLeader { from, to } => {
                let may_lead = model.is_voter(to) && model.is_alive(to);
                (model.leader == Some(from) && may_lead).then(|| next.leader = Some(to))?;
                next.replicate();
            }
            Self::DeletePod(ordinal) => {
                let ModelSlot { pod, is_deleting, .. } = &mut next.model_slots[ordinal as usize];
                *pod = match *pod {
                    // It ends when its Node is back, and holds no member until then.
                    Pod::PoweredOff if *is_deleting => Pod::Absent,
                    Pod::Running => Pod::Stopping,
                    Pod::Pending => Pod::Absent,
                    Pod::Absent | Pod::PoweredOff | Pod::Stopping => return None,
                };
            }
            Self::DeleteClaim(ordinal) if model.model_slots[ordinal as usize].must_move => {
                next.model_slots[ordinal as usize].is_deleting = true;
            }
            Self::DeleteClaim(ordinal) => {
                let model_slot = &mut next.model_slots[ordinal as usize];
                (model_slot.claim == Claim::Lost).then(|| {
                    *model_slot = ModelSlot {
                        pod: model_slot.pod,
                        is_current: model_slot.is_current,
                        ..ModelSlot::NONE
                    }
                })?;
            }
            Self::MarkClaim(ordinal, mark) => next.model_slots[ordinal as usize].mark = mark,
            Self::DiscardClaim(ordinal) => next.model_slots[ordinal as usize] = ModelSlot::NONE,
            Self::Scale { from, to, note } => {
                (model.replicas == from).then(|| next.replicas = to)?;
                if let Owner::User { before_raise } = &mut next.owner {
                    *before_raise = note;
                }
            }
            Self::Disarm(ordinal) => match &mut next.model_slots[ordinal as usize].disk {
                Disk::Own { health, .. } if *health == Health::Differs && model.has_quorum() => {
                    *health = Health::Copies;
                }
                _ => return None,
            },
        }
        // The controller extends the owners in every round. The model relies only on those that precede new data.
        if matches!(self, Self::Bind | Self::AddLearner(_)) {
            for (model_slot, row) in next.model_slots.iter_mut().zip(next.rows) {
                model_slot.owns_binding |= row.is_some() && model_slot.claim != Claim::Absent;
            }
        }
        next.settle();
        Some(next)
    }
}

/// The checks of the members API.
impl Model {
    fn add(&mut self, ordinal: u8) -> Option<()> {
        let has_learner = self.rows.iter().flatten().any(|row| row.is_learner);
        let is_safe = self.voters() == 1 || self.alive() >= majority(self.voters() + 1);
        let row = &self.rows[ordinal as usize];
        let may_add = self.has_quorum() && row.is_none() && !has_learner && is_safe;
        may_add.then(|| {
            self.rows[ordinal as usize] = Some(Row {
                is_learner: true,
                has_started: false,
                is_recorded: false,
            });
        })
    }

    fn promote(&mut self, ordinal: u8) -> Option<()> {
        let is_in_sync = self.is_alive(ordinal) && self.model_slots[ordinal as usize].disk == Disk::good(true);
        let has_quorum = self.has_quorum();
        let row = self.rows[ordinal as usize].as_mut().filter(|row| row.is_learner)?;
        (has_quorum && is_in_sync).then(|| row.is_learner = false)?;
        self.replicate();
        Some(())
    }

    fn remove(&mut self, ordinal: u8) -> Option<()> {
        let is_needed = self.is_voter(ordinal) && self.is_alive(ordinal) && self.alive() <= majority(self.voters() - 1);
        let is_last = self.is_voter(ordinal) && self.voters() == 1;
        if !self.has_quorum() || is_needed || is_last {
            return None;
        }
        let row = self.rows[ordinal as usize].take()?;
        self.repaired += u8::from(row.is_recorded);
        let disk = &mut self.model_slots[ordinal as usize].disk;
        if *disk != Disk::Empty {
            *disk = Disk::Removed;
        }
        self.replicate();
        Some(())
    }

    /// A change of the members is committed by a majority of them, together with all entries before it.
    fn replicate(&mut self) {
        let before = *self;
        for (ordinal, model_slot) in Self::ordinals().zip(&mut self.model_slots) {
            if before.is_voter(ordinal) && before.is_alive(ordinal) && !model_slot.disk.differs() {
                model_slot.disk = Disk::good(true);
            }
        }
    }
}
