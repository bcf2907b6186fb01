//! Asks for the move of a member if one Node holds the quorum while another is free.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;
use tracing::info;

use crate::facts::World;
use crate::kubernetes::{Error, Namespace, with_timeout};
use crate::objects::names;
use crate::observe::{Resources, free_nodes};
use crate::plan;

/// Kubernetes sets it on a claim for which a driver creates the volume.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";

#[derive(Default)]
pub(super) struct Spread {
    free_nodes: Vec<Node>,
    /// The free Nodes at the last move. The scheduler may have a reason against them, and then a second move is useless.
    tried: Vec<String>,
}

impl Spread {
    pub async fn observe(&mut self, client: &Client, resources: &Resources, world: &World) -> Result<(), Error> {
        self.free_nodes = match plan::crowded_node(world) {
            Some(_) => free_nodes::find(client, resources).await?,
            None => Vec::new(),
        };
        let is_whole = plan::is_complete(world) && u32::try_from(world.members().len()) == Ok(world.desired());
        if is_whole && self.free_nodes.is_empty() {
            self.tried.clear();
        }
        Ok(())
    }

    pub fn has_free_node(&self) -> bool {
        !self.free_nodes.is_empty()
    }

    /// For a cluster that has no other problem.
    pub async fn request_move(
        &mut self,
        client: &Client,
        namespace: &Namespace,
        resources: &Resources,
        world: &World,
    ) -> Result<(), Error> {
        let free = Vec::from_iter(self.free_nodes.iter().map(Node::name_any));
        let is_requested = world
            .slots
            .values()
            .flat_map(|slot| &slot.claim)
            .any(|claim| claim.must_move);
        // One repair is left for a real fault.
        let has_budget = world.records.repairs.len() + 1 < world.repairs_max as usize;
        if is_requested || !has_budget || free == self.tried {
            return Ok(());
        }
        let ordinal = plan::crowded_node(world).and_then(|(_, pods)| pods.last().copied());
        let mut claims = resources.claims.iter();
        let Some(claim) = claims.find(|claim| ordinal.is_some() && resources.layout.claim_ordinal(claim) == ordinal)
        else {
            return Ok(());
        };
        if self.will_get_volume(client, claim).await? {
            let patch = json!({ "metadata": { "uid": claim.uid(), "annotations": { names::MOVE: "true" } } });
            namespace
                .merge::<PersistentVolumeClaim>(&claim.name_any(), &patch)
                .await?;
            info!(namespace = %namespace.name, claim = %claim.name_any(), "moving a member off a shared Node");
            self.tried = free;
        }
        Ok(())
    }

    /// Without a new volume, the move would cost the cluster a healthy member.
    async fn will_get_volume(&self, client: &Client, claim: &PersistentVolumeClaim) -> Result<bool, Error> {
        if claim.annotations().contains_key(PROVISIONER) {
            return Ok(true);
        }
        let wanted = claim.spec.clone().unwrap_or_default();
        let fits = |volume: &PersistentVolume| {
            let spec = volume.spec.as_ref()?;
            let bytes = quorate_types::size::parse_size(&spec.capacity.as_ref()?.get("storage")?.0).ok();
            let required = spec
                .node_affinity
                .as_ref()
                .and_then(|affinity| affinity.required.as_ref());
            let is_reachable = |node| required.is_none_or(|selector| free_nodes::selects(selector, node));
            Some(
                spec.claim_ref.is_none()
                    && spec.storage_class_name == wanted.storage_class_name
                    && bytes >= crate::volumes::requested_bytes(claim)
                    && self.free_nodes.iter().any(is_reachable),
            )
        };
        let api = Api::<PersistentVolume>::all(client.clone());
        let volumes = with_timeout("list PersistentVolumes", api.list(&ListParams::default().limit(500))).await?;
        Ok(volumes.iter().any(|volume| fits(volume) == Some(true)))
    }
}
