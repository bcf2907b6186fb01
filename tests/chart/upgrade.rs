//! Upgrades from earlier releases of the charts, which are in `releases/`, and what an upgrade keeps.
//!
//! To keep the charts of a new release: `helm package --destination tests/chart/releases charts/*`

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::apiserver::Server;
use crate::helm::{self, Object, QUORATE, only};

/// The fields that Kubernetes lets users change in a StatefulSet.
const MUTABLE: [&str; 7] = [
    "minReadySeconds",
    "ordinals",
    "persistentVolumeClaimRetentionPolicy",
    "replicas",
    "revisionHistoryLimit",
    "template",
    "updateStrategy",
];

/// Values of users who upgrade.
const INSTALLATIONS: [&[&str]; 3] = [
    &[],
    &["replicaCount=1", r#"storage={"size":"1.5Gi","className":"fast"}"#],
    &[
        r#"fullnameOverride="db""#,
        r#"tls={"source":"secrets","secrets":{"server":"a","peer":"b","client":"c"}}"#,
    ],
];

/// The charts of earlier releases, by name.
fn releases(name: &str) -> Vec<PathBuf> {
    let directory = Path::new(helm::ROOT).join("tests/chart/releases");
    let files = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let is_version = |rest: &str| rest.starts_with(|first: char| first.is_ascii_digit());
    let of_chart = files.filter(|path| {
        let file = path.file_name().unwrap().to_str().unwrap();
        file.strip_prefix(name)
            .and_then(|rest| rest.strip_prefix('-'))
            .is_some_and(is_version)
    });
    let found: Vec<_> = of_chart.collect();
    assert!(!found.is_empty(), "no release of {name}");
    found
}

#[test]
fn an_upgrade_changes_nothing_that_a_statefulset_refuses_to_change() {
    let fixed = |objects: &[Object]| {
        let mut spec = only(objects, "StatefulSet").at("/spec").clone();
        MUTABLE
            .iter()
            .for_each(|field| drop(spec.as_object_mut().unwrap().remove(*field)));
        spec
    };
    for release in releases("quorate") {
        for values in INSTALLATIONS {
            let Some(before) = helm::rendered(&release, values) else {
                return;
            };
            let after = QUORATE.rendered(values).unwrap();
            assert_eq!(fixed(&after), fixed(&before), "{} with {values:?}", release.display());
        }
    }
}

/// `--reuse-values` hands the defaults of a release's first chart on from upgrade to upgrade.
#[test]
fn values_that_a_first_chart_lacked_have_their_defaults() {
    let lacking = ["bootstrap=null", "clients=null", "service=null", "tls.extraHosts=null"];
    let specs = |values: &[&str]| {
        let all = QUORATE.rendered(values)?;
        Some(["StatefulSet", "Service/kv-client"].map(|name| only(&all, name).at("/spec").clone()))
    };
    assert_eq!(specs(&lacking), specs(&[]));
}

pub fn an_upgrade_keeps_what_the_cluster_has(server: &Server) {
    keeps_the_number_of_members(server);
    keeps_what_others_have_set(server);
    gives_restarts_back_to_kubernetes(server);
    refuses_to_change_what_is_fixed(server);
    refuses_to_skip_release_0_5(server);
}

fn members(release: &str) -> String {
    format!("/apis/apps/v1/namespaces/prod/statefulsets/{release}")
}

fn budget(release: &str) -> String {
    format!("/apis/policy/v1/namespaces/prod/poddisruptionbudgets/{release}")
}

fn keeps_the_number_of_members(server: &Server) {
    server.helm("install", "kv", &QUORATE.path(), &[]).unwrap();
    let template = server.get(&members("kv")).at("/spec/template").clone();
    server.patch(
        &format!("{}/scale", members("kv")),
        "kubectl",
        &json!({ "spec": { "replicas": 5 } }),
    );
    server
        .helm("upgrade", "kv", &QUORATE.path(), &["alerts.enabled=false"])
        .unwrap();
    let after = server.get(&members("kv"));
    assert_eq!(after.at("/spec/replicas"), 5);
    assert_eq!(after.at("/metadata/annotations/quorate.io~1founders"), "3");
    assert_eq!(after.at("/spec/template"), &template, "no member restarts");
    assert_eq!(server.get(&budget("kv")).at("/spec/minAvailable"), 3);
    let renewal = server.get("/apis/batch/v1/namespaces/prod/cronjobs/kv-renew");
    let endpoints = renewal
        .arguments()
        .into_iter()
        .find(|argument| argument.starts_with("--endpoints="));
    assert_eq!(endpoints.unwrap().split(',').count(), 5);
}

fn keeps_what_others_have_set(server: &Server) {
    let strategy = json!({ "type": "OnDelete", "rollingUpdate": null });
    server.patch(
        &members("kv"),
        "kubectl-patch",
        &json!({ "spec": { "updateStrategy": strategy } }),
    );
    server.patch(
        &budget("kv"),
        "quorate-controller",
        &json!({ "spec": { "minAvailable": 4 } }),
    );
    server
        .helm("upgrade", "kv", &QUORATE.path(), &[r#"podLabels={"a":"b"}"#])
        .unwrap();
    assert_eq!(
        server.get(&members("kv")).at("/spec/updateStrategy"),
        &json!({ "type": "OnDelete" })
    );
    assert_eq!(server.get(&budget("kv")).at("/spec/minAvailable"), 4);
}

fn gives_restarts_back_to_kubernetes(server: &Server) {
    let kind = |release: &str| {
        server
            .get(&members(release))
            .text("/spec/updateStrategy/type")
            .to_owned()
    };
    let rolling = json!({ "spec": { "updateStrategy": { "type": "RollingUpdate" } } });
    server.patch(&members("kv"), "kubectl-patch", &rolling);
    server.helm("upgrade", "kv", &QUORATE.path(), &[]).unwrap();
    assert_eq!(kind("kv"), "RollingUpdate");
    server.helm("install", "other", &QUORATE.path(), &[]).unwrap();
    for strategy in ["OnDelete", "RollingUpdate"] {
        let value = format!("updateStrategy={strategy:?}");
        server.helm("upgrade", "other", &QUORATE.path(), &[&value]).unwrap();
        assert_eq!(kind("other"), strategy);
    }
}

fn refuses_to_change_what_is_fixed(server: &Server) {
    for (value, text) in [
        (r#"storage.size="7Gi""#, "volumes can't shrink: set storage.size to 8Gi"),
        ("replicaCount=1", "would leave no quorum"),
        (r#"storage.className="fast""#, "storage.className is fixed"),
        (r#"storage.annotations={"a":"b"}"#, "storage.annotations are fixed"),
        ("founders=5", "3 members have founded this cluster"),
        (
            r#"clients.mode="plaintext""#,
            "clients.mode is fixed at the installation: leave it at mutualTLS",
        ),
    ] {
        let message = server.helm("upgrade", "kv", &QUORATE.path(), &[value]).unwrap_err();
        assert!(message.contains(text), "{value}: {message}");
    }
    // The same size in other words.
    server
        .helm("upgrade", "kv", &QUORATE.path(), &[r#"storage.size="8192Mi""#])
        .unwrap();
    server
        .helm(
            "upgrade",
            "other",
            &QUORATE.path(),
            &[r#"storage.size="9Gi""#, "replicaCount=5"],
        )
        .unwrap();
    let grown = server.get(&members("other"));
    assert_eq!(
        grown.text("/metadata/annotations/quorate.io~1volume-bytes"),
        (9u64 << 30).to_string()
    );
    assert_eq!(grown.at("/spec/replicas"), 5);
}

fn refuses_to_skip_release_0_5(server: &Server) {
    let chart = Path::new(helm::ROOT).join("tests/chart/releases/quorate-0.5.0.tgz");
    server
        .helm("install", "behind", &chart, &[r#"image.tag="0.4.0""#])
        .unwrap();
    let spec = || server.get(&members("behind")).at("/spec").clone();
    let before = spec();
    let upgrade = || server.helm("upgrade", "behind", &QUORATE.path(), &[r#"image.tag="next""#]);
    let message = upgrade().unwrap_err();
    assert!(
        message.contains(":0.4.0") && message.contains("of 0.5.0 first"),
        "{message}"
    );
    assert_eq!(spec(), before);
    server
        .helm("upgrade", "behind", &chart, &[r#"image.tag="0.5.0""#])
        .unwrap();
    upgrade().unwrap();
    server.uninstall("behind");
}

pub fn earlier_releases_can_be_upgraded(server: &Server) {
    for (place, chart) in releases("quorate").iter().enumerate() {
        for (kind, values) in INSTALLATIONS.iter().enumerate() {
            let release = format!("old-{place}-{kind}");
            server.helm("install", &release, chart, values).unwrap();
            if kind == 0 {
                // The values of the old chart lack those that were added since.
                server
                    .helm("upgrade --reuse-values", &release, &QUORATE.path(), &[])
                    .unwrap();
            }
            let upgraded = server.helm("upgrade", &release, &QUORATE.path(), values);
            upgraded.unwrap_or_else(|error| panic!("{} with {values:?}: {error}", chart.display()));
            server.uninstall(&release);
        }
    }
}

pub fn old_volumes_count_among_the_founders(server: &Server) {
    let claims = "/api/v1/namespaces/prod/persistentvolumeclaims";
    for name in ["data-again-2", "data-again-too-7", "data-again-999999"] {
        let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
        server
            .request(
                "POST",
                claims,
                Some(&json!({ "metadata": { "name": name }, "spec": spec })),
            )
            .unwrap();
    }
    let founders = |action: &str| {
        server.helm(action, "again", &QUORATE.path(), &["founders=1"]).unwrap();
        let map = server.get("/api/v1/namespaces/prod/configmaps/again-founders");
        map.text("/data/ETCD_INITIAL_CLUSTER").split(',').count()
    };
    assert_eq!((founders("install"), founders("upgrade")), (3, 3));
    server.uninstall("again");
    server
        .request("DELETE", &format!("{claims}/data-again-2"), None)
        .unwrap();
    assert_eq!(founders("install"), 1, "a fresh start");
}

/// The server has the feature gate that Kubernetes 1.37 turns on.
pub fn the_controller_takes_over_rollouts_that_could_spread(server: &Server) {
    let upgrade = |values: &[&str]| {
        server.helm("upgrade", "spread", &QUORATE.path(), values).unwrap();
        server.get(&members("spread")).at("/spec/updateStrategy").clone()
    };
    server.helm("install", "spread", &QUORATE.path(), &[]).unwrap();
    for _ in 0..2 {
        assert_eq!(
            upgrade(&[])["type"],
            "RollingUpdate",
            "nothing else would replace the pods"
        );
    }
    assert!(server.notes("spread").contains("replaces all pods at once"));
    let is_open = || {
        let set = server.get(&members("spread"));
        set.at("/metadata/annotations")["quorate.io/auto-update-strategy"] == "true"
    };
    assert!(is_open());

    // As the controller does it.
    let strategy = json!({ "type": "OnDelete", "rollingUpdate": null });
    let change = json!({ "spec": { "updateStrategy": strategy } });
    server.patch(&members("spread"), "quorate-controller", &change);
    assert_eq!(upgrade(&[]), json!({ "type": "OnDelete" }));
    let set = server.get(&members("spread"));
    let mut managers = set.at("/metadata/managedFields").as_array().unwrap().clone();
    managers.retain(|entry| entry["manager"] != "quorate-controller");
    let change = json!({ "metadata": { "managedFields": managers } });
    server.patch(&members("spread"), "quorate-controller", &change);

    assert_eq!(upgrade(&[r#"updateStrategy="RollingUpdate""#])["type"], "RollingUpdate");
    assert!(!is_open());
}

pub fn no_upgrade_restarts_a_pod_whose_claim_is_deleted(server: &Server) {
    let values = [r#"storage={"labels":{"a":"b"},"annotations":{"c":"d"}}"#];
    server.helm("install", "doomed", &QUORATE.path(), &values).unwrap();
    let claims = "/api/v1/namespaces/prod/persistentvolumeclaims";
    let claim = json!({
        "metadata": { "name": "data-doomed-0", "finalizers": ["kubernetes.io/pvc-protection"] },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "8Gi" } } },
    });
    server.request("POST", claims, Some(&claim)).unwrap();
    // Without the values, it is as if a post-renderer had added the label.
    server
        .helm("upgrade", "doomed", &QUORATE.path(), &[r#"storage={"labels":{}}"#])
        .unwrap();
    let changed = server.helm(
        "upgrade",
        "doomed",
        &QUORATE.path(),
        &[r#"storage={"labels":{"a":"c"}}"#],
    );
    assert!(changed.unwrap_err().contains("fixed at the installation"));
    server
        .request("DELETE", &format!("{claims}/data-doomed-0"), None)
        .unwrap();
    let message = server.helm("upgrade", "doomed", &QUORATE.path(), &values).unwrap_err();
    assert!(message.contains("data-doomed-0 are being deleted"), "{message}");
}
