//! TLS: which clients are admitted, which protocols are selected, and how changed files take effect.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use quorate_edge::listen::{Claim, Gate, Http2Port, Io, Served, Server, Service, bind};
use quorate_edge::{PeerInfo, Stop};
use quorate_runtime::tls::{ServerTls, ServerTlsOptions, TlsVersion};
use rcgen::ExtendedKeyUsagePurpose;
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::certificates::{Authority, Leaf, client_builder, connect};
use crate::kit::*;

fn https(options: ServerTlsOptions) -> Edge {
    Setup {
        schemes: vec!["https"],
        tls: Some(Arc::new(ServerTls::load(options).unwrap())),
        ..Setup::default()
    }
    .start()
}

/// Returns the caller's common name as the server sees it, or `None` if the server refuses the client. With TLS 1.3 a
/// refusal may only show after the handshake.
async fn admitted(addr: SocketAddr, config: Arc<ClientConfig>) -> Option<String> {
    soon(async {
        let io = connect(addr, config).await.ok()?;
        let (client, connection) = h2::client::handshake(io).await.ok()?;
        let driving = tokio::spawn(connection);
        let response = try_send(&client, request(PUT), frame(b"n")).await;
        driving.abort();
        Some(String::from_utf8(response.ok()?.message().to_vec()).unwrap())
    })
    .await
}

/// Clients without a certificate, or with one that is foreign, expired or made for servers, are refused.
#[tokio::test]
async fn only_good_client_certificates_are_let_in() {
    let ca = Authority::new();
    let other = Authority::new();
    let edge = https(ca.mutual_options());
    let try_with = async |leaf: Option<&Leaf>| admitted(edge.addr, ca.client_config(leaf, &["h2"])).await;
    assert_eq!(try_with(None).await, None);
    assert_eq!(try_with(Some(&other.client("stranger"))).await, None);
    assert_eq!(try_with(Some(&ca.expired_client())).await, None);
    assert_eq!(try_with(Some(&ca.misused_client())).await, None);
    assert_eq!(try_with(Some(&ca.client("alice"))).await.as_deref(), Some("alice"));
    // Setting a trusted CA is enough to require certificates.
    let edge = https(ServerTlsOptions {
        client_cert_auth: false,
        ..ca.mutual_options()
    });
    assert_eq!(admitted(edge.addr, ca.client_config(None, &["h2"])).await, None);
    let edge = https(ca.options());
    assert_eq!(
        admitted(edge.addr, ca.client_config(None, &["h2"])).await.as_deref(),
        Some("")
    );
}

#[tokio::test]
async fn names_in_client_certificates_can_be_demanded() {
    let ca = Authority::new();
    let alice = ca.client("alice");
    for (hostnames, cns, expected) in [
        (vec!["client.example"], vec![], true),
        (vec!["other.example", "client.example"], vec!["alice"], true),
        (vec!["other.example"], vec![], false),
        (vec![], vec!["bob", "alice"], true),
        (vec![], vec!["bob"], false),
    ] {
        let edge = https(ServerTlsOptions {
            allowed_hostnames: hostnames.iter().map(|name| (*name).to_owned()).collect(),
            allowed_cns: cns.iter().map(|name| (*name).to_owned()).collect(),
            ..ca.mutual_options()
        });
        let let_in = admitted(edge.addr, ca.client_config(Some(&alice), &["h2"]))
            .await
            .is_some();
        assert_eq!(let_in, expected, "{hostnames:?} {cns:?}");
    }
}

