//! A client of several endpoints that retries as etcd's own client does.
//!
//! etcd's client (`clientv3`) uses its endpoints in turn and skips those that it cannot connect to. It retries
//!
//! - reads, as long as the response is `Unavailable`. It tries at most 100 times, and pauses each time it has tried a
//!   majority of the endpoints.
//! - writes, but only if the server certainly did not process the request: it was not sent, or a closing connection
//!   refused it. After any other failure the write may have been applied, so the caller gets the error.

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_types::proto::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use tonic::{Code, ConnectError, Status};

use crate::Rpc;

const ATTEMPTS: usize = 100;
const PAUSE: Duration = Duration::from_millis(25);
const LIMIT: Duration = Duration::from_secs(10);

const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// When a request may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Send it once, to one endpoint.
    Never,
    /// Retry as etcd's client does for writes.
    IfNotProcessed,
    /// Retry as etcd's client does for reads.
    IfUnavailable,
}

#[derive(Clone, Copy, Debug)]
pub struct User {
    pub name: &'static str,
    pub password: &'static str,
}

impl User {
    fn request(self) -> AuthenticateRequest {
        AuthenticateRequest {
            name: self.name.into(),
            password: self.password.into(),
        }
    }
}

/// A client of several endpoints. Clones are cheap: they share the connections and the turn on the endpoints.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: Arc<RwLock<Vec<Rpc>>>,
    turn: Arc<AtomicUsize>,
    limit: Duration,
    retries: bool,
    token: Option<String>,
    login: Option<Arc<Login>>,
}

/// The user as whom a client logs in again, and the token of its last such login.
#[derive(Debug)]
struct Login {
    user: User,
    token: RwLock<Option<String>>,
}

impl Client {
    pub fn new(endpoints: Vec<Rpc>) -> Self {
        assert!(!endpoints.is_empty(), "a client needs an endpoint");
        Self {
            endpoints: Arc::new(RwLock::new(endpoints)),
            turn: Arc::default(),
            limit: LIMIT,
            retries: true,
            token: None,
            login: None,
        }
    }

    /// Replaces the endpoints of this client and all its clones, as `SetEndpoints` does in etcd's client.
    pub fn set_endpoints(&self, endpoints: Vec<Rpc>) {
        assert!(!endpoints.is_empty(), "a client needs an endpoint");
        *self.endpoints.write().unwrap_or_else(PoisonError::into_inner) = endpoints;
    }

    /// Limits the time that a request may take, all attempts together.
    pub fn within(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Sends each request only once, reads included.
    pub fn without_retries(mut self) -> Self {
        self.retries = false;
        self
    }

    /// Sends this token with every request, or none.
    pub fn with_token(mut self, token: Option<&str>) -> Self {
        self.token = token.map(str::to_owned);
        self.login = None;
        self
    }

    /// Logs in as `user` and repeats the request when a member refuses the token, as etcd's client does.
    pub fn logging_in_as(mut self, user: User) -> Self {
        let token = RwLock::default();
        self.login = Some(Arc::new(Login { user, token }));
        self
    }

    /// Replaces the token of this client and its clones. Returns false if that fails, or without [`Self::logging_in_as`].
    pub async fn log_in_again(&self) -> bool {
        let Some(login) = &self.login else { return false };
        let anonymous = self.clone().with_token(None);
        let request = login.user.request();
        let response = anonymous.attempt(AUTHENTICATE, &request, Retry::IfNotProcessed);
        let Ok(AuthenticateResponse { token, .. }) = response.await else {
            return false;
        };
        *login.token.write().unwrap_or_else(PoisonError::into_inner) = Some(token);
        true
    }

    /// Returns a new token of `user`.
    pub async fn log_in(&self, user: User) -> Result<String, Status> {
        let response: AuthenticateResponse = self.call(AUTHENTICATE, &user.request(), Retry::IfUnavailable).await?;
        Ok(response.token)
    }

    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<PutResponse, Status> {
        let request = PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        };
        self.call(PUT, &request, Retry::IfNotProcessed).await
    }

