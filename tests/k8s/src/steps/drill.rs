//! Chains what users do around restores and recoveries, in a seeded order.
//!
//! A client creates numbered keys all the time. After each action, every pod must have exactly the acknowledged keys,
//! except those that the action has given up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_kit::background;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::backup::{back_up_continuously, from_good_store, restore, store, wait_backed_up, with_secret};
use super::interruptions::confirm_recovery;
use crate::controller;
use crate::kubectl::wait_for;
use crate::release::{Release, TIMEOUT};
use crate::servers::{Server, s3_credentials};
use crate::settings::Settings;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Restore,
    Recover,
    FailedRestore,
    RepeatedRestore,
    Reinstall,
    LoseVolume,
    BackUp,
}

/// What happens while a task is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disturbance {
    None,
    DeleteTask,
    CrashController,
    DeletePod,
    ScaleDownAndUp,
}

/// An acknowledged write.
struct Write {
    key: String,
    cluster: u64,
    revision: i64,
}

struct Drill<'a> {
    release: &'a Release,
    random: StdRng,
    writes: &'a Mutex<Vec<Write>>,
    /// By cluster id: a restore has given up the writes after this revision.
    restored_to: BTreeMap<u64, i64>,
    /// The name and the source of the last restore that has replaced data.
    last_restore: Option<(String, Value)>,
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

pub fn drill(settings: &Settings) -> String {
    let seed = setting("QUORATE_SEED").unwrap_or_else(rand::random);
    let end = Instant::now() + Duration::from_secs(60 * setting("QUORATE_DRILL_MINUTES").unwrap_or(5));
    println!("QUORATE_SEED={seed}");
    let _s3 = Server::s3(settings);
    let release = with_secret(settings, "drill", &json!({}));
    release.wait_healthy(3);
    back_up_continuously(&release);
    let writes = Mutex::default();
    let is_over = AtomicBool::new(false);
    let mut drill = Drill {
        release: &release,
        random: StdRng::seed_from_u64(seed),
        writes: &writes,
        restored_to: BTreeMap::new(),
        last_restore: None,
    };
    let client = release.client().unwrap();
    let counts = std::thread::scope(|scope| {
        scope.spawn(|| write(&client, &writes, &is_over));
        let counts = scope.spawn(|| drill.run(end)).join();
        is_over.store(true, Ordering::Relaxed);
        counts.unwrap()
    });
    format!("{counts:?}; {} writes checked", writes.lock().unwrap().len())
}

fn write(client: &quorate_kit::Client, writes: &Mutex<Vec<Write>>, is_over: &AtomicBool) {
    for number in (0u64..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        // With the lock, the drill can pause the client between two writes.
        let mut writes = writes.lock().unwrap();
        let client = client.clone();
        let key = format!("key-{number}");
        let sent = key.clone();
        if let Ok(response) = background::wait_for(async move { client.put(sent, "").await }) {
            let header = response.header.unwrap();
            writes.push(Write {
                key,
                cluster: header.cluster_id,
                revision: header.revision,
            });
        }
        drop(writes);
        std::thread::sleep(Duration::from_millis(100));
    }
}

