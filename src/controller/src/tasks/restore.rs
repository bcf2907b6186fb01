//! `QuorateRestore`.
//!
//! ```text
//! Pending ─► Staging: a Job creates a member of a new cluster in one pod's volume ─► Failed, with no change
//!              └─► Switching: all pods restart, and set their data aside ─► Joining ─► Completed
//! ```

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;

use super::Progress;
use super::switch::{Cluster, cluster_id};
use super::workload::{Run, Workload};
use crate::crd::QuorateRestore;
use crate::crd::restore::{EtcdSource, RestorePhase, RestoreStatus};
use crate::facts::{MemberState, Ordinal};
use crate::kubernetes::Error;
use crate::objects::jobs::JobPod;
use crate::objects::{config_maps, names};

const DATA_DIR: &str = "/var/lib/quorate";

pub(super) fn status(restore: &QuorateRestore) -> RestoreStatus {
    restore.status.clone().unwrap_or_default()
}

/// Returns whether other tasks have to wait from now on.
pub(super) async fn advance(cluster: &Cluster<'_>, restore: &QuorateRestore) -> Result<bool, Error> {
    let mut status = status(restore);
    let progress = match status.phase {
        RestorePhase::Pending => Ok(begin(cluster, restore, &mut status)),
        RestorePhase::Staging => stage(cluster, restore, &mut status).await,
        RestorePhase::Switching => switch(cluster, &mut status).await,
        RestorePhase::Joining => Ok(join(cluster, &mut status)),
        RestorePhase::Completed | RestorePhase::Failed => return Ok(false),
    };
    Progress::or_refusal(progress)?
        .write(cluster.namespace, restore, &status)
        .await?;
    Ok(matches!(status.phase, RestorePhase::Staging | RestorePhase::Switching))
}

fn begin(cluster: &Cluster<'_>, restore: &QuorateRestore, status: &mut RestoreStatus) -> Progress {
    let world = cluster.world;
    let name = &cluster.world.name;
    let awaits_restore =
        world.records.cluster.is_none() && cluster.resources.set.annotations().contains_key(names::BOOTSTRAP);
    if !awaits_restore && !restore.spec.replace_data {
        let text = format!("{name} is not waiting for a restore: set replaceData to true to replace its data");
        return Progress::stalled("ClusterHasData", text);
    }
    let named = restore
        .spec
        .from
        .previous
        .as_ref()
        .map(|previous| previous.pod.as_str());
    let slots = world.slots.range(..Ordinal(world.desired()));
    let placed = slots.filter(|(ordinal, slot)| {
        let pod = slot
            .pod
            .as_ref()
            .filter(|pod| pod.node.is_some() && pod.unready_node().is_none() && !pod.is_stopping());
        pod.is_some() && named.is_none_or(|named| named == world.pod_name(**ordinal))
    });
    // A pod that does not respond may be on a Node that is about to be reported as lost.
    let Some((ordinal, _)) = placed.min_by_key(|(_, slot)| slot.member_state == MemberState::Unresponsive) else {
        let pod = named.map_or_else(|| format!("a pod of {name}"), str::to_owned);
        return Progress::working("WaitsForPod", format!("waits until {pod} is on a Node that is ready"));
    };
    status.phase = RestorePhase::Staging;
    status.pod = Some(world.pod_name(*ordinal));
    staging(status, None)
}

fn staging(status: &RestoreStatus, error: Option<String>) -> Progress {
    let retry = error
        .map(|error| format!(", after this error: {error}"))
        .unwrap_or_default();
    let pod = status.pod.as_deref().unwrap_or_default();
    Progress::working("Staging", format!("restoring into the volume of {pod}{retry}"))
}

async fn stage(cluster: &Cluster<'_>, restore: &QuorateRestore, status: &mut RestoreStatus) -> Result<Progress, Error> {
    let workload = Workload::new(cluster.namespace, restore, "restore");
    let ordinal = cluster.ordinal(status.pod.as_deref()).unwrap_or_default();
    let pod = job_pod(cluster, restore, workload.pod(&cluster.resources.set), ordinal);
    let job = match workload.ensure::<Job>(&restore.spec.cluster, pod.job()).await? {
        Ok(job) => job,
        Err(taken) => return Ok(taken),
    };
    Ok(match workload.outcome(&job).await? {
        Run::Succeeded(result) => {
            status.previous_data = result.cluster_id.as_ref().map(|id| format!("before-{id}"));
            status.phase = RestorePhase::Switching;
            status.cluster_id = result.cluster_id;
            status.time = result.time;
            Progress::working("Switching", "the data are restored; restarting the members")
        }
        Run::Failed(error) => {
            status.phase = RestorePhase::Failed;
            let text = format!("{}. The cluster's data have not changed", error.trim_end_matches('.'));
            Progress::stalled("RestoreFailed", text)
        }
        Run::Stuck(cause) => Progress::stalled("PodNotRunning", cause),
        Run::Running(_, error) => staging(status, error),
        Run::Starting => staging(status, None),
    })
}