    /// A linearizable read of one key.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<RangeResponse, Status> {
        let request = RangeRequest {
            key: key.into(),
            ..RangeRequest::default()
        };
        self.range(&request).await
    }

    pub async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Status> {
        self.call(RANGE, request, Retry::IfUnavailable).await
    }

    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<DeleteRangeResponse, Status> {
        let request = DeleteRangeRequest {
            key: key.into(),
            prev_kv: true,
            ..DeleteRangeRequest::default()
        };
        self.call(DELETE, &request, Retry::IfNotProcessed).await
    }

    pub async fn txn(&self, request: &TxnRequest) -> Result<TxnResponse, Status> {
        self.call(TXN, request, Retry::IfNotProcessed).await
    }

    /// Sends any unary request.
    pub async fn call<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
        retry: Retry,
    ) -> Result<A, Status> {
        let retry = if self.retries { retry } else { Retry::Never };
        let late = |_| Err(Status::deadline_exceeded("context deadline exceeded"));
        tokio::time::timeout(self.limit, self.attempts(path, request, retry))
            .await
            .unwrap_or_else(late)
    }

    async fn attempts<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
        retry: Retry,
    ) -> Result<A, Status> {
        let mut attempt = 1;
        loop {
            let status = match self.attempt(path, request, retry).await {
                Ok(response) => return Ok(response),
                Err(status) => status,
            };
            let has_new_token = status.code() == Code::Unauthenticated && self.log_in_again().await;
            let is_turned_away = retry != Retry::Never && status.message() == TURNED_AWAY;
            let may_retry = has_new_token || is_turned_away || retry == Retry::IfUnavailable && is_unavailable(&status);
            if !may_retry || attempt == ATTEMPTS {
                return Err(status);
            }
            if attempt % (self.len() / 2 + 1) == 0 {
                tokio::time::sleep(PAUSE).await;
            }
            attempt += 1;
        }
    }

    /// Sends the request to the next endpoint. Goes on to another one while the request reaches no server.
    async fn attempt<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
        retry: Retry,
    ) -> Result<A, Status> {
        let mut tried = 1;
        loop {
            match self.next().unary(path, request).await {
                Err(status) if retry != Retry::Never && was_not_processed(&status) && tried < self.len() => {
                    tried += 1;
                }
                response => return response,
            }
        }
    }

    /// The endpoint whose turn it is.
    pub fn next(&self) -> Rpc {
        let endpoints = self.endpoints.read().unwrap_or_else(PoisonError::into_inner);
        let rpc = &endpoints[self.turn.fetch_add(1, Ordering::Relaxed) % endpoints.len()];
        let renewed =
            (self.login.as_ref()).and_then(|login| login.token.read().unwrap_or_else(PoisonError::into_inner).clone());
        match renewed.as_ref().or(self.token.as_ref()) {
            Some(token) => rpc.with_token(token),
            None => rpc.clone(),
        }
    }

    fn len(&self) -> usize {
        self.endpoints.read().unwrap_or_else(PoisonError::into_inner).len()
    }
}

/// After this text, etcd's client repeats even a write.
const TURNED_AWAY: &str = "there is no connection available";

/// Whether the failed request has certainly changed nothing and never will.
pub fn certainly_not_applied(status: &Status) -> bool {
    if came_from_transport(status) || status.message() == TURNED_AWAY {
        return was_not_processed(status);
    }
    let refused = matches!(
        status.code(),
        Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::ResourceExhausted
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::Unauthenticated
    );
    refused || status.message() == "etcdserver: too many requests"
}

/// Whether no server processed the request: the client could not connect or did not send it, or the server refused the
/// stream, had announced with GOAWAY that it would close the connection, or is a learner.
pub fn was_not_processed(status: &Status) -> bool {
    if status.message() == "etcdserver: rpc not supported for learner" || status.message() == TURNED_AWAY {
        return true;
    }
    causes(status).any(|cause| {
        let unsent = |error: &hyper::Error| error.is_canceled();
        let turned_away = |error: &h2::Error| {
            error.is_remote()
                && match error.reason() {
                    Some(h2::Reason::REFUSED_STREAM) => error.is_reset(),
                    Some(h2::Reason::NO_ERROR) => error.is_go_away(),
                    _ => false,
                }
        };
        cause.is::<ConnectError>()
            || cause.downcast_ref().is_some_and(unsent)
            || cause.downcast_ref().is_some_and(turned_away)
    })
}

