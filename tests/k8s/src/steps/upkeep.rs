//! CA rotation, volume growth, a full quota, and a member that is cut off.

use std::time::Instant;

use rand::distr::{Alphanumeric, SampleString};
use serde_json::json;

use crate::controller::{self, Actions};
use crate::kubectl::{kubectl, wait_for};
use crate::release::{Release, TIMEOUT, finish_without_failure, is_ready, name_of};
use crate::settings::Settings;

pub fn rotate(settings: &Settings) -> String {
    let releases = [
        Release::install(settings, "rotate", &[]),
        Release::of_object(settings, "rotate-object", &json!({})),
    ];
    let identity = |release: &Release| {
        (
            release.starts(),
            release.get(&["secret", "kv-client"]).unwrap()["data"]["ca.crt"].take(),
        )
    };
    for release in &releases {
        release.wait_members(3, TIMEOUT);
        release.kubectl(&["annotate", "statefulset", "kv", "quorate.io/rotate-ca-pause=30s"]);
    }
    let before = releases.each_ref().map(identity);
    let load = releases[0].load();
    let began = Instant::now();
    let mut actions = Actions::from_now(settings);
    let mut requests = 0;
    releases
        .iter()
        .for_each(|release| drop(release.plugin(&["rotate-ca", "kv"]).unwrap()));
    releases
        .iter()
        .for_each(|release| drop(release.wait_status("RotatesCA")));
    wait_for("both rotations to end", 6 * TIMEOUT, || {
        // Each command makes a new connection with the files that its pod has now.
        for release in &releases {
            release.exec("endpoint health --cluster --dial-timeout=10s").unwrap();
            requests += 1;
        }
        if actions.next("rotate", std::time::Duration::from_secs(2)).is_some() {
            controller::crash();
        }
        let is_rotated = |release: &Release| {
            let pem = release.kubectl(&[
                "get",
                "secret",
                "kv-client",
                r#"-o=go-template={{index .data "ca.crt" | base64decode}}"#,
            ]);
            pem.matches("BEGIN").count() == 1
        };
        let is_done =
            |(release, before): (&Release, &(String, _))| is_rotated(release) && identity(release).1 != before.1;
        releases
            .iter()
            .zip(&before)
            .all(is_done)
            .then_some(())
            .ok_or_else(String::new)
    });
    // The load ends with a new connection, so it needs the new files, which the kubelet would have given to a pod.
    releases[0].endpoints().unwrap();
    let load = finish_without_failure(load);
    for (release, (pods, _)) in releases.iter().zip(before) {
        assert_eq!(identity(release).0, pods, "no member may restart");
        release.put("after", "the rotation");
    }
    format!("{} s; {requests} new connections; {load}", began.elapsed().as_secs())
}

pub fn space(settings: &Settings) -> String {
    let spec = |class: &str, size: &str, quota: &str| {
        let storage = json!({ "className": class, "size": size });
        json!({ "replicas": 1, "storage": storage, "server": { "quota": quota } })
    };
    let release = Release::of_object(settings, "space", &spec("mistyped", "2Gi", "1Mi"));
    release.wait_status("PodNotRunning");
    release.apply(&spec("local", "2Gi", "1Mi"));
    release.wait_members(1, TIMEOUT);
    release.wait_status("AsWanted");

    release.apply(&spec("local", "3Gi", "1Mi"));
    release.wait_status("VolumesKeepTheirSize");
    let mut wrong = spec("local", "2Gi", "1Mi");
    wrong["image"] = "localhost/quorate:missing".into();
    release.apply(&wrong);
    release.wait_status("does not run");
    release.apply(&spec("local", "2Gi", "1Mi"));
    release.wait_status("AsWanted");
    let allow = |is_allowed: bool| {
        kubectl(&[
            "patch",
            "storageclass",
            "local",
            "--patch",
            &json!({ "allowVolumeExpansion": is_allowed }).to_string(),
        ])
    };
    allow(true);
    release.apply(&spec("local", "3Gi", "1Mi"));
    // No driver resizes these volumes, so the request is all that can change.
    let grown = "--for=jsonpath={.spec.resources.requests.storage}=3Gi";
    release.kubectl(&["wait", "pvc/data-kv-0", grown, "--timeout=60s"]);
    allow(false);

    release.wait_ready(1);
    // Random, because the store compresses values.
    let value = Alphanumeric.sample_string(&mut rand::rng(), 100_000);
    let put = |number: usize| release.exec(&format!("put {number} {value}"));
    assert!((0..40).any(|number| put(number).is_err_and(|error| error.contains("space exceeded"))));
    release.wait_status("NoSpace");
    release.kubectl(&[
        "wait",
        "quoratecluster/kv",
        "--for=condition=Ready=false",
        "--timeout=30s",
    ]);
    release.apply(&spec("local", "3Gi", "64Mi"));
    wait_for("writes to succeed again", TIMEOUT, || {
        put(0).map_err(|error| error[error.len() - 200..].to_owned())
    });
    "a wrong class, size and image were taken back; a volume and the quota have grown".to_owned()
}

pub fn partition(settings: &Settings) -> String {
    let release = Release::install(settings, "partition", &[]);
    release.wait_members(3, TIMEOUT);
    let firewall = release.block("kv-2", 2380);
    let ready = || match release
        .pods()?
        .iter()
        .filter(|pod| is_ready(pod))
        .map(name_of)
        .collect::<Vec<_>>()
    {
        ready if ready == ["kv-0", "kv-1"] => Ok(()),
        ready => Err(format!("{ready:?} are ready")),
    };
    let (_, waited) = wait_for("kv-2 to be unready", TIMEOUT, ready);
    drop(firewall);
    release.wait_members(3, TIMEOUT);
    format!("left the Service after {} s", waited.as_secs())
}

pub fn many(settings: &Settings) -> String {
    let release = Release::empty_namespace(settings, "many", "quoratecluster");
    let cluster = |number: usize| {
        let metadata = json!({ "name": format!("kv{number}") });
        let spec = json!({ "replicas": 0 });
        json!({ "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster", "metadata": metadata, "spec": spec })
    };
    release.apply_object(
        &json!({ "apiVersion": "v1", "kind": "List", "items": (0..100).map(cluster).collect::<Vec<_>>() }),
    );
    release.kubectl(&[
        "wait",
        "quorateclusters",
        "--all",
        "--for=condition=Ready",
        "--timeout=300s",
    ]);
    let peak = crate::process::peak_memory_mib(|args| {
        args.first()
            .is_some_and(|program| program.ends_with("quorate-controller"))
    });
    assert!((1..100).contains(&peak), "{peak} MiB");
    format!("{peak} MiB for 100 clusters without pods")
}
