//! What the controller concludes from volumes: which pods must agree to found a cluster, and when a volume is lost.

use std::time::Duration;

use crate::facts::Ordinal;

/// How long a Node may be missing. A kubelet registers its Node again when it restarts, with all disks. Kubernetes
/// waits at least 40 seconds before it deletes the pods of a missing Node, so this delays a replacement little.
const MISSING_NODE_GRACE: Duration = Duration::from_secs(45);

/// The number of founders of a new StatefulSet. `kept`: the ordinals that have a claim already.
pub fn founders(requested: u32, kept: &[Ordinal]) -> u32 {
    kept.iter()
        .map(|ordinal| ordinal.0 + 1)
        .fold(requested.max(1), u32::max)
}

/// Whether a Node that has been missing for this long counts as lost, with its local volumes.
pub fn is_node_lost(missing_for: Duration) -> bool {
    missing_for >= MISSING_NODE_GRACE
}
