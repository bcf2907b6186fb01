//! Kubernetes nodes that are drained or fail.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::kubectl::{attempt, get, kubectl, wait_for};
use crate::release::{Release, TIMEOUT, finish, is_ready};
use crate::settings::Settings;

/// Keeps new pods pending until it is dropped.
pub struct Cordon;

impl Cordon {
    pub fn all() -> Self {
        kubectl(&["cordon", "node1", "node2", "node3"]);
        Self
    }
}

impl Drop for Cordon {
    fn drop(&mut self) {
        let _ = attempt("kubectl", &["uncordon", "node1", "node2", "node3"], "");
    }
}

pub fn drain(settings: &Settings) -> String {
    let release = Release::install(settings, "drain", &[]);
    release.wait_members(3, TIMEOUT);
    let before = release.ids();
    let load = release.load();
    let mut times = Vec::new();
    for node in ["node1", "node2", "node3"] {
        let began = Instant::now();
        let drained = attempt(
            "kubectl",
            &[
                "drain",
                node,
                "--ignore-daemonsets",
                "--delete-emptydir-data",
                "--timeout=90s",
            ],
            "",
        );
        let time = began.elapsed();
        kubectl(&["uncordon", node]);
        drained.unwrap_or_else(|error| panic!("{error}"));
        times.push(format!("{:.1} s", time.as_secs_f32()));
        release.wait_members(3, TIMEOUT);
    }
    assert_eq!(release.ids(), before, "the members must be the same");
    format!("drained in {}; {}", times.join(", "), finish(load))
}

pub fn power_failure(settings: &Settings) -> String {
    let release = Release::install(settings, "plug", &[]);
    release.wait_members(3, TIMEOUT);
    let before = release.ids();
    let load = release.load();
    let leader = release.wait_leader().name;
    let node = release.node_of(&leader);
    load.wait_acknowledged(100);

    settings.power("off", &node);
    let (_, noticed) = wait_for("the control plane to notice", TIMEOUT, || {
        match get(&["node", &node])? {
            object if is_ready(&object) => Err(format!("{node} counts as ready")),
            _ => Ok(()),
        }
    });
    load.wait_acknowledged(100);
    settings.power("on", &node);
    let back = release.wait_members(3, TIMEOUT);
    assert_eq!(release.ids(), before, "the members must be the same");
    format!(
        "noticed after {:.1} s, member back {:.1} s after the power; {}",
        noticed.as_secs_f32(),
        back.as_secs_f32(),
        finish(load)
    )
}

/// Kubernetes and the controller first wait for up to a minute whether a deleted node comes back.
const NODE_LOSS_TIMEOUT: Duration = Duration::from_secs(120);

pub fn lost(settings: &Settings) -> String {
    let release = Release::install(settings, "lost", &[]);
    release.wait_members(3, TIMEOUT);
    let before = release.ids();
    let load = release.load();
    let leader = release.wait_leader().name;
    let node = release.node_of(&leader);
    load.wait_acknowledged(100);

    settings.power("off", &node);
    kubectl(&["delete", "node", &node]);
    let replaced = release.wait_replaced(&leader, before[&leader], NODE_LOSS_TIMEOUT);
    load.wait_acknowledged(100);
    // For the steps that follow.
    settings.power("on", &node);
    wait_for("the node to be back", TIMEOUT, || {
        if is_ready(&get(&["node", &node])?) {
            Ok(())
        } else {
            Err(format!("{node} is not ready"))
        }
    });
    format!(
        "replaced on another node in {:.1} s; {}",
        replaced.as_secs_f32(),
        finish(load)
    )
}

pub fn spread(settings: &Settings) -> String {
    let ballast = Release::empty_namespace(settings, "ballast", "pod");
    for node in ["node1", "node2"] {
        // The scheduler prefers the third node for its room.
        let room = get(&["node", node]).unwrap()["status"]["capacity"].take();
        let number = |name: &str| {
            room[name]
                .as_str()
                .unwrap()
                .trim_end_matches("Ki")
                .parse::<u64>()
                .unwrap()
        };
        let requests =
            json!({"cpu": format!("{}m", number("cpu") * 400), "memory": format!("{}Ki", number("memory") * 2 / 5)});
        let container = json!({"name": "pause", "image": "localhost/pause:test", "resources": {"requests": requests}});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": node, "namespace": ballast.namespace},
            "spec": {"nodeName": node, "containers": [container]},
        });
        wait_for("the ballast", TIMEOUT, || {
            attempt("kubectl", &["apply", "-f", "-"], &pod.to_string())
        });
    }
    let check = |release: Release| {
        release.wait_members(3, TIMEOUT);
        let nodes = BTreeSet::from(["kv-0", "kv-1", "kv-2"].map(|pod| release.node_of(pod)));
        assert_eq!(nodes.len(), 3, "{}: {nodes:?}", release.namespace);
    };
    check(Release::install(settings, "spread", &[]));
    check(Release::of_object(settings, "spread-object", &json!({})));
    "a release and a QuorateCluster each use 3 nodes".to_owned()
}
