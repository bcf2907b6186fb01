//! Disasters of a cluster as a whole: it is installed again, loses several volumes, or is forced to go on.

use quorate_planner::facts::Ordinal;

use crate::model::{Claim, Disk, MAX, Mark, Model, ModelSlot, Owner, Pod, Row};
use crate::rules::Rules;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Disaster {
    /// The object or release is deleted and created again with this size. In between, the claims in the bit set `lost`
    /// are deleted.
    Reinstall { size: u8, lost: u8, how: Install },
    /// The volumes in this bit set are emptied at the same time.
    Wipe(u8),
    /// The user starts this member with `--force-new-cluster`. The others may have writes that it lacks.
    Force(u8),
    /// The Node object is deleted, while the machine keeps its disk.
    Unregister(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Install {
    Normal,
    /// The volumes are of an earlier release, whose binding went with the StatefulSet.
    WithoutBinding,
    /// The chart is rendered without access to Kubernetes, with the same value for `founders`.
    Offline,
}

impl Disaster {
    pub fn all() -> impl Iterator<Item = Self> {
        let subsets = || 0..1u8 << MAX;
        let installs = [Install::Normal, Install::WithoutBinding, Install::Offline];
        let sized = move |size| subsets().flat_map(move |lost| installs.map(|how| Self::Reinstall { size, lost, how }));
        let each = Model::ordinals().flat_map(|ordinal| [Self::Force(ordinal), Self::Unregister(ordinal)]);
        (0..=MAX as u8)
            .flat_map(sized)
            .chain(subsets().skip(1).map(Self::Wipe))
            .chain(each)
    }

    /// The state afterwards, if this can happen now.
    pub fn inject(self, model: &Model, rules: &Rules) -> Option<Model> {
        let mut next = *model;
        match self {
            Self::Reinstall { size, lost, how } => {
                for ordinal in subset(lost) {
                    let model_slot = &mut next.model_slots[ordinal];
                    (model_slot.claim != Claim::Absent).then(|| *model_slot = ModelSlot::NONE)?;
                }
                next.uninstall(rules.claims_own_binding && how != Install::WithoutBinding);
                next.install(size, how, rules)?;
            }
            Self::Wipe(wiped) => {
                for ordinal in subset(wiped) {
                    let disk = &mut next.model_slots[ordinal].disk;
                    (*disk != Disk::Empty).then(|| *disk = Disk::Empty)?;
                }
            }
            Self::Force(ordinal) => next.force(ordinal)?,
            Self::Unregister(ordinal) => {
                let model_slot = &mut next.model_slots[ordinal as usize];
                (model_slot.claim == Claim::Bound).then(|| {
                    model_slot.pod = Pod::Absent;
                    model_slot.claim = Claim::Away;
                })?;
            }
        }
        next.settle();
        Some(next)
    }
}

fn subset(bits: u8) -> impl Iterator<Item = usize> {
    (0..MAX).filter(move |ordinal| bits >> ordinal & 1 == 1)
}

impl Model {
    fn uninstall(&mut self, claims_own_binding: bool) {
        for model_slot in &mut self.model_slots {
            model_slot.pod = Pod::Absent;
            model_slot.is_current = true;
            model_slot.owns_binding &= claims_own_binding;
        }
        self.is_bound &= self.model_slots.iter().any(|model_slot| model_slot.owns_binding);
        self.outdate_marks();
        self.repaired = 0;
        self.rows.iter_mut().flatten().for_each(|row| row.is_recorded = false);
        // A fresh start, which must end with a new cluster.
        if self
            .model_slots
            .iter()
            .all(|model_slot| model_slot.claim == Claim::Absent)
        {
            self.is_founded = false;
            self.rows = [None; MAX];
        }
    }

    fn install(&mut self, size: u8, how: Install, rules: &Rules) -> Option<()> {
        self.replicas = size;
        self.owner = match self.owner {
            Owner::User { .. } => Owner::User { before_raise: None },
            Owner::Controller { .. } if how == Install::Offline => return None,
            Owner::Controller { .. } => Owner::Controller { desired: size },
        };
        if how != Install::Offline {
            let kept = Self::ordinals().filter(|ordinal| self.model_slots[*ordinal as usize].claim != Claim::Absent);
            let kept: Vec<_> = kept.map(|ordinal| Ordinal(ordinal.into())).collect();
            self.founders = (rules.founders)(size.into(), &kept).try_into().unwrap();
        }
        Some(())
    }

    fn force(&mut self, survivor: u8) -> Option<()> {
        if self.has_majority() || !self.is_alive(survivor) || !self.has_right_data(survivor) {
            return None;
        }
        for model_slot in self
            .model_slots
            .iter_mut()
            .filter(|model_slot| matches!(model_slot.disk, Disk::Own { .. }))
        {
            model_slot.disk = Disk::OtherHistory;
        }
        self.model_slots[survivor as usize].disk = Disk::good(true);
        self.rows = [None; MAX];
        self.rows[survivor as usize] = Some(Row {
            is_learner: false,
            has_started: true,
            is_recorded: false,
        });
        self.outdate_marks();
        Some(())
    }

    fn outdate_marks(&mut self) {
        for model_slot in self
            .model_slots
            .iter_mut()
            .filter(|model_slot| model_slot.mark.is_some())
        {
            model_slot.mark = Some(Mark::Earlier);
        }
    }

    /// The state after the user has followed the advice in the status. `None`: there is no such advice.
    pub fn after_advice(&self) -> Option<Self> {
        let mut next = *self;
        let is_in_the_way = |model_slot: &&mut ModelSlot| {
            if self.is_founded {
                model_slot.disk == Disk::OtherHistory && self.has_quorum()
            } else {
                model_slot.claim == Claim::Lost
            }
        };
        if let Some(model_slot) = next.model_slots[..self.replicas as usize]
            .iter_mut()
            .find(is_in_the_way)
        {
            *model_slot = ModelSlot::NONE;
            return Some(next);
        }
        // No member tells which volumes the quorum needs, so the user starts all.
        let kept = self
            .model_slots
            .iter()
            .rposition(|model_slot| model_slot.claim != Claim::Absent)? as u8
            + 1;
        let is_advised = self.is_founded && self.is_cold && (1..kept).contains(&self.desired());
        is_advised
            .then(|| crate::faults::Fault::Scale(kept).inject(self))
            .flatten()
    }
}
