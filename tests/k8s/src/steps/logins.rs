//! The ways in which clients connect, and declared users.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::kubectl::{attempt, wait_for};
use crate::release::{Release, TIMEOUT};
use crate::settings::Settings;

/// The entries of a user's Secret for mutual TLS.
pub const CERTIFICATE: &[&str] = &["ca.crt", "tls.crt", "tls.key"];

/// Runs `quoratectl` as an application would, with these entries of the Secret of the user `shop`.
pub fn as_shop(release: &Release, entries: &[&str], command: &str) -> Result<String, String> {
    with_secret(release, &release.get(&["secret", "shop-quorate"])?, entries, command)
}

fn with_secret(release: &Release, secret: &Value, entries: &[&str], command: &str) -> Result<String, String> {
    let entry =
        |key: &str| String::from_utf8(BASE64_STANDARD.decode(secret["data"][key].as_str().unwrap()).unwrap()).unwrap();
    let file = |flag: &str, key: &str| {
        let path = release.dir.join(format!("shop-{key}"));
        std::fs::write(&path, entry(key)).unwrap();
        format!("--{flag}={}", path.display())
    };
    // The steps run outside the Nodes, where only the pods' own addresses work.
    let mut flags = vec![format!(
        "--endpoints={}",
        entry("endpoints").replace("kv-client", "kv-0.kv")
    )];
    flags.extend(entries.iter().map(|key| match *key {
        "ca.crt" => file("cacert", key),
        "tls.crt" => file("cert", key),
        "tls.key" => file("key", key),
        _ => format!("--user={}:{}", entry("username"), entry(key)),
    }));
    let args: Vec<_> = flags.iter().map(String::as_str).chain(command.split(' ')).collect();
    attempt(release.settings.quoratectl.to_str().unwrap(), &args, "")
}

pub fn logins(settings: &Settings) -> String {
    let password = json!({ "secret": "root" });
    for (mode, entries) in [
        ("MutualTLS", CERTIFICATE),
        ("Password", &["ca.crt", "password"]),
        ("Plaintext", &["password"]),
    ] {
        let release = Release::empty_namespace(settings, &mode.to_lowercase(), "quoratecluster");
        release.secret("root", &json!({ "password": "sesame\n" }));
        let has_password = entries.contains(&"password");
        let clients = json!({ "mode": mode, "requireAuth": true, "rootPassword": has_password.then_some(&password) });
        release.apply(&json!({ "replicas": 2, "clients": clients }));
        release.declare(
            "QuorateUser",
            "shop",
            json!({ "permissions": [{ "prefix": "/shop/" }] }),
        );
        release.kubectl(&[
            "wait",
            "quoratecluster/kv",
            "quorateuser/shop",
            "--for=condition=Ready",
            "--timeout=90s",
        ]);
        release.wait_ready(2);
        assert!(release.exec("auth status").unwrap().contains("true"));
        release.exec("endpoint status").unwrap();
        as_shop(&release, entries, "put /shop/a 1").unwrap();
        assert!(
            as_shop(&release, entries, "get /other")
                .unwrap_err()
                .contains("permission denied")
        );
        let without_login = &entries[..entries.len().saturating_sub(if has_password { 1 } else { 2 })];
        as_shop(&release, without_login, "get /shop/a --command-timeout=2s").unwrap_err();

        release.declare(
            "QuorateUser",
            "shop",
            json!({ "permissions": [{ "prefix": "/other", "access": "Read" }] }),
        );
        wait_for("the new permission", TIMEOUT, || {
            as_shop(&release, entries, "get /other")
        });
        wait_for("the end of the old one", TIMEOUT, || {
            match as_shop(&release, entries, "get /shop/a") {
                Ok(read) => Err(read),
                Err(_) => Ok(()),
            }
        });
        assert!(release.plugin(&["status", "kv"]).unwrap().contains("quorateuser/shop"));
        let report = release.plugin(&["report", "kv"]).unwrap();
        assert!(report.contains("=== log of kv-1") && !report.contains("sesame") && !report.contains("PRIVATE KEY"));
        release.kubectl(&["delete", "quorateuser", "shop", "--timeout=60s"]);
        assert_eq!(release.plugin(&["ctl", "kv", "user", "list"]).unwrap(), "root\n");
        let events = release.kubectl(&[
            "get",
            "events",
            "--field-selector=type=Warning,involvedObject.kind=QuorateCluster",
        ]);
        assert!(
            events.lines().skip(1).all(|event| event.contains("EvenNumber")),
            "{events}"
        );
    }
    "certificates, passwords over TLS, and plaintext".to_owned()
}

pub fn leaked(settings: &Settings) -> String {
    let release = Release::empty_namespace(settings, "leaked", "quoratecluster");
    let objects = super::docs::block(settings, "quorate-operator", "# ", "yaml");
    attempt("kubectl", &["--namespace=leaked", "apply", "-f", "-"], &objects).unwrap();
    release.wait_reason("quorateuser/shop", "Created");
    release.wait_ready(3);
    as_shop(&release, CERTIFICATE, "put /shop/a 1").unwrap();
    let leaked = release.get(&["secret", "shop-quorate"]).unwrap();

    release.kubectl(&["delete", "secret", "shop-quorate"]);
    wait_for("a new Secret", TIMEOUT, || {
        as_shop(&release, CERTIFICATE, "get /shop/a")
    });
    let refusal = with_secret(&release, &leaked, CERTIFICATE, "get /shop/a").unwrap_err();
    assert!(refusal.contains("permission denied"), "{refusal}");

    let orphan = r#"--patch={"metadata":{"ownerReferences":null}}"#;
    release.kubectl(&["patch", "secret", "shop-quorate", orphan]);
    for annotations in [json!({ "replicate-to": "shop" }), json!({})] {
        let spec = json!({ "permissions": [{ "prefix": "/shop/" }], "secretTemplate": { "annotations": annotations } });
        release.declare("QuorateUser", "shop", spec);
        wait_for("the template and the owner", TIMEOUT, || {
            let found = release.get(&["secret", "shop-quorate"])?["metadata"].take();
            let has_template = found["annotations"]["replicate-to"] == annotations["replicate-to"];
            let is_done = has_template && found["ownerReferences"].is_array();
            is_done.then_some(()).ok_or_else(|| found.to_string())
        });
    }
    as_shop(&release, CERTIFICATE, "get /shop/a").unwrap();
    release.kubectl(&["delete", "quorateuser", "shop", "--timeout=60s"]);
    assert!(!release.ctl(0, &["role", "list"]).contains("quorate.io"));
    "the old certificate was refused".to_owned()
}