impl Drill<'_> {
    fn run(&mut self, end: Instant) -> BTreeMap<Action, usize> {
        use Action::*;
        let mut counts = BTreeMap::new();
        let mut actions = [
            Restore,
            Restore,
            Restore,
            Recover,
            Recover,
            FailedRestore,
            RepeatedRestore,
            Reinstall,
            LoseVolume,
            BackUp,
        ];
        for round in (0usize..).take_while(|_| Instant::now() < end) {
            // Independent draws could leave an action out of a whole run.
            let position = round % actions.len();
            if position == 0 {
                actions.shuffle(&mut self.random);
            }
            let action = actions[position];
            println!("  {round}: {action:?}");
            self.act(action, &format!("task-{round}"));
            self.check();
            *counts.entry(action).or_default() += 1;
        }
        counts
    }

    fn act(&mut self, action: Action, name: &str) {
        let release = self.release;
        match action {
            Action::Restore => self.restore(name),
            Action::Recover => self.recover(name),
            Action::FailedRestore => {
                restore(
                    release,
                    name,
                    &json!({ "backup": { "store": store("s3://backups/kv", name) } }),
                );
                release.wait_reason(&format!("quoraterestore/{name}"), "PodNotRunning");
                release.secret(name, &s3_credentials("correct-key"));
            }
            Action::RepeatedRestore => {
                if let Some((name, from)) = &self.last_restore {
                    release.kubectl(&["delete", "quoraterestore", name, "--ignore-not-found"]);
                    restore(release, name, from);
                    release.wait_reason(&format!("quoraterestore/{name}"), "ConsentUsed");
                }
            }
            Action::Reinstall => {
                release.kubectl(&[
                    "delete",
                    "quoratecluster,quoraterestore",
                    "--all",
                    "--cascade=foreground",
                ]);
                release.kubectl(&["delete", "configmap/kv-cluster"]);
                self.last_restore = None;
                release.declare("QuorateRestore", "seed", json!({ "from": from_good_store() }));
                release.apply(&json!({ "bootstrap": "Restore" }));
                release.wait_reason("quoraterestore/seed", "ClusterHasData");
            }
            Action::LoseVolume => {
                // The controller repairs only three members an hour.
                release.kubectl(&["annotate", "statefulset/kv", "quorate.io/repairs-"]);
                release.lose(&[self.random.random_range(0..3)]);
            }
            Action::BackUp => drop(release.plugin(&["backup", "kv", "--like=kv"]).unwrap()),
        }
    }

    fn cluster_id(&self) -> u64 {
        let response: Value = serde_json::from_str(&self.release.ctl(0, &["get", "x", "-w", "json"])).unwrap();
        response["header"]["cluster_id"].as_u64().unwrap()
    }

    fn restore(&mut self, name: &str) {
        let before = self.cluster_id();
        // So that only the present lineage has the revision.
        self.release.put("mark", "");
        let revision = wait_backed_up(self.release);
        let mut from = from_good_store();
        from["backup"]["revision"] = revision.into();
        restore(self.release, name, &from);
        let task = format!("quoraterestore/{name}");
        let is_deleted = self.disturb(&task, "Restored");
        if self.cluster_id() == before {
            assert!(is_deleted, "{task} is ready, and has changed nothing");
        } else {
            self.restored_to.insert(before, revision);
            self.last_restore = Some((name.to_owned(), from));
        }
    }

    fn recover(&mut self, name: &str) {
        let release = self.release;
        let survivor = self.random.random_range(0..3);
        let paused = self.writes.lock().unwrap();
        // After this read, the survivor has every acknowledged write.
        release.ctl(survivor, &["get", "x"]);
        release.lose(&[(survivor + 1) % 3, (survivor + 2) % 3]);
        release.wait_status("the majority is lost");
        drop(paused);
        confirm_recovery(release, name);
        release.wait_bound("ETCD_SUSPEND_START");
        self.disturb(&format!("quoraterecovery/{name}"), "Recovered");
    }

    /// Waits until the task has ended. Returns whether it was deleted.
    fn disturb(&mut self, task: &str, reason: &str) -> bool {
        use Disturbance::*;
        let release = self.release;
        let disturbance = *[None, DeleteTask, DeleteTask, CrashController, DeletePod, ScaleDownAndUp]
            .choose(&mut self.random)
            .unwrap();
        let delay = Duration::from_millis(self.random.random_range(0..15_000));
        println!("     {disturbance:?} after {delay:?}");
        std::thread::sleep(delay);
        match disturbance {
            None => {}
            DeleteTask => {
                release.kubectl(&["delete", task]);
                // A round that has read the task may still begin its switch.
                std::thread::sleep(Duration::from_secs(5));
            }
            CrashController => controller::crash(),
            DeletePod => {
                let pod = format!("pod/kv-{}", self.random.random_range(0..3));
                release.kubectl(&["delete", &pod, "--grace-period=1", "--ignore-not-found", "--wait=false"]);
            }
            ScaleDownAndUp => {
                release.set_replicas(1);
                release.wait_reason(task, reason);
                release.wait_healthy(1);
                release.set_replicas(3);
            }
        }
        if disturbance != DeleteTask {
            release.wait_reason(task, reason);
        }
        wait_for("the end of the switch", 2 * TIMEOUT, || {
            let binding = release.get(&["configmap/kv-cluster"])?;
            binding["metadata"]["annotations"]["quorate.io/switch"]
                .as_str()
                .map_or(Ok(()), |switch| Err(switch.to_owned()))
        });
        release.wait_healthy(3);
        disturbance == DeleteTask
    }

    fn check(&self) {
        self.release.wait_healthy(3);
        wait_backed_up(self.release);
        let writes = self.writes.lock().unwrap();
        for ordinal in 0..3 {
            let listed = self.release.ctl(ordinal, &["get", "key-", "--prefix", "--keys-only"]);
            let keys: BTreeSet<_> = listed.lines().collect();
            for Write { key, cluster, revision } in writes.iter() {
                let is_kept = self.restored_to.get(cluster).is_none_or(|last| revision <= last);
                assert_eq!(
                    keys.contains(&**key),
                    is_kept,
                    "kv-{ordinal}: {key} of cluster {cluster:x} at {revision}"
                );
            }
        }
        let mut clusters: Vec<_> = writes.iter().map(|write| write.cluster).collect();
        clusters.dedup();
        assert_eq!(
            clusters.len(),
            BTreeSet::from_iter(&clusters).len(),
            "a replaced cluster has accepted a write: {clusters:x?}"
        );
        assert!(
            writes.is_sorted_by_key(|write| write.revision),
            "the revision has gone back"
        );
    }
}
