//! Sends requests, and retries them where that is safe.

use std::collections::HashMap;
use std::error::Error as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::stream;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_runtime::tls::{ClientTls, ClientTlsOptions};
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::StatusExt as _;
use crate::auth::{Authenticator, Credentials, InvalidToken, TOKEN, Token};
use crate::calls::{Call, StreamCall};
use crate::endpoint::{self, InvalidEndpoint};
use crate::pool::{Pool, PooledChannel};
use crate::retry::FailureKind;

/// Attempts for one request. etcd's client has the same limit.
const ATTEMPTS_MAX: usize = 100;
/// So many attempts pass over members that are cut off from their leader. Later ones take any member, because the whole
/// cluster may lack a leader, and some requests need none.
const ATTEMPTS_REQUIRING_LEADER: usize = 30;
/// The pause after attempts at a majority of the endpoints. Up to a tenth is added, so that clients spread.
const RETRY_BACKOFF: Duration = Duration::from_millis(25);
/// New tokens that one request may fetch. More can't help, and each costs the server a password check.
const TOKEN_RENEWALS_MAX: usize = 3;

/// The settings of a client.
#[derive(Clone, Debug)]
pub struct Config {
    /// `https://host:port`, `http://host:port`, `unix:///path` or `host:port`. Malformed ones are
    /// skipped if another one is left.
    pub endpoints: Vec<String>,
    /// The files for endpoints with TLS. Endpoints without a scheme use TLS if this is set.
    pub tls: Option<ClientTlsOptions>,
    pub credentials: Credentials,
    /// A second password, for when the first is refused. See [`quorate_types::password::with_fallback`].
    pub fallback_credentials: Credentials,
    /// How long a request waits for a connection if no endpoint can be reached.
    pub connect_timeout: Duration,
    /// How long a request may take, all attempts together. [`Client::within`] changes it.
    pub request_timeout: Duration,
    /// Addresses of hosts. The client queries DNS only for those that are not here.
    pub addresses: HashMap<String, IpAddr>,
}

impl Config {
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            credentials: Credentials::None,
            fallback_credentials: Credentials::None,
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            addresses: HashMap::new(),
        }
    }
}

/// Invalid settings for a client.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("no endpoint is given")]
    NoEndpoint,
    #[error("endpoint {endpoint:?}: {why}")]
    Endpoint { endpoint: String, why: InvalidEndpoint },
    #[error(transparent)]
    Tls(#[from] quorate_runtime::tls::Error),
    #[error(transparent)]
    Token(#[from] InvalidToken),
}

/// A client of all endpoints. Clones are cheap, and share the connections and the login.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    connect_timeout: Duration,
    request_timeout: Duration,
    waits_for_rate: bool,
    passes_fence: bool,
}

#[derive(Debug)]
struct Shared {
    pool: Pool,
    auth: Authenticator,
}

/// A call whose requests and responses are streams.
#[derive(Debug)]
pub(crate) struct Duplex<Q, A> {
    /// Dropping it ends the stream of requests.
    pub requests: mpsc::Sender<Q>,
    pub responses: Streaming<A>,
    /// The token that the stream was opened with.
    pub token: Option<Token>,
}

/// Whether a member that has no leader should refuse a request, instead of holding it until a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leader {
    Required,
    Optional,
}

/// The reason why a stream ended.
#[derive(Debug)]
pub(crate) struct StreamError {
    pub status: Status,
    /// Whether a new stream can go on where this one ended.
    pub resumable: bool,
}

impl Client {
    /// Reads the files of TLS, and begins to connect. Needs a tokio runtime.
    pub fn new(mut config: Config) -> Result<Self, ConfigError> {
        let tls = config.tls.take().map(ClientTls::load).transpose()?.map(Arc::new);
        Self::build(config, tls)
    }

    /// Uses this TLS in place of `config.tls`.
    pub fn with_tls(config: Config, tls: Arc<ClientTls>) -> Result<Self, ConfigError> {
        Self::build(config, Some(tls))
    }

