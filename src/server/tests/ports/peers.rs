//! Connections between members: which certificates each side accepts, and the errors and log lines for refused ones.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_cluster::peer::dial::{Dialer, PeerStream};
use quorate_config::tls::peer_listeners;
use quorate_config::{Config, load};
use quorate_edge::listen::{ListenLimits, Server, Service, bind};
use quorate_runtime::tls::Alpn;
use quorate_server::internals::ops;
use quorate_types::Url;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tracing::field::{Field, Visit};
use tracing::span;

use crate::certificates::Authority;
use crate::kit::{self, *};

/// Collects the log lines of this thread as `message | field=value | …`.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    fn start() -> (Self, tracing::subscriber::DefaultGuard) {
        let log = Self::default();
        let guard = tracing::subscriber::set_default(log.clone());
        (log, guard)
    }

    async fn wait_for(&self, message: &str, text: &str) {
        let start = Instant::now();
        loop {
            let lines = self.0.lock().clone();
            if lines.iter().any(|line| line.contains(message) && line.contains(text)) {
                return;
            }
            assert!(
                start.elapsed() < Duration::from_secs(60),
                "no {message:?} with {text:?} in {lines:#?}"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

impl tracing::Subscriber for Log {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("quorate") && *metadata.level() <= tracing::Level::INFO
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = Line(String::new());
        event.record(&mut line);
        self.0.lock().push(line.0);
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0 += &format!("{}={value:?} | ", field.name());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0 += &format!("{}={value} | ", field.name());
    }
}

fn config(args: &[String]) -> Config {
    let words = std::iter::once("quorate".to_owned()).chain(args.iter().cloned());
    load(words.map(Into::into), std::iter::empty()).unwrap().config
}

/// The settings of a member whose certificate is `NAME.pem`. In an argument, `file:NAME` stands for a file of the
/// authority.
fn member(ca: &Authority, name: &str, more: &[&str]) -> Config {
    let file = |text: &str| match text.split_once("file:") {
        Some((flag, file)) => format!("{flag}{}", ca.path(file).display()),
        None => text.to_owned(),
    };
    let mut args = vec![
        "--listen-peer-urls=https://127.0.0.1:0".to_owned(),
        file(&format!("--peer-cert-file=file:{name}.pem")),
        file(&format!("--peer-key-file=file:{name}-key.pem")),
        file("--peer-trusted-ca-file=file:ca.pem"),
    ];
    args.extend(more.iter().map(|text| file(text)));
    config(&args)
}

struct Peer {
    addr: SocketAddr,
    _server: Server,
}

impl Peer {
    fn url(&self, scheme: &str, host: &str) -> Url {
        Url::parse(&format!("{scheme}://{host}:{}", self.addr.port())).unwrap()
    }
}

/// Starts a peer port with these settings.
fn serve(config: &Config) -> Peer {
    serve_within(config, ListenLimits::default())
}

fn serve_within(config: &Config, limits: ListenLimits) -> Peer {
    let tls = peer_listeners(config).unwrap();
    let urls: Vec<_> = config.listen_peer_urls.iter().map(Into::into).collect();
    let binding = bind(&urls, Default::default()).unwrap().remove(0);
    let addr = binding.local_addr().unwrap_or_else(|| ([0, 0, 0, 0], 0).into());
    let server = Server::new(limits);
    let http = ops::peer(kit::settings(&Arc::new(Node::default())));
    server.serve(binding, Service::peer(peer_port(), http, tls));
    Peer { addr, _server: server }
}

/// Requests the version and leaves the connection open.
async fn get_version(io: &mut Box<dyn PeerStream>) -> io::Result<String> {
    io.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n").await?;
    let mut response = Vec::new();
    let mut buffer = [0; 1024];
    while !response.ends_with(b"}") {
        match io.read(&mut buffer).await? {
            0 => {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "closed without a response",
                ));
            }
            n => response.extend_from_slice(&buffer[..n]),
        }
    }
    Ok(String::from_utf8(response).unwrap())
}

/// Returns whether the member at `url` responds. The error is the one that the dialling side gets.
async fn reach(dialer: &Dialer, url: &Url) -> Result<(), String> {
    let request = async {
        let mut io = dialer.dial(url).await?;
        get_version(&mut io).await
    };
    let response = soon(request).await.map_err(|error| error.to_string())?;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    Ok(())
}

