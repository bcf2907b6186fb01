//! Watch: one gRPC stream carries many watchers. The hub owns them; this module passes it requests and sends its
//! responses.
//!
//! The call's headers leave with the first response, as in etcd. Clients such as the crate `etcd-client` take them as
//! proof that their first watcher exists, so earlier headers would make them miss the events of their next writes.
//!
//! A stream that was opened before `auth enable` has no token, even if its client has a password. Clients take a
//! cancelled watcher as final. So such a stream ends with `Unavailable` instead, which makes them log in and resume
//! their watchers.

use super::require_leader;
use crate::access;
use crate::activity::scope;
use crate::activity::traffic::prefix_of;
use crate::member::Member;
use crate::metrics::operation_counts::{StreamApi, WatchResponseKind};
use crate::tenants::watchers::StreamPermits;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate_edge::rpc::{Caller, Incoming, Method, Outgoing};
use quorate_store::command::Principal;
use quorate_store::watch::{Client, Header, Response, Segments, WatchStream};
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_types::{Code, Error, Status};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// Responses that are ready at the same time are sent together, up to about this size.
const BATCH_BYTES: usize = 16 << 10;

/// Serves one stream until the client ends it. If the client only closes its sending side, its watchers keep running.
pub async fn serve(
    member: &Arc<Member>,
    caller: Caller<'_>,
    incoming: Incoming,
    outgoing: Outgoing,
) -> Result<(), Status> {
    // The hub follows changes of permissions, but would not notice that the token had been revoked already.
    if caller.token().is_some() && access::may_lag(member) {
        access::catch_up(member).await;
    }
    let predates_auth = AtomicBool::new(member.store.auth_revision().is_none());
    let mut stream = member.hub.stream();
    stream.set_client(Client {
        user: Bytes::copy_from_slice(caller.name()),
        address: caller.address(),
    });
    let stream = Mutex::new(stream);
    let prefix = Prefix::default();
    let permits = Mutex::default();
    // Requests and responses are handled independently, so a client that does not read can still cancel.
    tokio::select! {
        ended = requests(member, caller, &stream, &predates_auth, &prefix, &permits, incoming) => ended,
        ended = responses(member, caller, &stream, &predates_auth, &prefix, &permits, outgoing) => ended,
        lost = require_leader::lost(member), if caller.requires_leader() => Err(lost),
    }
}

/// The prefix for which the statistics count a stream's events: the one that all its watchers share.
type Prefix = Mutex<Option<Box<[u8]>>>;

async fn requests(
    member: &Member,
    caller: Caller<'_>,
    stream: &Mutex<WatchStream>,
    predates_auth: &AtomicBool,
    prefix: &Prefix,
    permits: &Mutex<StreamPermits>,
    mut incoming: Incoming,
) -> Result<(), Status> {
    loop {
        poll_fn(|cx| stream.lock().poll_ready(cx)).await;
        let received = incoming.message().await;
        let received = received.inspect_err(|error| member.counts.receive_failed(StreamApi::Watch, error));
        let Some(message) = received? else {
            return std::future::pending().await;
        };
        let request = pb::WatchRequest::decode(message).map_err(transport::bad_stream_message)?;
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                // A refusal is a response, because the stream's other watchers continue.
                let mut authorized = access::admit(member, caller, Method::Watch, &create).await;
                if let Ok(principal @ Principal::Unnamed) = &mut authorized {
                    predates_auth.store(true, Ordering::Relaxed);
                    *principal = access::future_principal(member, caller);
                }
                let tenant = member
                    .tenant(caller.name(), caller.address())
                    .filter(|_| authorized.is_ok());
                let permit = tenant.map(|tenant| tenant.open_watcher(member, &create));
                if let Some(Err(refusal)) = &permit {
                    authorized = Err(refusal.clone());
                }
                permits.lock().request(permit.and_then(Result::ok));
                member
                    .activity
                    .streamed(caller, Some(&create), authorized.as_ref().err());
                let mut stream = stream.lock();
                match authorized {
                    Ok(principal) => {
                        let own = prefix_of(scope::of_range(&create.key, &create.range_end));
                        let mut shared = prefix.lock();
                        *shared = Some(scope::common(own, shared.as_deref().unwrap_or(own)).into());
                        stream.set_principal(principal);
                        stream.create(create);
                    }
                    Err(refused) => stream.refuse(refused),
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                // At once, because a client at its limit may create the next watcher before it has the response.
                permits.lock().cancel(cancel.watch_id);
                stream.lock().cancel(cancel.watch_id);
            }
            Some(RequestUnion::ProgressRequest(_)) => stream.lock().progress(),
            None => {}
        }
    }
}

async fn responses(
    member: &Member,
    caller: Caller<'_>,
    stream: &Mutex<WatchStream>,
    predates_auth: &AtomicBool,
    prefix: &Prefix,
    permits: &Mutex<StreamPermits>,
    mut outgoing: Outgoing,
) -> Result<(), Status> {
    let mut segments = Segments::new();
    loop {
        let Some(first) = poll_fn(|cx| stream.lock().poll_next(cx)).await else {
            return Err(Error::Stopped.into());
        };
        let header = Header {
            cluster_id: member.cluster.0,
            member_id: member.id.0,
            raft_term: member.node.term(),
        };
        let needs_login = |response: &Response| response.is_forbidden() && predates_auth.load(Ordering::Relaxed);
        if needs_login(&first) {
            return Err(login_required());
        }
        let ready = write_ready(first, stream, &mut permits.lock(), &header, &mut segments, needs_login);
        member.activity.sent(caller, prefix.lock().as_deref(), segments.len());
        let begun = Instant::now();
        let sent = outgoing.send_framed(segments.take(), ready.count).await;
        sent.inspect_err(|error| member.counts.send_failed(StreamApi::Watch, error))?;
        member.counts.watch_response(ready.watch_response(), begun.elapsed());
        if ready.needs_login {
            return Err(login_required());
        }
        // Take the next response from the hub only when the client has room for it. Until then the hub can add events
        // to it, and bounds its memory. The first one does not wait here, because this call sends the headers.
        outgoing.ready().await?;
    }
}

