//! The JSON gateway: the gRPC methods over plain HTTP, with JSON texts instead of protobuf messages.
//!
//! ```text
//! POST /v3/kv/range ─► routes ─► request: json_scanner ─► json_to_proto ─┐                 ┌─► proto_to_json
//!                        call: headers ─► metadata                       └─► v3 handlers ──┘
//! GET, Upgrade ─► websocket: texts as the body, lines of the response as texts
//! ```
//!
//! The handlers are those of gRPC, so the gateway checks no permissions and knows no keys. It reads and writes JSON by
//! the tables of [`schema`], which the build makes from `proto/`. Nothing is executed before its JSON text is complete
//! and valid.
//!
//! Memory is bounded: requests pass [admission](quorate_edge::admission), and the response to a unary call is turned
//! into JSON piece by piece, as its client reads it.

mod call;
mod json_scanner;
mod json_to_proto;
mod long_text;
#[cfg(any(test, feature = "testing"))]
pub mod properties;
mod proto_to_json;
mod request;
mod response;
mod routes;
mod stream;
mod websocket;

use std::sync::Arc;
use std::time::Instant;

use axum::extract::Request;
use axum::response::Response;
use http::request::Parts;
use http::{Method as HttpMethod, StatusCode};
use quorate_edge::PeerInfo;
use quorate_edge::admission::{Refusal, Ticket};
use quorate_edge::http::response::plain_error;
use quorate_edge::http::service::{Handler, ResponseFuture};
use quorate_edge::http::websocket::is_upgrade;
use quorate_edge::http::{RequestBody, paths};
use quorate_edge::rpc::{CallContext, Kind, Method, Reply, Rpc};
use quorate_edge::stop::Signal;
use quorate_types::schema;
use quorate_types::{Code, Error, Status};
use tokio::sync::{Semaphore, SemaphorePermit};

use self::long_text::LongText;
use self::proto_to_json::Malformed;
use self::request::Decoder;
use self::response::{StreamedBody, json, refuse, refuse_stream};
use super::ops::node_state::State;
use super::v3::Services;
use crate::member::Member;
use quorate_telemetry::latency::record::Record;

pub use self::call::context;
pub use self::response::refuse as refusal;
pub use self::routes::{PREFIXES, method};

/// Bytes of a message that are turned into JSON at a time. Their text may be six times as long.
const PART_BYTES: usize = 32 << 10;

/// Estimated memory of an open stream: its task, its channels and its handler.
const STREAM_BYTES: usize = 12 << 10;

/// The service behind [`PREFIXES`].
#[derive(Clone)]
pub struct Gateway(Arc<Shared>);

struct Shared {
    state: Arc<State>,
    rpc: Arc<Rpc<Services>>,
    /// `--max-concurrent-streams`, for all clients of the gateway together: etcd's gateway has one connection to its
    /// server.
    calls: Semaphore,
    /// `--client-cert-auth`
    names_users: bool,
    stopping: Signal,
}

/// Reads the context of a call from its headers and its connection.
type ContextOf = fn(&http::HeaderMap, Arc<PeerInfo>) -> Result<CallContext, Status>;

/// A call whose request has not been read yet.
struct Call {
    method: Method,
    of: &'static schema::Method,
    context: CallContext,
    ticket: Ticket,
}

impl Call {
    fn new(head: Parts, peer: Arc<PeerInfo>, ticket: &Ticket, context: ContextOf) -> Result<Self, Status> {
        let method = routes::method(head.uri.path()).ok_or(Status::new(Code::NotFound, "Not Found"))?;
        if head.method != HttpMethod::POST {
            return Err(Status::new(Code::Unimplemented, "Method Not Allowed"));
        }
        Ok(Self {
            method,
            of: schema::method(method.path()).ok_or(Malformed)?,
            context: context(&head.headers, peer)?,
            ticket: ticket.clone(),
        })
    }