    fn build(config: Config, tls: Option<Arc<ClientTls>>) -> Result<Self, ConfigError> {
        let urls = endpoint::usable(config.endpoints).into_iter().map(|endpoint| {
            endpoint::parse(&endpoint, tls.is_some()).map_err(|why| ConfigError::Endpoint {
                endpoint: endpoint::without_login(&endpoint),
                why,
            })
        });
        let urls: Vec<_> = urls.collect::<Result<_, _>>()?;
        if urls.is_empty() {
            return Err(ConfigError::NoEndpoint);
        }
        let tls = match tls {
            // `https` without files trusts the system's root certificates.
            None if urls.iter().any(quorate_types::Url::is_tls) => {
                Some(Arc::new(ClientTls::load(ClientTlsOptions::default())?))
            }
            tls => tls,
        };
        let auth = Authenticator::new(config.credentials, config.fallback_credentials)?;
        let shared = Shared {
            pool: Pool::new(urls, tls, config.addresses),
            auth,
        };
        Ok(Self {
            shared: Arc::new(shared),
            connect_timeout: config.connect_timeout,
            request_timeout: config.request_timeout,
            waits_for_rate: false,
            passes_fence: false,
        })
    }

    /// The same client with another timeout for each request.
    #[must_use]
    pub fn within(&self, request_timeout: Duration) -> Self {
        Self {
            request_timeout,
            ..self.clone()
        }
    }

    /// The same client for a long task, which a rate limit should slow down and not end halfway.
    #[must_use]
    pub fn waiting_for_rate(self) -> Self {
        Self {
            waits_for_rate: true,
            ..self
        }
    }

    /// The same client for a cutover, which reads its source behind the fence.
    #[must_use]
    pub fn passing_fence(self, passes_fence: bool) -> Self {
        Self { passes_fence, ..self }
    }

    /// The same client for a task that waits out an outage of any length.
    #[must_use]
    pub fn without_timeouts(&self) -> Self {
        Self {
            connect_timeout: Duration::MAX,
            ..self.within(Duration::MAX)
        }
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.request_timeout
    }

    /// The reason why no endpoint can be reached, if that is so.
    pub fn connection_failure(&self) -> Option<Status> {
        self.shared.pool.failure()
    }

    /// Dials again for later requests. Behind a load balancer, they may then reach another member.
    pub fn reconnect(&self) {
        self.shared.pool.reconnect();
    }

    /// Grows with each new connection. The client reconnects silently, so only this tells that two responses may have come
    /// from different processes.
    pub fn connections_opened(&self) -> u64 {
        self.shared.pool.connections_opened()
    }

    /// The error for a request that has timed out. It starts with the text of etcd's client, because scripts look for
    /// it.
    pub fn timeout_error(&self) -> Status {
        Status::deadline_exceeded(match self.connection_failure() {
            Some(cause) => format!("context deadline exceeded: {}", cause.message()),
            None => "context deadline exceeded".to_owned(),
        })
    }

    /// Logs in now instead of with the first request. Returns the credentials that the cluster has accepted.
    pub async fn log_in(&self) -> Result<&Credentials, Status> {
        let auth = &self.shared.auth;
        if auth.in_order()[0].has_password() {
            let login = self.with_retries(true, |_, _| std::future::ready(Ok(())));
            let done = tokio::time::timeout(self.request_timeout, login).await;
            done.unwrap_or_else(|_| Err(self.timeout_error()))?;
        }
        Ok(auth.in_order()[0])
    }

    /// Sends a request and returns its response. A write is sent again only if no server can have applied it.
    pub async fn send<C: Call>(&self, request: C) -> Result<C::Response, Status> {
        let attempts = AtomicUsize::new(0);
        let send_once = |channel, token: &Option<Token>| {
            let mut request = with_headers(token, self.passes_fence, request.clone());
            if self.leader_after(attempts.fetch_add(1, Ordering::Relaxed)) == Leader::Required {
                require_leader(&mut request);
            }
            unary(channel, request)
        };
        let response = tokio::time::timeout(self.request_timeout, self.with_retries(C::IDEMPOTENT, send_once)).await;
        response.unwrap_or_else(|_| Err(self.timeout_error()))
    }