fn login_required() -> Status {
    Status::new(
        Code::Unavailable,
        "etcdserver: authentication was enabled after this watch began; log in and watch again",
    )
}

/// Counts the contents of responses that are sent together.
#[derive(Default)]
struct Ready {
    count: usize,
    events: usize,
    control: bool,
    /// The stream must end after them.
    needs_login: bool,
}

impl Ready {
    fn add(&mut self, response: Response, header: &Header, out: &mut Segments) {
        self.count += 1;
        self.events += response.events_len();
        self.control |= response.is_control();
        response.encode_grpc(header, out);
    }

    /// The most important kind of response among them.
    fn watch_response(&self) -> WatchResponseKind {
        match self.events {
            0 if self.control => WatchResponseKind::Control,
            0 => WatchResponseKind::Progress,
            events => WatchResponseKind::Events(events),
        }
    }
}

/// Writes the response and those that are ready behind it. One event may go to a hundred watchers of the stream, and a
/// send costs more than a response.
fn write_ready(
    first: Response,
    stream: &Mutex<WatchStream>,
    permits: &mut StreamPermits,
    header: &Header,
    out: &mut Segments,
    needs_login: impl Fn(&Response) -> bool,
) -> Ready {
    let mut ready = Ready::default();
    permits.observe(&first);
    ready.add(first, header, out);
    let mut stream = stream.lock();
    while out.len() < BATCH_BYTES
        && let Some(next) = stream.try_next()
    {
        if needs_login(&next) {
            ready.needs_login = true;
            break;
        }
        permits.observe(&next);
        ready.add(next, header, out);
    }
    ready
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_store::event::{Event, EventBatch, EventKind};
    use quorate_store::watch::{History, HistoryError, Hub, Options, Replay};
    use quorate_types::proto::mvccpb::KeyValue;
    use quorate_types::{KeyRange, Revision};

    /// A history that these watchers never read.
    struct EmptyHistory;

    impl History for EmptyHistory {
        fn revision(&self) -> Revision {
            Revision(1)
        }

        fn compacted(&self) -> i64 {
            -1
        }

        fn read(&self, _: &KeyRange, _: Revision, _: usize, _: usize) -> Result<Replay, HistoryError> {
            unreachable!("no watcher is behind")
        }

        fn pair_at(&self, _: &[u8], _: Revision) -> Result<Option<KeyValue>, HistoryError> {
            unreachable!("no watcher requests previous pairs")
        }
    }

    fn put(revision: i64, value: &[u8]) -> Arc<EventBatch> {
        let event = Event {
            kind: EventKind::Put {
                create_revision: Revision(revision),
                version: 1,
                lease: 0,
                value: Bytes::copy_from_slice(value),
            },
            key: Bytes::from_static(b"k"),
            prev: None,
        };
        Arc::new(EventBatch {
            revision: Revision(revision),
            events: vec![event],
        })
    }

    fn messages(mut bytes: &[u8]) -> Vec<pb::WatchResponse> {
        let mut messages = Vec::new();
        while let Some((prefix, rest)) = bytes.split_first_chunk::<5>() {
            let len = u32::from_be_bytes(prefix[1..].try_into().unwrap()) as usize;
            messages.push(pb::WatchResponse::decode(&rest[..len]).unwrap());
            bytes = &rest[len..];
        }
        messages
    }

    #[test]
    fn ready_responses_are_batched_up_to_a_limit() {
        let (hub, mut stepper) = Hub::manual(Arc::new(EmptyHistory), Options::default());
        let stream = Mutex::new(hub.stream());
        for _ in 0..100 {
            stream.lock().create(pb::WatchCreateRequest {
                key: Bytes::from_static(b"k"),
                ..Default::default()
            });
        }
        let mut out = Segments::new();
        let mut batches = |stepper: &mut quorate_store::watch::Stepper| {
            stepper.settle();
            let mut batches = Vec::new();
            loop {
                let Some(first) = stream.lock().try_next() else {
                    return batches;
                };
                let ready = write_ready(
                    first,
                    &stream,
                    &mut StreamPermits::default(),
                    &Header::default(),
                    &mut out,
                    |_| false,
                );
                let bytes = out.take().concat();
                let messages = messages(&bytes);
                assert_eq!(messages.len(), ready.count);
                batches.push((bytes.len(), messages));
            }
        };
        let created = batches(&mut stepper);
        assert_eq!(created.len(), 1);
        assert!(created[0].1.iter().all(|response| response.created));

        hub.publish(vec![put(2, b"small")]);
        let small = batches(&mut stepper);
        let ids: Vec<i64> = small
            .iter()
            .flat_map(|(_, batch)| batch)
            .map(|response| response.watch_id)
            .collect();
        assert_eq!((small.len(), ids), (1, (0..100).collect()));

        hub.publish(vec![put(3, &[b'v'; 5000])]);
        let large = batches(&mut stepper);
        assert_eq!(large.iter().map(|(_, batch)| batch.len()).sum::<usize>(), 100);
        assert!(
            large.iter().all(|(bytes, _)| *bytes < BATCH_BYTES + 6000),
            "one response more at most"
        );
        assert_eq!(large.len(), 25);
    }
}
