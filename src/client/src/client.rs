//! Sends requests, and repeats them where that is safe.

use std::collections::HashMap;
use std::error::Error as _;
use std::net::IpAddr;
use std::sync::Arc;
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

use crate::calls::{Call, StreamCall};
use crate::endpoint::{self, InvalidEndpoint};
use crate::fate::Fate;
use crate::login::{Credentials, InvalidToken, Login, TOKEN, Token};
use crate::pool::{Line, Pool};

/// Attempts for one request. etcd's client has the same limit.
const ATTEMPTS: usize = 100;
/// The pause after attempts at a majority of the endpoints. Up to a tenth is added, so that clients spread.
const PAUSE: Duration = Duration::from_millis(25);
/// New tokens that one request may ask for. More can't help, and each costs the server a password check.
const RENEWALS: usize = 3;

/// What a client needs to know.
#[derive(Clone, Debug)]
pub struct Config {
    /// `https://host:port`, `http://host:port`, `unix:///path` or `host:port`, at least one.
    pub endpoints: Vec<String>,
    /// The files for endpoints with TLS. Endpoints without a scheme use TLS if this is set.
    pub tls: Option<ClientTlsOptions>,
    pub credentials: Credentials,
    /// How long a request waits for a connection if no endpoint can be reached.
    pub connect_timeout: Duration,
    /// How long a request may take, all attempts together. [`Client::within`] changes it.
    pub request_timeout: Duration,
    /// Where hosts are. The client asks DNS only for those that are not here.
    pub addresses: HashMap<String, IpAddr>,
}

impl Config {
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            credentials: Credentials::None,
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            addresses: HashMap::new(),
        }
    }
}

/// Why a client can't be made.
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
    limit: Duration,
}

#[derive(Debug)]
struct Shared {
    pool: Pool,
    login: Login,
    patience: Duration,
}

/// A call whose requests and answers are streams.
#[derive(Debug)]
pub(crate) struct Duplex<Q, A> {
    /// Dropping it ends the stream of requests.
    pub requests: mpsc::Sender<Q>,
    pub answers: Streaming<A>,
    /// The token that the stream was opened with.
    pub token: Option<Token>,
}

