//! The requests of a starting member, sent to our own peer port and to faulty servers.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_cluster::bootstrap::peers::http::HttpPeers;
use quorate_cluster::bootstrap::peers::{Failure, Membership, Peers, Reply};
use quorate_cluster::peer::dial::{Dialer, Resolver};
use quorate_config::load;
use quorate_edge::listen::{Server, Service, bind};
use quorate_server::internals::ops;
use quorate_types::ClusterId;
use quorate_types::Url;
use quorate_types::proto::etcdserverpb::Member;
use socket2::{Domain, Socket, Type};

use crate::kit::*;

const TIMEOUT: Duration = Duration::from_secs(60);

fn dialer() -> Dialer {
    let config = load(["quorate".into()].into_iter(), std::iter::empty()).unwrap().config;
    Dialer::new(&config).unwrap()
}

type Responses = Vec<(Url, Result<Reply, Failure>)>;

async fn get(urls: Vec<String>, path: &'static str, timeout: Duration) -> Responses {
    get_with(dialer(), urls, path, timeout).await
}

/// Sends requests from a blocking thread, as a starting member does.
async fn get_with(dialer: Dialer, urls: Vec<String>, path: &'static str, timeout: Duration) -> Responses {
    let peers = HttpPeers::new(tokio::runtime::Handle::current(), dialer);
    let urls: Vec<_> = urls.iter().map(|url| Url::parse(url).unwrap()).collect();
    let request = move || peers.get(&urls, path, timeout).collect();
    tokio::task::spawn_blocking(request).await.unwrap()
}

async fn get_one(url: String, path: &'static str) -> Result<Reply, Failure> {
    get(vec![url], path, TIMEOUT).await.remove(0).1
}

/// Starts a server that reads a request and sends `response`. It then closes the connection if `closes`, or keeps it
/// open.
fn mock_server(response: Vec<u8>, closes: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut kept = Vec::new();
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(&response); // the client may have closed the connection
            if !closes {
                kept.push(stream);
            }
        }
    });
    addr
}