/// The minimum and maximum TLS version and the cipher suites take effect.
#[tokio::test]
async fn handshake_matrix() {
    let ca = Authority::new();
    let client = |versions: &[&'static rustls::SupportedProtocolVersion]| {
        let mut roots = rustls::RootCertStore::empty();
        for certificate in quorate_runtime::tls::files::certificates(&ca.path("ca.pem")).unwrap() {
            roots.add(certificate).unwrap();
        }
        let mut config = client_builder(versions)
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Arc::new(config)
    };
    let tls12 = client(&[&rustls::version::TLS12]);
    let tls13 = client(&[&rustls::version::TLS13]);
    for (min, max, with12, with13) in [
        (TlsVersion::Tls12, None, true, true),
        (TlsVersion::Tls13, None, false, true),
        (TlsVersion::Tls12, Some(TlsVersion::Tls12), true, false),
    ] {
        let edge = https(ServerTlsOptions {
            min_version: min,
            max_version: max,
            ..ca.options()
        });
        assert_eq!(
            admitted(edge.addr, Arc::clone(&tls12)).await.is_some(),
            with12,
            "{min:?} {max:?}"
        );
        assert_eq!(
            admitted(edge.addr, Arc::clone(&tls13)).await.is_some(),
            with13,
            "{min:?} {max:?}"
        );
    }
    let edge = https(ServerTlsOptions {
        cipher_suites: vec!["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256".to_owned()],
        ..ca.options()
    });
    let io = connect(edge.addr, tls12).await.unwrap();
    let suite = io.get_ref().1.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(suite, rustls::CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256);
}

/// A port for members that closes their connections.
struct NoMembers;

impl Http2Port for NoMembers {
    fn serve(&self, _: Box<dyn Io>, _: Arc<PeerInfo>, _: Arc<Claim>, _: Stop) -> Served {
        Box::pin(async { Ok(()) })
    }
}

/// A revoked certificate is refused on every port, also when its session is resumed. In etcd the revocation list did
/// not apply to gRPC in some configurations (GHSA-3wh4-j44w-pg92).
#[tokio::test]
async fn revoked_cert_is_refused_on_every_listener() {
    let ca = Authority::new();
    let alice = ca.client("alice");
    let bob = ca.client("bob");
    ca.revoke(&[alice.serial]);
    let tls = Arc::new(
        ServerTls::load(ServerTlsOptions {
            crl_file: Some(ca.path("crl.pem")),
            ..ca.mutual_options()
        })
        .unwrap(),
    );
    let seen = Arc::new(Seen::default());
    let server = Server::new(Default::default());
    let mut addrs = Vec::new();
    for kind in 0..3 {
        let binding = bind(&["https://127.0.0.1:0".parse().unwrap()], Default::default())
            .unwrap()
            .remove(0);
        addrs.push(binding.local_addr().unwrap());
        let tls = Some(Arc::clone(&tls));
        server.serve(
            binding,
            match kind {
                0 => Service::client_http(http(&seen), tls, Gate::open()),
                1 => Service::peer(Arc::new(NoMembers), http(&seen), tls),
                _ => Service::metrics(http(&seen), tls),
            },
        );
    }
    let edge = Setup {
        schemes: vec!["https"],
        tls: Some(Arc::clone(&tls)),
        http: false,
        ..Setup::default()
    }
    .start();
    let with_bob = ca.client_config(Some(&bob), &["h2"]);
    assert_eq!(admitted(edge.addr, ca.client_config(Some(&alice), &["h2"])).await, None);
    assert_eq!(admitted(edge.addr, Arc::clone(&with_bob)).await.as_deref(), Some("bob"));
    let over_http = async |addr, leaf| {
        let mut io = connect(addr, ca.client_config(Some(leaf), &[])).await.ok()?;
        io.write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .await
            .ok()?;
        let mut response = String::new();
        io.read_to_string(&mut response).await.ok()?;
        response.starts_with("HTTP/1.1 200").then_some(())
    };
    for addr in addrs {
        assert_eq!(soon(over_http(addr, &alice)).await, None);
        assert_eq!(soon(over_http(addr, &bob)).await, Some(()));
    }
    // Bob's client now holds a TLS session. After Bob is revoked, the next connection must fail.
    ca.revoke(&[alice.serial, bob.serial]);
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_eq!(admitted(edge.addr, with_bob).await, None);
}

