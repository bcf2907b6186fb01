//! Leader priorities, in both forms of a cluster.

use serde_json::json;

use crate::kubectl::wait_for;
use crate::release::{Release, TIMEOUT, finish, name_of};
use crate::settings::Settings;

pub fn priorities(settings: &Settings) -> String {
    let chart = Release::install(settings, "priorities-chart", &["leaderPriorities={0,2}"]);
    wait_led_by(&chart, "kv-1", 3, "kv-0=0,kv-1=2");
    chart.helm("upgrade", &["leaderPriorities={0,1,2}"]);
    wait_led_by(&chart, "kv-2", 3, "kv-0=0,kv-1=1,kv-2=2");
    drop(chart);

    let spec = |priorities: &[u32]| json!({ "replicas": 3, "server": { "leaderPriorities": priorities } });
    let release = Release::of_object(settings, "priorities", &spec(&[0, 1, 2]));
    wait_led_by(&release, "kv-2", 3, "kv-0=0,kv-1=1,kv-2=2");
    let load = release.load();
    // The controller must restart, and later remove, a leader that would take leadership back after a transfer.
    release.apply(&spec(&[0, 2, 3]));
    wait_led_by(&release, "kv-2", 3, "kv-0=0,kv-1=2,kv-2=3");
    release.set_replicas(2);
    wait_led_by(&release, "kv-1", 2, "kv-0=0,kv-1=2,kv-2=3");
    format!("after two rollouts and a scale-down; {}", finish(load))
}

/// Waits until all pods have these priorities, and `leader` leads them.
fn wait_led_by(release: &Release, leader: &str, members: usize, priorities: &str) {
    let variable = json!({ "name": "ETCD_LEADER_PRIORITY", "value": priorities });
    wait_for("all pods to have the priorities", 2 * TIMEOUT, || {
        let pods = release.pods()?;
        let old = pods.iter().find(|pod| {
            let variables = pod["spec"]["containers"][0]["env"].as_array();
            !variables.is_some_and(|variables| variables.contains(&variable))
        });
        old.map_or(Ok(()), |pod| Err(format!("{} has others", name_of(pod))))
    });
    release.wait_members(members, TIMEOUT);
    wait_for(&format!("{leader} to lead"), TIMEOUT, || {
        let found = release.leader()?.name;
        (found == leader).then_some(()).ok_or(format!("{found} leads"))
    });
}
