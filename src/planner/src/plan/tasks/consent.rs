//! Decides whether a restore may replace the data that the cluster has now.
//!
//! `replaceData` is for the data that the cluster had when the user set it. It expires, and it is used once. Without it,
//! a restore needs proof that every volume is empty.

use crate::facts::tasks::{CONSENT_MINUTES, Consent, Contents, DataId, Dataset, Job, JobState, Request, Restore, Task};
use crate::facts::{Ordinal, Phase, Slot, World};
use crate::plan::TaskAction;
use crate::reason::Reason;

pub(super) enum Verdict {
    NotRecorded,
    MayReplace,
    /// No data are known. These volumes have yet to prove that they have none.
    MayFill {
        unknown: Vec<Ordinal>,
    },
    /// No member reports the data that the consent is for.
    Unverified,
    NeedsConsent,
    Void {
        reason: Reason,
        cause: String,
    },
}

pub(super) fn record(world: &World, task: &Task) -> Option<TaskAction> {
    let Request::Restore(Restore {
        consent: Consent::New { predates_cluster },
        ..
    }) = task.request
    else {
        return None;
    };
    Some(TaskAction::RecordConsent {
        task: task.uid.clone(),
        data: if predates_cluster {
            Dataset::default()
        } else {
            present(world)
        },
    })
}

fn present(world: &World) -> Dataset {
    let tasks = &world.tasks;
    let binding = tasks.binding_uid.as_ref().zip(world.records.cluster);
    let recoveries = tasks.binding.superseded.len();
    let reported = world.slots.values().filter_map(|slot| match slot.contents {
        Contents::Data { id, .. } => Some(id),
        Contents::Unknown | Contents::Empty { .. } => None,
    });
    Dataset {
        binding: binding.map(|(uid, cluster)| format!("{}/{cluster}/{recoveries}", uid.0).into()),
        reported: reported.collect(),
    }
}

pub(super) fn check(world: &World, task: &Task, restore: &Restore) -> Verdict {
    let now = present(world);
    let job = world.tasks.job_of(&task.uid);
    let job_found_data = job.is_some_and(|job| {
        matches!(
            job.state,
            JobState::Staged {
                replaces_data: true,
                ..
            }
        )
    });
    let has_data = job_found_data || now != Dataset::default();
    let may_fill = || Verdict::MayFill {
        unknown: unknown_volumes(world, job),
    };
    let used = || Verdict::Void {
        reason: Reason::ConsentUsed,
        cause: "this restore was applied before, and replaceData counts only once. To repeat it, use another name, \
                and no annotation quorate.io/consent"
            .to_owned(),
    };
    let expired = |cause: &str| Verdict::Void {
        reason: Reason::ConsentExpired,
        cause: format!("{cause}. Check the cluster, and create the restore again if you still want it"),
    };
    match &restore.consent {
        Consent::None if has_data || !world.tasks.awaits_restore => Verdict::NeedsConsent,
        Consent::None => may_fill(),
        Consent::New { .. } => Verdict::NotRecorded,
        Consent::Copied => used(),
        Consent::For(_) if world.tasks.binding.used.contains(&restore.fingerprint) => used(),
        Consent::For(seen) if *seen == Dataset::default() && !has_data => may_fill(),
        Consent::For(seen) if !covers(seen, &now) => {
            expired("the cluster has other data than when replaceData was set")
        }
        Consent::For(_) if task.is_expired => {
            expired(&format!("replaceData was not used within {CONSENT_MINUTES} minutes"))
        }
        Consent::For(seen) if seen.binding.is_none() && now.reported.is_empty() => Verdict::Unverified,
        Consent::For(_) => Verdict::MayReplace,
    }
}

fn covers(seen: &Dataset, now: &Dataset) -> bool {
    if seen.binding.is_some() && seen.binding != now.binding {
        return false;
    }
    if seen.reported.is_empty() {
        return seen.binding.is_some();
    }
    let is_same = |one: &DataId, other: &DataId| {
        one.cluster == other.cluster && one.lineage.zip(other.lineage).is_none_or(|(one, other)| one == other)
    };
    now.reported
        .iter()
        .all(|id| seen.reported.iter().any(|known| is_same(id, known)))
}

fn unknown_volumes(world: &World, job: Option<&Job>) -> Vec<Ordinal> {
    let is_empty = |ordinal: Ordinal, slot: &Slot| {
        // A member that has run may have written data after the Job has looked.
        let is_unstarted = slot
            .pod
            .as_ref()
            .is_some_and(|pod| pod.phase == Phase::Pending && !pod.has_crashed);
        let is_read_by_job = is_unstarted && job.is_some_and(|job| job.pod == Some(ordinal));
        is_read_by_job || matches!(slot.contents, Contents::Empty { .. })
    };
    let unknown = world.slots.iter().filter(|(ordinal, slot)| !is_empty(**ordinal, slot));
    unknown.map(|(ordinal, _)| *ordinal).collect()
}