/// Whether etcd's client would report `Unavailable`. It does so for every broken connection, while tonic uses several
/// codes.
fn is_unavailable(status: &Status) -> bool {
    status.code() == Code::Unavailable || came_from_transport(status)
}

/// Whether the error arose in this process. A status from a server has no source.
fn came_from_transport(status: &Status) -> bool {
    status.source().is_some()
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    let mut next = status.source();
    std::iter::from_fn(move || {
        let cause = next?;
        next = cause.source();
        Some(cause)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::ports;

    fn client(ports: &[u16]) -> Client {
        let endpoints = ports.iter().map(|port| Rpc::new(&format!("http://127.0.0.1:{port}")));
        Client::new(endpoints.collect()).within(Duration::from_secs(1))
    }

    #[tokio::test]
    async fn a_write_that_found_no_server_changed_nothing() {
        let status = client(&[ports::free()]).put("a", "1").await.unwrap_err();
        assert!(was_not_processed(&status), "{status:?}");
        assert!(certainly_not_applied(&status));
    }

    /// Starts a server that reads each request and then closes the connection without a response. Returns its port and
    /// the number of requests that it got.
    async fn hangs_up() -> (u16, Arc<AtomicU32>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let seen = Arc::new(AtomicU32::new(0));
        let count = seen.clone();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let mut connection = h2::server::handshake(stream).await.unwrap();
                if let Some(Ok((request, _response))) = connection.accept().await {
                    let (_, mut body) = request.into_parts();
                    body.data().await.unwrap().unwrap();
                    count.fetch_add(1, Ordering::Relaxed);
                }
                connection.abrupt_shutdown(h2::Reason::INTERNAL_ERROR);
            }
        });
        (port, seen)
    }

    #[tokio::test]
    async fn a_write_whose_connection_broke_is_not_sent_again_and_may_have_been_done() {
        let (port, seen) = hangs_up().await;
        let status = client(&[port, port]).put("a", "1").await.unwrap_err();
        assert_eq!(seen.load(Ordering::Relaxed), 1, "{status:?}");
        assert!(!certainly_not_applied(&status), "{status:?}");
    }

    #[tokio::test]
    async fn a_read_whose_connection_broke_is_sent_again() {
        let (port, seen) = hangs_up().await;
        client(&[port, port]).get("a").await.unwrap_err();
        assert!(seen.load(Ordering::Relaxed) > 1);
    }

    #[tokio::test]
    async fn one_attempt_is_one_attempt() {
        let (port, seen) = hangs_up().await;
        let client = client(&[port, port]).without_retries();
        client.get("a").await.unwrap_err();
        assert_eq!(seen.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn a_silent_server_is_given_up_on_and_may_have_done_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut sink = Vec::new();
            stream.read_to_end(&mut sink).await.unwrap();
        });
        let status = client(&[port]).put("a", "1").await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert!(!certainly_not_applied(&status));
    }

    #[test]
    fn what_a_server_says_decides_about_a_write() {
        for (status, nothing) in [
            (Status::unknown("etcdserver: too many requests"), true),
            (Status::unknown("etcdserver: something else"), false),
            (Status::unavailable("etcdserver: request timed out"), false),
            (Status::unavailable("etcdserver: leader changed"), false),
            (Status::unavailable("etcdserver: server stopped"), false),
            (Status::invalid_argument("etcdserver: key is not provided"), true),
            (
                Status::resource_exhausted("etcdserver: mvcc: database space exceeded"),
                true,
            ),
            (Status::deadline_exceeded("context deadline exceeded"), false),
            (Status::cancelled("context canceled"), false),
        ] {
            assert_eq!(certainly_not_applied(&status), nothing, "{status:?}");
        }
    }
}
