//! Finds the Nodes that could take a member. It leaves out what only the scheduler knows, such as free memory.

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, PodSpec, Taint, Toleration};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use super::lost_volumes::is_ready;
use super::resources::{Resources, node_of};
use crate::kubernetes::{Error, with_timeout};

/// One free Node is enough.
const NODES_MAX: u32 = 200;

pub async fn find(client: &Client, resources: &Resources) -> Result<Vec<Node>, Error> {
    let pod = resources.set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
    let Some(pod) = pod.filter(|pod| wants_spread(pod)) else {
        return Ok(Vec::new());
    };
    let labels = pod
        .node_selector
        .iter()
        .flatten()
        .map(|(key, value)| format!("{key}={value}"));
    let params = ListParams::default()
        .labels(&Vec::from_iter(labels).join(","))
        .limit(NODES_MAX);
    let mut nodes = with_timeout("list Nodes", Api::<Node>::all(client.clone()).list(&params))
        .await?
        .items;
    let has_member = |node: &Node| {
        resources
            .pods
            .iter()
            .any(|pod| node_of(pod) == node.metadata.name.as_deref())
    };
    nodes.retain(|node| is_ready(node) && !has_member(node) && admits(node, pod));
    Ok(nodes)
}

fn wants_spread(pod: &PodSpec) -> bool {
    let affinity = pod.affinity.as_ref();
    let keeps_together = affinity.is_some_and(|affinity| affinity.pod_affinity.is_some());
    affinity.is_some_and(|affinity| affinity.pod_anti_affinity.is_some()) && !keeps_together
}

fn admits(node: &Node, pod: &PodSpec) -> bool {
    let spec = node.spec.clone().unwrap_or_default();
    let is_tolerated = |taint: &Taint| {
        taint.effect == "PreferNoSchedule"
            || pod
                .tolerations
                .iter()
                .flatten()
                .any(|toleration| tolerates(toleration, taint))
    };
    let affinity = pod
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    spec.unschedulable != Some(true)
        && spec.taints.iter().flatten().all(is_tolerated)
        && required.is_none_or(|selector| selects(selector, node))
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let fits = |own: &Option<String>, taints: &str| own.as_deref().is_none_or(|own| own.is_empty() || own == taints);
    fits(&toleration.key, &taint.key)
        && fits(&toleration.effect, &taint.effect)
        && (toleration.operator.as_deref() == Some("Exists") || toleration.value == taint.value)
}

pub fn selects(selector: &NodeSelector, node: &Node) -> bool {
    let holds = |requirement: &NodeSelectorRequirement, value: Option<&String>| {
        let is_listed = requirement.values.iter().flatten().any(|listed| Some(listed) == value);
        match requirement.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            _ => false,
        }
    };
    selector.node_selector_terms.iter().any(|term| {
        let mut labels = term.match_expressions.iter().flatten();
        // The name is the only field that Kubernetes allows.
        let mut fields = term.match_fields.iter().flatten();
        labels.all(|label| holds(label, node.labels().get(&label.key)))
            && fields.all(|field| holds(field, node.metadata.name.as_ref()))
    })
}
