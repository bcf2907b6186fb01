//! Tests what the chart `quorate` renders from its values, and whether the node and `quoratectl` understand it.

use std::process::Command;

use crate::helm::{self, QUORATE, kinds, only};

#[test]
fn the_node_understands_the_command_line_of_the_chart() {
    let Some(all) = QUORATE.rendered(&[r#"extraArgs=["--quota-backend-bytes=8589934592"]"#, "ipv6=true"]) else {
        return;
    };
    let args = only(&all, "StatefulSet").arguments();
    assert!(
        args.contains(&"--quota-backend-bytes=8589934592".to_owned()),
        "{args:?}"
    );
    let founders = only(&all, "ConfigMap/kv-founders").at("/data").as_object().unwrap();
    let variables = founders.iter().map(|(name, value)| (name, value.as_str().unwrap()));
    let done = Command::new(quorate_kit::binary::program(env!("CARGO_BIN_EXE_quorate")))
        .args(args)
        .arg("--version")
        .envs(variables)
        .output()
        .unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));

    let jobs = Vec::from_iter(all.iter().filter(|object| object.kind().ends_with("Job")));
    assert_eq!(jobs.len(), 3);
    for job in jobs {
        let args = job.arguments();
        let done = Command::new(quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")))
            .args(&args)
            .env_remove("KUBERNETES_SERVICE_HOST")
            .output()
            .unwrap();
        let message = String::from_utf8_lossy(&done.stderr);
        assert!(message.contains("this command runs in a pod"), "{args:?}: {message}");
    }
}

#[test]
fn each_source_of_certificates_has_its_own_objects() {
    let secrets = r#"tls.secrets={"server":"a","peer":"b","client":"c"}"#;
    for (source, client, has) in [
        ("job", "kv-client", ["Job", "CronJob"].as_slice()),
        ("certManager", "kv-client", &["Certificate", "Issuer", "Secret"]),
        ("secrets", "c", &[]),
    ] {
        let Some(all) = QUORATE.rendered(&[secrets, &format!("tls.source={source:?}")]) else {
            return;
        };
        let all = helm::without_volumes_job(all);
        let kinds = kinds(&all);
        for kind in ["Job", "CronJob", "Certificate", "Issuer", "Secret"] {
            assert_eq!(kinds.contains(&kind), has.contains(&kind), "{source}: {kind}");
        }
        let members = only(&all, "StatefulSet");
        let annotation = members.text("/metadata/annotations/quorate.io~1client-secret");
        assert_eq!(annotation, client, "{source}");
        let mounted = members.text("/spec/template/spec/volumes/1/secret/secretName");
        assert_eq!(mounted == "b", source == "secrets", "{source}: {mounted}");
    }
}

/// A majority of the members stays, and one or two members don't hold up the drain of a node.
#[test]
fn the_disruption_budget_is_a_majority() {
    for (replicas, budget) in [(0, 0), (1, 0), (2, 0), (3, 2), (4, 3), (5, 3), (7, 4)] {
        let Some(all) = QUORATE.rendered(&[&format!("replicaCount={replicas}")]) else {
            return;
        };
        let found = only(&all, "PodDisruptionBudget").at("/spec/minAvailable");
        assert_eq!(found, budget, "{replicas}");
        assert_eq!(only(&all, "StatefulSet").at("/spec/replicas"), replicas);
        let founders = only(&all, "ConfigMap/kv-founders").text("/data/ETCD_INITIAL_CLUSTER");
        assert_eq!(founders.split(',').count(), replicas.max(1), "{founders}");
    }
}

