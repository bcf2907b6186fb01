//! URLs with all their parts. Those of members ([`Url`]) have only a scheme, a host and a port.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::uri::PathAndQuery;
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use quorate_types::{Scheme, Url};

/// No message repeats the URL, because it may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum InvalidUrl {
    #[error(transparent)]
    Syntax(#[from] url::ParseError),
    #[error(transparent)]
    Path(#[from] http::uri::InvalidUri),
    #[error("it must begin with http:// or https://")]
    Scheme,
    #[error("it must begin with http://, https://, socks5:// or socks5h://")]
    ProxyScheme,
}

/// An http or https URL. Only `server` may be logged.
pub struct Location {
    pub server: Url,
    pub target: PathAndQuery,
    /// The header for the URL's user and password.
    pub authorization: Option<HeaderValue>,
}

impl Location {
    pub fn parse(text: &str) -> Result<Self, InvalidUrl> {
        match url::Url::parse(text) {
            Err(url::ParseError::RelativeUrlWithoutBase) => Err(InvalidUrl::Scheme),
            url => Self::from_url(&url?),
        }
    }

    /// Resolves the header `Location` after a request to `server` for `target`.
    pub(super) fn resolve(server: &Url, target: &Uri, location: &HeaderValue) -> Result<Self, InvalidUrl> {
        let base = url::Url::parse(&absolute(server, target))?;
        let url = base.join(&String::from_utf8_lossy(location.as_bytes()))?;
        let mut next = Self::from_url(&url)?;
        // The server may be a unix socket, which `base` can't express.
        if url.origin() == base.origin() {
            next.server = server.clone();
        }
        Ok(next)
    }

    fn from_url(url: &url::Url) -> Result<Self, InvalidUrl> {
        let server = match url.scheme() {
            "http" => server_of(url, Scheme::Http, 80)?,
            "https" => server_of(url, Scheme::Https, 443)?,
            _ => return Err(InvalidUrl::Scheme),
        };
        Ok(Self {
            server,
            target: url[url::Position::BeforePath..url::Position::AfterQuery].parse()?,
            authorization: UserInfo::of(url).map(|login| login.header()),
        })
    }
}

/// The user and the password of a URL, without percent-encoding.
#[derive(Clone)]
pub(super) struct UserInfo {
    pub user: Vec<u8>,
    pub password: Vec<u8>,
}

impl UserInfo {
    pub fn of(url: &url::Url) -> Option<Self> {
        (!url.username().is_empty() || url.password().is_some()).then(|| Self {
            user: percent_decode_str(url.username()).collect(),
            password: percent_decode_str(url.password().unwrap_or_default()).collect(),
        })
    }

    pub fn header(&self) -> HeaderValue {
        let encoded = STANDARD.encode([&self.user[..], b":", &self.password].concat());
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).expect("base64 is valid in a header");
        value.set_sensitive(true);
        value
    }
}

pub(super) fn server_of(url: &url::Url, scheme: Scheme, default_port: u16) -> Result<Url, InvalidUrl> {
    let host = url.host_str().ok_or(url::ParseError::EmptyHost)?;
    let authority = &url[url::Position::BeforeHost..url::Position::AfterPort];
    Ok(Url {
        raw: format!("{}://{authority}", url.scheme()),
        scheme,
        host: host.trim_matches(['[', ']']).to_owned(),
        port: url.port().unwrap_or(default_port),
    })
}

pub(super) fn host_header(server: &Url) -> String {
    if server.scheme.is_unix() || server.host.is_empty() {
        return "localhost".to_owned();
    }
    let authority = server.authority();
    let default_port = if server.is_tls() { ":443" } else { ":80" };
    authority.strip_suffix(default_port).unwrap_or(&authority).to_owned()
}

pub(super) fn absolute(server: &Url, target: &Uri) -> String {
    let scheme = if server.is_tls() { "https" } else { "http" };
    format!("{scheme}://{}{target}", host_header(server))
}
