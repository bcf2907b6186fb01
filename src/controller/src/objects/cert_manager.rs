//! The objects that cert-manager needs to create and renew the certificates: two CAs for this cluster alone, because
//! each certificate of the first one opens all keys, and one certificate for each role.

use kube::api::{DynamicObject, TypeMeta};
use quorate_pki::Role;
use quorate_pki::lifetime::Lifetime;
use quorate_pki::names::PEER;
use serde_json::{Value, json};

use super::Cluster;
use crate::certificates::hosts;

/// In the order in which they must exist.
pub fn issuers(cluster: &Cluster<'_>) -> Vec<DynamicObject> {
    let name = &cluster.name;
    let issuer = |suffix: &str, spec: Value| object(cluster, "Issuer", suffix, spec);
    let mut objects = vec![issuer("self-signed", json!({ "selfSigned": {} }))];
    for ca in ["ca", "peer-ca"] {
        let secret = format!("{name}-{ca}");
        let of_ca = json!({
            "isCA": true,
            "commonName": secret,
            "secretName": secret,
            "duration": "87600h",
            "privateKey": { "algorithm": "ECDSA", "size": 256 },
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
    let hours = cluster.spec.tls.lifetime.parse().unwrap_or(Lifetime::YEAR).0.as_hours();
    let usages = match role {
        Role::Client => json!(["client auth"]),
        Role::Server | Role::Peer => json!(["server auth", "client auth"]),
    };
    let mut spec = json!({
        "commonName": common_name,
        "secretName": format!("{name}-{suffix}"),
        "duration": format!("{hours}h"),
        "privateKey": { "algorithm": "ECDSA", "size": 256 },
        "usages": usages,
        "issuerRef": { "name": format!("{name}-{ca}"), "kind": "Issuer" },
    });
    let (names, addresses) = hosts::split(hosts::of(role, name, &cluster.namespace, cluster.domain));
    if !names.is_empty() {
        spec["dnsNames"] = names.into();
    }
    if !addresses.is_empty() {
        spec["ipAddresses"] = addresses.into();
    }
    spec
}

fn object(cluster: &Cluster<'_>, kind: &str, suffix: &str, spec: Value) -> DynamicObject {
    DynamicObject {
        types: Some(TypeMeta {
            api_version: "cert-manager.io/v1".to_owned(),
            kind: kind.to_owned(),
        }),
        metadata: cluster.meta(format!("{}-{suffix}", cluster.name)),
        data: json!({ "spec": spec }),
    }
}
