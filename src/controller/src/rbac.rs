//! The permissions that the controller needs in Kubernetes, and why. The charts copy them into their Roles, and a test
//! compares them with the requests that the controller sends.

use std::fmt::Write as _;

/// Verbs for some kinds of objects of one API group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    pub group: &'static str,
    pub resource: &'static str,
    pub verbs: &'static [&'static str],
    pub why: &'static str,
}

const fn rule(group: &'static str, resource: &'static str, verbs: &'static [&'static str], why: &'static str) -> Rule {
    Rule {
        group,
        resource,
        verbs,
        why,
    }
}

/// All permissions. `create` stands beside `patch` because a server-side apply needs it for an object that does not
/// exist yet.
pub fn rules() -> impl Iterator<Item = &'static Rule> {
    CLUSTERS.iter().chain(KUBERNETES).chain(OWN)
}

/// In each namespace with clusters. A Role is enough.
const CLUSTERS: &[Rule] = &[
    rule(
        "quorate.io",
        "quorateclusters",
        &["get", "list", "patch", "watch"],
        "the clusters that users ask for, which get a finalizer if their volumes are to go with them",
    ),
    rule(
        "quorate.io",
        "quorateclusters/status",
        &["patch"],
        "what became of them",
    ),
    rule(
        "",
        "namespaces",
        &["get"],
        "a namespace that is being deleted must not wait for a finalizer",
    ),
    rule(
        "apps",
        "statefulsets",
        &["create", "delete", "get", "list", "patch", "watch"],
        "the members, also those of the chart; deleted only with their cluster, or to change the template of the claims",
    ),
    rule(
        "",
        "pods",
        &["delete", "list", "watch"],
        "rollouts restart members one at a time",
    ),
    rule(
        "",
        "persistentvolumeclaims",
        &["delete", "list", "patch"],
        "volumes of removed members, lost volumes that are replaced, volumes that grow, and their protection from pruning",
    ),
    rule(
        "",
        "configmaps",
        &["create", "delete", "get", "patch"],
        "binds new members to the cluster; only a dashboard that is turned off is deleted",
    ),
    rule(
        "",
        "services",
        &["create", "get", "patch"],
        "addresses of members and for clients",
    ),
    rule(
        "",
        "secrets",
        &["create", "get", "patch"],
        "certificates, which the controller makes and renews",
    ),
    rule(
        "policy",
        "poddisruptionbudgets",
        &["create", "get", "patch"],
        "keeps a majority while nodes are drained",
    ),
    rule("events.k8s.io", "events", &["create"], "what `kubectl describe` shows"),
    rule(
        "cert-manager.io",
        "certificates",
        &["create", "get", "patch"],
        "for clusters with tls.mode=CertManager",
    ),
    rule(
        "cert-manager.io",
        "issuers",
        &["create", "get", "patch"],
        "for clusters with tls.mode=CertManager",
    ),
    rule(
        "quorate.io",
        "quoratebackups",
        &["get", "list", "watch"],
        "the declared backups",
    ),
    rule("quorate.io", "quoratebackups/status", &["patch"], "their progress"),
    rule(
        "quorate.io",
        "quoraterestores",
        &["list", "patch", "watch"],
        "the declared restores, which get an annotation with the data that they may replace",
    ),
    rule("quorate.io", "quoraterestores/status", &["patch"], "their progress"),
    rule(
        "quorate.io",
        "quoraterecoveries",
        &["list", "watch"],
        "the declared recoveries",
    ),
    rule("quorate.io", "quoraterecoveries/status", &["patch"], "their progress"),
    rule(
        "quorate.io",
        "quorateusers",
        &["get", "list", "patch", "watch"],
        "the declared users, which get a finalizer",
    ),
    rule("quorate.io", "quorateusers/status", &["patch"], "their progress"),
    rule("apps", "deployments", &["create", "get", "patch"], "continuous backups"),
    rule(
        "batch",
        "jobs",
        &["create", "delete", "get", "list", "patch"],
        "backups and restores; a finished Job would keep its volumes from being deleted",
    ),
    rule(
        "",
        "events",
        &["list"],
        "why a Job has no pod, or why its pod does not start",
    ),
    rule(
        "",
        "limitranges",
        &["list"],
        "the resources that the pods of Jobs must have",
    ),
    rule(
        "batch",
        "cronjobs",
        &["create", "delete", "get", "patch"],
        "scheduled backups and trial restores",
    ),
    rule(
        "networking.k8s.io",
        "networkpolicies",
        &["create", "delete", "get", "patch"],
        "for clusters with networkPolicy.enabled",
    ),
    rule(
        "monitoring.coreos.com",
        "podmonitors",
        &["create", "delete", "get", "patch"],
        "for clusters with monitoring",
    ),
    rule(
        "monitoring.coreos.com",
        "prometheusrules",
        &["create", "delete", "get", "patch"],
        "for clusters with monitoring",
    ),
];

/// Objects that belong to no namespace. A controller that is limited to some namespaces does without them.
const KUBERNETES: &[Rule] = &[
    rule(
        "",
        "nodes",
        &["get", "list"],
        "whether a node, and the volume on it, is lost for good, and which nodes could take a member",
    ),
    rule(
        "",
        "persistentvolumes",
        &["get", "list", "patch"],
        "which node a local volume is on; the reclaim policy Retain while a volume holds data that exist nowhere else",
    ),
];

/// In the namespace of the controller itself.
const OWN: &[Rule] = &[rule(
    "coordination.k8s.io",
    "leases",
    &["create", "get", "update"],
    "only one replica of the controller acts",
)];

/// The permissions as YAML: for each scope, rules as a Role or ClusterRole has them.
pub fn yaml() -> String {
    let mut text = String::new();
    for (rules, heading) in [
        (CLUSTERS, "# In each namespace with clusters.\nclusters:\n"),
        (
            KUBERNETES,
            "# Only in a ClusterRole. With --namespace, the controller does without them.\nkubernetes:\n",
        ),
        (OWN, "# In the namespace of the controller.\nown:\n"),
    ] {
        text += heading;
        for rule in rules {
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