/// An authority may expire while the node runs. Resuming a session must not bypass that.
#[tokio::test]
async fn an_authority_that_has_expired_lets_no_client_in() {
    for lifetime_secs in [2, 8, 32] {
        let expiry = std::time::SystemTime::now() + Duration::from_secs(lifetime_secs);
        let ca = Authority::until(expiry);
        let edge = https(ca.mutual_options());
        let alice = ca.client("alice");
        let config = ca.client_config(Some(&alice), &["h2"]);
        let first = admitted(edge.addr, Arc::clone(&config)).await;
        let resumed = connect(edge.addr, Arc::clone(&config)).await;
        let last = admitted(edge.addr, Arc::clone(&config)).await;
        // Validity periods count whole seconds, so the authority expires within a second of `expiry`.
        if std::time::SystemTime::now() >= expiry - Duration::from_secs(1) {
            // On a busy machine it may have expired during the handshakes.
            continue;
        }
        assert_eq!([first.as_deref(), last.as_deref()], [Some("alice"); 2]);
        assert_eq!(
            resumed.unwrap().get_ref().1.handshake_kind(),
            Some(rustls::HandshakeKind::Resumed)
        );
        while std::time::SystemTime::now() < expiry + Duration::from_secs(1) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(admitted(edge.addr, config).await, None);
        return;
    }
    panic!("the handshakes never finished while the authority was valid");
}

/// Files are read correctly in every encoding that Windows and editors use.
#[tokio::test]
async fn certificates_keys_and_lists_are_read_in_any_encoding() {
    let wide =
        |text: &str, bytes: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect();
    type Encode<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let encodings: [(&str, Encode); 6] = [
        ("byte-order mark", &|text| format!("\u{feff}{text}").into_bytes()),
        ("UTF-16, little end first", &|text| wide(text, u16::to_le_bytes)),
        ("UTF-16, big end first", &|text| wide(text, u16::to_be_bytes)),
        ("CRLF", &|text| text.replace('\n', "\r\n").into_bytes()),
        ("UTF-16 with CRLF", &|text| {
            wide(&text.replace('\n', "\r\n"), u16::to_le_bytes)
        }),
        ("joined files with a mark each, and text", &|text| {
            format!("\u{feff}für uns:\n\u{feff}{text}\n\u{feff}Ende\n").into_bytes()
        }),
    ];
    for (name, encode) in encodings {
        let ca = Authority::new();
        let alice = ca.client("alice");
        let bob = ca.client("bob");
        ca.revoke(&[bob.serial]);
        for file in ["ca.pem", "cert.pem", "key.pem", "crl.pem"] {
            let text = std::fs::read_to_string(ca.path(file)).unwrap();
            std::fs::write(ca.path(file), encode(&text)).unwrap();
        }
        let edge = https(ServerTlsOptions {
            crl_file: Some(ca.path("crl.pem")),
            ..ca.mutual_options()
        });
        let try_with = async |leaf| admitted(edge.addr, ca.client_config(Some(leaf), &["h2"])).await;
        assert_eq!(try_with(&alice).await.as_deref(), Some("alice"), "{name}");
        assert_eq!(try_with(&bob).await, None, "{name}");
    }
}

#[tokio::test]
async fn a_revocation_closes_the_open_connections_of_its_certificate() {
    let ca = Authority::new();
    let clients = ["alice", "bob"].map(|name| ca.client(name));
    ca.revoke(&[]);
    let options = ServerTlsOptions {
        crl_file: Some(ca.path("crl.pem")),
        ..ca.mutual_options()
    };
    let tls = Arc::new(ServerTls::load(options).unwrap());
    let edge = Setup {
        schemes: vec!["https"],
        tls: Some(Arc::clone(&tls)),
        ..Setup::default()
    }
    .start();
    let open = async |leaf| {
        let io = connect(edge.addr, ca.client_config(Some(leaf), &["h2"])).await.unwrap();
        let (client, connection) = h2::client::handshake(io).await.unwrap();
        let driving = tokio::spawn(connection);
        try_send(&client, request(PUT), frame(b"n")).await.unwrap();
        (client, driving)
    };
    let ((alice, _), (_bob, of_bob)) = (open(&clients[0]).await, open(&clients[1]).await);
    ca.revoke(&[clients[1].serial]);
    tls.refresh();
    let _closed = soon(of_bob).await.unwrap();
    try_send(&alice, request(PUT), frame(b"n")).await.unwrap();
}

