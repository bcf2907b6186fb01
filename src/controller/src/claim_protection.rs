//! Keeps Argo CD from pruning the members' volume claims.
//!
//! A claim inherits the instance label of its StatefulSet, so Argo CD takes it for its own once the StatefulSet is gone.
//! The claim template of a StatefulSet can't change, so the annotations go onto the claims themselves.

use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use tracing::warn;

use crate::kubernetes::{Error, Namespace, or_default, with_timeout};
use crate::objects::names;

const RETRY_DELAY: Duration = Duration::from_secs(30);

pub async fn protect(namespace: &Namespace, claims: &mut [PersistentVolumeClaim]) -> Result<(), Error> {
    for claim in claims {
        if let Some(patch) = names::keep_patch(claim) {
            let patched = namespace.merge(&claim.name_any(), &patch).await.map(Some);
            if let Some(patched) = or_default(patched)? {
                *claim = patched;
            }
        }
    }
    Ok(())
}

/// Protects the claims that are left from clusters which this controller has never seen. `None`: in all namespaces.
pub async fn protect_leftovers(client: Client, scope: Option<String>) {
    while let Err(error) = sweep(&client, scope.as_deref()).await {
        warn!(%error, "could not protect the volumes of earlier clusters from pruning; trying again");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn sweep(client: &Client, scope: Option<&str>) -> Result<(), Error> {
    let api: Api<PersistentVolumeClaim> = match scope {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    };
    let members = format!("{}={}", names::NAME_LABEL, names::APP);
    let mut params = ListParams::default().labels(&members).limit(200);
    loop {
        let page = with_timeout("list persistentvolumeclaims", api.list(&params)).await?;
        for claim in page.items {
            let namespace = Namespace::new(client.clone(), claim.namespace().unwrap_or_default());
            protect(&namespace, &mut [claim]).await?;
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(());
        }
    }
}
