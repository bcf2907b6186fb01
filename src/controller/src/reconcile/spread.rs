//! Asks for the move of a member if one Node holds the quorum while another is free.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use quorate_types::size::parse_size;
use serde_json::json;
use tokio::time::Instant;
use tracing::info;

use crate::facts::World;
use crate::kubernetes::{Error, Namespace, with_timeout};
use crate::objects::names;
use crate::observe::{Resources, free_nodes};
use crate::plan;

/// Kubernetes sets it on a claim for which a driver creates the volume.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";

/// If a move has not helped, the scheduler has a reason against the free Nodes. Each attempt costs a member its data.
const RETRY_DELAY: Duration = Duration::from_hours(24);

#[derive(Default)]
pub(super) struct Spread {
    free_nodes: Vec<Node>,
    /// How many members shared the Node before the last move, and when that was.
    tried: Option<(usize, Instant)>,
}

impl Spread {
    pub async fn observe(&mut self, client: &Client, resources: &Resources, world: &World) -> Result<(), Error> {
        self.free_nodes = match plan::crowded_node(world) {
            Some(_) => free_nodes::find(client, resources).await?,
            None => Vec::new(),
        };
        if plan::is_complete(world) && plan::crowded_node(world).is_none() {
            self.tried = None;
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
        let pods = plan::crowded_node(world).map(|(_, pods)| pods).unwrap_or_default();
        let has_failed = self
            .tried
            .is_some_and(|(sharing, at)| sharing <= pods.len() && at.elapsed() < RETRY_DELAY);
        let is_requested = world
            .slots
            .values()
            .flat_map(|slot| &slot.claim)
            .any(|claim| claim.must_move);
        // One repair is left for a real fault.
        let has_budget = world.records.repairs.len() + 1 < world.repairs_max as usize;
        if is_requested || !has_budget || has_failed {
            return Ok(());
        }
        let ordinal = pods.last().copied();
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
            self.tried = Some((pods.len(), Instant::now()));
        }
        Ok(())
    }

    /// Without a new volume, the move would cost the cluster a healthy member.
    async fn will_get_volume(&self, client: &Client, claim: &PersistentVolumeClaim) -> Result<bool, Error> {
        if claim.annotations().contains_key(PROVISIONER) {
            return Ok(true);
        }
        let api = Api::<PersistentVolume>::all(client.clone());
        let volumes = with_timeout("list PersistentVolumes", api.list(&ListParams::default().limit(500))).await?;
        let wanted = claim.spec.clone().unwrap_or_default();
        let is_spare = |spec: &&PersistentVolumeSpec| {
            let size = spec.capacity.as_ref().and_then(|capacity| capacity.get("storage"));
            spec.claim_ref.is_none()
                && spec.storage_class_name == wanted.storage_class_name
                && size.and_then(|size| parse_size(&size.0).ok()) >= crate::volumes::requested_bytes(claim)
        };
        let is_for_free_node = |spec: &PersistentVolumeSpec| {
            let required = spec
                .node_affinity
                .as_ref()
                .and_then(|affinity| affinity.required.as_ref());
            self.free_nodes
                .iter()
                .any(|node| required.is_none_or(|selector| free_nodes::selects(selector, node)))
        };
        // The pod must be able to return if the free Node has no room for it.
        let old = volumes.iter().find(|volume| volume.metadata.name == wanted.volume_name);
        let old = old.and_then(|volume| volume.spec.as_ref());
        let is_for_old_node =
            |spec: &PersistentVolumeSpec| old.is_some_and(|old| old.node_affinity == spec.node_affinity);
        let spares = || {
            volumes
                .items
                .iter()
                .filter_map(|volume| volume.spec.as_ref())
                .filter(is_spare)
        };
        Ok(spares().any(is_for_free_node) && spares().any(is_for_old_node))
    }
}
