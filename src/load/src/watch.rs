//! Opens watchers.

use anyhow::{Context, Result, ensure};
use prost::Message;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};

use crate::grpc::{Caller, RequestStream, ResponseStream, Rpc, frame};

/// Opens one stream with these watchers, and waits until the server has created them all. None of them may get an event
/// before that.
pub async fn open(
    mut caller: Caller,
    watchers: impl IntoIterator<Item = WatchCreateRequest>,
) -> Result<(RequestStream, ResponseStream)> {
    let (mut requests, mut responses) = caller.stream(Rpc::Watch).await?;
    let mut requested = 0;
    for watcher in watchers {
        let request_union = Some(RequestUnion::CreateRequest(watcher));
        requests.send(frame(&WatchRequest { request_union }))?;
        requested += 1;
    }
    for _ in 0..requested {
        let message = responses.next().await?.context("the server ended the watch")?;
        let response = WatchResponse::decode(message)?;
        let is_created = response.created && !response.canceled;
        ensure!(
            is_created,
            "the server did not create the watch: {}",
            response.cancel_reason
        );
    }
    Ok((requests, responses))
}
