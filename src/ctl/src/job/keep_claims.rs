//! Keeps Argo CD from pruning the volume claims of a release that has no controller.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use quorate_pki::secrets::KEEP_ANNOTATIONS;
use serde_json::json;

use crate::common::Output;
use crate::kubernetes::ObjectClient;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A StatefulSet creates its claims at once, but may do so after this pod has started.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Protects those of the claims that exist. Waits for the first one, and then until no more appear.
pub fn run(names: &[String], output: &mut Output) -> Result<()> {
    let api = ObjectClient::<PersistentVolumeClaim>::in_cluster()?;
    let mut unseen = Vec::from_iter(names);
    let mut last_found: Option<Instant> = None;
    while !unseen.is_empty() && last_found.is_none_or(|at| at.elapsed() < SETTLE_TIME) {
        for name in std::mem::take(&mut unseen) {
            let Some(claim) = api.get(name)? else {
                unseen.push(name);
                continue;
            };
            let mut missing = BTreeMap::from(KEEP_ANNOTATIONS);
            missing.retain(|key, _| !claim.annotations().contains_key(*key));
            api.merge(name, &json!({ "metadata": { "annotations": missing } }))?;
            output.line(format_args!(
                "claim {}/{name} is protected from pruning",
                api.namespace()
            ));
            last_found = Some(Instant::now());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
