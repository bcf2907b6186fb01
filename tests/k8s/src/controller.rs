//! The controller, installed with its chart.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::kubectl::{attempt, get, helm, kubectl, wait_for};
use crate::process;
use crate::release::TIMEOUT;
use crate::settings::Settings;

pub const NAMESPACE: &str = "quorate-system";
const NAME: &str = "quorate-operator";
const PROGRAM: &str = "quorate-controller";

/// Installs the controller, unless it is there.
pub fn install(settings: &Settings) {
    if get(&["--namespace", NAMESPACE, "deployment", NAME]).is_err() {
        deploy(settings, &[]);
    }
    set_replicas(2);
}

/// Installs or upgrades the controller with these values.
pub fn deploy(settings: &Settings, values: &[&str]) {
    let chart = settings.charts.join(NAME);
    let mut args = vec!["upgrade", "--install", NAME, chart.to_str().unwrap()];
    args.extend(["--namespace", NAMESPACE, "--create-namespace"]);
    let images = [
        "image.repository=localhost/quorate-controller",
        "image.tag=test",
        "memberImage.repository=localhost/quorate",
        "memberImage.tag=test",
    ];
    args.extend(images.iter().chain(values).flat_map(|value| ["--set", value]));
    helm(&args);
    kubectl(&[
        "--namespace",
        NAMESPACE,
        "rollout",
        "status",
        "deployment",
        NAME,
        "--timeout=90s",
    ]);
}

/// Makes room for a step's own installation of the controller, and removes that when it is dropped.
pub struct Replaced(());

impl Replaced {
    pub fn begin() -> Self {
        uninstall().unwrap();
        Self(())
    }
}

impl Drop for Replaced {
    fn drop(&mut self) {
        if let Err(error) = uninstall() {
            assert!(std::thread::panicking(), "{error}");
        }
    }
}

fn uninstall() -> Result<String, String> {
    let run = |program, args: &[&str]| {
        attempt(
            program,
            &[args, &["--namespace", NAMESPACE, "--ignore-not-found"]].concat(),
            "",
        )
    };
    // The pods end first, because they need their permissions to give back the lease.
    run("kubectl", &["delete", "deployment", NAME, "--cascade=foreground"])?;
    run("helm", &["uninstall", NAME])
}

/// Stops the controller gracefully.
pub fn stop() {
    set_replicas(0);
}

pub fn start() {
    set_replicas(2);
}

fn set_replicas(count: u64) {
    let deployment = format!("deployment/{NAME}");
    kubectl(&[
        "--namespace",
        NAMESPACE,
        "scale",
        &deployment,
        &format!("--replicas={count}"),
    ]);
    wait_for(&format!("{count} replicas of the controller"), TIMEOUT, || {
        let list = get(&["--namespace", NAMESPACE, "pods"])?;
        let pods = list["items"].as_array().map(Vec::as_slice).unwrap_or_default();
        let ready = pods.iter().filter(|pod| crate::release::is_ready(pod)).count() as u64;
        if (ready, pods.len() as u64) == (count, count) {
            Ok(())
        } else {
            Err(format!("{} pods, {ready} of them ready", pods.len()))
        }
    });
}

/// Kills all replicas as a crash would, and starts new ones at once.
pub fn crash() {
    process::kill(|args| args.first().is_some_and(|program| program.ends_with(PROGRAM)));
    // Otherwise the kubelet would wait longer before each restart, and the new replicas until the lease of the dead one
    // has run out. Both would only cost time.
    let now = ["--force", "--grace-period=0", "--wait=false"];
    let delete = |what: &[&str]| {
        attempt(
            "kubectl",
            &[&["--namespace", NAMESPACE, "delete"], what, &now].concat(),
            "",
        )
    };
    let _ = delete(&["pods", "--all"]); // a pod may have been deleted already
    let _ = delete(&["leases", "--all"]);
}

/// Reads in the controller's logs what it does. The files on the nodes are faster than `kubectl logs`, and they survive
/// the pods long enough.
pub struct Actions {
    nodes: PathBuf,
    /// The lines of each file that were read already.
    read: HashMap<PathBuf, usize>,
}

impl Actions {
    /// Everything that the controller does from now on.
    pub fn from_now(settings: &Settings) -> Self {
        let mut actions = Self {
            nodes: settings.dir.clone(),
            read: HashMap::new(),
        };
        actions.new_lines();
        actions
    }

    /// Waits for the next action on a cluster in this namespace, and returns its name; `None` after `limit`.
    pub fn next(&mut self, namespace: &str, timeout: Duration) -> Option<String> {
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            for line in self.new_lines() {
                if let Some(action) = action(&line, namespace) {
                    return Some(action);
                }
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        None
    }

    fn new_lines(&mut self) -> Vec<String> {
        let mut new = Vec::new();
        for file in self.files() {
            let text = fs::read_to_string(&file).unwrap_or_default(); // the kubelet may have removed it meanwhile
            let complete = text.rfind('\n').map_or("", |end| &text[..end]);
            let read = self.read.entry(file).or_default();
            new.extend(complete.lines().skip(*read).map(str::to_owned));
            *read = complete.lines().count().max(*read);
        }
        new
    }

    /// `node1/pod-logs/NAMESPACE_POD_UID/CONTAINER/0.log` and the like.
    fn files(&self) -> Vec<PathBuf> {
        let list = |dir: PathBuf| {
            fs::read_dir(dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
        };
        let nodes = (1..=3).map(|node| self.nodes.join(format!("node{node}/pod-logs")));
        let pods = nodes.flat_map(list).filter(|pod| {
            let name = pod.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with(&format!("{NAMESPACE}_"))
        });
        pods.flat_map(list).flat_map(list).collect()
    }
}

/// The action that a line of the log reports, if it changed a cluster in this namespace.
fn action(line: &str, namespace: &str) -> Option<String> {
    // The container runtime puts time and stream before the record.
    let record: Value = serde_json::from_str(&line[line.find('{')?..]).ok()?;
    let is_target = record["msg"] == "changed a cluster" && record["namespace"] == namespace;
    is_target.then(|| record["action"].as_str().map(str::to_owned))?
}

#[cfg(test)]
mod tests {
    use super::action;

    #[test]
    fn only_changes_of_this_cluster_are_actions() {
        let line = |text: &str| format!("2026-11-02T10:00:00.123456789Z stderr F {text}");
        let promotes = r#"{"level":"info","msg":"changed a cluster","namespace":"a","action":"promote"}"#;
        assert_eq!(action(&line(promotes), "a").as_deref(), Some("promote"));
        assert_eq!(action(&line(promotes), "b"), None);
        assert_eq!(action(&line(r#"{"msg":"something else","namespace":"a"}"#), "a"), None);
        assert_eq!(action(&line("no record"), "a"), None);
    }
}
