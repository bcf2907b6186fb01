//! `QuorateRecovery`.
//!
//! ```text
//! Pending: shows the survivors, and waits for the confirmation ─► Forcing: one survivor restarts alone
//!   ─► Switching: the other pods restart, and set their data aside ─► Joining ─► Completed
//! ```
//!
//! If the quorum returns before the survivor has continued alone, the task ends without a change.

use super::Progress;
use super::switch::{Cluster, cluster_id};
use crate::crd::QuorateRecovery;
use crate::crd::recovery::{RecoveryPhase, RecoveryStatus, Survivor};
use crate::facts::{MemberState, Membership, Ordinal};
use crate::kubernetes::Error;
use crate::members::Report;
use crate::objects::config_maps::{FORCED_MEMBER, SUPERSEDED_LINEAGES};

pub(super) fn status(recovery: &QuorateRecovery) -> RecoveryStatus {
    recovery.status.clone().unwrap_or_default()
}

/// Returns whether other tasks have to wait from now on.
pub(super) async fn advance(cluster: &Cluster<'_>, recovery: &QuorateRecovery) -> Result<bool, Error> {
    let mut status = status(recovery);
    let progress = match status.phase {
        RecoveryPhase::Pending => Ok(propose(cluster, recovery, &mut status)),
        RecoveryPhase::Forcing => force(cluster, &mut status).await,
        RecoveryPhase::Switching => switch(cluster, &mut status).await,
        RecoveryPhase::Joining => Ok(join(cluster, &mut status)),
        RecoveryPhase::Completed => return Ok(false),
    };
    Progress::or_refusal(progress)?
        .write(cluster.namespace, recovery, &status)
        .await?;
    Ok(matches!(
        status.phase,
        RecoveryPhase::Forcing | RecoveryPhase::Switching
    ))
}

/// A task that was deleted halfway, or a recovery by hand, leaves the variable that forces a start.
pub(super) async fn clear_leftovers(cluster: &Cluster<'_>) -> Result<(), Error> {
    match (cluster.bound(FORCED_MEMBER), cluster.world.records.cluster) {
        (Some(_), Some(id)) if cluster.statuses.confirmed.is_some() => cluster.bind(id, &[(FORCED_MEMBER, None)]).await,
        _ => Ok(()),
    }
}

fn not_needed(status: &mut RecoveryStatus) -> Progress {
    status.phase = RecoveryPhase::Completed;
    status.confirm_with = None;
    status.old_pods = None;
    Progress::ready("NotNeeded", "a quorum serves, so the recovery has changed nothing")
}

fn propose(cluster: &Cluster<'_>, recovery: &QuorateRecovery, status: &mut RecoveryStatus) -> Progress {
    status.confirm_with = None;
    match cluster.world.table {
        Membership::Confirmed { .. } => return not_needed(status),
        Membership::Split(_) => return Progress::stalled("SplitBrain", "several clusters serve under this name"),
        _ => {}
    }
    status.survivors = survivors(cluster);
    let named = recovery.spec.survivor.as_ref();
    let Some(chosen) = status
        .survivors
        .iter()
        .find(|survivor| named.is_none_or(|pod| *pod == survivor.pod))
        .cloned()
    else {
        let problems = cluster
            .problems()
            .unwrap_or_else(|| "the cluster is scaled to zero".to_owned());
        let who = named.map_or("no pod reports".to_owned(), |pod| format!("{pod} does not report"));
        let text = format!("{who} any data: {problems}. If no volume is left, create a QuorateRestore");
        return Progress::working("NoSurvivor", text);
    };
    let token = format!("{}:{}:{}", chosen.pod, chosen.term, chosen.index);
    let is_confirmed = recovery.spec.confirm.as_ref() == Some(&token);
    let text = format!(
        "{}. To go on, set spec.confirm to {token}",
        loss(cluster, &chosen, &status.survivors)
    );
    status.confirm_with = Some(token);
    if !is_confirmed {
        return Progress::working("AwaitsConfirmation", text);
    }
    status.lineage = cluster
        .report(Some(&chosen.pod))
        .map(|report| lineage(report).to_owned());
    status.phase = RecoveryPhase::Forcing;
    status.pod = Some(chosen.pod);
    forcing(status)
}

/// A cluster that was founded before release 0.3 has none until its first forced start.
fn lineage(report: &Report) -> &str {
    report.lineage.as_deref().unwrap_or("0")
}

fn survivors(cluster: &Cluster<'_>) -> Vec<Survivor> {
    let world = cluster.world;
    let reports = cluster
        .statuses
        .reports
        .range(..Ordinal(world.desired()))
        .map(|(_, report)| report);
    let ours = reports.filter(|report| {
        let id = cluster_id(report.cluster_id.as_deref());
        !report.differs && id.is_some() && world.records.cluster.is_none_or(|ours| Some(ours) == id)
    });
    let mut survivors: Vec<_> = ours
        .filter_map(|report| {
            Some(Survivor {
                pod: report.name.clone(),
                term: report.last_term?.try_into().ok()?,
                index: report.last_index.filter(|index| *index > 0)?.try_into().ok()?,
            })
        })
        .collect();
    survivors.sort_by_key(|survivor| std::cmp::Reverse((survivor.term, survivor.index)));
    survivors
}

