//! Finds the v2 keys and v2 users of the old cluster that the new one lacks.

use std::collections::BTreeMap;

use anyhow::Result;
use http::Method;
use quorate_client::v2::keys::{Node, parse_response, path};
use quorate_client::v2::{Body, Client, Error, read};
use quorate_stream::plan::copied_v2_index;
use quorate_types::proto::etcdserverpb::StatusRequest;
use quorate_types::proto::inspectpb::UsageRequest;
use quorate_types::proto::quorate::ReplicationStatusRequest;
use serde_json::Value;

use crate::v2::receipt::{Listed, Receipt};
use crate::{Cluster, text};

/// The versions of etcd that can serve the v2 API.
const WITH_V2_API: [&str; 2] = ["3.4.", "3.5."];

/// The new cluster is listed a little later, and both round their TTLs.
const TTL_SLACK_SECS: i64 = 10;

/// The keys and directories that a listing shows, by their paths.
type Nodes = BTreeMap<String, Node>;

/// Each omission comes with its remedy.
pub async fn find<C: Cluster>(from: &C, to: &C, is_quorate: bool) -> Result<Vec<String>> {
    let status = from.quick_client().await?.send(StatusRequest {}).await.map_err(text)?;
    if !is_quorate && !WITH_V2_API.iter().any(|minor| status.version.starts_with(minor)) {
        return Ok(Vec::new());
    }
    let old = from.v2_client().await?;
    let listed = async { Ok((nodes(&old).await?, access(&old).await?)) };
    let (old_nodes, old_access) = match listed.await {
        Ok(listed) => listed,
        // A gRPC proxy serves neither path, whatever the members behind it do.
        Err(Error::ApiMissing(_)) if old.send(Method::GET, "/version", Body::None).await.is_ok() => {
            return Ok(Vec::new());
        }
        Err(error) => {
            return Ok(vec![format!(
                "any v2 keys and v2 users, because they can't be listed: {} (let --from name the members, not a gRPC \
                 proxy, and give a user that may read them)",
                error.to_string().trim()
            )]);
        }
    };
    let mut omissions = Vec::new();
    // After an exact import, the new cluster has the old one's users.
    let as_source = to.with_login_of(from).await?;
    let mut to = to;
    let mut new = to.v2_client().await?;
    let mut listed = nodes(&new).await;
    if listed.as_ref().is_err_and(Error::is_unauthorized) {
        to = &as_source;
        new = to.v2_client().await?;
        listed = nodes(&new).await;
    }
    if listed.as_ref().is_err_and(Error::is_unauthorized) && !old_nodes.is_empty() {
        return Ok(vec![
            "any v2 keys, because the new cluster lists its own only after a login (give --user)".to_owned(),
        ]);
    }
    // What the new cluster does not show counts as missing.
    let new_nodes = listed.unwrap_or_default();
    let imports = to.quick_client().await?.send(ReplicationStatusRequest {}).await;
    let source_id = status.header.unwrap_or_default().cluster_id;
    let copied_index = imports.ok().and_then(|imports| copied_v2_index(&imports, source_id));
    let receipts = Receipt::read_all(&new).await;
    if let Some(node) = first_difference(&old_nodes, &new_nodes, copied_index.unwrap_or(0), &receipts) {
        let remedy = match (old_nodes.is_empty(), new_nodes.is_empty()) {
            // `--replace` refuses an empty source.
            (true, _) => "the old cluster has none left, so delete them in the new one unless they are its own",
            (false, true) => "stop their clients, and run `quoratectl import --v2`",
            (false, false) => {
                "stop their clients, and repeat their changes in the new cluster. Only if no client has written v2 keys there, \
                 run `quoratectl import --v2 --replace` with your earlier prefixes, which first DELETES its v2 keys"
            }
        };
        omissions.push(format!("v2 keys such as {}, or changes to them ({remedy})", node.key));
    }
    let new_access = access(&new).await.unwrap_or_default();
    if let Some((name, _)) = old_access.iter().find(|part| !new_access.contains(part)) {
        omissions.push(format!(
            "{name} (set that up in the new cluster, or import from a stopped member)"
        ));
    }
    // etcd has no call that reveals its hidden keys.
    let of_old = async || {
        anyhow::Ok(
            hidden(from, &old_nodes)
                .await?
                .saturating_sub(Receipt::nodes(&Receipt::read_all(&old).await)),
        )
    };
    let of_new = async || {
        hidden(to, &new_nodes)
            .await
            .unwrap_or(0)
            .saturating_sub(Receipt::nodes(&receipts))
    };
    if is_quorate && of_old().await? > of_new().await {
        omissions.push("hidden v2 keys, whose names begin with _ (import into an empty cluster)".to_owned());
    }
    Ok(omissions)
}