fn job_pod(cluster: &Cluster<'_>, restore: &QuorateRestore, mut pod: JobPod, ordinal: Ordinal) -> JobPod {
    let layout = &cluster.resources.layout;
    let from = &restore.spec.from;
    pod.mount_claim("data", DATA_DIR, &layout.claim_name(ordinal));
    pod.run_beside("statefulset.kubernetes.io/pod-name", &layout.pod_name(ordinal));
    pod.job_flags.extend([
        format!("--stage={DATA_DIR}"),
        format!("--name={}", layout.pod_name(ordinal)),
        format!("--peer-url={}", layout.peer_url(ordinal)),
        format!("--token={}", restore.uid().unwrap_or_default()),
    ]);
    let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    if let Some(backup) = &from.backup {
        pod.restore_from(&backup.store);
        pod.command
            .extend(backup.time.iter().map(|time| format!("--time={time}")));
        pod.command
            .extend(backup.revision.map(|revision| format!("--revision={revision}")));
    } else if let Some(snapshot) = &from.snapshot {
        pod.mount_claim("snapshot", "/snapshot", &snapshot.claim);
        pod.command = words("snapshot restore --bump-revision=1000000000 --mark-compacted");
        pod.command.push(format!("/snapshot/{}", snapshot.path));
    } else if let Some(previous) = &from.previous {
        pod.command = words(&format!("import --data-dir={DATA_DIR}/previous/{}", previous.name));
    } else if let Some(etcd) = &from.etcd {
        return import(pod, etcd);
    }
    if layout.root_password.is_some() {
        // Then the first member gives root the password that the controller knows.
        pod.command.push("--without-auth".to_owned());
    }
    pod
}

fn import(mut pod: JobPod, etcd: &EtcdSource) -> JobPod {
    let mut command = vec!["import".to_owned(), format!("--from={}", etcd.endpoints)];
    if let Some(password) = &etcd.root_password {
        pod.set_password("QUORATECTL_FROM_PASSWORD", password);
        command.push("--from-user=root".to_owned());
    }
    if let Some(secret) = &etcd.ca_secret {
        command.push(format!("--from-cacert={}/ca.crt", pod.mount_secret("old-ca", secret)));
    }
    if let Some(secret) = &etcd.certificate_secret {
        let directory = pod.mount_secret("old-certificate", secret);
        command.extend([
            format!("--from-cert={directory}/tls.crt"),
            format!("--from-key={directory}/tls.key"),
        ]);
    }
    command.extend(etcd.stop_writes.then(|| "--stop-writes".to_owned()));
    command.push("--dial-timeout=20s".to_owned());
    pod.command = command;
    pod
}

async fn switch(cluster: &Cluster<'_>, status: &mut RestoreStatus) -> Result<Progress, Error> {
    let Some(id) = cluster_id(status.cluster_id.as_deref()) else {
        status.phase = RestorePhase::Failed;
        return Ok(Progress::stalled("RestoreFailed", "the Job has reported no cluster id"));
    };
    // The new cluster id supersedes all that earlier recoveries have.
    let variables = [
        (config_maps::RESTORED_CLUSTER, status.cluster_id.as_deref()),
        (config_maps::SUPERSEDED_LINEAGES, None),
        (config_maps::FORCED_MEMBER, None),
    ];
    cluster.bind(id, &variables).await?;
    let has_restarted = cluster.restart(&mut status.old_pods, |_| true).await?;
    if has_restarted {
        cluster.clear_restart_pending().await?;
    }
    let serves = cluster
        .statuses
        .confirmed
        .as_ref()
        .is_some_and(|(_, listing)| listing.cluster == id);
    if has_restarted && serves {
        status.phase = RestorePhase::Joining;
        status.old_pods = None;
        return Ok(join(cluster, status));
    }
    let pod = status.pod.as_deref().unwrap_or_default();
    Ok(Progress::working(
        "Switching",
        format!("waits until {pod} serves the restored data"),
    ))
}

/// A restore that was deleted halfway leaves pods with the old binding. They would accept writes that their next restart
/// sets aside, or wait for the old cluster forever, so this restarts them at once.
pub(super) async fn finish_switch(cluster: &Cluster<'_>) -> Result<(), Error> {
    if !cluster.is_restart_pending() {
        return Ok(());
    }
    let mut old_pods = None;
    while !cluster.restart(&mut old_pods, |_| true).await? {}
    cluster.clear_restart_pending().await
}

fn join(cluster: &Cluster<'_>, status: &mut RestoreStatus) -> Progress {
    cluster.joining().unwrap_or_else(|| {
        status.phase = RestorePhase::Completed;
        let moment = status
            .time
            .as_ref()
            .map(|time| format!(" of {time}"))
            .unwrap_or_default();
        let text = format!(
            "all members serve the restored state{moment}. The volumes keep any earlier data until `kubectl quorate \
             drop-previous {}`",
            cluster.world.name
        );
        Progress::ready("Restored", text)
    })
}