    fn decoder<'a>(&'a self, rpc: &'a Rpc<Services>) -> Decoder<'a> {
        Decoder {
            rpc,
            method: self.method,
            input: self.of.input,
            ticket: &self.ticket,
        }
    }
}

impl Gateway {
    pub fn new(
        state: Arc<State>,
        rpc: Arc<Rpc<Services>>,
        calls_max: u32,
        names_users: bool,
        stopping: Signal,
    ) -> Self {
        let calls = usize::try_from(calls_max).unwrap_or(usize::MAX);
        Self(Arc::new(Shared {
            state,
            rpc,
            calls: Semaphore::new(calls.min(Semaphore::MAX_PERMITS)),
            names_users,
            stopping,
        }))
    }

    async fn route(&self, mut request: Request<RequestBody>, peer: &Arc<PeerInfo>) -> Response {
        if let Some(redirect) = paths::redirect(request.method(), request.uri()) {
            return redirect;
        }
        if let Some(uri) = paths::without_needless_escapes(request.uri()) {
            *request.uri_mut() = uri;
        }
        let Some(member) = self.0.state.member() else {
            return refuse(&Error::Stopped.into());
        };
        if self.expects_name(member, peer) && !logs_in(&request) {
            let reason = "the gateway takes no user from a certificate: log in with a password";
            Box::pin(self.record_denial(request, peer, call::context, reason)).await;
            return plain_error(
                StatusCode::BAD_REQUEST,
                "CommonName of client sending a request against gateway will be ignored and not used as expected",
            );
        }
        let peer = Arc::clone(peer);
        if is_upgrade(&request) {
            let gateway = self.clone();
            return websocket::accept(request, async move |request| {
                gateway.call(request, peer, call::context).await
            });
        }
        self.call(request, peer, call::context).await
    }

    /// Whether the client may believe that it is known by the name in its certificate. As in etcd, a certificate names
    /// users only in gRPC calls.
    fn expects_name(&self, member: &Member, peer: &PeerInfo) -> bool {
        let has_name = peer.certificate_name().is_some();
        self.0.names_users && has_name && member.store.auth_revision().is_some()
    }

    pub fn member(&self) -> Option<&Arc<Member>> {
        self.0.state.member()
    }

    /// Serves a request whose path is one of the gateway's.
    pub async fn call(&self, request: Request<RequestBody>, peer: Arc<PeerInfo>, context: ContextOf) -> Response {
        let (head, body) = request.into_parts();
        let mut call = match Call::new(head, peer, body.ticket(), context) {
            Ok(call) => call,
            Err(status) => return refuse(&status),
        };
        let member = self.0.state.started_member();
        let record = member.and_then(|member| member.latency.begin_call(call.method, &call.context, Instant::now()));
        call.context.record = record.clone().map(|record| record as _);
        let admitted = self
            .0
            .rpc
            .admit(call.method, &call.context, &call.ticket, STREAM_BYTES)
            .await;
        let end_record = move |error: Option<&Status>| record.iter().for_each(|record| record.end_call(error));
        match (
            call.method.kind(),
            admitted.inspect_err(|status| end_record(Some(status))),
        ) {
            (Kind::Unary, Err(status)) => refuse(&status),
            // Boxed, because a WebSocket with a stream would keep this memory, too.
            (Kind::Unary, Ok(())) => Box::pin(self.unary(call, body)).await.unwrap_or_else(|status| {
                end_record(Some(&status));
                refuse(&status)
            }),
            (Kind::ServerStream | Kind::Bidi, Err(status)) => refuse_stream(&status),
            (Kind::ServerStream | Kind::Bidi, Ok(())) => {
                let gateway = self.clone();
                let serve = async move |feed| {
                    let ended = gateway.stream(call, body, feed).await;
                    end_record(ended.as_ref().err());
                    ended
                };
                StreamedBody::spawn(serve).lines().await
            }
        }
    }