/// An earlier exact import has copied the keys up to `copied_index`, and each inexact one has left a receipt. Clients may have
/// changed the copies in the new cluster since, which is no difference.
fn first_difference<'a>(old: &'a Nodes, new: &'a Nodes, copied_index: u64, receipts: &[Receipt]) -> Option<&'a Node> {
    let listed = old.values().map(|node| Listed {
        key: &node.key,
        modified_index: node.modified_index,
        has_ttl: node.expiration.is_some(),
    });
    let (valid, outdated): (Vec<_>, Vec<_>) = receipts.iter().partition(|receipt| receipt.holds_for(listed.clone()));
    let has_receipt = |node: &Node| {
        let may_have_new_ttl = node.dir && node.expiration.is_some() && new.contains_key(&node.key);
        !may_have_new_ttl && valid.iter().any(|receipt| receipt.covers(&node.key))
    };
    let is_present = |node: &Node| {
        let is_copied = node.modified_index <= copied_index;
        let Some(copy) = new.get(&node.key) else {
            return is_copied;
        };
        let lasts_as_long = match (&node.expiration, &copy.expiration) {
            (Some(_), Some(_)) => (copy.ttl - node.ttl).abs() <= TTL_SLACK_SECS,
            (ours, theirs) => ours == theirs,
        };
        // The index of a directory does not show a new TTL.
        if !node.dir && (is_copied || copy.modified_index <= copied_index) {
            return is_copied;
        }
        (copy.dir, &copy.value) == (node.dir, &node.value) && lasts_as_long
    };
    // An inexact import gives the keys new indexes, so nothing tells its keys from those that clients have added since.
    let may_be_copy = |node: &Node| !outdated.is_empty() || node.modified_index <= copied_index;
    // A key with a TTL may only have expired a little earlier in the old cluster.
    let is_deleted = |node: &&Node| may_be_copy(node) && node.expiration.is_none() && !old.contains_key(&node.key);
    let changed = old.values().find(|node| !has_receipt(node) && !is_present(node));
    changed.or_else(|| new.values().find(is_deleted))
}

/// It asks for no quorum, because a fenced source may refuse that.
async fn nodes(client: &Client) -> Result<Nodes, Error> {
    let all = path("/", &[("recursive", "true".to_owned())]);
    let root = parse_response(&client.send(Method::GET, &all, Body::None).await?)?.node;
    let mut open = root.nodes.unwrap_or_default();
    let mut nodes = Nodes::new();
    while let Some(mut node) = open.pop() {
        open.extend(node.nodes.take().unwrap_or_default());
        nodes.insert(node.key.clone(), node);
    }
    Ok(nodes)
}

async fn get(client: &Client, resource: &str) -> Result<Value, Error> {
    read(
        &client
            .send(Method::GET, &format!("/v2/auth/{resource}"), Body::None)
            .await?,
    )
}

/// The users with their roles and permissions, and whether they count. Each part has a name for the operator.
async fn access(client: &Client) -> Result<Vec<(String, Value)>, Error> {
    let mut parts = Vec::new();
    for (resource, field) in [("users", "user"), ("roles", "role")] {
        let listed = get(client, resource).await?;
        for entry in listed[resource].as_array().into_iter().flatten() {
            let name = entry[field].as_str().unwrap_or_default();
            parts.push((
                format!("v2 {resource} such as {name}, with their permissions"),
                entry.clone(),
            ));
        }
        // Without users, nothing is protected.
        if parts.is_empty() {
            return Ok(parts);
        }
    }
    if get(client, "enable").await?["enabled"] == true {
        parts.push(("the v2 API's demand for logins".to_owned(), Value::Null));
    }
    Ok(parts)
}

/// Empty if the cluster serves no v2 API. [`find`] reports any other failure.
pub async fn user_names(cluster: &impl Cluster) -> Result<Vec<String>> {
    let listed = get(&cluster.v2_client().await?, "users").await.unwrap_or_default();
    let users = listed["users"].as_array().into_iter().flatten();
    Ok(users
        .filter_map(|user| Some(user["user"].as_str()?.to_owned()))
        .collect())
}

/// How many nodes a cluster of Quorate has beside those that it has listed.
async fn hidden(cluster: &impl Cluster, listed: &Nodes) -> Result<u64> {
    let request = UsageRequest {
        limit: 1,
        ..UsageRequest::default()
    };
    let usage = cluster.quick_client().await?.send(request).await.map_err(text)?;
    let all = usage.v2_total.map_or(0, |total| total.keys);
    Ok(all.saturating_sub(listed.len() as u64))
}
