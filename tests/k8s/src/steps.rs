//! The steps of the test, in their order. Each installs what it needs in a namespace of its own, so each also runs
//! alone.

mod access;
mod alerts;
mod apiserver;
mod backup;
mod backup_health;
mod certificates;
mod consent;
mod console;
mod controller_outage;
mod custom_resource;
mod docs;
mod drill;
mod foreign_data;
mod gitops;
mod interruptions;
mod leftover_volumes;
mod lifecycle;
mod logins;
mod member_loss;
mod nodes;
mod placement;
mod platform;
mod previous;
mod priorities;
mod pruning;
mod recovery;
mod retention;
mod runbook;
mod scaling;
mod upkeep;
mod without_controller;

use std::panic::catch_unwind;
use std::process::ExitCode;
use std::time::Instant;

use crate::controller;
use crate::settings::Settings;

pub struct Step {
    pub name: &'static str,
    pub about: &'static str,
    /// Whether it belongs to the short form, which runs in CI.
    pub short: bool,
    /// Returns what it measured.
    run: fn(&Settings) -> String,
}

const fn step(name: &'static str, about: &'static str, short: bool, run: fn(&Settings) -> String) -> Step {
    Step {
        name,
        about,
        short,
        run,
    }
}

#[rustfmt::skip] // a table
const STEPS: &[Step] = &[
    step("install", "helm install, and a client that uses the chart's Secret", true, lifecycle::install),
    step("reinstall", "uninstall, and install again on the old volumes", false, lifecycle::reinstall),
    step("scale", "1 → 3 → 5 → 3 → 1 → 2 → 1 members", false, scaling::scale),
    step("upgrade", "5 members get a new image and remain 5, and Helm waits for that", true, lifecycle::upgrade),
    step("ordered", "with OnDelete, the leader changes at most once in an upgrade", false, lifecycle::ordered),
    step("rollback", "a failed upgrade is rolled back, and both ways to scale work", false, gitops::rollback),
    step("template", "helm template | kubectl apply, again after kubectl scale", false, gitops::template),
    step("argo", "Argo CD prunes a release and a QuorateCluster, and reports their health", false, pruning::argo),
    step("flux", "Flux prunes the controller's manifests", false, pruning::flux),
    step("move", "a QuorateCluster takes the place of a release", false, pruning::move_to_object),
    step("hibernate", "0 replicas, and back", false, scaling::hibernate),
    step("pod", "the leader's pod is deleted", false, member_loss::pod),
    step("volume", "a pod is deleted with its volume", true, member_loss::volume),
    step("claim", "the claim of a sole member is deleted; a member moves on request", false, retention::deleted_claim),
    step("damage", "the data of a member are corrupt", false, member_loss::corruption),
    step("drain", "each node is drained in turn", false, nodes::drain),
    step("plug", "the leader's node has a power failure", false, nodes::power_failure),
    step("lost", "the leader's node is lost for good", false, nodes::lost),
    step("away", "a scale-down while the controller is away", false, controller_outage::away),
    step("crash", "the controller is killed after each of its actions", false, controller_outage::crash),
    step("object", "a QuorateCluster is created, changed and deleted", true, custom_resource::object),
    step("alone", "members and images change without the controller", false, without_controller::alone),
    step("apiserver", "a second kube-apiserver starts from the chart's Secret", false, apiserver::apiserver),
    step("recreate", "a QuorateCluster is created again, smaller and without its first volume", false, leftover_volumes::recreate),
    step("refound", "a release is installed again without the volume of its only founder", false, leftover_volumes::refound),
    step("wake", "a QuorateCluster goes 3 → 0 → 1 → 3", false, custom_resource::wake),
    step("spread", "members spread over unevenly loaded nodes without zones", false, nodes::spread),
    step("priorities", "the member with the highest priority leads, also after a rollout and a scale-down", false, priorities::priorities),
    step("majority", "two of three volumes are lost, twice in a row", false, recovery::majority),
    step("survivors", "two of four volumes are lost, and the user chooses the survivor", false, recovery::survivors),
    step("disaster", "a namespace is deleted under load, and restored from S3", true, backup::disaster),
    step("in-place", "restores that fail, one to a revision, and one that takes it back", false, backup::in_place),
    step("sources", "restores from a running etcd, a snapshot and a volume", false, backup::sources),
    step("consent", "a restore that has failed, was exported or is applied again", false, consent::used),
    step("retained", "a restore from Git meets retained volumes", false, consent::retained),
    step("histories", "an empty cluster and a rehearsal use the location of production", false, consent::histories),
    step("withdrawn", "a cluster that waits for a restore is to start empty instead", false, consent::withdrawn),
    step("abandoned", "a recovery is deleted halfway, and the old majority returns", false, interruptions::deleted_recovery),
    step("stale", "the backup is newer than the survivor", false, interruptions::stale_survivor),
    step("new-key", "a continuous backup gets a new key, and loses its base", false, backup_health::rotated_key),
    step("backup-node", "the node of a continuous backup has a power failure", false, backup_health::lost_node),
    step("outage", "a continuous backup outlives an outage and a hibernation of its cluster", false, backup_health::outage),
    step("quota", "a namespace with a ResourceQuota and a LimitRange", false, placement::quota),
    step("override", "labels, a service account and a sidecar, which then breaks", false, platform::pod_template),
    step("class", "members move to a storage class that is missing, and to one that exists", false, platform::storage_class),
    step("local", "a backup on a local volume, and a scale-down during a restore", false, placement::local_volume),
    step("password", "root's password changes, and restored data require logins", false, access::password),
    step("revoked", "a deleted user stays deleted, and blocks no namespace", false, access::deleted_users),
    step("connections", "an upgrade refuses no connection to the Service", false, lifecycle::connections),
    step("drill", "restores, recoveries and accidents in a seeded order, under a checked client", false, drill::drill),
    step("logins", "each client mode, with a declared user", false, logins::logins),
    step("leaked", "the README's user, whose Secret is revoked and then loses its owner", false, logins::leaked),
    step("alerts", "a stalled backup, pending pods and more fire their alerts in Prometheus", false, alerts::alerts),
    step("console", "kubectl quorate console", false, console::console),
    step("rotate", "the CAs of both forms are rotated under load", false, upkeep::rotate),
    step("cert-manager", "cert-manager issues and renews the certificates of both forms", false, certificates::cert_manager),
    step("lost-ca", "the Secret of the CA is lost", false, certificates::lost_ca),
    step("advice", "the runbook's advice for the reasons of a cluster", false, runbook::cluster),
    step("task-advice", "the runbook's advice for backups, restores and users", false, runbook::tasks),
    step("crowded", "a quorum on one node is spread", false, runbook::crowded),
    step("foreign", "a volume of another history, and two clusters under one name", false, foreign_data::foreign),
    step("copied", "a namespace is copied with its volumes and Secrets", false, foreign_data::copied),
    step("space", "wrong settings are taken back; volume and quota grow", false, upkeep::space),
    step("partition", "a member that is cut off gets no clients", false, upkeep::partition),
    step("many", "the controller's memory with 100 clusters", false, upkeep::many),
    step("restore", "all volumes are lost, and a snapshot is restored by hand", false, recovery::restore),
    step("limited", "a controller that can't see nodes replaces a crashing pod, and blocks no namespace", false, custom_resource::limited),
    step("previous", "controller and chart of the previous release are upgraded without a failed request", false, previous::chart),
    step("previous-object", "so is a QuorateCluster with a user and a backup", false, previous::object),
    step("previous-tasks", "the controller is upgraded during a restore and a recovery", false, interruptions::previous_tasks),
    step("readme", "the first commands of the charts' pages and notes, as written", false, docs::readme),
    step("plain", "the plain manifests, as their page says", false, docs::plain),
];

