//! Finds volumes that are lost for good, because they are local to a Node that the user has marked as out of service,
//! or that has been missing [for long](is_node_lost). A Node that is only not ready proves nothing.
//!
//! Nodes and volumes belong to no namespace. A controller that is limited to some namespaces may not read them, and
//! then knows of no lost volume.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use quorate_planner::volumes::is_node_lost;
use tokio::time::Instant;

use super::resources::{self, Resources};
use crate::facts::Ordinal;
use crate::kubernetes::{Error, ErrorKind, with_timeout};

/// The taint by which users say that a Node won't come back soon, or not with its disks.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// How the labels end by which storage drivers name one Node, as in `topology.topolvm.io/node` and
/// `openebs.io/nodename`.
const NODE_LABELS: [&str; 5] = ["/hostname", "/node", "/nodename", "/node-name", "/nodeid"];

/// Since when the Node of each claim has been missing, by the claim's uid. A restart of the controller starts the wait
/// again.
#[derive(Debug, Default)]
pub struct MissingNodes(BTreeMap<String, Instant>);

/// The state of the Nodes that can use a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeState {
    Usable,
    OutOfService,
    Missing,
}

impl MissingNodes {
    /// Records the claims of one round, and returns those that are lost.
    fn observe(&mut self, claims: Vec<(String, NodeState)>) -> BTreeSet<String> {
        let before = std::mem::take(&mut self.0);
        let node_failures = claims.into_iter().filter(|(uid, node_state)| match node_state {
            NodeState::Usable => false,
            NodeState::OutOfService => true,
            NodeState::Missing => {
                let since = before.get(uid).copied().unwrap_or_else(Instant::now);
                self.0.insert(uid.clone(), since);
                is_node_lost(since.elapsed())
            }
        });
        node_failures.map(|(uid, _)| uid).collect()
    }
}

/// The failures of Nodes that affect this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFailures {
    /// The uids of the claims whose volume is lost.
    pub claims: BTreeSet<String>,
    /// The names of the Nodes that are not ready.
    pub unready_nodes: BTreeSet<String>,
    /// The Nodes of the members that give no response were read. If not, nothing is known of them.
    pub knows_nodes: bool,
}

/// Looks at the Nodes and volumes of these slots.
pub async fn find(
    client: &Client,
    resources: &Resources,
    unresponsive: &BTreeSet<Ordinal>,
    missing_nodes: &mut MissingNodes,
) -> Result<NodeFailures, Error> {
    let pods = resources::pods(resources).filter(|(ordinal, _)| unresponsive.contains(ordinal));
    let names: BTreeSet<&str> = pods.filter_map(|(_, pod): (_, &Pod)| resources::node_of(pod)).collect();
    let unready = names.into_iter().map(|name| async move {
        let nodes = Api::<Node>::all(client.clone());
        let node = with_timeout("read a Node", nodes.get_opt(name)).await?;
        let is_unready = !node.as_ref().is_some_and(is_ready);
        Ok::<_, Error>(is_unready.then(|| name.to_owned()))
    });
    let of_slot = |claim: &&PersistentVolumeClaim| {
        let ordinal = resources.layout.claim_ordinal(claim);
        ordinal.is_some_and(|ordinal| unresponsive.contains(&ordinal))
    };
    let claims = resources.claims.iter().filter(of_slot).map(|claim| async move {
        let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
        let node_state = match volume.filter(|name| !name.is_empty()) {
            Some(volume) => node_state(client, volume).await?,
            None => NodeState::Usable,
        };
        Ok::<_, Error>((claim.uid().unwrap_or_default(), node_state))
    });
    let found = tokio::try_join!(try_join_all(unready), try_join_all(claims));
    match found {
        Ok((unready, claims)) => Ok(NodeFailures {
            claims: missing_nodes.observe(claims),
            unready_nodes: unready.into_iter().flatten().collect(),
            knows_nodes: true,
        }),
        Err(error) if error.kind == ErrorKind::Forbidden => Ok(NodeFailures::default()),
        Err(error) => Err(error),
    }
}

pub(super) fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

