//! How the client identifies itself: not at all, as a user with a password, or by a token.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::AuthenticateRequest;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::client::{Leader, require_leader, unary};
use crate::pool::{ConnectionId, PooledChannel};
use crate::status::StatusExt;

/// The metadata key in which etcd's servers look for the token.
pub const TOKEN: &str = "token";

/// How the client proves who it is. A client certificate can do that, too.
#[derive(Clone, Default)]
pub enum Credentials {
    #[default]
    None,
    /// The client requests a token, and another one when that has expired.
    Password { user: String, password: String },
    /// A token that was made elsewhere, such as a JWT.
    Token(String),
}

impl Credentials {
    pub fn has_password(&self) -> bool {
        matches!(self, Self::Password { .. })
    }
}

/// Without the secrets.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Password { user, .. } => write!(f, "Password of {user:?}"),
            Self::Token(_) => f.write_str("Token"),
        }
    }
}

pub type Token = MetadataValue<Ascii>;

#[derive(Debug, thiserror::Error)]
#[error("the token has characters that HTTP does not allow")]
pub struct InvalidToken;

/// The tokens in use.
#[derive(Debug, Default)]
struct Tokens {
    shared: SharedToken,
    /// etcd's simple tokens, each with the connection that has issued it. Such a token names the log index of its login,
    /// and a member holds a request until it has applied that index. A restore starts the log again, so a member behind
    /// another connection might neither respond nor refuse the token.
    of_connections: Vec<(ConnectionId, Token)>,
}

/// The token for all connections.
#[derive(Debug, Default)]
enum SharedToken {
    #[default]
    Missing,
    /// `None` if the server has authentication switched off.
    Present(Option<Token>),
}

impl Tokens {
    /// `None`: the caller must log in.
    fn get(&self, connection: ConnectionId) -> Option<Option<Token>> {
        if let SharedToken::Present(token) = &self.shared {
            return Some(token.clone());
        }
        let (_, token) = self.of_connections.iter().find(|(issuer, _)| *issuer == connection)?;
        Some(Some(token.clone()))
    }

    fn insert(&mut self, connection: ConnectionId, token: Option<Token>) {
        match token {
            Some(token) if names_log_index(&token) => {
                self.of_connections
                    .retain(|(issuer, _)| issuer.endpoint != connection.endpoint);
                self.of_connections.push((connection, token));
            }
            token => self.shared = SharedToken::Present(token),
        }
    }

    /// Keeps a newer token, which another request may have got already.
    fn remove(&mut self, refused: &Option<Token>) {
        if matches!(&self.shared, SharedToken::Present(token) if token == refused) {
            self.shared = SharedToken::Missing;
        }
        // The others have probably expired too, and a request would use up its renewals on them.
        if self
            .of_connections
            .iter()
            .any(|(_, token)| Some(token) == refused.as_ref())
        {
            self.of_connections.clear();
        }
    }
}

/// Whether the token is `PREFIX.INDEX`. Quorate's tokens and JSON Web Tokens have more parts.
fn names_log_index(token: &Token) -> bool {
    let parts = token.to_str().ok().and_then(|text| text.split_once('.'));
    parts.is_some_and(|(_, index)| index.parse::<u64>().is_ok())
}

#[derive(Debug)]
pub struct Authenticator {
    credentials: Credentials,
    fallback: Credentials,
    /// The fallback has worked last. Members throttle a client that keeps sending a wrong password.
    prefers_fallback: AtomicBool,
    tokens: Mutex<Tokens>,
}

impl Authenticator {
    pub fn new(credentials: Credentials, fallback: Credentials) -> Result<Self, InvalidToken> {
        let shared = match &credentials {
            Credentials::None => SharedToken::Present(None),
            Credentials::Password { .. } => SharedToken::Missing,
            Credentials::Token(token) => SharedToken::Present(Some(parse_token(token)?)),
        };
        let tokens = Tokens {
            shared,
            ..Tokens::default()
        };
        Ok(Self {
            credentials,
            fallback,
            prefers_fallback: AtomicBool::new(false),
            tokens: Mutex::new(tokens),
        })
    }

    /// The credentials in the order in which a login tries them.
    pub fn in_order(&self) -> [&Credentials; 2] {
        self.ordered(self.prefers_fallback.load(Ordering::Relaxed))
    }

    fn ordered(&self, prefers_fallback: bool) -> [&Credentials; 2] {
        if prefers_fallback {
            [&self.fallback, &self.credentials]
        } else {
            [&self.credentials, &self.fallback]
        }
    }

    /// The token to send on this connection. Requests one there if necessary.
    pub async fn token(&self, pooled: &PooledChannel, leader: Leader) -> Result<Option<Token>, Status> {
        if let Some(token) = self.tokens.lock().get(pooled.id) {
            return Ok(token);
        }
        let _login = pooled.login.lock().await;
        if let Some(token) = self.tokens.lock().get(pooled.id) {
            return Ok(token);
        }
        let prefers_fallback = self.prefers_fallback.load(Ordering::Relaxed);
        let [first, second] = self.ordered(prefers_fallback);
        let token = match log_in(first, &pooled.channel, leader).await {
            Err(status) if status.is(Error::AuthFailed) && second.has_password() => {
                let token = log_in(second, &pooled.channel, leader).await?;
                self.prefers_fallback.store(!prefers_fallback, Ordering::Relaxed);
                token
            }
            result => result?,
        };
        self.tokens.lock().insert(pooled.id, token.clone());
        Ok(token)
    }

    /// Called when a server refused `token`. Returns whether the client can get another one.
    pub fn renew(&self, token: &Option<Token>) -> bool {
        let has_password = self.credentials.has_password();
        if has_password {
            self.tokens.lock().remove(token);
        }
        has_password
    }
}

async fn log_in(credentials: &Credentials, channel: &Channel, leader: Leader) -> Result<Option<Token>, Status> {
    let Credentials::Password { user, password } = credentials else {
        return Ok(None);
    };
    let mut request = Request::new(AuthenticateRequest {
        name: user.clone(),
        password: password.clone(),
    });
    if leader == Leader::Required {
        require_leader(&mut request);
    }
    match unary(channel.clone(), request).await {
        Ok(response) => parse_token(&response.token)
            .map(Some)
            .map_err(|error| Status::internal(error.to_string())),
        Err(status) if status.is(Error::AuthNotEnabled) => Ok(None),
        Err(status) => Err(status),
    }
}

fn parse_token(token: &str) -> Result<Token, InvalidToken> {
    let token: Result<Token, _> = token.parse();
    let mut token = token.map_err(|_| InvalidToken)?;
    token.set_sensitive(true);
    Ok(token)
}
