//! The serving side of one lane of a link.

use super::pipe::{Receiver, Sender};
use super::{Endpoint, Net, Parties};
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_raft::handshake::{Route, UncheckedLineage};
use quorate_raft::node::peer_requests::Service;
use quorate_raft::peer::{BoxFuture, Reason, Request, Response};
use quorate_types::proto::quorate::peer::{Hello, MemberState};
use std::sync::Arc;

/// The number of a request, its response, and the state of the responder.
pub type Responded = (u64, Response, Option<Box<MemberState>>);

/// `greeting` goes with the hello.
pub async fn serve(
    net: Arc<Net>,
    lane: u64,
    Endpoint { service, handshake, .. }: Endpoint,
    greeting: Box<MemberState>,
    mut requests: Receiver<(u64, Request)>,
    mut responses: Sender<Responded>,
) {
    let Some((_, Request::Hello(hello))) = requests.next().await else {
        return;
    };
    let admitted = handshake.admit(&service, &hello, Some(&greeting), Route::Dialled);
    let welcome = admitted.unwrap_or_else(Response::Refused);
    let refused = matches!(welcome, Response::Refused(_));
    let state = handshake.state_with(hello.from, &welcome);
    responses.send((0, welcome, state));
    if refused {
        return;
    }
    let hello = Arc::new(hello);
    let mut lineage = UncheckedLineage::of(Some(&greeting));
    let mut working = FuturesUnordered::<BoxFuture<(u64, Response)>>::new();
    loop {
        tokio::select! {
            biased;
            // Polled first, because a request takes its place in openraft's queue at its first poll, and requests must
            // keep their order.
            Some((number, response)) = working.next(), if !working.is_empty() => {
                let ends = matches!(&response, Response::Refused(refused)
                    if !matches!(refused.reason(), Reason::NotReady | Reason::Malformed));
                let state = handshake.state_with(hello.from, &response);
                responses.send_sized(response.encoded_len(), (number, response, state));
                if ends {
                    return;
                }
            }
            request = requests.next() => {
                let Some((number, request)) = request else { return };
                if let Err(refused) = handshake.check_request(hello.from, &mut lineage) {
                    working.push(Box::pin(std::future::ready((number, Response::Refused(refused)))));
                    continue;
                }
                net.count(&request);
                net.trace.mark(&[kind(&request), lane, hello.from, hello.to]);
                if let Request::Forward(forward) = &request {
                    net.maybe_duplicate(&hello, forward);
                }
                working.push(handle(net.clone(), service.clone(), hello.clone(), number, request));
            }
        }
    }
}

fn handle(
    net: Arc<Net>,
    service: Service,
    hello: Arc<Hello>,
    number: u64,
    request: Request,
) -> BoxFuture<(u64, Response)> {
    let had_entries = matches!(&request, Request::Append(append) if !append.entries.is_empty());
    let parties = Parties {
        caller: hello.from,
        peer: hello.to,
    };
    Box::pin(async move {
        let response = service.handle(&hello, request).await;
        net.report_response(&response, had_entries, parties);
        (number, response)
    })
}

fn kind(request: &Request) -> u64 {
    match request {
        Request::Append(append) => 100 + append.entries.len() as u64,
        Request::Vote(_) => 1,
        Request::PreVote(_) => 2,
        Request::Transfer(_) => 3,
        Request::Forward(_) => 4,
        Request::ReadIndex(_) => 5,
        _ => 6,
    }
}
