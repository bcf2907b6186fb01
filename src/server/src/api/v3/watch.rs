//! Watch: one gRPC stream carries many watchers. The hub owns them; this module passes it requests and sends its
//! responses.
//!
//! The call's headers leave with the first response, as in etcd. Clients such as the crate `etcd-client` take them as
//! proof that their first watcher exists, so earlier headers would make them miss the events of their next writes.
//!
//! A stream that was opened before `auth enable` has no token, even if its client has a password. Clients take a
//! cancelled watcher as final. So such a stream ends with `Unavailable` instead, which makes them log in and resume
//! their watchers.
//!
//! A follower may not know yet that a token was revoked before the stream began. So it catches up after it has created
//! the first watcher, and holds the events back until it has authorized its watchers again. If either fails, the stream
//! ends in the same way.

use super::chunked_response::ChunkedResponse;
use super::range::run_after_write;
use super::read_ahead::ReadAhead;
use super::require_leader;
use crate::access;
use crate::access::revocation::{self, Guard};
use crate::member::Member;
use crate::reclaim::long_reads::unless_revoked;
use crate::tenants::watchers::StreamPermits;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate_edge::rpc::{Caller, ClientApi, Incoming, Method, Outgoing, ReplyBody};
use quorate_history::numbers;
use quorate_store::Store;
use quorate_store::command::Principal;
use quorate_store::watch::{Client, Header, Response, Segments, WatchStream};
use quorate_telemetry::activity::scope;
use quorate_telemetry::activity::traffic::prefix_of;
use quorate_telemetry::metrics::operation_counts::{StreamApi, WatchResponseKind};
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_types::{Code, Error, Status};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use tokio::sync::SetOnce;

/// Responses that are ready at the same time are sent together, up to about this size.
const BATCH_BYTES: usize = 16 << 10;

/// A stream keeps this many requests of up to this size until its login is confirmed. Further ones wait for that.
const UNCONFIRMED_MAX: usize = 256;
const UNCONFIRMED_REQUEST_BYTES: usize = 1 << 10;

/// Serves one stream until the client ends it. If the client only closes its sending side, its watchers keep running,
/// and the stream ends with the last one. Clients such as jetcd close each watch so, and never end its stream.
pub async fn serve(
    member: &Arc<Member>,
    caller: Caller<'_>,
    incoming: Incoming,
    outgoing: Outgoing,
) -> Result<(), Status> {
    let may_be_revoked = caller.token().is_some() && access::may_lag(member);
    let login = Login {
        unconfirmed: Mutex::default(),
        has_watcher: SetOnce::new(),
        predates_auth: AtomicBool::new(member.store.auth_revision().is_none()),
        confirmed: SetOnce::new_with((!may_be_revoked).then_some(())),
    };
    let mut stream = member.hub.stream();
    stream.set_client(Client {
        user: Bytes::copy_from_slice(caller.name()),
        address: caller.address(),
    });
    let stream = Mutex::new(stream);
    let prefix = Prefix::default();
    let permits = Mutex::default();
    let guard = Guard::new(member, caller);
    // Requests and responses are handled independently, so a client that does not read can still cancel.
    tokio::select! {
        ended = requests(member, caller, &stream, &login, &prefix, &permits, incoming) => ended,
        Err(outdated) = login.confirm(member, caller), if may_be_revoked => Err(outdated),
        ended = responses(member, guard, &stream, &login, &prefix, &permits, outgoing) => ended,
        lost = require_leader::lost(member, caller) => Err(lost),
    }
}

/// What a stream knows about its caller's credentials.
struct Login {
    predates_auth: AtomicBool,
    /// The watchers that this member has authorized before it has caught up.
    unconfirmed: Mutex<Vec<pb::WatchCreateRequest>>,
    has_watcher: SetOnce<()>,
    /// Set once the stream may send events.
    confirmed: SetOnce<()>,
}

impl Login {
    /// Keeps an authorized watcher for [`Login::confirm`]. Returns false if the stream must keep no more.
    fn keep_unconfirmed(&self, create: &pb::WatchCreateRequest) -> bool {
        if self.confirmed.initialized() {
            return true;
        }
        let _ = self.has_watcher.set(());
        let mut unconfirmed = self.unconfirmed.lock();
        unconfirmed.push(create.clone());
        unconfirmed.len() < UNCONFIRMED_MAX && create.encoded_len() <= UNCONFIRMED_REQUEST_BYTES
    }