/// Values that say nothing of the members leave the pods as they are.
#[test]
fn an_upgrade_restarts_members_only_for_a_reason() {
    let template = |values: &[&str]| {
        let all = QUORATE.rendered(values)?;
        Some(only(&all, "StatefulSet").at("/spec/template").clone())
    };
    let Some(before) = template(&[]) else { return };
    for value in [
        "replicaCount=5",
        "founders=1",
        "leaderPriorities=[]",
        "alerts.enabled=true",
        "podMonitor.enabled=true",
        "dashboard.enabled=true",
        "networkPolicy.enabled=true",
        "podDisruptionBudget.enabled=false",
        r#"updateStrategy="OnDelete""#,
        r#"tls.lifetime="90d""#,
        r#"tls.renewSchedule="""#,
        r#"tls.source="certManager""#,
        r#"global={"a":"b"}"#,
    ] {
        assert_eq!(template(&[value]).unwrap(), before, "{value}");
    }
    assert_ne!(template(&[r#"image.tag="2""#]).unwrap(), before);
}

#[test]
fn priorities_add_one_variable_and_may_name_future_members() {
    let pod = |values: &[&str]| {
        let all = QUORATE.rendered(values)?;
        Some(only(&all, "StatefulSet").at("/spec/template/spec").clone())
    };
    let Some(mut with) = pod(&["leaderPriorities=[2,1000,0,3]"]) else {
        return;
    };
    let added = with["containers"][0]["env"].as_array_mut().unwrap().pop().unwrap();
    assert_eq!(added["name"], "ETCD_LEADER_PRIORITY");
    assert_eq!(added["value"], "kv-0=2,kv-1=1000,kv-2=0,kv-3=3");
    assert_eq!(Some(with), pod(&[]));
}

#[test]
fn members_avoid_each_other_without_zones_and_keep_the_affinity_of_the_user() {
    let own = r#"affinity={"nodeAffinity":{},"podAntiAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":[{"topologyKey":"rack"}]}}"#;
    let Some(all) = QUORATE.rendered(&[own, r#"spread.nodes="DoNotSchedule""#]) else {
        return;
    };
    let pod = only(&all, "StatefulSet").at("/spec/template/spec");
    let keys = |terms: &serde_json::Value| -> Vec<_> {
        let terms = terms.as_array().unwrap().iter();
        terms
            .map(|term| term.get("podAffinityTerm").unwrap_or(term)["topologyKey"].clone())
            .collect()
    };
    let host = "kubernetes.io/hostname";
    let apart = &pod["affinity"]["podAntiAffinity"];
    assert_eq!(keys(&pod["topologySpreadConstraints"]), [host]);
    assert_eq!(
        keys(&apart["requiredDuringSchedulingIgnoredDuringExecution"]),
        ["rack", host]
    );
    assert_eq!(
        keys(&apart["preferredDuringSchedulingIgnoredDuringExecution"]),
        [host, "topology.kubernetes.io/zone"]
    );
    assert!(pod["affinity"]["nodeAffinity"].is_object());
}

#[test]
fn texts_of_users_stay_texts() {
    let odd = r#"yes: "no" # {{ .Release }}"#;
    let name = format!("tls.peerCommonName={odd:?}");
    let label = format!(r#"podAnnotations={{"a":{odd:?},"b":"1e3","c":"true"}}"#);
    let source = r#"tls.source="certManager""#;
    let Some(all) = QUORATE.rendered(&[&name, &label, source]) else {
        return;
    };
    let members = only(&all, "StatefulSet");
    assert!(members.arguments().contains(&format!("--peer-cert-allowed-cn={odd}")));
    assert_eq!(only(&all, "Certificate/kv-peer").text("/spec/commonName"), odd);
    let annotations = members.at("/spec/template/metadata/annotations");
    assert_eq!(*annotations, serde_json::json!({ "a": odd, "b": "1e3", "c": "true" }));
}

#[test]
fn wrong_values_are_refused_with_their_names() {
    for (value, text) in [
        ("replicaCount=-1", "replicaCount"),
        ("replicas=5", "replicas"),
        (r#"tls.source="none""#, "source"),
        (r#"tls.source="secrets""#, "needs tls.secrets.client"),
        (r#"tls.peerCommonName="mine""#, "tls.peerCommonName"),
        (r#"tls.lifetime="1 year""#, "lifetime"),
        (r#"storage.size="large""#, "size"),
        (r#"storage.size="8""#, "size"),
        (r#"updateStrategy="Recreate""#, "updateStrategy"),
        (r#"podLabels={"a":1}"#, "podLabels/a"),
        (r#"image.tag=1.5"#, "tag"),
        (r#"image.tag="0.4.0""#, "the image of 0.5.0 first"),
        (r#"image.digest="abc""#, "digest"),
        (r#"fullnameOverride="1st""#, "fullnameOverride"),
        (r#"fullnameOverride="my.kv""#, "fullnameOverride"),
        (r#"extraArgs=["--name=other"]"#, "extraArgs can't have --name"),
        (
            r#"extraArgs=["--initial-cluster=a=http://a:1"]"#,
            "extraArgs can't have --initial-cluster",
        ),
        (r#"extraArgs=["data"]"#, "extraArgs"),
        (r#"extraArgs=["--force-new-cluster"]"#, "QuorateRecovery"),
        ("leaderPriorities=[1,-1]", "leaderPriorities"),
        ("leaderPriorities=[1001]", "leaderPriorities"),
        ("leaderPriorities=[1,null,0]", "leaderPriorities"),
        (r#"extraArgs=["--leader-priority=2"]"#, "in leaderPriorities"),
        (r#"extraEnv=[{"name":"ETCD_LEADER_PRIORITY"}]"#, "in leaderPriorities"),
        (r#"clients.mode="password""#, "clients.rootPassword.secret"),
        (r#"tls.issuerRef.name="mine""#, "tls.source=certManager"),
    ] {
        let Some(message) = QUORATE.refusal(&[value]) else {
            return;
        };
        assert!(message.contains(text), "{value}: {message}");
    }
}

#[test]
fn every_value_is_checked() {
    assert_eq!(helm::unchecked(QUORATE), Vec::<String>::new());
}

#[test]
fn helm_has_no_complaints() {
    helm::lint(QUORATE);
}
