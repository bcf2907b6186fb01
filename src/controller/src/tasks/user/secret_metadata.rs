//! The owner, labels and annotations of a user's Secret.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::api::ObjectMeta;
use kube::{Resource as _, ResourceExt as _};
use quorate_runtime::tls::files::digest;
use serde_json::json;

use crate::certificates::ENDPOINTS;
use crate::crd::QuorateUser;
use crate::kubernetes::{Error, Namespace};
use crate::layout::Layout;
use crate::objects::names;

/// A digest of the template that was applied last. It reveals that a key was removed from the template.
const TEMPLATE: &str = "quorate.io/secret-template";

/// Whether the controller may write the Secret for this user.
pub fn is_own(secret: &Secret, user: &QuorateUser) -> bool {
    is_owned(secret, user) || is_orphan(secret, user)
}

fn is_owned(secret: &Secret, user: &QuorateUser) -> bool {
    let mut owners = secret.owner_references().iter();
    owners.any(|owner| Some(&owner.uid) == user.uid().as_ref())
}

/// The restore of a namespace leaves the Secret without its owner. The namespace may have another name then.
fn is_orphan(secret: &Secret, user: &QuorateUser) -> bool {
    let entry = |key: &str| Some(String::from_utf8_lossy(&secret.data.as_ref()?.get(key)?.0));
    let service = format!("://{}-client.", user.spec.cluster);
    secret.owner_references().is_empty()
        && entry("username").is_some_and(|name| name == user.name_any())
        && entry(ENDPOINTS).is_some_and(|url| url.contains(&service))
}

/// Adopts the Secret, and applies the user's template. Labels and annotations of others stay.
pub async fn maintain(
    namespace: &Namespace,
    secret: &Secret,
    user: &QuorateUser,
    layout: &Layout,
) -> Result<(), Error> {
    let mut template = user.spec.secret_template.clone().unwrap_or_default();
    template.labels = names::with_labels(&layout.common_labels, template.labels);
    if !template.labels.is_empty() || !template.annotations.is_empty() {
        let applied = digest(json!(template).to_string().as_bytes());
        template.annotations.insert(TEMPLATE.to_owned(), applied);
    }
    let has_all = |found: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>| {
        wanted.iter().all(|(key, value)| found.get(key) == Some(value))
    };
    let is_current = secret.annotations().get(TEMPLATE) == template.annotations.get(TEMPLATE)
        && has_all(secret.labels(), &template.labels)
        && has_all(secret.annotations(), &template.annotations);
    if is_current && is_owned(secret, user) {
        return Ok(());
    }
    let metadata = ObjectMeta {
        name: secret.metadata.name.clone(),
        // Otherwise this would create an empty Secret in the place of one that was just deleted.
        uid: secret.uid(),
        labels: Some(template.labels),
        annotations: Some(template.annotations),
        owner_references: user.controller_owner_ref(&()).map(|owner| vec![owner]),
        ..ObjectMeta::default()
    };
    let applied = Secret {
        metadata,
        ..Secret::default()
    };
    namespace.apply(&applied).await.map(drop)
}