/// The certificate under test, further settings of the side that verifies it, and the expected result. For a refused
/// certificate these are two texts: the error of the dialling side, and what the other side logs.
type Case<'a> = (&'a str, &'a [&'a str], Result<(), (&'a str, &'a str)>);

const REJECTED: &str = "rejected connection on peer endpoint";

/// A client that disconnects during the handshake causes no warning, because an operator can't act on it. A client with
/// another protocol does.
#[tokio::test]
async fn a_disconnect_during_the_handshake_logs_no_warning() {
    let ca = Authority::new();
    ca.write("server", &ca.peer("m1"));
    let (log, _guard) = Log::start();
    let peer = serve(&member(&ca, "server", &[]));
    // First send a TLS record that announces more bytes than follow, then plaintext.
    for bytes in [&b"\x16\x03\x01\x02\x00\x01"[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
        let mut io = TcpStream::connect(peer.addr).await.unwrap();
        io.write_all(bytes).await.unwrap();
        io.shutdown().await.unwrap();
        let _ = io.read(&mut [0; 64]).await;
    }
    log.wait_for(REJECTED, "does not look like a TLS handshake").await;
    let lines = log.0.lock().clone();
    let rejected = lines.iter().filter(|line| line.contains(REJECTED)).count();
    assert_eq!(rejected, 1, "{lines:#?}");
}

/// Each certificate is tried in both directions.
#[tokio::test]
async fn spiffe_ids_of_members_matrix() {
    const ID: &str = "spiffe://example.org/kv";
    let allowed = format!("--peer-cert-allowed-uri=spiffe://example.org/old,{ID}");
    let ca = Authority::new();
    let other = Authority::new();
    ca.write("own", &ca.workload(&[ID], &["127.0.0.1"]));
    let (log, _guard) = Log::start();
    let unlisted = Some("is not among the allowed URIs");
    for (leaf, refusal) in [
        (ca.workload(&[ID], &[]), None),
        (ca.workload(&[ID], &["127.0.0.1"]), None),
        (
            ca.workload(&[ID], &["10.0.0.9"]),
            Some("valid for 10.0.0.9, not 127.0.0.1"),
        ),
        (ca.workload(&["spiffe://example.org/app"], &[]), unlisted),
        (ca.workload(&["spiffe://example.org/kv/below"], &[]), unlisted),
        (ca.workload(&["spiffe://other.org/kv"], &[]), unlisted),
        (
            ca.workload(&[ID, "spiffe://example.org/app"], &[]),
            Some("it has 2 URI names"),
        ),
        (ca.peer(ID), Some("it has no URI name")),
        (ca.peer_at(&[], ID), Some("it has no URI name")),
        (other.workload(&[ID], &[]), Some("signed by unknown authority")),
    ] {
        log.0.lock().clear();
        ca.write("tried", &leaf);
        let strict = member(&ca, "own", &[&allowed]);
        let tried = member(&ca, "tried", &[]);
        let [strict_port, tried_port] = [&strict, &tried].map(serve);
        let incoming = reach(&Dialer::new(&tried).unwrap(), &strict_port.url("https", "127.0.0.1")).await;
        let outgoing = reach(&Dialer::new(&strict).unwrap(), &tried_port.url("https", "127.0.0.1")).await;
        let Some(text) = refusal else {
            assert_eq!((incoming, outgoing), (Ok(()), Ok(())));
            continue;
        };
        assert!(incoming.is_err(), "{text}");
        log.wait_for(REJECTED, text).await;
        assert!(outgoing.as_ref().unwrap_err().contains(text), "{outgoing:?}");
    }
    // Without the flag, an ID does not stand in for the host.
    ca.write("tried", &ca.workload(&[ID], &[]));
    let port = serve(&member(&ca, "tried", &[]));
    let dialer = Dialer::new(&member(&ca, "own", &[])).unwrap();
    let error = reach(&dialer, &port.url("https", "127.0.0.1")).await.unwrap_err();
    assert!(error.contains("not valid for any names"), "{error}");
}

/// Certificates of members that connect to us. The errors on both sides name the reason of a refusal.
#[tokio::test]
async fn certificate_rule_matrix() {
    let ca = Authority::new();
    let other = Authority::new();
    ca.write("server", &ca.peer("m1"));
    ca.write("good", &ca.peer("m2"));
    ca.write("expired", &ca.issue(&["127.0.0.1"], "m2", &[ClientAuth], true));
    ca.write("stranger", &other.peer("m2"));
    ca.write("misused", &ca.issue(&["127.0.0.1"], "m2", &[ServerAuth], false));
    ca.write("elsewhere", &ca.peer_at(&["10.0.0.9"], "m2"));
    ca.write("named", &ca.peer_at(&["10.0.0.9", "nowhere.invalid"], "m2"));
    ca.write("nameless", &ca.peer_at(&[], ""));
    let revoked = ca.peer("m2");
    ca.write("revoked", &revoked);
    ca.revoke(&[revoked.serial]);
    let (log, _guard) = Log::start();

    let refused_here = "remote error: tls: ";
    let cases: &[Case<'_>] = &[
        ("good", &[], Ok(())),
        ("good", &["--peer-crl-file=file:crl.pem"], Ok(())),
        ("good", &["--peer-cert-allowed-cn=m1,m2"], Ok(())),
        (
            "good",
            &["--peer-cert-allowed-hostname=other.example,localhost"],
            Ok(()),
        ),
        ("good", &["--peer-cert-allowed-hostname=127.0.0.1"], Ok(())),
        ("nameless", &["--peer-cert-allowed-cn="], Ok(())),
        ("elsewhere", &["--peer-skip-client-san-verification"], Ok(())),
        (
            "expired",
            &[],
            Err((
                "expired certificate",
                "x509: certificate has expired or is not yet valid: current time",
            )),
        ),
        (
            "stranger",
            &[],
            Err((
                "unknown certificate authority",
                "x509: certificate signed by unknown authority",
            )),
        ),
        (
            "misused",
            &[],
            Err((
                "unsupported certificate",
                "certificate specifies an incompatible key usage",
            )),
        ),
        (
            "revoked",
            &["--peer-crl-file=file:crl.pem"],
            Err(("revoked certificate", "certificate is on the revocation list")),
        ),
        (
            "good",
            &["--peer-cert-allowed-cn=m1"],
            Err(("bad certificate", "client certificate authentication failed")),
        ),
        (
            "good",
            &["--peer-cert-allowed-hostname=other.example"],
            Err(("bad certificate", "client certificate authentication failed")),
        ),
        (
            "elsewhere",
            &[],
            Err(("", "x509: certificate is valid for 10.0.0.9, not 127.0.0.1")),
        ),
        (
            "named",
            &[],
            Err((
                "",
                r#"tls: "127.0.0.1" does not match any of DNSNames ["nowhere.invalid"]"#,
            )),
        ),
    ];
    for (certificate, rules, expected) in cases {
        log.0.lock().clear();
        let peer = serve(&member(&ca, "server", rules));
        let dialer = Dialer::new(&member(&ca, certificate, &[])).unwrap();
        let url = peer.url("https", "127.0.0.1");
        let reached = reach(&dialer, &url).await;
        match expected {
            Ok(()) => assert_eq!(reached, Ok(()), "{certificate} {rules:?}"),
            Err((dial_error, logged)) => {
                let error = reached.unwrap_err();
                // A certificate that is refused after the handshake only shows as a closed connection.
                if !dial_error.is_empty() {
                    let suffix = format!("{url}: {refused_here}{dial_error}");
                    assert!(error.ends_with(&suffix), "{certificate} {rules:?}: {error}");
                }
                log.wait_for(REJECTED, logged).await;
            }
        }
    }

    log.0.lock().clear();
    let peer = serve(&member(&ca, "server", &[]));
    let trust = format!("--peer-trusted-ca-file={}", ca.path("ca.pem").display());
    let without = Dialer::new(&config(&[trust])).unwrap();
    let error = reach(&without, &peer.url("https", "localhost")).await.unwrap_err();
    assert!(error.ends_with("remote error: tls: certificate required"), "{error}");
    log.wait_for(REJECTED, "tls: client didn't provide a certificate").await;
    // The certificate for connecting takes precedence over the one for serving.
    let both = [
        "--peer-client-cert-file=file:good.pem",
        "--peer-client-key-file=file:good-key.pem",
    ];
    let dialer = Dialer::new(&member(&ca, "expired", &both)).unwrap();
    assert_eq!(reach(&dialer, &peer.url("https", "127.0.0.1")).await, Ok(()));
}

/// One CA issues all certificates, as with kubeadm or `quoratectl pki`.
#[tokio::test]
async fn a_client_is_no_member() {
    let ca = Authority::new();
    ca.write("m1", &ca.peer("m1"));
    ca.write("m2", &ca.peer("m2"));
    ca.write("pki", &ca.peer("quorate-peer"));
    ca.write("client", &ca.issue(&["127.0.0.1"], "app", &[ClientAuth], false));
    ca.write("nameless", &ca.peer_at(&[], "app"));
    ca.write("workload", &ca.workload(&["spiffe://example.org/app"], &[]));
    let dials_with = |name: &str| {
        vec![
            format!("--peer-client-cert-file=file:{name}.pem"),
            format!("--peer-client-key-file=file:{name}-key.pem"),
        ]
    };
    let allows = |names: &str| vec![format!("--peer-cert-allowed-cn={names}")];
    let not_for_servers = Some(r#""app" is not the certificate of a member: it is not for servers"#);
    let (log, _guard) = Log::start();
    for (own, flags, connecting, refusal) in [
        ("m1", vec![], "m2", None),
        ("m1", vec![], "pki", None),
        ("m1", vec![], "client", not_for_servers),
        ("m1", vec![], "nameless", Some("it names no host or address")),
        ("m1", vec![], "workload", Some("it names no host or address")),
        ("m1", allows("m2,app"), "client", None),
        ("m1", dials_with("client"), "client", None),
        (
            "m1",
            dials_with("pki"),
            "client",
            Some("its common name is not quorate-peer"),
        ),
        ("m1", dials_with("m1"), "client", not_for_servers),
        ("pki", vec![], "pki", None),
        ("pki", vec![], "client", Some("its common name is not quorate-peer")),
        ("pki", vec![], "m2", Some("its common name is not quorate-peer")),
        ("pki", allows("quorate-peer,m2"), "m2", None),
    ] {
        log.0.lock().clear();
        let peer = serve(&member(&ca, own, &Vec::from_iter(flags.iter().map(String::as_str))));
        let dialer = Dialer::new(&member(&ca, connecting, &[])).unwrap();
        let reached = reach(&dialer, &peer.url("https", "127.0.0.1")).await;
        assert_eq!(
            reached.is_ok(),
            refusal.is_none(),
            "{connecting} at {own} {flags:?}: {reached:?}"
        );
        if let Some(text) = refusal {
            log.wait_for(REJECTED, text).await;
        }
    }
}

/// Certificates of members that we connect to are verified. In some places etcd did not do that, as its security audit
/// of 2020 found.
#[tokio::test]
async fn dialled_members_are_verified() {
    let ca = Authority::new();
    let other = Authority::new();
    ca.write("own", &ca.peer("m1"));
    ca.write("good", &ca.peer("m2"));
    ca.write("expired", &ca.issue(&["127.0.0.1"], "m2", &[ServerAuth], true));
    ca.write("stranger", &other.peer("m2"));
    ca.write("misused", &ca.issue(&["127.0.0.1"], "m2", &[ClientAuth], false));
    ca.write("elsewhere", &ca.peer_at(&["10.0.0.9", "m2.example"], "m2"));
    ca.write("nameless", &ca.peer_at(&[], "127.0.0.1"));
    let revoked = ca.peer("m2");
    ca.write("revoked", &revoked);
    ca.revoke(&[revoked.serial]);
    let (log, _guard) = Log::start();
    let cases: &[Case<'_>] = &[
        ("good", &[], Ok(())),
        (
            "good",
            &["--peer-crl-file=file:crl.pem", "--peer-cert-allowed-cn=m2"],
            Ok(()),
        ),
        (
            "expired",
            &[],
            Err((
                "x509: certificate has expired or is not yet valid: current time",
                "expired certificate",
            )),
        ),
        (
            "stranger",
            &[],
            Err((
                "x509: certificate signed by unknown authority",
                "unknown certificate authority",
            )),
        ),
        (
            "misused",
            &[],
            Err((
                "certificate specifies an incompatible key usage",
                "unsupported certificate",
            )),
        ),
        (
            "elsewhere",
            &[],
            Err((
                "x509: certificate is valid for 10.0.0.9, m2.example, not 127.0.0.1",
                "bad certificate",
            )),
        ),
        // A common name does not count as a host name.
        ("nameless", &[], Err(("wanted to match 127.0.0.1", "bad certificate"))),
        (
            "revoked",
            &["--peer-crl-file=file:crl.pem"],
            Err(("certificate is on the revocation list", "revoked certificate")),
        ),
        (
            "good",
            &["--peer-cert-allowed-cn=m1"],
            Err(("client certificate authentication failed", "bad certificate")),
        ),
        (
            "good",
            &["--peer-cert-allowed-hostname=other.example"],
            Err(("client certificate authentication failed", "bad certificate")),
        ),
    ];
    for (certificate, rules, expected) in cases {
        log.0.lock().clear();
        let peer = serve(&member(&ca, certificate, &[]));
        let dialer = Dialer::new(&member(&ca, "own", rules)).unwrap();
        let url = peer.url("https", "127.0.0.1");
        let reached = reach(&dialer, &url).await;
        match expected {
            Ok(()) => assert_eq!(reached, Ok(()), "{certificate} {rules:?}"),
            Err((logged, dial_error)) => {
                let error = reached.unwrap_err();
                assert!(
                    error.starts_with(&format!("dial {url}: ")) && error.contains(logged),
                    "{certificate} {rules:?}: {error}"
                );
                log.wait_for(REJECTED, &format!("remote error: tls: {dial_error}"))
                    .await;
            }
        }
    }
    // The certificate must be valid for the name that is dialled.
    let peer = serve(&member(&ca, "good", &[]));
    let dialer = Dialer::new(&member(&ca, "own", &[])).unwrap();
    assert_eq!(reach(&dialer, &peer.url("https", "localhost")).await, Ok(()));
    let (mut io, _) = dialer
        .dial_for(&peer.url("https", "localhost"), Alpn::None)
        .await
        .unwrap();
    get_version(&mut io).await.unwrap();
    // After ALPN has selected HTTP/2, the server does not respond to HTTP/1.1.
    let (mut io, _) = dialer
        .dial_for(&peer.url("https", "localhost"), Alpn::H2)
        .await
        .unwrap();
    get_version(&mut io).await.unwrap_err();
}

#[tokio::test]
async fn only_the_scheme_selects_tls() {
    let ca = Authority::new();
    ca.write("m", &ca.peer("m"));
    let (log, _guard) = Log::start();
    let dialer = Dialer::new(&member(&ca, "m", &[])).unwrap();
    let plain = serve(&config(&["--listen-peer-urls=http://127.0.0.1:0".to_owned()]));
    let secure = serve(&member(&ca, "m", &[]));
    assert_eq!(reach(&dialer, &plain.url("http", "127.0.0.1")).await, Ok(()));
    let error = reach(&dialer, &plain.url("https", "127.0.0.1")).await.unwrap_err();
    assert!(error.starts_with("dial https://127.0.0.1:"), "{error}");
    assert!(reach(&dialer, &secure.url("http", "127.0.0.1")).await.is_err());
    log.wait_for(REJECTED, "tls: first record does not look like a TLS handshake")
        .await;
    // Dial a port without a listener, and an unknown host.
    let free = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let url = Url::parse(&format!("https://{free}")).unwrap();
    assert_eq!(
        reach(&dialer, &url).await,
        Err(format!("dial {url}: connection refused"))
    );
    let url = Url::parse("https://nowhere.invalid:1").unwrap();
    let error = reach(&dialer, &url).await.unwrap_err();
    assert!(error.starts_with("dial https://nowhere.invalid:1: "), "{error}");
    // Without TLS settings, a certificate from an unknown authority is refused.
    let plain_member = Dialer::new(&config(&[])).unwrap();
    let error = reach(&plain_member, &secure.url("https", "127.0.0.1"))
        .await
        .unwrap_err();
    assert!(
        error.contains("unknown authority") || error.contains("no system root store"),
        "{error}"
    );
}

#[tokio::test]
async fn unix_sockets_speak_tls_if_their_scheme_says_so() {
    let ca = Authority::new();
    ca.write("m", &ca.peer("m"));
    let dialer = Dialer::new(&member(&ca, "m", &[])).unwrap();
    for scheme in ["unix", "unixs"] {
        let listen = format!("--listen-peer-urls={scheme}://{}", ca.path(scheme).display());
        let config = member(&ca, "m", &[&listen]);
        let _peer = serve(&config);
        assert_eq!(reach(&dialer, &config.listen_peer_urls[0]).await, Ok(()));
    }
}

/// Both ends of a connection use changed files without a restart, and open connections stay open.
#[tokio::test]
async fn new_files_are_taken_by_both_ends_of_a_connection() {
    let ca = Authority::new();
    let next = Authority::new();
    ca.write("server", &ca.peer("m1"));
    ca.write("client", &ca.peer("m2"));
    let peer = serve(&member(&ca, "server", &[]));
    let dialer = Dialer::new(&member(&ca, "client", &[])).unwrap();
    let url = peer.url("https", "127.0.0.1");
    let mut open = dialer.dial(&url).await.unwrap();
    get_version(&mut open).await.unwrap();
    let later = || tokio::time::sleep(Duration::from_millis(250));

    // Files that can't be used: a corrupt one, a missing one, and a key that belongs to another certificate.
    for (name, leaf) in [("server", ca.peer("m1")), ("client", ca.peer("m2"))] {
        std::fs::write(ca.path(&format!("{name}.pem")), "-----BEGIN CERTIFICATE-----\nxx").unwrap();
        later().await;
        assert_eq!(reach(&dialer, &url).await, Ok(()));
        std::fs::remove_file(ca.path(&format!("{name}.pem"))).unwrap();
        later().await;
        assert_eq!(reach(&dialer, &url).await, Ok(()));
        std::fs::write(ca.path(&format!("{name}.pem")), &leaf.cert).unwrap();
        later().await;
        assert_eq!(reach(&dialer, &url).await, Ok(()));
        std::fs::write(ca.path(&format!("{name}-key.pem")), &leaf.key).unwrap();
        later().await;
        assert_eq!(reach(&dialer, &url).await, Ok(()));
    }

    // Change to another authority. A member that keeps the old one is refused.
    let old_ca = std::fs::read(ca.path("ca.pem")).unwrap();
    let old = ca.peer("m2");
    std::fs::write(ca.path("old-ca.pem"), old_ca).unwrap();
    ca.write("old", &old);
    let behind = member(&ca, "old", &["--peer-trusted-ca-file=file:old-ca.pem"]);
    let behind = Dialer::new(&behind).unwrap();
    assert_eq!(reach(&behind, &url).await, Ok(()));
    ca.write("server", &next.peer("m1"));
    ca.write("client", &next.peer("m2"));
    std::fs::copy(next.path("ca.pem"), ca.path("ca.pem")).unwrap();
    later().await;
    assert_eq!(reach(&dialer, &url).await, Ok(()));
    let error = reach(&behind, &url).await.unwrap_err();
    assert!(error.contains("unknown authority"), "{error}");
    get_version(&mut open).await.unwrap();
}

/// Both ends follow changes of the revocation list.
#[tokio::test]
async fn a_peer_that_is_revoked_later_is_out() {
    let ca = Authority::new();
    let m1 = ca.peer("m1");
    let m2 = ca.peer("m2");
    ca.write("m1", &m1);
    ca.write("m2", &m2);
    ca.revoke(&[]);
    let rules = ["--peer-crl-file=file:crl.pem"];
    let peers = ["m1", "m2"].map(|name| serve(&member(&ca, name, &rules)));
    let without = ["m1", "m2"].map(|name| Dialer::new(&member(&ca, name, &[])).unwrap());
    let with = ["m1", "m2"].map(|name| Dialer::new(&member(&ca, name, &rules)).unwrap());
    let [url1, url2] = peers.each_ref().map(|peer| peer.url("https", "127.0.0.1"));
    assert_eq!(reach(&without[0], &url2).await, Ok(()));
    assert_eq!(reach(&without[1], &url1).await, Ok(()));
    assert_eq!(reach(&with[0], &url2).await, Ok(()));
    let mut of_m2 = without[1].dial(&url1).await.unwrap();
    let mut to_m2 = with[0].dial(&url2).await.unwrap();
    let mut unharmed = without[0].dial(&url1).await.unwrap();
    for open in [&mut of_m2, &mut to_m2, &mut unharmed] {
        soon(get_version(open)).await.unwrap();
    }
    ca.revoke(&[m2.serial]);
    tokio::time::sleep(Duration::from_millis(250)).await;
    // m1 refuses m2, and does not connect to it either.
    let error = reach(&without[1], &url1).await.unwrap_err();
    assert!(error.ends_with("remote error: tls: revoked certificate"), "{error}");
    let error = reach(&with[0], &url2).await.unwrap_err();
    assert!(error.contains("certificate is on the revocation list"), "{error}");
    // The connections that were open have closed in both directions.
    soon(get_version(&mut of_m2)).await.unwrap_err();
    let error = soon(get_version(&mut to_m2)).await.unwrap_err().to_string();
    assert!(error.contains("on the revocation list now"), "{error}");
    soon(get_version(&mut unharmed)).await.unwrap();
}

#[tokio::test]
async fn bad_files_are_refused_at_the_start() {
    let ca = Authority::new();
    ca.write("m", &ca.peer("m"));
    std::fs::write(ca.path("empty.pem"), "").unwrap();
    for (rule, named) in [
        ("--peer-key-file=file:nope.pem", "nope.pem"),
        ("--peer-cert-file=file:empty.pem", "empty.pem"),
        ("--peer-key-file=file:key.pem", "do not match"),
        ("--peer-trusted-ca-file=file:empty.pem", "empty.pem"),
        ("--peer-crl-file=file:m.pem", "m.pem"),
        ("--peer-cert-allowed-hostname=a b", "\"a b\""),
    ] {
        let config = member(&ca, "m", &[rule]);
        for error in [
            peer_listeners(&config).map(drop).unwrap_err(),
            Dialer::new(&config).map(drop).unwrap_err(),
        ] {
            let text = format!("{error:#}");
            assert!(text.contains(named), "{rule}: {text}");
        }
    }
    // Files that are only used for connecting are also read at the start.
    let own = [
        "--peer-client-cert-file=file:m.pem",
        "--peer-client-key-file=file:nope.pem",
    ];
    let error = Dialer::new(&member(&ca, "m", &own)).map(drop).unwrap_err();
    assert!(format!("{error:#}").contains("nope.pem"), "{error:#}");
}

#[tokio::test]
async fn members_with_certificates_of_their_own_making_find_each_other() {
    let temp = tempfile::tempdir().unwrap();
    let (log, _guard) = Log::start();
    let of = |name: &str| {
        config(&[
            format!("--data-dir={}", temp.path().join(name).display()),
            "--listen-peer-urls=https://127.0.0.1:0".to_owned(),
            "--peer-auto-tls".to_owned(),
            // This has no effect here, as in etcd.
            "--peer-client-cert-auth".to_owned(),
            "--unsafe-lenient-security".to_owned(),
        ])
    };
    let one = of("one");
    let two = of("two");
    let peer = serve(&one);
    peer_listeners(&two).unwrap();
    let url = peer.url("https", "127.0.0.1");
    assert_eq!(reach(&Dialer::new(&two).unwrap(), &url).await, Ok(()));
    log.wait_for("certificates of other members are not verified", "").await;
    log.wait_for(
        "automatically generate certificates",
        "certificate-validity-bound-not-after=2",
    )
    .await;
    // A member that verifies certificates refuses a self-signed one.
    let ca = Authority::new();
    ca.write("m", &ca.peer("m"));
    let error = reach(&Dialer::new(&member(&ca, "m", &[])).unwrap(), &url)
        .await
        .unwrap_err();
    assert!(error.contains("failed to verify certificate"), "{error}");
    // The certificate is kept over a restart.
    let files = temp.path().join("one/fixtures/peer");
    let before = std::fs::read(files.join("cert.pem")).unwrap();
    peer_listeners(&one).unwrap();
    assert_eq!(std::fs::read(files.join("cert.pem")).unwrap(), before);
    assert!(files.join("key.pem").exists());
}

#[tokio::test]
async fn garbage_on_the_peer_port_ends_its_connection_only() {
    let ca = Authority::new();
    ca.write("m", &ca.peer("m"));
    let peer = serve(&member(&ca, "m", &[]));
    let dialer = Dialer::new(&member(&ca, "m", &[])).unwrap();
    let seed = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut noise = |len: usize, start: &[u8]| {
        let mut bytes = vec![0; len];
        random.fill_bytes(&mut bytes);
        bytes[..start.len()].copy_from_slice(start);
        bytes
    };
    let mut cases = vec![
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        b"GET /members HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        // TLS records: an empty one, one that is too long, a client hello with random content, and an alert
        vec![0x16, 3, 1, 0, 0],
        noise(70_000, &[0x16, 3, 1, 0xff, 0xff]),
        noise(517, &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3]),
        vec![0x15, 3, 1, 0, 2, 2, 40],
    ];
    cases.extend((0..20).map(|n| noise(1 + n * 97, &[])));
    for bytes in cases {
        let mut io = TcpStream::connect(peer.addr).await.unwrap();
        // The server may close the connection before everything is written.
        let _ = io.write_all(&bytes).await;
        let _ = io.shutdown().await;
        let (_, closed) = read_until_closed(&mut io, Duration::from_secs(15)).await;
        assert!(closed, "{:?}", &bytes[..bytes.len().min(16)]);
    }
    let url = peer.url("https", "127.0.0.1");
    assert_eq!(reach(&dialer, &url).await, Ok(()));
    // A member with a valid certificate may send garbage, too.
    for bytes in [noise(4096, &[]), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec()] {
        let mut io = dialer.dial(&url).await.unwrap();
        let _ = io.write_all(&bytes).await;
        let (_, closed) = read_until_closed(&mut io, Duration::from_secs(15)).await;
        assert!(closed);
    }
    assert_eq!(reach(&dialer, &url).await, Ok(()));
}

/// Silent connections on the peer port have a deadline; in etcd they used up the memory (CVE-2026-73500).
#[tokio::test]
async fn silence_on_the_peer_port_is_cut_off() {
    let ca = Authority::new();
    ca.write("m", &ca.peer("m"));
    let limits = ListenLimits {
        handshake_deadline: Duration::from_millis(300),
        header_deadline: Duration::from_millis(300),
        ..ListenLimits::default()
    };
    let peer = serve_within(&member(&ca, "m", &[]), limits);
    let dialer = Dialer::new(&member(&ca, "m", &[])).unwrap();
    for bytes in [&b""[..], &[0x16], &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc]] {
        let begun = Instant::now();
        let mut io = TcpStream::connect(peer.addr).await.unwrap();
        io.write_all(bytes).await.unwrap();
        let (_, closed) = read_until_closed(&mut io, Duration::from_secs(15)).await;
        assert!(closed && begun.elapsed() >= Duration::from_millis(250), "{bytes:?}");
    }
    // The deadline also applies after a handshake with a valid certificate.
    let mut io = dialer.dial(&peer.url("https", "127.0.0.1")).await.unwrap();
    let (_, closed) = read_until_closed(&mut io, Duration::from_secs(15)).await;
    assert!(closed);
    assert_eq!(reach(&dialer, &peer.url("https", "127.0.0.1")).await, Ok(()));
}

/// Dialling a peer that accepts connections but never responds must time out.
#[tokio::test]
async fn dialling_a_silent_peer_times_out() {
    let ca = Authority::new();
    ca.write("m", &ca.peer("m"));
    let dialer = Dialer::new(&member(&ca, "m", &[])).unwrap();
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = Url::parse(&format!("https://{}", silent.local_addr().unwrap())).unwrap();
    let error = soon(dialer.dial(&url)).await.map(drop).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    assert_eq!(error.to_string(), format!("dial {url}: timed out"));
}
