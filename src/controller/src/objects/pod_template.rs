//! The user's override of the members' pod template. The chart has the same rules in `_override.tpl`.
//!
//! It is refused as a whole if a part of it would be ignored, or would replace what a member needs.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::{Value, json};

use super::names;

/// A member's address, its readiness and its wait for the others as it stops depend on them.
const POD_FIELDS: [&str; 5] = [
    "hostname",
    "subdomain",
    "restartPolicy",
    "readinessGates",
    "terminationGracePeriodSeconds",
];
const MEMBER_FIELDS: [&str; 8] = [
    "image",
    "command",
    "args",
    "envFrom",
    "ports",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
];
const VOLUMES: [&str; 5] = ["data", "server", "peer", "client", "root-password"];
const DIRECTORIES: [&str; 2] = ["/var/lib/quorate", "/etc/quorate"];

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("podTemplate is no pod template: {0}")]
    Malformed(serde_json::Error),
    #[error("podTemplate{0} is null, or no field of a pod template")]
    Unknown(String),
    #[error("podTemplate can't set {0}, because the members depend on it")]
    Reserved(String),
    #[error("podTemplate can't set {0}: set the members' flags in server, or their variables in pod.env")]
    Setting(String),
}

/// Changes `template` as `kubectl patch` would. [`k8s_openapi::DeepMerge`] is unfit: it replaces `nodeSelector` as a whole, and
/// sets each required field that the override omits to zero.
pub fn apply(template: PodTemplateSpec, given: Option<&Value>) -> Result<PodTemplateSpec, Error> {
    let Some(given) = given else {
        return Ok(template);
    };
    let parsed: PodTemplateSpec = serde_json::from_value(given.clone()).map_err(Error::Malformed)?;
    if let Some(path) = dropped(given, &json!(parsed)) {
        return Err(Error::Unknown(path));
    }
    check(given)?;
    let mut merged = json!(template);
    merge(&mut merged, "", given);
    // Kubernetes copies the name to this older field, and back. If nobody owned that one, the name could never be removed.
    merged["spec"]["serviceAccount"] = merged["spec"]["serviceAccountName"].clone();
    serde_json::from_value(merged).map_err(Error::Malformed)
}

fn merge(old: &mut Value, field: &str, new: &Value) {
    let key = match field {
        "containers" | "initContainers" | "env" | "volumes" | "imagePullSecrets" => Some("name"),
        "volumeMounts" => Some("mountPath"),
        "topologySpreadConstraints" => Some("topologyKey"),
        _ => None,
    };
    match (old, new, key) {
        (Value::Object(old), Value::Object(new), _) => {
            for (field, new) in new {
                merge(old.entry(field.as_str()).or_insert(Value::Null), field, new);
            }
        }
        (Value::Array(old), Value::Array(new), Some(key)) => {
            for item in new {
                match old.iter_mut().find(|old| old[key] == item[key]) {
                    Some(same) => merge(same, "", item),
                    None => old.push(item.clone()),
                }
            }
        }
        (old, new, _) => *old = new.clone(),
    }
}

/// The path of a field that the type of a pod template has not kept.
fn dropped(given: &Value, kept: &Value) -> Option<String> {
    match given {
        _ if kept.is_null() => Some(String::new()),
        Value::Object(fields) => fields
            .iter()
            .find_map(|(key, field)| Some(format!(".{key}{}", dropped(field, &kept[key])?))),
        Value::Array(items) => {
            let mut items = items.iter().enumerate();
            items.find_map(|(index, item)| Some(format!("[{index}]{}", dropped(item, &kept[index])?)))
        }
        _ => None,
    }
}

fn check(given: &Value) -> Result<(), Error> {
    let refuse = |what: &str, found: Option<&str>| match found {
        Some(name) => Err(Error::Reserved(format!("{what}{name}"))),
        None => Ok(()),
    };
    let (metadata, pod) = (&given["metadata"], &given["spec"]);
    refuse(
        "metadata.",
        keys(metadata).find(|key| !["labels", "annotations"].contains(key)),
    )?;
    let selects = |key: &&str| [names::NAME_LABEL, names::INSTANCE_LABEL].contains(key);
    refuse("the label ", keys(&metadata["labels"]).find(selects))?;
    refuse("spec.", keys(pod).find(|key| POD_FIELDS.contains(key)))?;
    refuse(
        "the volume ",
        texts(&pod["volumes"], "name").find(|name| VOLUMES.contains(name)),
    )?;
    for member in items(&pod["containers"]).filter(|container| container["name"] == names::APP) {
        refuse("the member's ", keys(member).find(|key| MEMBER_FIELDS.contains(key)))?;
        let hides = |path: &&str| DIRECTORIES.iter().any(|directory| path.starts_with(directory));
        refuse("the mount ", texts(&member["volumeMounts"], "mountPath").find(hides))?;
        refuse(
            "the variable ",
            texts(&member["env"], "name").find(|name| *name == "POD_NAME"),
        )?;
        if let Some(name) = texts(&member["env"], "name").find(|name| name.starts_with("ETCD_")) {
            return Err(Error::Setting(name.to_owned()));
        }
    }
    Ok(())
}

fn keys(object: &Value) -> impl Iterator<Item = &str> {
    object.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn texts<'a>(list: &'a Value, key: &'a str) -> impl Iterator<Item = &'a str> {
    items(list).filter_map(move |item| item[key].as_str())
}
