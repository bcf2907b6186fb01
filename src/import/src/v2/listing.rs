//! Lists the v2 keys of both clusters for an exact import.

use std::sync::Arc;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::{Method, Response};
use quorate_client::Status;
use quorate_stream::Reporter;
use quorate_stream::source::Source;
use quorate_stream::source::v2::{Nodes, V2Api};
use quorate_types::proto::quorate::V2Node;

use super::{look_up, v2_error};
use crate::Cluster;
use quorate_client::v2::keys::{Node, parse_response, path};
use quorate_client::v2::{Body, Client, Error};

/// A key that does not exist, to read the index without a listing.
const PROBE: &str = "/_quoratectl-probe";

pub async fn source(from: &impl Cluster, to: &impl Cluster, reporter: Arc<dyn Reporter>) -> Result<Source> {
    let from = from.v2_client().await.context("connect to the old cluster")?;
    let to = to.v2_client().await.context("connect to the new cluster")?;
    let response = root(&from, false)
        .await
        .map_err(v2_error)
        .context("read the old cluster")?;
    root(&to, false)
        .await
        .map_err(v2_error)
        .context("read the new cluster")?;
    let id = |response: &Response<Bytes>| {
        let id = response.headers().get("x-etcd-cluster-id")?.to_str().ok()?;
        u64::from_str_radix(id, 16).ok()
    };
    Ok(Source::of_v2(
        Box::new(Clusters { from, to }),
        id(&response).unwrap_or(0),
        reporter,
    ))
}

struct Clusters {
    from: Client,
    to: Client,
}

impl V2Api for Clusters {
    fn index(&self) -> LocalBoxFuture<'_, Result<u64, Status>> {
        Box::pin(async {
            let found = look_up(&self.from, PROBE).await;
            found
                .map(|(_, index)| index)
                .map_err(|error| Status::unavailable(format!("{error:#}")))
        })
    }

    fn list(&self) -> LocalBoxFuture<'_, Result<(Nodes, u64), Status>> {
        Box::pin(list(&self.from))
    }

    fn list_destination(&self) -> LocalBoxFuture<'_, Result<Nodes, Status>> {
        Box::pin(async { Ok(list(&self.to).await?.0) })
    }
}

async fn root(client: &Client, recursive: bool) -> Result<Response<Bytes>, Error> {
    let query = [("quorum", "true".to_owned()), ("recursive", recursive.to_string())];
    client.send(Method::GET, &path("/", &query), Body::None).await
}

async fn list(client: &Client) -> Result<(Nodes, u64), Status> {
    let response = root(client, true).await.and_then(|response| parse_response(&response));
    let response = response.map_err(|error| match error {
        Error::Unavailable(_) | Error::TimedOut => Status::unavailable(error.to_string()),
        _ => Status::failed_precondition(error.to_string()),
    })?;
    let mut nodes = Nodes::new();
    let mut open = response.node.nodes.unwrap_or_default();
    while let Some(Node {
        key,
        nodes: children,
        dir,
        value,
        created_index,
        modified_index,
        expiration,
        ttl,
    }) = open.pop()
    {
        open.extend(children.unwrap_or_default());
        let node = V2Node {
            value: (!dir).then(|| value.into()),
            dir,
            // The server rounds the TTL up, so no copy expires early.
            end: expiration.map(|_| ttl.max(0).saturating_mul(1000)),
            modified: modified_index,
            created: created_index,
            ..V2Node::default()
        };
        nodes.insert(key.into(), node);
    }
    Ok((nodes, response.index))
}
