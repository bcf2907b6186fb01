//! Whether Kubernetes knows every field that the charts set. An object must survive the way into the type of its kind
//! and back, because the types drop what they don't know.

use k8s_openapi::api::admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::helm::{Chart, Object, QUORATE};
use crate::third_party_crds;

/// The values that turn everything on.
pub const EVERYTHING: &[&str] = &[
    "podMonitor.enabled=true",
    "alerts.enabled=true",
    "dashboard.enabled=true",
    "networkPolicy.enabled=true",
    r#"podLabels={"team":"a","on":"true"}"#,
    r#"podAnnotations={"note":"1"}"#,
    r#"nodeSelector={"disk":"ssd"}"#,
    r#"tolerations=[{"key":"dedicated","operator":"Exists"}]"#,
    r#"affinity={"nodeAffinity":{}}"#,
    r#"priorityClassName="high""#,
    r#"imagePullSecrets=[{"name":"login"}]"#,
    r#"extraArgs=["--quota-backend-bytes=8589934592"]"#,
    "leaderPriorities=[2,2,0]",
    r#"storage.className="fast""#,
    r#"updateStrategy="OnDelete""#,
    r#"bootstrap="restore""#,
    r#"clients={"mode":"password","rootPassword":{"secret":"root"}}"#,
    r#"service={"type":"NodePort","annotations":{"a":"b"}}"#,
    r#"networkPolicy.controllerNamespace="system""#,
];

const SECRETS: &str = r#"tls.secrets={"server":"a","peer":"b","client":"c"}"#;

#[test]
fn kubernetes_knows_every_field_of_the_chart() {
    for source in ["job", "certManager", "secrets"] {
        let source = format!("tls.source={source:?}");
        for more in [&[][..], EVERYTHING] {
            let values = [&[source.as_str(), SECRETS], more].concat();
            if !check_all(QUORATE, &values) {
                return;
            }
        }
    }
}

/// Returns false without Helm.
pub fn check_all(chart: Chart, values: &[&str]) -> bool {
    let Some(objects) = chart.rendered(values) else {
        return false;
    };
    assert!(!objects.is_empty());
    objects.iter().for_each(check);
    true
}

pub fn check(object: &Object) {
    let check = match (object.text("/apiVersion"), object.kind()) {
        ("v1", "ConfigMap") => round_trips::<ConfigMap>,
        ("v1", "Namespace") => round_trips::<Namespace>,
        ("v1", "Secret") => round_trips::<Secret>,
        ("v1", "Service") => round_trips::<Service>,
        ("v1", "ServiceAccount") => round_trips::<ServiceAccount>,
        ("apps/v1", "Deployment") => round_trips::<Deployment>,
        ("apps/v1", "StatefulSet") => round_trips::<StatefulSet>,
        ("batch/v1", "CronJob") => round_trips::<CronJob>,
        ("batch/v1", "Job") => round_trips::<Job>,
        ("networking.k8s.io/v1", "NetworkPolicy") => round_trips::<NetworkPolicy>,
        ("policy/v1", "PodDisruptionBudget") => round_trips::<PodDisruptionBudget>,
        ("rbac.authorization.k8s.io/v1", "Role") => round_trips::<Role>,
        ("rbac.authorization.k8s.io/v1", "RoleBinding") => round_trips::<RoleBinding>,
        ("rbac.authorization.k8s.io/v1", "ClusterRole") => round_trips::<ClusterRole>,
        ("rbac.authorization.k8s.io/v1", "ClusterRoleBinding") => round_trips::<ClusterRoleBinding>,
        ("apiextensions.k8s.io/v1", "CustomResourceDefinition") => round_trips::<CustomResourceDefinition>,
        ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy") => round_trips::<ValidatingAdmissionPolicy>,
        ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding") => {
            round_trips::<ValidatingAdmissionPolicyBinding>
        }
        ("cert-manager.io/v1", "Certificate") => is_known::<third_party_crds::Certificate>,
        ("cert-manager.io/v1", "Issuer") => is_known::<third_party_crds::Issuer>,
        ("monitoring.coreos.com/v1", "PodMonitor") => is_known::<third_party_crds::PodMonitor>,
        ("monitoring.coreos.com/v1", "PrometheusRule") => is_known::<third_party_crds::PrometheusRule>,
        other => panic!("no type for {other:?}"),
    };
    check(&object.0);
}

/// The types in [`third_party_crds`] refuse what they don't know.
fn is_known<Spec: DeserializeOwned>(object: &Value) {
    let read = serde_json::from_value::<third_party_crds::Custom<Spec>>(object.clone());
    read.unwrap_or_else(|error| panic!("{error} in {object:#}"));
}

fn round_trips<T: Serialize + DeserializeOwned>(object: &Value) {
    let read: T = serde_json::from_value(object.clone()).unwrap_or_else(|error| panic!("{error} in {object:#}"));
    let lost = lost(object, &serde_json::to_value(read).unwrap(), "");
    assert_eq!(lost, None, "Kubernetes does not know this field of {object:#}");
}

/// The first field of `given` that `kept` does not have.
fn lost(given: &Value, kept: &Value, path: &str) -> Option<String> {
    match (given, kept) {
        (Value::Object(given), Value::Object(kept)) => given
            .iter()
            .filter(|(_, value)| !value.is_null())
            .find_map(|(key, value)| lost(value, kept.get(key).unwrap_or(&Value::Null), &format!("{path}/{key}"))),
        (Value::Array(given), Value::Array(kept)) if given.len() == kept.len() => {
            let mut pairs = given.iter().zip(kept).enumerate();
            pairs.find_map(|(place, (given, kept))| lost(given, kept, &format!("{path}/{place}")))
        }
        // The schema of a definition has numbers with a fraction.
        (Value::Number(given), Value::Number(kept)) if given.as_f64() == kept.as_f64() => None,
        _ => (given != kept).then(|| format!("{path}: {given} became {kept}")),
    }
}

#[test]
#[should_panic(expected = "/spec/template/spec/containers/0/livenesProbe")]
fn a_misspelt_field_is_found() {
    let container = serde_json::json!({ "name": "a", "livenesProbe": {} });
    let pod = serde_json::json!({ "containers": [container] });
    round_trips::<StatefulSet>(&serde_json::json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {},
        "spec": { "selector": {}, "serviceName": "a", "template": { "spec": pod } },
    }));
}