async fn node_state(client: &Client, volume: &str) -> Result<NodeState, Error> {
    let volumes = Api::<PersistentVolume>::all(client.clone());
    // Without the object, nothing tells where the volume was.
    let Some(volume) = with_timeout("read a PersistentVolume", volumes.get_opt(volume)).await? else {
        return Ok(NodeState::Usable);
    };
    let Some(selectors) = local_to(&volume) else {
        return Ok(NodeState::Usable);
    };
    let nodes = Api::<Node>::all(client.clone());
    let mut node_state = NodeState::Missing;
    for selector in selectors {
        let params = match &selector {
            NodeQuery::Labels(labels) => ListParams::default().labels(labels),
            NodeQuery::Name(name) => ListParams::default().fields(&format!("metadata.name={name}")),
        };
        let found = with_timeout("list Nodes", nodes.list(&params)).await?;
        if !found.items.iter().all(is_out_of_service) {
            return Ok(NodeState::Usable);
        }
        if !found.items.is_empty() {
            node_state = NodeState::OutOfService;
        }
    }
    Ok(node_state)
}

fn is_out_of_service(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    taints.into_iter().flatten().any(|taint| taint.key == OUT_OF_SERVICE)
}

/// How the Nodes of a volume are selected.
#[derive(Clone, Debug, PartialEq, Eq)]
enum NodeQuery {
    Labels(String),
    Name(String),
}

/// The Nodes that a volume is local to. `None` if it can move to others, or if that is not certain.
fn local_to(volume: &PersistentVolume) -> Option<Vec<NodeQuery>> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let terms = &affinity.required.as_ref()?.node_selector_terms;
    let queries: Option<Vec<_>> = terms.iter().map(node_query).collect();
    queries
        .map(|queries| queries.concat())
        .filter(|queries| !queries.is_empty())
}

/// Local volumes name their Node by its own name or by one of [`NODE_LABELS`]. Any other label may stand for a zone,
/// whose Nodes may all be unavailable for a while and come back.
fn node_query(term: &NodeSelectorTerm) -> Option<Vec<NodeQuery>> {
    let one = |requirement: &NodeSelectorRequirement| -> Option<String> {
        match (requirement.operator.as_str(), requirement.values.as_deref()?) {
            ("In", [value]) => Some(value.clone()),
            _ => None,
        }
    };
    let fields = term.match_fields.iter().flatten();
    if let Some(name) = fields.clone().find(|field| field.key == "metadata.name").and_then(one) {
        return Some(vec![NodeQuery::Name(name)]);
    }
    let mut labels = term.match_expressions.iter().flatten();
    let label = labels.find(|label| NODE_LABELS.iter().any(|end| label.key.ends_with(end)))?;
    let value = one(label)?;
    let mut queries = vec![NodeQuery::Labels(format!("{}={value}", label.key))];
    if label.key != "kubernetes.io/hostname" {
        // A Node that has registered again lacks the label until the storage driver runs there.
        queries.push(NodeQuery::Name(value));
    }
    Some(queries)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn volume(terms: serde_json::Value) -> PersistentVolume {
        let spec = json!({ "nodeAffinity": { "required": { "nodeSelectorTerms": terms } } });
        serde_json::from_value(json!({ "spec": spec })).unwrap()
    }

    #[test]
    fn only_volumes_of_one_node_are_local() {
        let label = |key: &str, values: &[&str]| json!({ "key": key, "operator": "In", "values": values });
        let host = label("kubernetes.io/hostname", &["a"]);
        let named = json!([{ "matchFields": [label("metadata.name", &["a"])] }]);
        assert_eq!(local_to(&volume(named)), Some(vec![NodeQuery::Name("a".to_owned())]));
        let hosted = json!([{ "matchExpressions": [host] }]);
        let node_query = NodeQuery::Labels("kubernetes.io/hostname=a".to_owned());
        assert_eq!(local_to(&volume(hosted)), Some(vec![node_query]));
        for terms in [
            json!([]),
            json!([{ "matchExpressions": [label("topology.kubernetes.io/zone", &["a"])] }]),
            json!([{ "matchExpressions": [label("kubernetes.io/hostname", &["a", "b"])] }]),
            json!([{ "matchExpressions": [host] }, { "matchExpressions": [label("zone", &["a"])] }]),
            json!([{ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "Exists" }] }]),
        ] {
            assert_eq!(local_to(&volume(terms.clone())), None, "{terms}");
        }
        assert_eq!(local_to(&PersistentVolume::default()), None);
    }
}