pub fn list() {
    for Step { name, about, short, .. } in STEPS {
        println!(
            "{name:12} {about}{}",
            if *short { "" } else { " (not in the short form)" }
        );
    }
}

pub fn run_named(names: &[&str]) -> ExitCode {
    for name in names {
        if !STEPS.iter().any(|step| step.name == *name) {
            eprintln!("there is no step {name}; these are the steps:");
            list();
            return ExitCode::from(2);
        }
    }
    run(|step| names.contains(&step.name))
}

/// Runs the chosen steps, and prints a line for each.
pub fn run(chosen: impl Fn(&Step) -> bool) -> ExitCode {
    let settings = Settings::from_environment();
    let mut passed = 0;
    let mut failed = 0;
    for Step { name, run, .. } in STEPS.iter().filter(|step| chosen(step)) {
        let began = Instant::now();
        // The panic hook prints the reason of a failure.
        let outcome = catch_unwind(|| {
            controller::install(&settings);
            run(&settings)
        });
        let (word, measured) = match &outcome {
            Ok(measured) => ("ok", measured.as_str()),
            Err(_) => ("FAILED", "see above"),
        };
        println!("{word:6} {name:12} {:4} s  {measured}", began.elapsed().as_secs());
        *(if outcome.is_ok() { &mut passed } else { &mut failed }) += 1;
    }
    println!("{passed} passed, {failed} failed");
    ExitCode::from(u8::from(failed > 0))
}
