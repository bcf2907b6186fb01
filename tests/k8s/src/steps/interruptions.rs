//! Restores and recoveries that something disturbs halfway.

use serde_json::json;

use super::backup::{back_up_continuously, from_good_store, restore, wait_backed_up, with_secret, with_store};
use crate::controller::{self, Replaced};
use crate::kubectl::kubectl;
use crate::release::Release;
use crate::servers::Server;
use crate::settings::Settings;

pub fn confirm_recovery(release: &Release, name: &str) {
    release.declare("QuorateRecovery", name, json!({}));
    let status = release.wait_reason(&format!("quoraterecovery/{name}"), "AwaitsConfirmation");
    release.declare("QuorateRecovery", name, json!({ "confirm": status["confirmWith"] }));
}

/// The Nodes accept no pods until this is dropped.
struct Cordon([String; 2]);

impl Drop for Cordon {
    fn drop(&mut self) {
        kubectl(&["uncordon", &self.0[0], &self.0[1]]);
    }
}

pub fn deleted_recovery(settings: &Settings) -> String {
    let release = Release::of_object(settings, "abandoned", &json!({}));
    release.wait_healthy(3);
    let cordon = Cordon(["kv-1", "kv-2"].map(|pod| release.node_of(pod)));
    kubectl(&["cordon", &cordon.0[0], &cordon.0[1]]);
    release.kubectl(&["delete", "pod", "kv-1", "kv-2", "--grace-period=1"]);
    release.wait_status("QuorumLost");
    confirm_recovery(&release, "r");
    release.wait_bound("ETCD_FORCE_NEW_CLUSTER_MEMBER");
    release.kubectl(&["delete", "quoraterecovery/r"]);
    // Without the controller, only the binding keeps the old majority from serving.
    controller::stop();
    drop(cordon);
    release.ctl(0, &["put", "state", "zero"]);
    release.kubectl(&[
        "wait",
        "pod/kv-1",
        "pod/kv-2",
        "--for=jsonpath={.status.containerStatuses[0].lastState.terminated.exitCode}=1",
        "--timeout=90s",
    ]);
    controller::start();
    release.assert_all_have(3, "state", "zero");
    let binding = release.get(&["configmap/kv-cluster"]).unwrap().to_string();
    assert!(!binding.contains("FORCE") && !binding.contains("SUSPEND"), "{binding}");
    "one cluster, although the old majority has returned".to_owned()
}

pub fn stale_survivor(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let release = with_secret(settings, "stale", &json!({}));
    release.wait_healthy(3);
    let blocked = release.block("kv-2", 2380);
    release.wait_ready(2);
    back_up_continuously(&release);
    release.ctl(0, &["put", "state", "late"]);
    wait_backed_up(&release);
    release.lose(&[0, 1]);
    drop(blocked);
    release.wait_status("the majority is lost");
    let output = release.plugin_command(&["recover", "kv"]).output().unwrap();
    let question = String::from_utf8_lossy(&output.stdout);
    assert!(question.contains("The backup kv has later writes"), "{output:?}");
    assert_eq!(release.get(&["quoraterecoveries"]).unwrap()["items"], json!([]));

    // A user who has confirmed too quickly can still follow the advice.
    let printed = release.plugin(&["recover", "kv", "--yes"]).unwrap();
    release.put("state", "recovered");
    wait_backed_up(&release);
    let advice = printed
        .split('`')
        .find_map(|part| part.strip_prefix("kubectl quorate "));
    let command: Vec<_> = advice.unwrap().split(' ').chain(["--yes"]).collect();
    release.plugin(&command).unwrap();
    release.assert_all_have(3, "state", "late");
    "`recover` points to the newer backup".to_owned()
}

pub fn previous_tasks(settings: &Settings) -> String {
    let _s3 = Server::s3(settings);
    let _replaced = Replaced::begin();
    controller::deploy(
        &settings.previous(),
        &["image.tag=previous", "memberImage.tag=previous"],
    );
    let [restored, recovered] =
        ["old-restore", "old-recovery"].map(|namespace| with_secret(settings, namespace, &json!({})));
    for release in [&restored, &recovered] {
        release.wait_healthy(3);
        release.put("state", "good");
        release.assert_all_have(3, "state", "good");
    }
    back_up_continuously(&restored);
    let mut from = from_good_store();
    from["backup"]["revision"] = wait_backed_up(&restored).into();
    restored.put("state", "bad");
    recovered.lose(&[0, 2]);
    recovered.wait_status("the majority is lost");
    // The old controller can't restart the pods, so both tasks are halfway at the upgrade.
    let roles = kubectl(&["get", "clusterroles", "--output=name"]);
    let role = roles
        .lines()
        .find(|role| {
            role.contains("quorate-operator")
                && role.contains(controller::NAMESPACE)
                && !role.ends_with("edit")
                && !role.ends_with("view")
        })
        .unwrap();
    let rules = crate::kubectl::get(&[role]).unwrap()["rules"].take();
    let of_pods = rules
        .as_array()
        .unwrap()
        .iter()
        .position(|rule| rule["resources"][0] == "pods")
        .unwrap();
    let patch = json!([{ "op": "replace", "path": format!("/rules/{of_pods}/verbs"), "value": ["list", "watch"] }]);
    kubectl(&["patch", role, "--type=json", "--patch", &patch.to_string()]);
    restore(&restored, "r", &from);
    confirm_recovery(&recovered, "r");
    restored.wait_bound("ETCD_SUSPEND_START");
    recovered.wait_bound("ETCD_SUSPEND_START");
    kubectl(&[
        "--namespace",
        controller::NAMESPACE,
        "delete",
        "deployments",
        "--all",
        "--cascade=foreground",
    ]);
    kubectl(&["delete", role]);

    controller::deploy(settings, &[]);
    restored.wait_reason("quoraterestore/r", "Restored");
    recovered.wait_reason("quoraterecovery/r", "Recovered");
    recovered.assert_all_have(3, "state", "good");
    restored.assert_all_have(3, "state", "good");
    restored.put("state", "newer");
    wait_backed_up(&restored);
    with_store(&restored, &["restore", "--yes"]).unwrap();
    restored.assert_all_have(3, "state", "newer");
    "a restore and a recovery of the old controller end, and old members are restored".to_owned()
}