    /// Sends a request whose response comes in parts. The request timeout holds until the first of them; a stream that
    /// breaks later is not opened again.
    pub async fn stream<C: StreamCall>(&self, request: C) -> Result<Streaming<C::Part>, Status> {
        let send_once = |channel, token: &Option<Token>| {
            server_streaming(channel, with_headers(token, self.passes_fence, request.clone()))
        };
        let opened = tokio::time::timeout(self.request_timeout, self.with_retries(true, send_once)).await;
        opened.unwrap_or_else(|_| Err(self.timeout_error()))
    }

    fn leader_after(&self, attempts: usize) -> Leader {
        if self.shared.pool.len() > 1 && attempts < ATTEMPTS_REQUIRING_LEADER {
            Leader::Required
        } else {
            Leader::Optional
        }
    }

    /// `idempotent`: a second execution of the request does no harm.
    async fn with_retries<A, F>(
        &self,
        idempotent: bool,
        send_once: impl Fn(Channel, &Option<Token>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<A, Status>>,
    {
        let Shared { pool, auth } = &*self.shared;
        let mut renewals = 0;
        let mut attempt = 1;
        loop {
            let pooled = pool.next(self.connect_timeout).await?;
            let token = auth.token(&pooled, self.leader_after(attempt - 1)).await;
            let response = match &token {
                Ok(token) => send_once(pooled.channel.clone(), token).await,
                Err(status) => Err(status.clone()),
            };
            let status = match response {
                Ok(response) => return Ok(response),
                Err(status) => status,
            };
            // The member has refused it before it ran. The request timeout ends this loop.
            if self.waits_for_rate
                && status.code() == tonic::Code::ResourceExhausted
                && status.is(quorate_types::Error::TooManyRequests)
            {
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            }
            let should_retry = match FailureKind::of(&status) {
                FailureKind::NotSent | FailureKind::NotProcessed => {
                    pool.evict(&pooled);
                    true
                }
                FailureKind::TokenRefused => {
                    renewals += 1;
                    renewals <= TOKEN_RENEWALS_MAX && auth.renew(&token.unwrap_or_default())
                }
                FailureKind::PermissionsChanged => {
                    renewals += 1;
                    auth.renew(&token.unwrap_or_default());
                    renewals <= TOKEN_RENEWALS_MAX
                }
                FailureKind::Learner => pool.len() > 1,
                // If the login failed, the request was not sent.
                FailureKind::Unavailable if token.is_err() => true,
                // A member says this only before it proposes.
                FailureKind::Unavailable if pool.len() > 1 && status.is(quorate_types::Error::NoLeader) => true,
                FailureKind::Unavailable if status.is(quorate_types::Error::TurnedAway) => true,
                FailureKind::Unavailable => idempotent,
                FailureKind::Refused => false,
            };
            if !should_retry || attempt == ATTEMPTS_MAX {
                return Err(explain_transport_error(status));
            }
            if attempt % (pool.len() / 2 + 1) == 0 {
                tokio::time::sleep(RETRY_BACKOFF.mul_f64(1.0 + rand::random::<f64>() / 10.0)).await;
            }
            attempt += 1;
        }
    }

    /// Opens a stream in both directions on one connection, and sends the first request at once, because etcd's server
    /// sends no headers before it. Makes one attempt.
    pub(crate) async fn open<Q, A>(&self, path: &'static str, first: Q) -> Result<Duplex<Q, A>, StreamError>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let Shared { pool, auth } = &*self.shared;
        let pooled = match pool.next(self.connect_timeout).await {
            Ok(pooled) => pooled,
            Err(status) => return Err(self.classify_stream_error(status, &None)),
        };
        let token = match auth.token(&pooled, Leader::Required).await {
            Ok(token) => token,
            Err(status) => return Err(self.classify_stream_error(status, &None)),
        };
        let opened = tokio::time::timeout(
            self.request_timeout,
            duplex(&pooled, token.clone(), self.passes_fence, path, first),
        )
        .await;
        match opened {
            Ok(Ok(duplex)) => Ok(duplex),
            Ok(Err(status)) => {
                if matches!(
                    FailureKind::of(&status),
                    FailureKind::NotSent | FailureKind::NotProcessed
                ) {
                    pool.evict(&pooled);
                }
                Err(self.classify_stream_error(status, &token))
            }
            // Another member may respond.
            Err(_) => Err(StreamError {
                status: self.timeout_error(),
                resumable: true,
            }),
        }
    }

    /// Classifies the error with which a stream ended. Renews a refused token.
    pub(crate) fn classify_stream_error(&self, status: Status, token: &Option<Token>) -> StreamError {
        let resumable = match FailureKind::of(&status) {
            FailureKind::NotSent | FailureKind::NotProcessed | FailureKind::Unavailable => true,
            FailureKind::TokenRefused => self.shared.auth.renew(token),
            FailureKind::PermissionsChanged => {
                self.shared.auth.renew(token);
                true
            }
            FailureKind::Learner => self.shared.pool.len() > 1,
            FailureKind::Refused => false,
        };
        StreamError { status, resumable }
    }
}

/// Sends one request on one connection.
pub(crate) async fn unary<C: Call>(channel: Channel, request: Request<C>) -> Result<C::Response, Status> {
    let mut grpc = ready(channel).await?;
    let path = PathAndQuery::from_static(C::PATH);
    let response = grpc.unary(request, path, ProstCodec::default()).await?;
    Ok(response.into_inner())
}

/// Sends one request on one connection, and returns the stream of its response.
async fn server_streaming<C: StreamCall>(channel: Channel, request: Request<C>) -> Result<Streaming<C::Part>, Status> {
    let mut grpc = ready(channel).await?;
    let path = PathAndQuery::from_static(C::PATH);
    let response = grpc.server_streaming(request, path, ProstCodec::default()).await?;
    Ok(response.into_inner())
}

async fn duplex<Q, A>(
    pooled: &PooledChannel,
    token: Option<Token>,
    passes_fence: bool,
    path: &'static str,
    first: Q,
) -> Result<Duplex<Q, A>, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let (requests, mut queue) = mpsc::channel(8);
    let _ = requests.try_send(first); // there is room, because nothing else was sent
    let mut request = with_headers(
        &token,
        passes_fence,
        stream::poll_fn(move |context| queue.poll_recv(context)),
    );
    require_leader(&mut request);
    let mut grpc = ready(pooled.channel.clone()).await?;
    let path = PathAndQuery::from_static(path);
    let response = grpc.streaming(request, path, ProstCodec::default()).await?;
    Ok(Duplex {
        requests,
        responses: response.into_inner(),
        token,
    })
}

/// A member that has no leader then refuses the request, or ends its stream, so that the client can go to another one.
pub(crate) fn require_leader<T>(request: &mut Request<T>) {
    let yes = MetadataValue::from_static("true");
    request.metadata_mut().insert("hasleader", yes);
}

/// tonic calls each failure of a connection a transport error.
fn explain_transport_error(status: Status) -> Status {
    if status.is(quorate_types::Error::TurnedAway) {
        return Status::unavailable("the member can't serve now: `quoratectl status` tells why");
    }
    if let Some((_, status)) = status
        .message()
        .split_once("grpc-status header missing, mapped from HTTP status code ")
    {
        return Status::unimplemented(format!(
            "the endpoint does not serve the v3 API: it responds with HTTP status {status}"
        ));
    }
    let mut cause = status.source();
    while let Some(error) = cause {
        cause = error.source();
        if cause.is_none() && status.message() == "transport error" {
            return Status::new(status.code(), format!("the connection has ended: {error}"));
        }
    }
    status
}

/// Messages of any size are accepted, as in etcd's client: the server has limits.
async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel)
        .max_decoding_message_size(usize::MAX)
        .max_encoding_message_size(usize::MAX);
    let ready = grpc.ready().await;
    ready.map_err(|error| Status::from_error(Box::new(error)))?;
    Ok(grpc)
}