    /// Records a request that is not served in the audit log, with its user and its keys.
    pub async fn record_denial(
        &self,
        request: Request<RequestBody>,
        peer: &Arc<PeerInfo>,
        context: ContextOf,
        reason: &'static str,
    ) {
        let Some(audit) = self.member().and_then(|member| member.activity.audit()) else {
            return;
        };
        let (head, body) = request.into_parts();
        let Ok(call) = Call::new(head, peer.clone(), body.ticket(), context) else {
            return;
        };
        let rpc = &self.0.rpc;
        let decoded = match rpc.admit(call.method, &call.context, &call.ticket, 0).await {
            Ok(()) if call.method.kind() == Kind::Unary => call.decoder(rpc).only(body).await.ok(),
            _ => None,
        };
        let message = decoded.as_ref().map(|decoded| &decoded.message.bytes);
        audit.denied(call.context.caller(), call.method, message, reason);
    }

    async fn unary(&self, call: Call, body: RequestBody) -> Result<Response, Status> {
        let rpc = &self.0.rpc;
        let decoded = call.decoder(rpc).only(body).await.map_err(Status::from);
        let mut decoded = decoded.inspect_err(|status| rpc.refused_unread(call.method, &call.context, status))?;
        let message = std::mem::take(&mut decoded.message.bytes);
        let _permit = self.acquire_permit(&call.context).await?;
        let mut counted = rpc.begin(call.method, &call.context);
        counted.received(message.len());
        let replied = rpc.unary(call.method, &call.context, message).await;
        counted.ended(replied.as_ref().err());
        let reply = replied?;
        counted.sent(reply.len());
        self.show(&call, reply).await
    }

    /// Waits until the gateway may make another call.
    async fn acquire_permit(&self, context: &CallContext) -> Result<SemaphorePermit<'_>, Status> {
        let permit = self.0.calls.acquire();
        let permit = match context.deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, permit)
                .await
                .map_err(|_| Error::DeadlineExceeded)?,
            None => permit.await,
        };
        permit.map_err(|_| Error::Stopped.into())
    }

    /// Ends the record of the call, unless it returns an error.
    async fn show(&self, call: &Call, reply: Reply) -> Result<Response, Status> {
        let record = Record::shared(&call.context);
        let len = reply.len();
        let mut long = LongText::new(call.of.output, reply);
        if len <= PART_BYTES {
            let mut text = Vec::with_capacity(2 * len + 64);
            while !long.is_done() {
                long.write(&mut text).await?;
            }
            record.iter().for_each(|record| record.end_call(None));
            return Ok(json(text));
        }
        let ticket = call.ticket.clone();
        let pace = self.0.rpc.pace().revocable(long.revocation());
        let produced = StreamedBody::spawn(async move |feed| {
            let lap = |step| record.iter().for_each(|record| record.lap(step));
            long.send(&ticket, pace, &feed, lap).await?;
            record.iter().for_each(|record| record.end_call(None));
            Ok(())
        });
        Ok(produced.message())
    }
}

impl Handler for Gateway {
    fn handle<'a>(&'a self, request: Request<RequestBody>, peer: &'a Arc<PeerInfo>) -> ResponseFuture<'a> {
        Box::pin(self.route(request, peer))
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        refuse(&refusal.into())
    }

    /// As in etcd, a client that closes its side cancels its call.
    fn allows_half_close(&self) -> bool {
        false
    }
}

impl From<Malformed> for Status {
    fn from(error: Malformed) -> Self {
        Status::new(Code::Internal, error.to_string())
    }
}

/// Whether the request has a token, or belongs to a login. Patroni lists the members first.
fn logs_in(request: &Request<RequestBody>) -> bool {
    let tokens = ["authorization", "grpc-metadata-token", "sec-websocket-protocol"];
    let path = request.uri().path();
    tokens.iter().any(|name| request.headers().contains_key(*name))
        || path.ends_with("/auth/authenticate")
        || path.ends_with("/cluster/member/list")
}
