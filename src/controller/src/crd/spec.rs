//! The parts of the specification.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, Toleration};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::three;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum PullPolicy {
    Always,
    #[default]
    IfNotPresent,
    Never,
}

impl PullPolicy {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// A Secret in the same namespace with the login of a registry.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct PullSecret {
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// The volumes of the members.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// The size of each volume: a whole number of Mi, Gi or Ti. Volumes grow if their storage class allows it.
    #[serde(default = "eight_gi")]
    #[schemars(length(max = 12), regex(pattern = r"^[1-9][0-9]*(Mi|Gi|Ti)$"))]
    pub size: String,
    /// The storage class. By default, the one of the Kubernetes cluster. After a change, the members of a cluster of at
    /// least three move to new volumes, one at a time.
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    /// Labels for the claims. One that you remove here stays on the claims that exist.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations for the claims, likewise.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The policy for the volume of a member that was removed because `replicas` was lowered.
    #[serde(default)]
    pub on_scale_down: OnScaleDown,
    /// The policy for the volumes when the cluster is deleted.
    #[serde(default)]
    pub on_delete: OnDelete,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: eight_gi(),
            class_name: None,
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            on_scale_down: OnScaleDown::default(),
            on_delete: OnDelete::default(),
        }
    }
}

fn eight_gi() -> String {
    "8Gi".to_owned()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum OnScaleDown {
    #[default]
    Delete,
    Keep,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum OnDelete {
    #[default]
    Keep,
    Delete,
}

/// The certificates. All connections use them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.mode == oldSelf.mode")
        .message("the members would not trust each other while the source of their certificates changes"),
    validation = Rule::new("has(self.secrets) == (self.mode == 'Secrets')")
        .message("mode Secrets needs the names of three Secrets in tls.secrets, and the other modes make their own"),
    validation = Rule::new("!has(self.issuerRef) || self.mode == 'CertManager'")
        .message("issuerRef needs mode CertManager"),
    validation = Rule::new("has(self.issuerRef) == has(oldSelf.issuerRef)")
        .message("the members would not trust each other while the issuer of their certificates changes"),
    validation = Rule::new("!has(self.extraHosts) || self.mode != 'Secrets'")
        .message("with mode Secrets, your own server certificate decides the host names"),
)]
pub struct Tls {
    #[serde(default)]
    pub mode: TlsMode,
    /// For mode Secrets. Each Secret has the entries tls.crt, tls.key and ca.crt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secrets: Option<TlsSecrets>,
    /// How long certificates are valid, such as 1y or 90d. They are renewed when a third of that is left.
    #[serde(default = "one_year")]
    #[schemars(length(max = 8), regex(pattern = r"^[1-9][0-9]*[hdy]$"))]
    pub lifetime: String,
    /// More names and addresses for the server certificate, such as those of a load balancer.
    #[schemars(
        length(max = 50),
        inner(length(max = 253), regex(pattern = r"^(\*\.)?[-_.:A-Za-z0-9]+$"))
    )]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_hosts: Vec<String>,
    /// For mode CertManager: your issuer, instead of CAs for this cluster alone. It must fill ca.crt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<super::IssuerRef>,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            mode: TlsMode::default(),
            secrets: None,
            lifetime: one_year(),
            extra_hosts: Vec::new(),
            issuer_ref: None,
        }
    }
}

fn one_year() -> String {
    "1y".to_owned()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum TlsMode {
    /// The controller makes a CA for clients and one for members, and renews their certificates.
    #[default]
    Operator,
    /// cert-manager does that.
    CertManager,
    /// The user does that.
    Secrets,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct TlsSecrets {
    /// For the client port of the members.
    #[schemars(length(min = 1, max = 253))]
    pub server: String,
    /// Between members.
    #[schemars(length(min = 1, max = 253))]
    pub peer: String,
    /// For the controller, as the user root.
    #[schemars(length(min = 1, max = 253))]
    pub client: String,
}

/// Where the members run.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    #[serde(default)]
    pub spread: Spread,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    #[schemars(length(max = 50))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    #[schemars(length(min = 1, max = 253))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
}

/// How Kubernetes spreads the members, as far as it has room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum Spread {
    /// Over zones, and over the nodes of each zone.
    #[default]
    Zone,
    /// Over nodes only.
    Node,
    None,
}

/// Settings of the members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Server {
    /// How much data the cluster accepts: a whole number of Mi or Gi. By default, 2Gi, or half of a volume below 4Gi.
    #[schemars(length(max = 12), regex(pattern = r"^[1-9][0-9]*(Mi|Gi)$"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<String>,
    /// Removes old revisions of keys. By default, the members do that when they need the room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compaction: Option<Compaction>,
    /// The priority of each member as the leader, by ordinal: 0 to 1000, as in [2, 2, 0]. A leader hands over to a
    /// member with a higher one. Members beyond the list have 1. A change restarts the members one by one.
    #[schemars(length(max = 9), inner(range(min = 0, max = 1000)))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leader_priorities: Vec<i32>,
    /// More flags, such as --heartbeat-interval=200. Those that the controller sets itself are not allowed.
    #[schemars(length(max = 50), inner(length(max = 500), regex(pattern = r"^--[a-z]")))]
    #[x_kube(validation = Rule::new(format!(
        "self.all(flag, !flag.matches('^--({})(=|$)'))", crate::objects::OWN_FLAGS.join("|")
    )).message("the controller sets this flag itself"))]
    #[x_kube(validation = Rule::new("self.all(flag, !flag.startsWith('--force-new-cluster'))")
        .message(super::USE_RECOVERY))]
    #[x_kube(validation = Rule::new("self.all(flag, !flag.startsWith('--leader-priority'))")
        .message(super::USE_LEADER_PRIORITIES))]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_flags: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("self.mode != 'Revision' || self.retention.matches('^[0-9]+$')")
        .message("mode Revision keeps a number of revisions, which has no unit"),
)]
pub struct Compaction {
    pub mode: CompactionMode,
    /// A time such as 1h for Periodic, and a number of revisions for Revision.
    #[schemars(length(max = 20), regex(pattern = r"^[1-9][0-9]*[smh]?$"))]
    pub retention: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum CompactionMode {
    Periodic,
    Revision,
}

/// The replacement of members whose volume is lost or corrupt.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Repair {
    #[serde(default = "yes")]
    pub enabled: bool,
    /// More losses than this in an hour have a cause that a person must find.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 100))]
    pub max_replacements_per_hour: i32,
}

impl Default for Repair {
    fn default() -> Self {
        Self {
            enabled: yes(),
            max_replacements_per_hour: three(),
        }
    }
}

fn yes() -> bool {
    true
}
