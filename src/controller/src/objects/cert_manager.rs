//! The objects that cert-manager needs to create and renew the certificates: two CAs for this cluster alone, because
//! each certificate of the first one opens all keys, and one certificate for each role.

use kube::api::DynamicObject;
use quorate_pki::Role;
use quorate_pki::names::PEER;
use serde_json::{Value, json};

use super::{Cluster, names};
use crate::certificates::hosts;

/// In the order in which they must exist.
pub fn issuers(cluster: &Cluster<'_>) -> Vec<DynamicObject> {
    let name = &cluster.name;
    let issuer = |suffix: &str, spec: Value| object(cluster, "Issuer", suffix, spec);
    let has_own_cas = cluster.spec.tls.issuer_ref.is_none();
    let mut objects = Vec::from_iter(has_own_cas.then(|| issuer("self-signed", json!({ "selfSigned": {} }))));
    for ca in ["ca", "peer-ca"].into_iter().filter(|_| has_own_cas) {
        let secret = format!("{name}-{ca}");
        let of_ca = json!({
            "isCA": true,
            "commonName": secret,
            "secretName": secret,
            "duration": "87600h",
            "secretTemplate": { "labels": names::with_labels(&cluster.spec.common_labels, names::selector(name)), "annotations": names::keep_annotations() },
            // A CA with another key would not vouch for the certificates in use.
            "privateKey": { "algorithm": "ECDSA", "size": 256, "rotationPolicy": "Never" },
            "issuerRef": { "name": format!("{name}-self-signed"), "kind": "Issuer" },
        });
        objects.push(object(cluster, "Certificate", ca, of_ca));
        objects.push(issuer(ca, json!({ "ca": { "secretName": secret } })));
    }
    for (role, suffix, common_name, ca) in [
        (Role::Server, "server", format!("{name}-server"), "ca"),
        (Role::Peer, "peer", PEER.to_owned(), "peer-ca"),
        (Role::Client, "client", "root".to_owned(), "ca"),
    ] {
        objects.push(object(
            cluster,
            "Certificate",
            suffix,
            certificate(cluster, role, suffix, &common_name, ca),
        ));
    }
    objects
}

fn certificate(cluster: &Cluster<'_>, role: Role, suffix: &str, common_name: &str, ca: &str) -> Value {
    let name = &cluster.name;
    let hours = cluster.lifetime().0.as_hours();
    let usages = match role {
        Role::Client => json!(["client auth"]),
        Role::Server | Role::Peer => json!(["server auth", "client auth"]),
    };
    let mut spec = json!({
        "commonName": common_name,
        "secretName": format!("{name}-{suffix}"),
        "duration": format!("{hours}h"),
        "privateKey": { "algorithm": "ECDSA", "size": 256 },
        "secretTemplate": { "labels": names::with_labels(&cluster.spec.common_labels, names::selector(name)), "annotations": names::keep_annotations() },
        "usages": usages,
        "issuerRef": { "name": format!("{name}-{ca}"), "kind": "Issuer" },
    });
    if let Some(issuer) = &cluster.spec.tls.issuer_ref {
        spec["issuerRef"] = json!(issuer);
    }
    let (names, addresses) = hosts::split(hosts::of(role, cluster.cluster_name(), &cluster.extra_hosts()));
    if !names.is_empty() {
        spec["dnsNames"] = names.into();
    }
    if !addresses.is_empty() {
        spec["ipAddresses"] = addresses.into();
    }
    spec
}

fn object(cluster: &Cluster<'_>, kind: &str, suffix: &str, spec: Value) -> DynamicObject {
    cluster.dynamic("cert-manager.io/v1", kind, format!("{}-{suffix}", cluster.name), spec)
}