#[tokio::test]
async fn the_second_of_two_joined_lists_revokes_too() {
    let ca = Authority::new();
    let alice = ca.client("alice");
    let bob = ca.client("bob");
    let list = |serials: &[u64]| {
        ca.revoke(serials);
        std::fs::read_to_string(ca.path("crl.pem")).unwrap()
    };
    let joined = list(&[]).trim_end().to_owned() + &list(&[bob.serial]);
    std::fs::write(ca.path("crl.pem"), joined).unwrap();
    let edge = https(ServerTlsOptions {
        crl_file: Some(ca.path("crl.pem")),
        ..ca.mutual_options()
    });
    let try_with = async |leaf| admitted(edge.addr, ca.client_config(Some(leaf), &["h2"])).await;
    assert_eq!(try_with(&alice).await.as_deref(), Some("alice"));
    assert_eq!(try_with(&bob).await, None);
}

#[tokio::test]
async fn alpn_decides_between_http_versions() {
    let ca = Authority::new();
    let edge = https(ca.options());
    // On HTTP/2 the content type decides: gRPC goes to its handlers, all other requests to the router.
    let client = ca.h2(edge.addr).await;
    assert_eq!(&call(&client, PUT, b"ex").await.message()[..], b"x");
    let get = Request::get("https://localhost/livez").body(()).unwrap();
    let response = send(&client, get, Bytes::new()).await;
    assert_eq!(response.http, 200);
    assert_eq!(&response.data[..], b"ok\n");
    assert_eq!(response.headers["content-length"], "3");
    assert_eq!(response.headers["access-control-allow-origin"], "*");
    let post = Request::post("https://localhost/echo").body(()).unwrap();
    let response = send(&client, post, Bytes::from(vec![b'x'; 60_000])).await;
    assert_eq!(response.data.len(), 60_000);
    let post = Request::post("https://localhost/echo").body(()).unwrap();
    assert_eq!(send(&client, post, Bytes::from(vec![b'x'; 70_000])).await.http, 413);
    // Clients with and without ALPN get HTTP/1.1, and no protocol is selected.
    for alpn in [&[][..], &["http/1.1"]] {
        let mut io = connect(edge.addr, ca.client_config(None, alpn)).await.unwrap();
        assert_eq!(io.get_ref().1.alpn_protocol(), None);
        io.write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut response = String::new();
        soon(io.read_to_string(&mut response)).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
}

#[tokio::test]
async fn plaintext_to_a_tls_port_is_closed_silently() {
    let ca = Authority::new();
    let edge = https(ca.options());
    for bytes in [
        &b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n"[..],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ] {
        let response = soon(raw(edge.addr, bytes, HANG_TIMEOUT)).await;
        assert!(response.is_empty());
    }
}

#[tokio::test]
async fn both_schemes_share_a_port() {
    let ca = Authority::new();
    let setup = Setup {
        schemes: vec!["http", "https"],
        tls: Some(ca.server_tls()),
        ..Setup::default()
    };
    let edge = setup.start();
    assert!(http1(edge.addr, "GET", "/livez", "").await.starts_with("HTTP/1.1 200"));
    let plain = h2(edge.addr).await;
    let secure = ca.h2(edge.addr).await;
    assert_eq!(&call(&plain, PUT, b"ex").await.message()[..], b"x");
    assert_eq!(&call(&secure, PUT, b"ey").await.message()[..], b"y");
}

#[tokio::test]
async fn split_ports_serve_their_half() {
    let setup = Setup {
        http: false,
        ..Setup::default()
    };
    let edge = setup.start();
    let response = raw(edge.addr, b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n", HANG_TIMEOUT).await;
    assert!(response.is_empty(), "a gRPC port does not speak HTTP/1");
    let client = h2(edge.addr).await;
    assert_eq!(&call(&client, PUT, b"ex").await.message()[..], b"x");
    let binding = bind(&["http://127.0.0.1:0".parse().unwrap()], Default::default())
        .unwrap()
        .remove(0);
    let addr = binding.local_addr().unwrap();
    let server = Server::new(Default::default());
    server.serve(binding, Service::client_http(http(&edge.seen), None, Gate::open()));
    assert!(http1(addr, "GET", "/livez", "").await.starts_with("HTTP/1.1 200"));
    let response = raw(addr, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", HANG_TIMEOUT).await;
    assert!(response.is_empty(), "an HTTP port does not speak gRPC");
}

/// A certificate file that cannot be used must not stop new connections.
#[tokio::test]
async fn a_broken_certificate_file_leaves_the_last_good_one() {
    let ca = Authority::new();
    let edge = https(ca.options());
    let config = ca.client_config(None, &["h2"]);
    let shown = async || {
        let io = connect(edge.addr, Arc::clone(&config)).await.unwrap();
        io.get_ref().1.peer_certificates().unwrap()[0].clone()
    };
    let first = shown().await;
    // Try a corrupt file, a missing one, and a key that belongs to another certificate.
    std::fs::write(ca.path("cert.pem"), "-----BEGIN CERTIFICATE-----\nxx").unwrap();
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_eq!(shown().await, first);
    std::fs::remove_file(ca.path("cert.pem")).unwrap();
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_eq!(shown().await, first);
    let second = ca.server();
    let third = ca.server();
    std::fs::write(ca.path("cert.pem"), &second.cert).unwrap();
    std::fs::write(ca.path("key.pem"), &third.key).unwrap();
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_eq!(shown().await, first);
    // Try an expired certificate, which clients would refuse.
    ca.write_server(&ca.issue(&["localhost"], "late", &[ExtendedKeyUsagePurpose::ServerAuth], true));
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_eq!(shown().await, first);
    // A good certificate and key are used.
    ca.write_server(&second);
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_ne!(shown().await, first);
    // At the start there is no earlier certificate, so an unusable file is an error, and the message names it.
    std::fs::write(ca.path("key.pem"), "").unwrap();
    let error = ServerTls::load(ca.options()).map(|_| ()).unwrap_err().to_string();
    assert!(error.contains("key.pem") && error.contains("private key"), "{error}");
}

/// New certificate files take effect without a restart, unlike in etcd#11555, and no request fails meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotation_under_load_fails_nothing() {
    let ca = Arc::new(Authority::new());
    let edge = https(ca.mutual_options());
    let alice = ca.client("alice");
    let stop = Arc::new(AtomicBool::new(false));
    let calls = Arc::new(AtomicUsize::new(0));
    // One connection stays open all the time. The other clients open a new one for each call.
    let mut tasks = Vec::new();
    for fresh in [false, true, true] {
        let ca = Arc::clone(&ca);
        let alice = alice.clone();
        let stop = Arc::clone(&stop);
        let calls = Arc::clone(&calls);
        let addr = edge.addr;
        tasks.push(tokio::spawn(async move {
            let config = ca.client_config(Some(&alice), &["h2"]);
            let open = async || h2_over(connect(addr, Arc::clone(&config)).await.unwrap()).await;
            let mut client = open().await;
            while !stop.load(Ordering::SeqCst) {
                if fresh {
                    client = open().await;
                }
                assert_eq!(&call(&client, PUT, b"ex").await.message()[..], b"x");
                calls.fetch_add(1, Ordering::SeqCst);
            }
        }));
    }
    for _ in 0..5 {
        // Two files are never written at the same time, so between the two writes certificate and key don't match.
        ca.write_server(&ca.server());
        let before = calls.load(Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(220)).await;
        until("calls to go on", || calls.load(Ordering::SeqCst) > before + 5).await;
    }
    stop.store(true, Ordering::SeqCst);
    for task in tasks {
        task.await.unwrap();
    }
}
