//! Keeps foreign web pages from using what a browser has without asking its user: its position on loopback, and its
//! client certificate.
//!
//! A page has two ways to them. It sends a *cross-site* request, which the browser marks. Or its own name is *rebound*
//! to loopback, and then only `Host` gives it away. A rebound page is of the same origin, so it can set every header
//! that the Fetch standard does not forbid. A cross-site page can't, because its preflight is refused.

use std::collections::HashSet;
use std::net::IpAddr;

use http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, REFERER, USER_AGENT, VIA};
use http::uri::Authority;
use http::{Method, Request, Uri, Version};

use super::websocket;
use crate::peer_info::PeerInfo;

/// Browsers send it only to HTTPS and localhost URLs, and pages can't set it.
const FETCH_SITE: &str = "sec-fetch-site";
/// Headers that reverse proxies add. A rebound page can add them too.
const FORWARDING_HEADERS: [&str; 5] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

/// What a member needs to know to tell its own pages from foreign ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrowserGuard {
    /// Host names that the operator has vouched for, in lower case.
    pub names: HashSet<String>,
    /// The ports on which the member listens.
    pub ports: HashSet<u16>,
}

impl BrowserGuard {
    /// Whether a browser has reached loopback through a name that anybody may control.
    pub(crate) fn is_rebound<B>(&self, request: &Request<B>, peer: &PeerInfo) -> bool {
        // With TLS, the browser has checked the name against the member's certificate.
        peer.tls.is_none()
            && is_on_loopback(peer)
            && is_from_browser(request)
            && !self.trusts_host(request)
            && !self.is_proxied(request)
    }

    /// Whether a page of another site uses the browser's position or certificate.
    pub(crate) fn is_cross_site<B>(&self, request: &Request<B>, peer: &PeerInfo) -> bool {
        let has_certificate = peer.tls.as_ref().is_some_and(|tls| tls.has_certificate);
        // A port that a container publishes on loopback sees the address of the bridge.
        let names_loopback = || peer.addr.is_some() && host(request).is_some_and(|host| is_local(host.host()));
        is_from_foreign_page(request, peer)
            && (has_certificate || is_on_loopback(peer) || names_loopback())
            && !self.is_proxied(request)
    }

    fn trusts_host<B>(&self, request: &Request<B>) -> bool {
        host(request).is_some_and(|host| {
            let name = host.host().to_ascii_lowercase();
            address(&name).is_some() || is_local(&name) || self.names.contains(name.trim_end_matches('.'))
        })
    }

    /// Whether the connection is that of a reverse proxy, which decides itself whom it serves.
    fn is_proxied<B>(&self, request: &Request<B>) -> bool {
        let headers = request.headers();
        // No page can produce these. HTTP/1.0 is what nginx speaks unless it is told otherwise.
        if headers.contains_key(VIA) || request.version() == Version::HTTP_10 {
            return true;
        }
        let is_forwarded = FORWARDING_HEADERS.iter().any(|name| headers.contains_key(*name));
        if self.trusts_host(request) {
            return is_forwarded;
        }
        // A rebound page has to name the member's port, while a proxy passes on its own.
        let names_other_port = host(request).is_some_and(|host| !self.ports.contains(&host.port_u16().unwrap_or(80)));
        // The browser has used HTTPS, so something has ended TLS for it.
        let was_encrypted = is_same_site(request);
        names_other_port && (is_forwarded || was_encrypted)
    }
}

fn is_on_loopback(peer: &PeerInfo) -> bool {
    peer.addr.is_some_and(|addr| addr.ip().to_canonical().is_loopback())
}

/// Other clients use any name for loopback, such as an alias from `/etc/hosts`.
fn is_from_browser<B>(request: &Request<B>) -> bool {
    let agent = header(request, USER_AGENT.as_str()).unwrap_or_default();
    let has_browser_agent = agent.starts_with("Mozilla/") && !agent.contains("PowerShell/");
    let headers = request.headers();
    // Firefox lets a page replace `User-Agent`, but not remove `Accept-Language`. Node.js sends that header too, along
    // with one that a rebound page can't have.
    let has_language = headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode");
    // Libraries for WebSockets send an `Origin` of their own accord.
    let has_origin = headers.contains_key(ORIGIN) && !websocket::is_upgrade(request);
    has_browser_agent || has_language || has_origin
}

