//! Gives the user's labels and annotations to the objects that the controller writes only once, or that Kubernetes creates.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use serde_json::json;

use crate::crd::QuorateCluster;
use crate::kubernetes::{Error, Namespace, Object};
use crate::observe::Resources;
use crate::ownership;

pub async fn maintain(
    namespace: &Namespace,
    owner: Option<&QuorateCluster>,
    resources: &mut Resources,
) -> Result<(), Error> {
    let (name, labels) = (resources.layout.name(), &resources.layout.common_labels);
    if let Some(binding) = resources
        .binding
        .as_mut()
        .filter(|map| ownership::is_managed(&**map, name))
    {
        add(namespace, binding, "labels", labels).await?;
    }
    if let Some(budget) = resources
        .budget
        .as_mut()
        .filter(|budget| ownership::is_managed(&**budget, name))
    {
        add(namespace, budget, "labels", labels).await?;
    }
    if let Some(storage) = owner.map(|owner| &owner.spec.storage) {
        let mut labels = storage.labels.clone();
        let selector = crate::objects::names::selector(name);
        labels.retain(|key, _| !selector.contains_key(key));
        for claim in &mut resources.claims {
            add(namespace, claim, "labels", &labels).await?;
            add(namespace, claim, "annotations", &storage.annotations).await?;
        }
    }
    Ok(())
}

/// `field` is `labels` or `annotations`. Those of others stay.
pub async fn add<K: Object>(
    namespace: &Namespace,
    object: &mut K,
    field: &str,
    wanted: &BTreeMap<String, String>,
) -> Result<(), Error> {
    let found = json!(object.meta());
    if wanted.iter().any(|(key, value)| found[field][key] != *value) {
        let patch = json!({ "metadata": { "uid": object.uid(), field: wanted } });
        *object = namespace.merge(&object.name_any(), &patch).await?;
    }
    Ok(())
}
