//! The faults that users, Nodes and disks cause in a model.

use crate::model::{Claim, Disk, Health, MAX, Model, Owner, Pod, majority};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// The user wants this number of members.
    Scale(u8),
    /// The user changes the template of the pods.
    NewTemplate,
    /// The user asks for a new volume, as with a new storage class.
    RequestMove(u8),
    /// The process crashes, or the user deletes the pod by force.
    Kill(u8),
    /// The Node of the pod has no power for some time.
    PoweredOff(u8),
    /// The data directory is wiped.
    Wipe(u8),
    /// The Node is deleted, and its local volume with it.
    LoseNode(u8),
    /// The data can't be read any more.
    Corruption(u8),
    /// The data differ from the majority's.
    Differ(u8),
    /// The member falls behind by a write that the others have acknowledged.
    Lag(u8),
    /// A member that was deleted stops although the others need it, because `--stop-wait` is over.
    StopWaitExpires(u8),
}

impl Fault {
    pub fn all() -> impl Iterator<Item = Self> {
        let scales = (0..=MAX as u8).map(Self::Scale);
        let each = Model::ordinals().flat_map(|ordinal| {
            [
                Self::RequestMove(ordinal),
                Self::Kill(ordinal),
                Self::PoweredOff(ordinal),
                Self::Wipe(ordinal),
                Self::LoseNode(ordinal),
                Self::Corruption(ordinal),
                Self::Differ(ordinal),
                Self::Lag(ordinal),
                Self::StopWaitExpires(ordinal),
            ]
        });
        scales.chain([Self::NewTemplate]).chain(each)
    }

    /// The state afterwards, if this can happen now.
    pub fn inject(self, model: &Model) -> Option<Model> {
        let mut next = *model;
        match self {
            Self::Scale(to) => {
                match &mut next.owner {
                    Owner::User { before_raise } => {
                        *before_raise = None;
                        next.replicas = to;
                    }
                    Owner::Controller { desired } => *desired = to,
                }
                return (next != *model).then_some(next);
            }
            Self::NewTemplate => {
                for model_slot in next
                    .model_slots
                    .iter_mut()
                    .filter(|model_slot| model_slot.pod != Pod::Absent)
                {
                    model_slot.is_current = false;
                }
            }
            Self::RequestMove(ordinal) => {
                let model_slot = &mut next.model_slots[ordinal as usize];
                (model_slot.claim == Claim::Bound && !model_slot.must_move).then(|| model_slot.must_move = true)?;
            }
            Self::Lag(ordinal) => {
                let is_follower = model.is_voter(ordinal) && model.leader != Some(ordinal);
                let is_full = |ordinal: &u8| {
                    model.is_alive(*ordinal) && model.model_slots[*ordinal as usize].disk == Disk::good(true)
                };
                let full = Model::ordinals()
                    .filter(|ordinal| model.is_voter(*ordinal))
                    .filter(is_full)
                    .count();
                let may_lag = is_follower && is_full(&ordinal) && full > majority(model.voters()) && model.has_quorum();
                may_lag.then(|| next.model_slots[ordinal as usize].disk = Disk::good(false))?;
            }
            Self::StopWaitExpires(ordinal) => {
                let pod = &mut next.model_slots[ordinal as usize].pod;
                (*pod == Pod::Stopping).then(|| *pod = Pod::Absent)?;
            }
            Self::Kill(ordinal) => {
                let model_slot = &mut next.model_slots[ordinal as usize];
                model_slot.runs().then(|| model_slot.pod = Pod::Absent)?;
            }
            Self::PoweredOff(ordinal) => {
                let model_slot = &mut next.model_slots[ordinal as usize];
                (model_slot.pod == Pod::Running).then(|| model_slot.pod = Pod::PoweredOff)?;
            }
            Self::Wipe(ordinal) => {
                let model_slot = &mut next.model_slots[ordinal as usize];
                (model_slot.disk != Disk::Empty).then(|| model_slot.disk = Disk::Empty)?;
            }
            Self::LoseNode(ordinal) => {
                let model_slot = &mut next.model_slots[ordinal as usize];
                (model_slot.claim == Claim::Bound).then(|| {
                    model_slot.pod = Pod::Absent;
                    model_slot.claim = Claim::Lost;
                    model_slot.disk = Disk::Empty;
                })?;
            }
            Self::Corruption(ordinal) => next.corrupt(ordinal, Health::Unreadable)?,
            Self::Differ(ordinal) => next.corrupt(ordinal, Health::Differs)?,
        }
        next.settle();
        Some(next)
    }
}

impl Model {
    fn corrupt(&mut self, ordinal: u8, new: Health) -> Option<()> {
        // The majority's data are the right ones.
        let right = Self::ordinals().filter(|other| *other != ordinal && self.has_right_data(*other));
        let may_happen = new == Health::Unreadable || self.has_quorum() && right.count() >= majority(self.voters());
        match &mut self.model_slots[ordinal as usize].disk {
            Disk::Own { health, .. } if *health == Health::Good && may_happen => *health = new,
            _ => return None,
        }
        Some(())
    }
}