/// What the user gives up by continuing from `chosen`.
fn loss(cluster: &Cluster<'_>, chosen: &Survivor, survivors: &[Survivor]) -> String {
    let world = cluster.world;
    let end = |survivor: &Survivor| format!("term {}, index {}", survivor.term, survivor.index);
    let others = world
        .slots
        .iter()
        .filter(|(ordinal, _)| world.pod_name(**ordinal) != chosen.pod);
    let others = others.map(|(ordinal, slot)| {
        let pod = world.pod_name(*ordinal);
        match (
            survivors.iter().find(|survivor| survivor.pod == pod),
            &slot.member_state,
        ) {
            (Some(other), _) if (other.term, other.index) > (chosen.term, chosen.index) => {
                format!("{pod} has later writes, up to {}", end(other))
            }
            (Some(other), _) => format!("{pod} has a log up to {}", end(other)),
            (None, MemberState::Waiting { .. }) => format!("{pod} has no data"),
            (None, MemberState::Corrupt) => format!("{pod} can't read its data"),
            (None, MemberState::Unresponsive) => format!("{pod} does not respond, and may have later writes"),
            (None, _) => format!("{pod} has not reported its log, and may have later writes"),
        }
    });
    format!(
        "the cluster would continue from {}, whose log ends at {}. Any later write is lost, even if it was \
         acknowledged. {}",
        chosen.pod,
        end(chosen),
        others.collect::<Vec<_>>().join("; ")
    )
}

fn forcing(status: &RecoveryStatus) -> Progress {
    let pod = status.pod.as_deref().unwrap_or_default();
    Progress::working(
        "Forcing",
        format!("waits until {pod} has restarted and serves alone, which needs Quorate 0.3"),
    )
}

async fn force(cluster: &Cluster<'_>, status: &mut RecoveryStatus) -> Result<Progress, Error> {
    let pod = status.pod.clone();
    let world = cluster.world;
    let report = cluster.report(pod.as_deref());
    let Some(id) = world
        .records
        .cluster
        .or_else(|| cluster_id(report?.cluster_id.as_deref()))
    else {
        return Ok(forcing(status));
    };
    let serving = report.filter(|report| report.is_serving());
    if serving.is_some_and(|report| Some(lineage(report)) != status.lineage.as_deref()) {
        status.phase = RecoveryPhase::Switching;
        status.old_pods = None;
        return Ok(Progress::working(
            "Switching",
            "the survivor serves; restarting the other pods",
        ));
    }
    if serving.is_some() && cluster.statuses.confirmed.is_some() {
        cluster.bind(id, &[(FORCED_MEMBER, None)]).await?;
        return Ok(not_needed(status));
    }
    cluster.bind(id, &[(FORCED_MEMBER, pod.as_deref())]).await?;
    let survivor = cluster.ordinal(pod.as_deref());
    cluster
        .restart(&mut status.old_pods, |ordinal| Some(ordinal) == survivor)
        .await?;
    Ok(forcing(status))
}

async fn switch(cluster: &Cluster<'_>, status: &mut RecoveryStatus) -> Result<Progress, Error> {
    let mut lineages: Vec<_> = cluster
        .bound(SUPERSEDED_LINEAGES)
        .into_iter()
        .flat_map(|list| list.split(','))
        .collect();
    lineages.extend(status.lineage.as_deref().filter(|lineage| !lineages.contains(lineage)));
    let lineages = Some(lineages.join(",")).filter(|list| !list.is_empty());
    if let Some(id) = cluster.world.records.cluster {
        cluster
            .bind(id, &[(FORCED_MEMBER, None), (SUPERSEDED_LINEAGES, lineages.as_deref())])
            .await?;
    }
    let survivor = cluster.ordinal(status.pod.as_deref());
    if cluster
        .restart(&mut status.old_pods, |ordinal| Some(ordinal) != survivor)
        .await?
    {
        status.previous_data = status.lineage.as_ref().map(|lineage| format!("lineage-{lineage}"));
        status.phase = RecoveryPhase::Joining;
        status.old_pods = None;
    }
    Ok(Progress::working(
        "Switching",
        "the survivor serves; restarting the other pods",
    ))
}

fn join(cluster: &Cluster<'_>, status: &mut RecoveryStatus) -> Progress {
    cluster.joining().unwrap_or_else(|| {
        status.phase = RecoveryPhase::Completed;
        let text = format!(
            "all members serve the data of {}. Restart clients that cache keys, because they may have seen lost writes",
            status.pod.as_deref().unwrap_or_default()
        );
        Progress::ready("Recovered", text)
    })
}