#[tokio::test(flavor = "multi_thread")]
async fn our_own_peer_port_is_understood() {
    let node = Arc::new(Node::default());
    let dir = tempfile::tempdir().unwrap();
    let socket = format!("unix://{}", dir.path().join("peer.sock").display());
    let server = Server::new(Default::default());
    let mut urls = Vec::new();
    for url in ["http://127.0.0.1:0", socket.as_str()] {
        let binding = bind(&[url.parse().unwrap()], Default::default()).unwrap().remove(0);
        urls.push(match binding.local_addr() {
            Some(addr) => format!("http://{addr}"),
            None => socket.clone(),
        });
        server.serve(binding, Service::peer(peer_port(), ops::peer(settings(&node)), None));
    }
    // Members that start at the same time query each other before they know the cluster. They must respond at once.
    for (url, response) in get(urls.clone(), "/members", TIMEOUT).await {
        assert!(
            matches!(response, Err(Failure::Status(status)) if status == 503),
            "{url}"
        );
    }

    *node.membership.lock() = Some(Membership {
        cluster: ClusterId(0xc1),
        members: vec![Member {
            id: u64::MAX,
            peer_ur_ls: vec![urls[0].clone()],
            ..Default::default()
        }],
    });
    for (url, response) in get(urls.clone(), "/members", TIMEOUT).await {
        let reply = response.unwrap_or_else(|failure| panic!("{url}: {failure:?}"));
        assert_eq!(reply.cluster.as_deref(), Some("c1"));
        assert_eq!(reply.quorate.as_deref(), Some(env!("CARGO_PKG_VERSION")));
        let expected = format!(r#"[{{"id":{},"peerURLs":["{}"]}}]"#, u64::MAX, urls[0]);
        assert_eq!(reply.body, expected + "\n");
    }
    let reply = get_one(urls[0].clone(), "/version").await.unwrap();
    assert!(reply.body.starts_with(br#"{"etcdserver":"3.7.1""#));
    assert!(server.shutdown(Duration::from_secs(1)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_responses_fail_with_their_reason() {
    let head = "HTTP/1.1 200 OK\r\n";
    let redirect = "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n";
    let endless = format!(
        "{head}Transfer-Encoding: chunked\r\n\r\n{}",
        "100000\r\n".to_owned() + &"x".repeat(1 << 20)
    );
    let long = format!("{head}Content-Length: 99999999\r\n\r\n{}", "x".repeat(5 << 20));
    let short = format!("{head}Content-Length: 10\r\n\r\nshort");
    let large_head = format!("{head}X: {}\r\n\r\n", "x".repeat(1 << 20));
    for (what, response, expected) in [
        ("a redirect", redirect.to_owned(), "Status(302)"),
        ("nothing", String::new(), "Http(Exchange("),
        (
            "another protocol",
            "SSH-2.0-OpenSSH_9.2\r\n".to_owned(),
            "Http(Exchange(",
        ),
        ("a broken chunk", endless, "Http(Body("),
        ("a body that is too long", long, "Http(TooLarge("),
        ("a body that breaks off", short, "Http(Body("),
        ("a head that is too long", large_head, "Http(Exchange("),
    ] {
        let addr = mock_server(response.into_bytes(), true);
        let failure = get_one(format!("http://{addr}"), "/members").await.unwrap_err();
        assert!(format!("{failure:?}").starts_with(expected), "{what}: {failure:?}");
    }
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let failure = get_one(format!("http://{free}"), "/members").await.unwrap_err();
    assert!(
        matches!(&failure, Failure::Http(error) if error.is_unsent()),
        "{failure:?}"
    );
}

/// The first address of the name drops packets, as that of a removed machine does.
#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_as_good_as_the_best_of_its_addresses() {
    // A listener with a full queue does not respond to connection attempts.
    let tcp = || Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let listener = tcp();
    listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    listener.listen(0).unwrap();
    let dropping = listener.local_addr().unwrap();
    let queued: Vec<Socket> = (0..8).map(|_| tcp()).collect();
    for socket in &queued {
        socket.set_nonblocking(true).unwrap();
        let _ = socket.connect(&dropping); // stays in progress
    }
    let good = mock_server(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]".to_vec(), false);
    let addresses = vec![dropping.as_socket().unwrap(), good];
    let table = HashMap::from([("peer.test".to_owned(), addresses)]);
    let dialer = dialer().with_resolver(Resolver::Table(Arc::new(table)));
    let url = "http://peer.test:2380".to_owned();
    let (_, response) = get_with(dialer, vec![url], "/members", Duration::from_secs(2))
        .await
        .remove(0);
    assert_eq!(response.unwrap().body, "[]");
}

/// A server that hangs delays its own response until the deadline, and no other server's response.
#[tokio::test(flavor = "multi_thread")]
async fn requests_run_in_parallel_and_time_out() {
    let timeout = Duration::from_secs(3);
    let good = "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: c1\r\nContent-Length: 2\r\n\r\n[]";
    let silent = format!("http://{}", mock_server(Vec::new(), false));
    let slow = format!(
        "http://{}",
        mock_server(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n[".to_vec(), false)
    );
    let good = format!("http://{}", mock_server(good.as_bytes().to_vec(), false));
    let began = Instant::now();
    let responses = get(vec![silent, slow, good.clone()], "/members", timeout).await;
    let took = began.elapsed();
    assert!(took >= timeout, "{took:?}");
    assert_eq!(responses[0].0.raw, good, "the first response comes first");
    assert_eq!(responses[0].1.as_ref().unwrap().cluster.as_deref(), Some("c1"));
    for (url, response) in &responses[1..] {
        assert!(
            matches!(response, Err(Failure::TimedOut(after)) if *after == timeout),
            "{url}: {response:?}"
        );
    }
}
