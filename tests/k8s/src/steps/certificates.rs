//! Certificates of cert-manager, and Secrets that are lost.

use serde_json::{Value, json};

use crate::kubectl::wait_for;
use crate::release::{Release, TIMEOUT, finish_without_failure};
use crate::servers::Server;
use crate::settings::Settings;

pub fn cert_manager(settings: &Settings) -> String {
    let spec = json!({ "tls": { "mode": "CertManager" } });
    let object = Release::of_object(settings, "cert-manager-object", &spec);
    object.wait_status("KindMissing");
    let _cert_manager = Server::cert_manager(settings);
    let chart = Release::install(settings, "cert-manager", &["tls.source=certManager"]);
    let releases = [chart, object];
    for release in &releases {
        release.wait_healthy(3);
    }

    let loads = releases.each_ref().map(Release::load);
    let before = releases.each_ref().map(|release| (release.starts(), loaded(release)));
    for release in &releases {
        for role in ["server", "peer", "client"] {
            renew(release, role);
        }
    }
    for ((release, (starts, old)), load) in releases.iter().zip(before).zip(loads) {
        wait_for("all members to load the new certificates", 2 * TIMEOUT, || {
            let now = loaded(release);
            if now.iter().any(|hash| old.contains(hash)) {
                Err(format!("{now:?}"))
            } else {
                Ok(())
            }
        });
        release.exec("endpoint health --cluster --dial-timeout=10s").unwrap();
        finish_without_failure(load);
        assert_eq!(release.starts(), starts, "no member may restart");
        release.kubectl(&["annotate", "statefulset", "kv", "quorate.io/rotate-ca=now"]);
        release.wait_warning("NotOwnCA");
    }
    drop(releases);

    let chart = Release::empty_namespace(settings, "own-issuer", "statefulset");
    create_issuer(&chart);
    chart.helm("install", &["tls.source=certManager", "tls.issuerRef.name=own"]);
    let object = Release::empty_namespace(settings, "own-issuer-object", "quoratecluster");
    create_issuer(&object);
    object.apply(&json!({ "tls": { "mode": "CertManager", "issuerRef": { "name": "own" } } }));
    for release in [chart, object] {
        release.wait_healthy(3);
    }
    "both forms, with their own CA and with an issuer; renewed without a restart or a failed request".to_owned()
}

/// Does what `cmctl renew` does.
fn renew(release: &Release, role: &str) {
    let issuing = json!({ "type": "Issuing", "status": "True", "reason": "ManuallyTriggered" });
    let patch = json!([{ "op": "add", "path": "/status/conditions/-", "value": issuing }]).to_string();
    let certificate = format!("certificate/kv-{role}");
    release.kubectl(&[
        "patch",
        &certificate,
        "--subresource=status",
        "--type=json",
        "--patch",
        &patch,
    ]);
}

/// The hashes of the certificates that the listeners of the three members have loaded.
fn loaded(release: &Release) -> Vec<String> {
    let of_pod = |ordinal| {
        let path = format!(
            "/api/v1/namespaces/{}/pods/https:kv-{ordinal}:2381/proxy/quorate/member",
            release.namespace
        );
        let report: Value = serde_json::from_str(&release.kubectl(&["get", "--raw", &path])).unwrap();
        ["client", "peer"].map(|listener| report["tls"][listener]["certificate"].as_str().unwrap().to_owned())
    };
    (0..3).flat_map(of_pod).collect()
}

fn create_issuer(release: &Release) {
    let ca = json!({ "isCA": true, "commonName": "own", "secretName": "own", "issuerRef": { "name": "root" } });
    for (kind, name, spec) in [
        ("Issuer", "root", json!({ "selfSigned": {} })),
        ("Certificate", "own", ca),
        ("Issuer", "own", json!({ "ca": { "secretName": "own" } })),
    ] {
        let metadata = json!({ "name": name });
        release.apply_object(
            &json!({ "apiVersion": "cert-manager.io/v1", "kind": kind, "metadata": metadata, "spec": spec }),
        );
    }
}

pub fn lost_ca(settings: &Settings) -> String {
    for release in [
        Release::install(settings, "lost-ca", &[]),
        Release::of_object(settings, "lost-ca-object", &json!({})),
    ] {
        release.wait_healthy(3);
        release.put("kept", "yes");
        release.kubectl(&["delete", "secret", "kv-ca", "kv-client"]);
        // The controller reads the Secrets at its start, and otherwise only every ten minutes.
        crate::controller::crash();
        release.wait_status("CertificateFault");
        release.kubectl(&[
            "delete",
            "secret",
            "kv-server",
            "kv-peer",
            "kv-peer-ca",
            "--ignore-not-found",
        ]);
        if release.namespace == "lost-ca" {
            release.helm("upgrade", &[]);
        }
        release.kubectl(&["delete", "pods", "--all"]);
        release.wait_healthy(3);
        release.assert_all_have(3, "kept", "yes");
    }
    "both forms have a new CA, and their data".to_owned()
}