/// Why a stream ended.
#[derive(Debug)]
pub(crate) struct Broken {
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
        let urls = config.endpoints.into_iter().map(|endpoint| {
            endpoint::parse(&endpoint, tls.is_some()).map_err(|why| ConfigError::Endpoint { endpoint, why })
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
        let login = Login::new(config.credentials)?;
        let shared = Shared {
            pool: Pool::new(urls, tls, config.addresses),
            login,
            patience: config.connect_timeout,
        };
        Ok(Self {
            shared: Arc::new(shared),
            limit: config.request_timeout,
        })
    }

    /// The same client with another limit for each request.
    #[must_use]
    pub fn within(&self, limit: Duration) -> Self {
        let shared = self.shared.clone();
        Self { shared, limit }
    }

    pub(crate) fn limit(&self) -> Duration {
        self.limit
    }

    /// Why no endpoint can be reached, if that is so.
    pub(crate) fn connection_failure(&self) -> Option<Status> {
        self.shared.pool.failure()
    }

    /// The error for a request that has timed out. It starts with the text of etcd's client, because scripts look for it.
    pub fn timeout_error(&self) -> Status {
        Status::deadline_exceeded(match self.connection_failure() {
            Some(cause) => format!("context deadline exceeded: {}", cause.message()),
            None => "context deadline exceeded".to_owned(),
        })
    }

    /// Sends a request and returns its answer. A write is sent again only if no server can have applied it.
    pub async fn send<C: Call>(&self, request: C) -> Result<C::Answer, Status> {
        let ask = |channel, token: &Option<Token>| unary(channel, with(token, request.clone()));
        let answer = tokio::time::timeout(self.limit, self.attempts(C::REPEATABLE, ask)).await;
        answer.unwrap_or_else(|_| Err(self.timeout_error()))
    }

    /// Sends a request whose answer comes in parts. The limit of a request holds until the first of them; a stream that
    /// breaks later is not opened again.
    pub async fn stream<C: StreamCall>(&self, request: C) -> Result<Streaming<C::Part>, Status> {
        let ask = |channel, token: &Option<Token>| parts(channel, with(token, request.clone()));
        let opened = tokio::time::timeout(self.limit, self.attempts(true, ask)).await;
        opened.unwrap_or_else(|_| Err(self.timeout_error()))
    }

    /// `repeatable`: a second execution of the request does no harm.
    async fn attempts<A, F>(&self, repeatable: bool, ask: impl Fn(Channel, &Option<Token>) -> F) -> Result<A, Status>
    where
        F: Future<Output = Result<A, Status>>,
    {
        let Shared { pool, login, patience } = &*self.shared;
        let mut renewals = 0;
        let mut attempt = 1;
        loop {
            let line = pool.next(*patience).await?;
            let token = login.token(&line.channel).await;
            let answer = match &token {
                Ok(token) => ask(line.channel.clone(), token).await,
                Err(status) => Err(status.clone()),
            };
            let status = match answer {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            let again = match Fate::of(&status) {
                Fate::NotSent | Fate::NotProcessed => {
                    pool.lose(&line);
                    true
                }
                Fate::TokenRefused => {
                    renewals += 1;
                    renewals <= RENEWALS && login.renew(&token.unwrap_or_default()).await
                }
                Fate::RightsChanged => {
                    renewals += 1;
                    login.renew(&token.unwrap_or_default()).await;
                    renewals <= RENEWALS
                }
                // If the login failed, the request was not sent.
                Fate::Unavailable => repeatable || token.is_err(),
                Fate::Refused => false,
            };
            if !again || attempt == ATTEMPTS {
                return Err(in_words(status));
            }
            if attempt % (pool.len() / 2 + 1) == 0 {
                tokio::time::sleep(PAUSE.mul_f64(1.0 + rand::random::<f64>() / 10.0)).await;
            }
            attempt += 1;
        }
    }

    /// Opens a stream in both directions on one connection, and sends the first request at once, because etcd's server
    /// sends no headers before it. Makes one attempt.
    pub(crate) async fn open<Q, A>(&self, path: &'static str, first: Q) -> Result<Duplex<Q, A>, Broken>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let Shared { pool, login, patience } = &*self.shared;
        let line = match pool.next(*patience).await {
            Ok(line) => line,
            Err(status) => return Err(self.broken(status, &None).await),
        };
        let token = match login.token(&line.channel).await {
            Ok(token) => token,
            Err(status) => return Err(self.broken(status, &None).await),
        };
        let opened = tokio::time::timeout(self.limit, duplex(&line, token.clone(), path, first)).await;
        match opened {
            Ok(Ok(duplex)) => Ok(duplex),
            Ok(Err(status)) => {
                if matches!(Fate::of(&status), Fate::NotSent | Fate::NotProcessed) {
                    pool.lose(&line);
                }
                Err(self.broken(status, &token).await)
            }
            // Another member may answer.
            Err(_) => Err(Broken {
                status: self.timeout_error(),
                resumable: true,
            }),
        }
    }

    /// Judges the error with which a stream ended. Renews a refused token.
    pub(crate) async fn broken(&self, status: Status, token: &Option<Token>) -> Broken {
        let resumable = match Fate::of(&status) {
            Fate::NotSent | Fate::NotProcessed | Fate::Unavailable => true,
            Fate::TokenRefused => self.shared.login.renew(token).await,
            Fate::RightsChanged => {
                self.shared.login.renew(token).await;
                true
            }
            Fate::Refused => false,
        };
        Broken { status, resumable }
    }
}

/// Sends one request on one connection.
pub(crate) async fn unary<C: Call>(channel: Channel, request: Request<C>) -> Result<C::Answer, Status> {
    let mut grpc = ready(channel).await?;
    let path = PathAndQuery::from_static(C::PATH);
    let answer = grpc.unary(request, path, ProstCodec::default()).await?;
    Ok(answer.into_inner())
}

/// Sends one request on one connection, and returns the stream of its answer.
async fn parts<C: StreamCall>(channel: Channel, request: Request<C>) -> Result<Streaming<C::Part>, Status> {
    let mut grpc = ready(channel).await?;
    let path = PathAndQuery::from_static(C::PATH);
    let answer = grpc.server_streaming(request, path, ProstCodec::default()).await?;
    Ok(answer.into_inner())
}

async fn duplex<Q, A>(line: &Line, token: Option<Token>, path: &'static str, first: Q) -> Result<Duplex<Q, A>, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let (requests, mut queue) = mpsc::channel(8);
    let _ = requests.try_send(first); // there is room, because nothing else was sent
    let mut request = with(&token, stream::poll_fn(move |context| queue.poll_recv(context)));
    // A member that has no leader ends the stream then, so that the client can go to another one.
    let yes = MetadataValue::from_static("true");
    request.metadata_mut().insert("hasleader", yes);
    let mut grpc = ready(line.channel.clone()).await?;
    let path = PathAndQuery::from_static(path);
    let answer = grpc.streaming(request, path, ProstCodec::default()).await?;
    Ok(Duplex {
        requests,
        answers: answer.into_inner(),
        token,
    })
}

/// tonic calls each failure of a connection a transport error.
fn in_words(status: Status) -> Status {
    if let Some((_, status)) = status
        .message()
        .split_once("grpc-status header missing, mapped from HTTP status code ")
    {
        return Status::unimplemented(format!(
            "the endpoint does not serve the v3 API: it answers with HTTP status {status}"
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

fn with<T>(token: &Option<Token>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert(TOKEN, token.clone());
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
    use crate::stand_in::{Behavior, member};

    /// A client of such members, and how many requests each has read.
    async fn client(behaviors: [Behavior; 2]) -> (Client, [Arc<AtomicUsize>; 2]) {
        let [(one, seen_by_one), (other, seen_by_other)] = [member(behaviors[0]).await, member(behaviors[1]).await];
        let client = Client::new(Config::new([one, other])).unwrap();
        client.shared.pool.all_open().await;
        (client, [seen_by_one, seen_by_other])
    }

    #[tokio::test]
    async fn what_a_leaving_member_refuses_goes_to_another() {
        let (client, seen) = client([Behavior::ExcludesSecond, Behavior::Answers]).await;
        for _ in 0..8 {
            client.send(PutRequest::default()).await.unwrap();
        }
        let seen = seen.map(|seen| seen.load(Ordering::Relaxed));
        assert_eq!(seen, [2, 7], "the refused put was sent twice, the others once");
    }

    #[tokio::test]
    async fn a_write_that_may_have_been_applied_is_not_sent_again() {
        let (client, seen) = client([Behavior::ClosesOnFirst, Behavior::Answers]).await;
        let mut failed = 0;
        for _ in 0..8 {
            failed += usize::from(client.send(PutRequest::default()).await.is_err());
        }
        let seen = seen.map(|seen| seen.load(Ordering::Relaxed));
        assert_eq!((failed, seen), (1, [1, 7]));
    }

    #[tokio::test]
    async fn a_read_whose_connection_broke_is_sent_again() {
        let (client, seen) = client([Behavior::ClosesOnFirst, Behavior::Answers]).await;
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
        let line = pool.next(Duration::from_secs(30)).await.unwrap();
        pool.lose(&line);
        let second = tokio::time::timeout(Duration::from_secs(30), listener.accept()).await;
        second.expect("the client has not dialled again").unwrap();
        drop(line);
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
        assert!(of(&["127.0.0.1:2379", "ftp://a:1"]).starts_with("endpoint \"ftp://a:1\": URL scheme must be"));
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
