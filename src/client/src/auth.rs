//! How the client identifies itself: not at all, as a user with a password, or by a token.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use quorate_types::Error;
use quorate_types::proto::etcdserverpb::AuthenticateRequest;
use tokio::sync::Mutex;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::client::unary;
use crate::pool::Pool;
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

/// The token in use.
#[derive(Debug)]
enum TokenState {
    /// The next request must fetch one.
    Missing,
    /// `None` if the server has authentication switched off.
    Present(Option<Token>),
    /// A simple token of etcd. It names the log index of its login, and etcd holds a request until it has applied that
    /// index. A restore starts the log again, so etcd would neither respond nor refuse the token. The client therefore
    /// uses it only while a connection from before the login is open.
    Indexed { token: Token, requested_at: Instant },
}

impl TokenState {
    fn after_login(token: Option<Token>, requested_at: Instant) -> Self {
        match token {
            Some(token) if names_log_index(&token) => Self::Indexed { token, requested_at },
            token => Self::Present(token),
        }
    }

    fn holds(&self, given: &Option<Token>) -> bool {
        match self {
            Self::Missing => false,
            Self::Present(token) => token == given,
            Self::Indexed { token, .. } => Some(token) == given.as_ref(),
        }
    }
}

#[derive(Debug)]
pub struct Authenticator {
    credentials: Credentials,
    fallback: Credentials,
    /// The fallback has worked last. Members throttle a client that keeps sending a wrong password.
    prefers_fallback: AtomicBool,
    /// Held while a request fetches a token, so that the others wait for it instead of fetching their own.
    state: Mutex<TokenState>,
}

impl Authenticator {
    pub fn new(credentials: Credentials, fallback: Credentials) -> Result<Self, InvalidToken> {
        let state = match &credentials {
            Credentials::None => TokenState::Present(None),
            Credentials::Password { .. } => TokenState::Missing,
            Credentials::Token(token) => TokenState::Present(Some(parse_token(token)?)),
        };
        Ok(Self {
            credentials,
            fallback,
            prefers_fallback: AtomicBool::new(false),
            state: Mutex::new(state),
        })
    }

    /// The credentials in the order in which a login tries them.
    pub fn in_order(&self) -> [&Credentials; 2] {
        if self.prefers_fallback.load(Ordering::Relaxed) {
            [&self.fallback, &self.credentials]
        } else {
            [&self.credentials, &self.fallback]
        }
    }

    /// The token to send. Requests one over `channel`, which is of `pool`, if necessary.
    pub async fn token(&self, pool: &Pool, channel: &Channel) -> Result<Option<Token>, Status> {
        let mut state = self.state.lock().await;
        match &*state {
            TokenState::Present(token) => return Ok(token.clone()),
            TokenState::Indexed { token, requested_at } if pool.is_connected_since(*requested_at) => {
                return Ok(Some(token.clone()));
            }
            TokenState::Indexed { .. } | TokenState::Missing => {}
        }
        let requested_at = Instant::now();
        let [first, second] = self.in_order();
        let token = match log_in(first, channel).await {
            Err(status) if status.is(Error::AuthFailed) && second.has_password() => {
                let token = log_in(second, channel).await?;
                self.prefers_fallback.fetch_not(Ordering::Relaxed);
                token
            }
            result => result?,
        };
        *state = TokenState::after_login(token.clone(), requested_at);
        Ok(token)
    }

    /// Called when a server refused `token`. Returns whether the client can get another one.
    pub async fn renew(&self, token: &Option<Token>) -> bool {
        let has_password = self.credentials.has_password();
        let mut state = self.state.lock().await;
        // Another request may have got a new token already.
        if has_password && state.holds(token) {
            *state = TokenState::Missing;
        }
        has_password
    }
}

async fn log_in(credentials: &Credentials, channel: &Channel) -> Result<Option<Token>, Status> {
    let Credentials::Password { user, password } = credentials else {
        return Ok(None);
    };
    let request = AuthenticateRequest {
        name: user.clone(),
        password: password.clone(),
    };
    match unary(channel.clone(), Request::new(request)).await {
        Ok(response) => parse_token(&response.token)
            .map(Some)
            .map_err(|error| Status::internal(error.to_string())),
        Err(status) if status.is(Error::AuthNotEnabled) => Ok(None),
        Err(status) => Err(status),
    }
}

/// Whether the token is `PREFIX.INDEX`. Quorate's tokens and JSON Web Tokens have more parts. They outlive a restart, so
/// a reconnection costs no login, which would need a quorum.
fn names_log_index(token: &Token) -> bool {
    let parts = token.to_str().ok().and_then(|text| text.split_once('.'));
    parts.is_some_and(|(_, index)| index.parse::<u64>().is_ok())
}

fn parse_token(token: &str) -> Result<Token, InvalidToken> {
    let token: Result<Token, _> = token.parse();
    let mut token = token.map_err(|_| InvalidToken)?;
    token.set_sensitive(true);
    Ok(token)
}