fn is_same_site<B>(request: &Request<B>) -> bool {
    matches!(header(request, FETCH_SITE), Some("same-origin" | "same-site" | "none"))
}

fn is_from_foreign_page<B>(request: &Request<B>, peer: &PeerInfo) -> bool {
    let headers = request.headers();
    let is_marked = headers.contains_key(FETCH_SITE);
    if !(is_marked || headers.contains_key(ORIGIN)) || is_same_site(request) {
        return false;
    }
    // The user follows a link, and the page that has the link learns nothing.
    if request.method() == Method::GET && header(request, "sec-fetch-dest") == Some("document") {
        return false;
    }
    // Images, scripts and frames are fetched without an `Origin`.
    let page = headers.get(ORIGIN).or_else(|| headers.get(REFERER));
    // Any page can get the origin `null`, in a sandboxed frame.
    let Some((scheme, _)) = page.and_then(|page| page.to_str().ok()?.split_once("://")) else {
        return true;
    };
    // Browser extensions and desktop applications are installed by the user.
    if !matches!(scheme, "http" | "https") {
        return false;
    }
    let Some(page) = page.and_then(|page| Uri::try_from(page.as_bytes()).ok()) else {
        return true;
    };
    let name = page.host().unwrap_or_default();
    let is_own_host = host(request).is_some_and(|host| host.host().eq_ignore_ascii_case(name));
    // Anybody on the network can forge a plaintext page of the member's host.
    let is_downgraded = peer.tls.is_some() && scheme == "http" && is_from_browser(request);
    !is_local(name) && (is_marked || !is_own_host || is_downgraded)
}

fn header<'a, B>(request: &'a Request<B>, name: &str) -> Option<&'a str> {
    request.headers().get(name)?.to_str().ok()
}

fn host<B>(request: &Request<B>) -> Option<Authority> {
    let from_header = || Authority::try_from(request.headers().get(HOST)?.as_bytes()).ok();
    request.uri().authority().cloned().or_else(from_header)
}

fn address(host: &str) -> Option<IpAddr> {
    let address: IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
    Some(address.to_canonical())
}

/// Whether the host is always the browser's own machine. Nobody can register `localhost` or its subdomains, and a
/// connection to `0.0.0.0` ends on loopback.
fn is_local(host: &str) -> bool {
    let last_label = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    last_label.eq_ignore_ascii_case("localhost")
        || address(host).is_some_and(|address| address.is_loopback() || address.is_unspecified())
}

/// The end-to-end tests have the cases on loopback. These need other addresses.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer_info::TlsPeer;

    const LAN: &str = "192.0.2.7:50000";

    fn is_refused(from: &str, has_certificate: bool, headers: &[(&str, &str)]) -> bool {
        let mut request = Request::post("/v3/kv/put").header(USER_AGENT, "Mozilla/5.0");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(()).unwrap();
        let tls = TlsPeer {
            has_certificate,
            ..TlsPeer::default()
        };
        let peer = PeerInfo {
            addr: from.parse().ok(),
            tls: has_certificate.then_some(tls),
        };
        let guard = BrowserGuard::default();
        guard.is_rebound(&request, &peer) || guard.is_cross_site(&request, &peer)
    }

    #[test]
    fn a_foreign_page_is_refused_only_with_a_certificate_or_on_loopback() {
        let origin = ("origin", "https://foreign.test");
        let by_name = [("host", "kv.test:2379"), origin];
        assert!(!is_refused(LAN, false, &by_name));
        assert!(is_refused(LAN, true, &by_name));
        assert!(is_refused("[::ffff:127.0.0.1]:50000", false, &by_name));
        assert!(is_refused(LAN, false, &[("host", "localhost:2379"), origin]));
    }

    #[test]
    fn the_certificate_serves_pages_of_the_same_site() {
        let host = ("host", "kv.test:2379");
        assert!(!is_refused(LAN, true, &[host, ("origin", "https://kv.test")]));
        assert!(is_refused(LAN, true, &[host, ("origin", "http://kv.test")]));
        let sibling = [host, ("origin", "https://ui.kv.test"), (FETCH_SITE, "same-site")];
        assert!(!is_refused(LAN, true, &sibling));
    }
}
