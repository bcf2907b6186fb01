//! The standard gRPC health service. It knows only the server as a whole, which is named "". The server reports
//! "serving" as soon as it listens, even without a leader or with an alarm. With the feature gate
//! `StopGRPCServiceOnDefrag`, it reports "not serving" during a defragmentation.

use super::{decode, decode_streamed, reply};
use crate::member::Member;
use bytes::Bytes;
use pb::health_check_response::ServingStatus;
use prost::Message;
use quorate_edge::rpc::{Caller, Method, Outgoing, Reply};
use quorate_types::proto::grpc::health::v1 as pb;
use quorate_types::{Error, Status};
use tokio::sync::watch;

pub fn check(member: &Member, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let request: pb::HealthCheckRequest = decode(member, caller, Method::HealthCheck, message)?;
    if !request.service.is_empty() {
        return Err(Error::UnknownHealthService.into());
    }
    reply(&response(now(member)))
}

pub fn list(member: &Member, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let _: pb::HealthListRequest = decode(member, caller, Method::HealthList, message)?;
    let statuses = [(String::new(), response(now(member)))].into();
    reply(&pb::HealthListResponse { statuses })
}

/// Sends the current status, and then each change of it.
pub async fn watch(member: &Member, caller: Caller<'_>, message: Bytes, mut outgoing: Outgoing) -> Result<(), Status> {
    let request: pb::HealthCheckRequest = decode_streamed(member, caller, Method::HealthWatch, message).await?;
    if !request.service.is_empty() {
        outgoing
            .send(response(ServingStatus::ServiceUnknown).encode_to_vec())
            .await?;
        return std::future::pending().await;
    }
    follow(member.serving.subscribe(), outgoing).await
}

async fn follow(mut serving: watch::Receiver<bool>, mut outgoing: Outgoing) -> Result<(), Status> {
    let mut last = None;
    loop {
        let status = status(*serving.borrow_and_update());
        if last.replace(status) != Some(status) {
            outgoing.send(response(status).encode_to_vec()).await?;
        }
        if serving.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

fn now(member: &Member) -> ServingStatus {
    status(*member.serving.borrow())
}

fn status(serving: bool) -> ServingStatus {
    if serving {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}

fn response(status: ServingStatus) -> pb::HealthCheckResponse {
    pb::HealthCheckResponse { status: status as i32 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_edge::rpc::{Limits, stream::memory};

    #[tokio::test]
    async fn each_change_of_the_status_is_sent_once() {
        let serving = watch::Sender::new(true);
        let (_requests, mut replies, _incoming, outgoing) = memory::call(1, &Limits::default());
        let following = tokio::spawn(follow(serving.subscribe(), outgoing));
        let mut next = async || {
            let message = replies.message().await.unwrap();
            pb::HealthCheckResponse::decode(message.head()).unwrap().status()
        };
        assert_eq!(next().await, ServingStatus::Serving);
        serving.send_replace(true);
        serving.send_replace(false);
        assert_eq!(next().await, ServingStatus::NotServing);
        serving.send_replace(true);
        assert_eq!(next().await, ServingStatus::Serving);
        following.abort();
    }
}
