//! The permissions that the controller needs in Kubernetes, and why. The charts copy them into their Roles, and a test
//! compares them with the requests that the controller sends.

use std::fmt::Write as _;

/// Where a permission is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// In each namespace with clusters. A Role is enough.
    Clusters,
    /// Objects that belong to no namespace. A controller that is limited to some namespaces does without them.
    Kubernetes,
    /// In the namespace of the controller itself.
    Own,
}

/// Verbs for some kinds of objects of one API group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    pub scope: Scope,
    pub group: &'static str,
    pub resource: &'static str,
    pub verbs: &'static [&'static str],
    pub why: &'static str,
}

const fn rule(
    scope: Scope,
    group: &'static str,
    resource: &'static str,
    verbs: &'static [&'static str],
    why: &'static str,
) -> Rule {
    Rule {
        scope,
        group,
        resource,
        verbs,
        why,
    }
}

/// All permissions. `create` stands beside `patch` because a server-side apply needs it for an object that does not
/// exist yet.
pub const RULES: &[Rule] = &[
    rule(
        Scope::Clusters,
        "quorate.io",
        "quorateclusters",
        &["get", "list", "watch"],
        "the clusters that users ask for",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quorateclusters/status",
        &["patch"],
        "what became of them",
    ),
    rule(
        Scope::Clusters,
        "apps",
        "statefulsets",
        &["create", "delete", "get", "list", "patch", "watch"],
        "the members, also those of the chart; deleted only to correct volumes that were never bound",
    ),
    rule(
        Scope::Clusters,
        "",
        "pods",
        &["delete", "list", "watch"],
        "rollouts restart members one at a time",
    ),
    rule(
        Scope::Clusters,
        "",
        "persistentvolumeclaims",
        &["delete", "list", "patch"],
        "volumes of removed members, lost volumes that are replaced, and volumes that grow",
    ),
    rule(
        Scope::Clusters,
        "",
        "configmaps",
        &["create", "get", "patch"],
        "binds new members to the cluster",
    ),
    rule(
        Scope::Clusters,
        "",
        "services",
        &["create", "get", "patch"],
        "addresses of members and for clients",
    ),
    rule(
        Scope::Clusters,
        "",
        "secrets",
        &["create", "get", "patch"],
        "certificates, which the controller makes and renews",
    ),
    rule(
        Scope::Clusters,
        "policy",
        "poddisruptionbudgets",
        &["create", "get", "patch"],
        "keeps a majority while nodes are drained",
    ),
    rule(
        Scope::Clusters,
        "events.k8s.io",
        "events",
        &["create"],
        "what `kubectl describe` shows",
    ),
    rule(
        Scope::Clusters,
        "cert-manager.io",
        "certificates",
        &["create", "get", "patch"],
        "for clusters with tls.mode=CertManager",
    ),
    rule(
        Scope::Clusters,
        "cert-manager.io",
        "issuers",
        &["create", "get", "patch"],
        "for clusters with tls.mode=CertManager",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quoratebackups",
        &["get", "list", "watch"],
        "the declared backups",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quoratebackups/status",
        &["patch"],
        "their progress",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quoraterestores",
        &["list", "watch"],
        "the declared restores",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quoraterestores/status",
        &["patch"],
        "their progress",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quoraterecoveries",
        &["list", "watch"],
        "the declared recoveries",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quoraterecoveries/status",
        &["patch"],
        "their progress",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quorateusers",
        &["get", "list", "patch", "watch"],
        "the declared users, which get a finalizer",
    ),
    rule(
        Scope::Clusters,
        "quorate.io",
        "quorateusers/status",
        &["patch"],
        "their progress",
    ),
    rule(
        Scope::Clusters,
        "apps",
        "deployments",
        &["create", "get", "patch"],
        "continuous backups",
    ),
    rule(
        Scope::Clusters,
        "batch",
        "jobs",
        &["create", "get", "patch"],
        "single backups and restores",
    ),
    rule(
        Scope::Clusters,
        "batch",
        "cronjobs",
        &["create", "delete", "get", "patch"],
        "scheduled backups and trial restores",
    ),
    rule(
        Scope::Clusters,
        "networking.k8s.io",
        "networkpolicies",
        &["create", "delete", "get", "patch"],
        "for clusters with networkPolicy.enabled",
    ),
    rule(
        Scope::Clusters,
        "monitoring.coreos.com",
        "podmonitors",
        &["create", "delete", "get", "patch"],
        "for clusters with monitoring",
    ),
    rule(
        Scope::Clusters,
        "monitoring.coreos.com",
        "prometheusrules",
        &["create", "delete", "get", "patch"],
        "for clusters with monitoring",
    ),
    rule(
        Scope::Kubernetes,
        "",
        "nodes",
        &["get", "list"],
        "whether a node, and the volume on it, is lost for good",
    ),
    rule(
        Scope::Kubernetes,
        "",
        "persistentvolumes",
        &["get"],
        "which node a local volume is on",
    ),
    rule(
        Scope::Own,
        "coordination.k8s.io",
        "leases",
        &["create", "get", "update"],
        "only one replica of the controller acts",
    ),
];

/// The permissions as YAML: for each scope, rules as a Role or ClusterRole has them.
pub fn yaml() -> String {
    let mut text = String::new();
    for (scope, heading) in [
        (Scope::Clusters, "# In each namespace with clusters.\nclusters:\n"),
        (
            Scope::Kubernetes,
            "# Only in a ClusterRole. With --namespace, the controller does without them.\nkubernetes:\n",
        ),
        (Scope::Own, "# In the namespace of the controller.\nown:\n"),
    ] {
        text += heading;
        for rule in RULES.iter().filter(|rule| rule.scope == scope) {
            // Writing to a string does not fail.
            let _ = write!(
                text,
                "  # {}\n  - apiGroups: [{:?}]\n    resources: [{}]\n    verbs: [{}]\n",
                rule.why,
                rule.group,
                rule.resource,
                rule.verbs.join(", ")
            );
        }
    }
    text
}