    /// Catches up once the stream has a watcher, and authorizes the watchers again that it has created by then.
    async fn confirm(&self, member: &Member, caller: Caller<'_>) -> Result<(), Status> {
        self.has_watcher.wait().await;
        Box::pin(member.linearize()).await?;
        for create in std::mem::take(&mut *self.unconfirmed.lock()) {
            access::check(member, caller, Method::Watch, &create).map_err(|_| login_outdated())?;
        }
        let _ = self.confirmed.set(());
        Ok(())
    }
}

/// The prefix for which the statistics count a stream's events: the one that all its watchers share.
type Prefix = Mutex<Option<Box<[u8]>>>;

async fn requests(
    member: &Member,
    caller: Caller<'_>,
    stream: &Mutex<WatchStream>,
    login: &Login,
    prefix: &Prefix,
    permits: &Mutex<StreamPermits>,
    incoming: Incoming,
) -> Result<(), Status> {
    // A refusal is a response, because the stream's other watchers continue.
    let create_or_refuse = |mut create: pb::WatchCreateRequest, mut authorized: Result<Principal, Status>| {
        if let Ok(principal @ Principal::Unnamed) = &mut authorized {
            login.predates_auth.store(true, Ordering::Relaxed);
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
                let store = &member.store;
                if numbers::is_of_lost_history(create.start_revision, store.revision().0) && store.compacted() > 1 {
                    // The hub then cancels the watcher as compacted.
                    create.start_revision = 1;
                }
                stream.set_principal(principal);
                stream.create(create);
            }
            Err(refused) => stream.refuse(refused),
        }
    };
    let mut incoming = ReadAhead::new(incoming, None);
    let mut is_token_refused = false;
    loop {
        poll_fn(|cx| stream.lock().poll_ready(cx)).await;
        let received = incoming.batch().await;
        let received = received.inspect_err(|error| member.counts.receive_failed(StreamApi::Watch, error));
        let Some(batch) = received? else {
            // jetcd half-closes such a stream, logs in, and resumes on another. If this one ended, it would tell its
            // application that the watch has completed.
            if !(is_token_refused && matches!(caller.api(), ClientApi::Grpc)) {
                stream.lock().half_close();
            }
            return std::future::pending().await;
        };
        // A refusal counts only after this member has caught up. Once is enough for requests that have all arrived.
        let mut has_caught_up = false;
        for message in batch.messages {
            poll_fn(|cx| stream.lock().poll_ready(cx)).await;
            let request = pb::WatchRequest::decode(message).map_err(transport::bad_stream_message)?;
            match request.request_union {
                Some(RequestUnion::CreateRequest(create)) => {
                    let has_leader = revocation::await_leader(member, caller, Method::Watch);
                    incoming.during(Box::pin(has_leader)).await?;
                    let check = || {
                        revocation::refuse_expired(member, caller)?;
                        access::check(member, caller, Method::Watch, &create)
                    };
                    let mut authorized = check();
                    if !has_caught_up && authorized.as_ref().is_err_and(Status::is_auth_error) {
                        incoming.during(Box::pin(access::catch_up(member))).await;
                        has_caught_up = true;
                        authorized = check();
                    }
                    // Clients would take a refused watcher as final.
                    if authorized.as_ref().is_err_and(|error| error.code == Code::Unavailable) {
                        return authorized.map(drop);
                    }
                    is_token_refused |= authorized
                        .as_ref()
                        .is_err_and(|error| error.is(Error::InvalidAuthToken));
                    let has_room = authorized.is_err() || login.keep_unconfirmed(&create);
                    create_or_refuse(create, authorized);
                    if !has_room {
                        login.confirmed.wait().await;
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
}

async fn responses(
    member: &Arc<Member>,
    mut guard: Guard<'_>,
    stream: &Mutex<WatchStream>,
    login: &Login,
    prefix: &Prefix,
    permits: &Mutex<StreamPermits>,
    mut outgoing: Outgoing,
) -> Result<(), Status> {
    let caller = guard.caller;
    let mut segments = Segments::new();
    loop {
        let Some(first) = poll_fn(|cx| stream.lock().poll_next(cx)).await else {
            let is_finished = stream.lock().is_finished();
            return if is_finished {
                Ok(())
            } else {
                Err(Error::Stopped.into())
            };
        };
        if first.events_len() > 0 && !login.confirmed.initialized() {
            login.confirmed.wait().await;
        }
        // Events may be ready behind a response that has none.
        let batch_bytes = if login.confirmed.initialized() { BATCH_BYTES } else { 0 };
        let header = Header {
            cluster_id: member.cluster.0,
            member_id: member.id.0,
            raft_term: member.node.term(),
        };
        let needs_login = |response: &Response| response.is_forbidden() && login.predates_auth.load(Ordering::Relaxed);
        if needs_login(&first) {
            return Err(login_required());
        }
        let mut ready = write_ready(
            first,
            stream,
            &mut permits.lock(),
            &header,
            &mut segments,
            batch_bytes,
            needs_login,
        );
        guard.check()?;
        member.activity.sent(caller, prefix.lock().as_deref(), segments.len());
        let begun = Instant::now();
        // The gateway lists its streams itself, because they also wait for the member's memory.
        let is_direct = matches!(caller.api(), ClientApi::Grpc);
        let read = member.reclaimer.reads.hold(segments.len()).filter(|_| is_direct);
        let mut sent = unless_revoked(read.as_ref(), outgoing.send_framed(segments.take(), ready.count)).await?;
        if let Some(large) = ready.large.take().filter(|_| sent.is_ok()) {
            sent = Box::pin(send_large(
                member,
                &mut guard,
                stream,
                prefix,
                *large,
                header,
                &mut outgoing,
            ))
            .await;
        }
        sent.inspect_err(|error| member.counts.send_failed(StreamApi::Watch, error))?;
        member.counts.watch_response(ready.watch_response(), begun.elapsed());
        if ready.needs_login {
            return Err(login_required());
        }
        // Take the next response from the hub only when the client has room for it. Until then the hub can add events
        // to it, and bounds its memory. The first one does not wait here, because this call sends the headers.
        unless_revoked(read.as_ref(), outgoing.ready()).await??;
    }
}

/// Sends a response whose events are read while the client takes them.
async fn send_large(
    member: &Arc<Member>,
    guard: &mut Guard<'_>,
    stream: &Mutex<WatchStream>,
    prefix: &Prefix,
    response: Response,
    header: Header,
    outgoing: &mut Outgoing,
) -> Result<(), Status> {
    let fragment_bytes = member.hub.fragment_bytes();
    let measure = move |store: &Store| Ok((store.watch_messages(&response, &header, fragment_bytes)?, response));
    let (messages, response) = run_after_write(member, measure).await?;
    let Some(messages) = messages else {
        stream.lock().withhold(&response);
        return Ok(());
    };
    // Each message has a pace of its own, but all fragments together keep one revision readable.
    let mut pace = (messages.len() > 1).then(|| outgoing.pace());
    for message in messages {
        let mut body = ChunkedResponse::new(member, None);
        body.push(message.head);
        message.pieces.into_iter().for_each(|piece| body.push_events(piece));
        body.list_as_long_read(member);
        let len = body.len();
        guard.check()?;
        member.activity.sent(guard.caller, prefix.lock().as_deref(), len);
        let sending = outgoing.send_body(Box::new(body));
        match &mut pace {
            Some(pace) => {
                // After `DeadlineExceeded`, Go's client would close its watches instead of resuming them.
                let too_slow = |status: Status| Status::new(Code::Unavailable, status.message);
                pace.keep(sending).await.map_err(too_slow)??;
                pace.sent(len);
            }
            None => sending.await?,
        }
    }
    Ok(())
}

fn login_required() -> Status {
    Status::new(
        Code::Unavailable,
        "etcdserver: authentication was enabled after this watch began; log in and watch again",
    )
}

fn login_outdated() -> Status {
    Status::new(
        Code::Unavailable,
        "etcdserver: users or roles changed as this watch began; log in and watch again",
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
    /// A response that follows them, and is not encoded yet.
    large: Option<Box<Response>>,
}

impl Ready {
    fn add(&mut self, response: Response, header: &Header, out: &mut Segments) {
        self.events += response.events_len();
        if response.is_deferred() {
            self.large = Some(Box::new(response));
            return;
        }
        self.count += 1;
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
    batch_bytes: usize,
    needs_login: impl Fn(&Response) -> bool,
) -> Ready {
    let mut ready = Ready::default();
    permits.observe(&first);
    ready.add(first, header, out);
    let mut stream = stream.lock();
    while out.len() < batch_bytes
        && ready.large.is_none()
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
    use quorate_store::watch::{History, HistoryError, Hub, Options, ReadLimits, Replay};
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

        fn read(&self, _: &KeyRange, _: Revision, _: ReadLimits) -> Result<Replay, HistoryError> {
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
                    BATCH_BYTES,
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
