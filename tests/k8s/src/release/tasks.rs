//! The objects that name a release, and the plugin of `kubectl`.

use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::{NAME, Release, TIMEOUT};
use crate::controller::{self, Actions};
use crate::kubectl::{attempt, wait_for};

impl Release {
    pub fn apply_object(&self, object: &Value) {
        let apply = ["--namespace", &self.namespace, "apply", "-f", "-"];
        attempt("kubectl", &apply, &object.to_string()).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Creates or changes an object such as a `QuorateBackup`.
    pub fn declare(&self, kind: &str, name: &str, mut spec: Value) {
        spec["cluster"] = NAME.into();
        let metadata = json!({ "name": name });
        self.apply_object(
            &json!({ "apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec }),
        );
    }

    pub fn secret(&self, name: &str, entries: &Value) {
        let metadata = json!({ "name": name });
        self.apply_object(
            &json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": entries }),
        );
    }

    /// The status of `KIND/NAME`, if one of its conditions has this reason.
    fn status_with(&self, object: &str, reason: &str) -> Result<Value, String> {
        let status = self.get(&[object])?["status"].take();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        if conditions.any(|condition| condition["reason"] == reason) {
            Ok(status)
        } else {
            Err(status.to_string())
        }
    }

    pub fn wait_reason(&self, object: &str, reason: &str) -> Value {
        wait_for(&format!("{object} to be {reason}"), 2 * TIMEOUT, || {
            self.status_with(object, reason)
        })
        .0
    }

    /// Like [`Self::wait_reason`], and kills the controller after each step. Returns the steps.
    pub fn crash_until(&self, mut actions: Actions, object: &str, reason: &str) -> String {
        let mut done = Vec::new();
        wait_for(&format!("{object} to be {reason}"), 3 * TIMEOUT, || {
            if let Some(action) = actions.next(&self.namespace, Duration::from_secs(2)) {
                controller::crash();
                done.push(action);
            }
            self.status_with(object, reason)
        });
        assert!(done.len() >= 3, "{done:?}");
        done.join(", ")
    }

    /// Runs `kubectl quorate`.
    pub fn plugin(&self, args: &[&str]) -> Result<String, String> {
        let output = self.plugin_command(args).output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(format!("{args:?}: {}", String::from_utf8_lossy(&output.stderr)))
        }
    }

    pub fn plugin_command(&self, args: &[&str]) -> Command {
        let _ = symlink(&self.settings.quoratectl, self.dir.join("kubectl-quorate"));
        let mut command = Command::new("kubectl");
        command.env(
            "PATH",
            format!("{}:{}", self.dir.display(), std::env::var("PATH").unwrap()),
        );
        command.args(["quorate", "--namespace", &self.namespace]).args(args);
        command
    }

    /// Runs `etcdctl` in the first pod.
    pub fn exec(&self, command: &str) -> Result<String, String> {
        let exec = ["--namespace", &self.namespace, "exec", "kv-0", "--", "etcdctl"];
        attempt(
            "kubectl",
            &exec.into_iter().chain(command.split(' ')).collect::<Vec<_>>(),
            "",
        )
    }

    pub fn wait_ready(&self, pods: usize) {
        let ready = format!("--for=jsonpath={{.status.readyReplicas}}={pods}");
        wait_for("the StatefulSet", TIMEOUT, || self.get(&["statefulset", NAME]));
        self.kubectl(&["wait", "statefulset/kv", &ready, "--timeout=120s"]);
    }
}
