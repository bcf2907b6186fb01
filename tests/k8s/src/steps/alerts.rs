//! The alerts of the controller and of absent pods, in a Prometheus that discovers its targets in Kubernetes.

use std::path::Path;
use std::time::Duration;

use quorate_kit::prometheus::{Prometheus, now, shortened};
use quorate_kit::tls::{Link, Material};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use super::backup::{back_up_continuously, wait_backed_up, with_secret};
use super::nodes::Cordon;
use crate::controller::{self, Replaced};
use crate::kubectl::{attempt, get, kubectl, wait_for};
use crate::process;
use crate::release::{Release, TIMEOUT};
use crate::servers::{Server, tool_path};
use crate::settings::Settings;

/// What a minute of `for` becomes.
const MINUTE: Duration = Duration::from_secs(2);

pub fn alerts(settings: &Settings) -> String {
    let _definitions = Definitions::create();
    let _replaced = Replaced::begin();
    controller::deploy(settings, &["alerts.enabled=true", "podMonitor.enabled=true"]);
    let mut s3 = Server::s3(settings);
    let monitoring = json!({ "podMonitor": true, "alerts": true });
    let release = with_secret(settings, "alerts", &json!({ "monitoring": monitoring }));
    release.wait_healthy(3);
    back_up_continuously(&release);
    let server = start_prometheus(settings, &release);
    wait_for("all targets, and no alert", TIMEOUT, || {
        let up = server.query("up == 1", now()).len();
        let active = server.query(r#"ALERTS{alertname!="QuorateVolumeFull"}"#, now());
        (up == 5 && active.is_empty())
            .then_some(())
            .ok_or(format!("{up} targets, {active:?}"))
    });
    let mut fired = Vec::new();
    let mut expect = |names: &[&'static str], namespace: &str| {
        for name in names {
            wait_until_firing(&server, name, namespace);
            fired.push(*name);
        }
    };

    let secrets = json!({ "server": "own", "peer": "own", "client": "own" });
    let spec = json!({ "replicas": 1, "tls": { "mode": "Secrets", "secrets": secrets } });
    let other = Release::of_object(settings, "alerts-ca", &spec);
    expect(&["QuorateClusterStalled"], "alerts-ca");
    other.secret("own", &secret_whose_ca_ends(&other.dir));
    expect(&["QuorateClusterCertificateExpires"], "alerts-ca");
    drop(other);

    overtake_the_backup(&release);
    expect(&["QuorateBackupIncomplete"], "alerts");
    wait_backed_up(&release);
    s3.kill();
    release.put("state", "not saved");
    expect(
        &["QuorateBackupBehind", "QuorateBackupFailing", "QuorateClusterDegraded"],
        "alerts",
    );
    release.wait_status("NotBackedUp");
    // So that the pending pod has to fire that alert again.
    release.kubectl(&["delete", "quoratebackup/kv"]);
    wait_for("the end of QuorateClusterDegraded", TIMEOUT, || {
        let active = server.query(
            r#"ALERTS{alertname="QuorateClusterDegraded",namespace="alerts"}"#,
            now(),
        );
        active.is_empty().then_some(()).ok_or(format!("{active:?}"))
    });

    let cordon = Cordon::all();
    release.kubectl(&["delete", "pod", "kv-2"]);
    expect(&["QuorateClusterDegraded", "QuorateMemberUnreachable"], "alerts");
    release.kubectl(&["delete", "pod", "kv-0", "kv-1", "--grace-period=1"]);
    expect(&["QuorateClusterUnavailable", "QuorateMembersAbsent"], "alerts");
    let phases = release.kubectl(&["get", "pods", "kv-0", "kv-1", "kv-2", "-o=jsonpath={..status.phase}"]);
    assert_eq!(phases, "Pending Pending Pending");
    drop(cordon);

    controller::stop();
    expect(&["QuorateControllerMissing"], "");
    fired.join(", ")
}

/// An empty namespace stands for an alert without that label.
fn wait_until_firing(server: &Prometheus, name: &str, namespace: &str) {
    wait_for(name, 2 * TIMEOUT, || {
        let firing = server.query(r#"ALERTS{alertstate="firing"}"#, now());
        let mut named = firing.iter().filter(|alert| alert.label("alertname") == name);
        let is_firing = named.any(|alert| alert.label("namespace") == namespace);
        is_firing.then_some(()).ok_or(format!("{firing:?}"))
    });
}

/// It has the rules and monitors that the chart and the controller have created.
fn start_prometheus(settings: &Settings, release: &Release) -> Prometheus {
    let both = |kind: &str| {
        let (list, _) = wait_for(kind, TIMEOUT, || {
            let items = get(&[kind, "--all-namespaces"])?["items"].take();
            items
                .as_array()
                .filter(|items| items.len() == 2)
                .cloned()
                .ok_or(items.to_string())
        });
        list
    };
    let groups = both("prometheusrules").into_iter().flat_map(|object| {
        // An age in seconds, which is no duration of PromQL.
        let spec = object["spec"].to_string().replace("> 300\"", "> 30\"");
        shortened(&serde_json::from_str(&spec).unwrap(), MINUTE)
    });
    let ca = release.endpoints().unwrap().remove(0).tls.unwrap().ca;
    let own_ca = release.dir.join("prometheus-ca.crt");
    std::fs::copy(ca, &own_ca).unwrap();
    let jobs = Vec::from_iter(both("podmonitors").iter().map(|monitor| job(monitor, &own_ca)));
    let program = tool_path(settings, "prometheus/bin/prometheus");
    Prometheus::with_jobs(&program, &jobs, &Vec::from_iter(groups))
}

/// The scrape configuration into which the Prometheus operator turns a PodMonitor.
fn job(monitor: &Value, ca: &Path) -> Value {
    let [namespace, name] = ["namespace", "name"].map(|field| monitor["metadata"][field].as_str().unwrap());
    let endpoint = &monitor["spec"]["podMetricsEndpoints"][0];
    let labels = monitor["spec"]["selector"]["matchLabels"].as_object().unwrap().iter();
    let selector = Vec::from_iter(labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap())));
    let source = |label: &str| [format!("__meta_kubernetes_{label}")];
    json!({
        "job_name": format!("{namespace}/{name}"),
        "honor_labels": endpoint["honorLabels"] == true,
        "scheme": endpoint["scheme"].as_str().unwrap_or("http"),
        "tls_config": { "ca_file": ca, "server_name": endpoint["tlsConfig"]["serverName"].as_str().unwrap_or_default() },
        "kubernetes_sd_configs": [{
            "role": "pod",
            "kubeconfig_file": std::env::var("KUBECONFIG").unwrap(),
            "namespaces": { "names": [namespace] },
            "selectors": [{ "role": "pod", "label": selector.join(",") }],
        }],
        "relabel_configs": [
            { "action": "keep", "source_labels": source("pod_container_port_name"), "regex": endpoint["port"] },
            { "source_labels": source("namespace"), "target_label": "namespace" },
            { "source_labels": source("pod_name"), "target_label": "pod" },
        ],
    })
}

