//! The parts of the specification that fit a cluster into its surroundings: clients, pods, network and monitoring.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{EnvVar, SELinuxOptions, Volume, VolumeMount};
use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum Bootstrap {
    /// The members found an empty cluster.
    #[default]
    Empty,
    /// The members wait for a QuorateRestore, and serve nothing before it.
    Restore,
}

/// How clients connect and prove who they are. Members always use mutual TLS with each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.mode == oldSelf.mode").message("clients.mode is fixed when the cluster is created"),
    validation = Rule::new("has(self.rootPassword) || self.mode == 'MutualTLS' || \
        self.mode == 'Plaintext' && !self.requireAuth")
        .message("without client certificates, logins need clients.rootPassword"),
)]
pub struct Clients {
    #[serde(default)]
    pub mode: ClientMode,
    /// Enables users and roles before the first client is served. A QuorateUser needs this. rootPassword implies it.
    #[serde(default)]
    pub require_auth: bool,
    /// The password that root gets when authentication is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_password: Option<Password>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum ClientMode {
    /// TLS with client certificates.
    #[default]
    #[serde(rename = "MutualTLS")]
    MutualTls,
    /// TLS with passwords.
    Password,
    /// No encryption.
    Plaintext,
}

impl ClientMode {
    pub fn scheme(self) -> &'static str {
        match self {
            Self::MutualTls | Self::Password => "https",
            Self::Plaintext => "http",
        }
    }
}

/// An entry of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct Password {
    #[schemars(length(min = 1, max = 253))]
    pub secret: String,
    #[serde(default = "password")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn password() -> String {
    "password".to_owned()
}

/// The Service for clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(default)]
pub struct ClientService {
    #[serde(rename = "type")]
    pub kind: ServiceType,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum ServiceType {
    #[default]
    #[serde(rename = "ClusterIP")]
    ClusterIp,
    NodePort,
    LoadBalancer,
}

/// Additions to the members' pods. The pods of backups and restores get the labels, annotations and ids too.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodOptions {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    #[schemars(length(max = 100))]
    #[x_kube(validation = Rule::new("self.all(variable, variable.name != 'ETCD_FORCE_NEW_CLUSTER')")
        .message(super::USE_RECOVERY))]
    #[x_kube(validation = Rule::new("self.all(variable, variable.name != 'ETCD_LEADER_PRIORITY')")
        .message(super::USE_LEADER_PRIORITIES))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<EnvVar>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_mounts: Vec<VolumeMount>,
    /// Sets no user, group, fsGroup and SELinux level, because the platform assigns them, as OpenShift does.
    #[serde(default)]
    pub platform_ids: bool,
    /// By default, all pods of the cluster share one level, because a restore mounts a member's volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub se_linux_options: Option<SELinuxOptions>,
}

/// Objects for the Prometheus operator and for Grafana.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Monitoring {
    pub pod_monitor: bool,
    pub alerts: bool,
    /// A ConfigMap with the label grafana_dashboard, for Grafana's sidecar.
    pub dashboard: bool,
    /// Where you publish docs/runbook.md. Each alert links to its entry there.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1000), regex(pattern = r#"^[^\s"\\#]+$"#))]
    pub runbook_url: Option<String>,
    /// Many installations select monitors and rules by a label.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

/// Allows ingress only from members, the controller, its pods and these clients.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(default)]
pub struct NetworkPolicy {
    pub enabled: bool,
    /// By default, all pods in the namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clients: Option<Vec<NetworkPolicyPeer>>,
}

/// An issuer of cert-manager.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct IssuerRef {
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    #[serde(default = "issuer")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

fn issuer() -> String {
    "Issuer".to_owned()
}