fn with_headers<T>(token: &Option<Token>, passes_fence: bool, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert(TOKEN, token.clone());
    }
    if passes_fence {
        let yes = MetadataValue::from_static("true");
        request.metadata_mut().insert(quorate_types::fence::PASS_HEADER, yes);
    }
    request
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest};
    use tokio::net::TcpListener;

    use super::*;
    use crate::StatusExt;
    use crate::mock_server::{Behavior, member};

    /// A client of such members, and how many requests each has read.
    async fn client(behaviors: [Behavior; 2]) -> (Client, [Arc<AtomicUsize>; 2]) {
        let [(one, seen_by_one), (other, seen_by_other)] = [member(behaviors[0]).await, member(behaviors[1]).await];
        let client = Client::new(Config::new([one, other])).unwrap();
        client.shared.pool.all_open().await;
        (client, [seen_by_one, seen_by_other])
    }

    #[tokio::test]
    async fn what_a_leaving_member_refuses_goes_to_another() {
        let (client, seen) = client([Behavior::ExcludesSecond, Behavior::Responds]).await;
        for _ in 0..8 {
            client.send(PutRequest::default()).await.unwrap();
        }
        let seen = seen.map(|seen| seen.load(Ordering::Relaxed));
        assert_eq!(seen, [2, 7], "the refused put was sent twice, the others once");
    }

    #[tokio::test]
    async fn a_write_that_may_have_been_applied_is_not_sent_again() {
        let (client, seen) = client([Behavior::ClosesOnFirst, Behavior::Responds]).await;
        let mut failed = 0;
        for _ in 0..8 {
            failed += usize::from(client.send(PutRequest::default()).await.is_err());
        }
        let seen = seen.map(|seen| seen.load(Ordering::Relaxed));
        assert_eq!((failed, seen), (1, [1, 7]));
    }

    #[tokio::test]
    async fn a_read_whose_connection_broke_is_sent_again() {
        let (client, seen) = client([Behavior::ClosesOnFirst, Behavior::Responds]).await;
        for _ in 0..8 {
            client.send(RangeRequest::default()).await.unwrap();
        }
        let seen = seen.map(|seen| seen.load(Ordering::Relaxed));
        assert_eq!(seen, [1, 8]);
    }

    /// The old connection stays open, because the test holds it, as a watch would.
    #[tokio::test]
    async fn a_connection_that_was_taken_out_of_use_is_replaced() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let client = Client::new(Config::new([address])).unwrap();
        let pool = &client.shared.pool;
        let (_first, _) = listener.accept().await.unwrap();
        let pooled = pool.next(Duration::from_secs(30)).await.unwrap();
        pool.evict(&pooled);
        let second = tokio::time::timeout(Duration::from_secs(30), listener.accept()).await;
        second.expect("the client has not dialled again").unwrap();
        drop(pooled);
    }

    #[tokio::test]
    async fn endpoints_that_no_server_listens_on_are_named_with_the_reason() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);
        let config = Config {
            connect_timeout: Duration::from_secs(1),
            ..Config::new([address.clone()])
        };
        let status = Client::new(config)
            .unwrap()
            .send(PutRequest::default())
            .await
            .unwrap_err();
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert!(status.is_unreachable());
        let text = status.message();
        assert!(!Status::unavailable(text).is_unreachable());
        assert!(text.contains(&address) && text.contains("refused"), "{text}");
    }

    #[tokio::test]
    async fn a_silent_server_is_given_up_on() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let client = Client::new(Config::new([address])).unwrap();
        let client = client.within(Duration::from_millis(200));
        let status = client.send(RangeRequest::default()).await.unwrap_err();
        assert_eq!(status.message(), "context deadline exceeded");
    }

    #[tokio::test]
    async fn bad_settings_are_refused_with_the_reason() {
        let of = |endpoints: &[&str]| {
            Client::new(Config::new(endpoints.iter().copied()))
                .unwrap_err()
                .to_string()
        };
        assert_eq!(of(&[]), "no endpoint is given");
        assert!(of(&["ftp://a:1", "no-port"]).starts_with("endpoint \"ftp://a:1\": URL scheme must be"));
        let config = Config {
            credentials: Credentials::Token("a\nb".to_owned()),
            ..Config::new(["127.0.0.1:2379"])
        };
        assert!(Client::new(config).unwrap_err().to_string().contains("characters"));
    }

    #[test]
    fn secrets_are_not_printed() {
        let password = Credentials::Password {
            user: "root".to_owned(),
            password: "hidden".to_owned(),
        };
        let shown = format!("{password:?} {:?}", Credentials::Token("hidden".to_owned()));
        assert!(shown.contains("root") && !shown.contains("hidden"), "{shown}");
    }
}