fn secret_whose_ca_ends(dir: &Path) -> Value {
    let material = Material::with_chain(dir, Some(Link::Root));
    let [ca, cert, key] = [material.ca, material.server.cert, material.server.key].map(std::fs::read_to_string);
    json!({ "ca.crt": ca.unwrap(), "tls.crt": cert.unwrap(), "tls.key": key.unwrap() })
}

/// Compacts revisions that the backup has not stored, and then lets it crash.
fn overtake_the_backup(release: &Release) {
    let is_backup = |args: &[&str]| args.windows(2).any(|words| words == ["backup", "run"]);
    let revision = wait_backed_up(release);
    process::find(is_backup).for_each(|pid| kill_process(pid, Signal::STOP).unwrap());
    (0..3).for_each(|_| release.put("state", "compacted"));
    release.ctl(0, &["compact", &(revision + 3).to_string()]);
    process::kill(is_backup);
}

/// The kinds of the Prometheus operator, without their schemas. They are deleted when this is dropped.
struct Definitions;

impl Definitions {
    const KINDS: [(&str, &str); 2] = [("PodMonitor", "podmonitors"), ("PrometheusRule", "prometheusrules")];

    fn create() -> Self {
        for (kind, plural) in Self::KINDS {
            let name = format!("{plural}.monitoring.coreos.com");
            let schema =
                json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
            let definition = json!({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": { "name": name },
                "spec": {
                    "group": "monitoring.coreos.com", "scope": "Namespaced", "names": { "kind": kind, "plural": plural },
                    "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
                },
            });
            attempt("kubectl", &["apply", "-f", "-"], &definition.to_string()).unwrap();
            kubectl(&["wait", "crd", &name, "--for=condition=Established"]);
        }
        Self
    }
}

impl Drop for Definitions {
    fn drop(&mut self) {
        for (_, plural) in Self::KINDS {
            let _ = attempt(
                "kubectl",
                &["delete", "crd", &format!("{plural}.monitoring.coreos.com")],
                "",
            );
        }
    }
}
