use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(30);
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

async fn listen() -> (TcpListener, Url) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap()));
    (listener, url.unwrap())
}

/// Reads up to `end`, sends the response, and returns what it has read.
async fn respond(stream: &mut TcpStream, end: &[u8], response: &[u8]) -> String {
    let mut request = Vec::new();
    while !request.ends_with(end) {
        request.push(stream.read_u8().await.unwrap());
    }
    stream.write_all(response).await.unwrap();
    String::from_utf8_lossy(&request).into_owned()
}

/// Sends each response on one connection. The task returns the requests.
async fn serve(responses: Vec<String>) -> (Url, JoinHandle<Vec<String>>) {
    let (listener, url) = listen().await;
    let task = tokio::spawn(async move {
        let mut requests = Vec::new();
        for response in responses {
            let (mut stream, _) = listener.accept().await.unwrap();
            requests.push(respond(&mut stream, b"value=1", response.as_bytes()).await);
        }
        requests
    });
    (url, task)
}

fn redirect(status: u16, to: &str) -> String {
    format!("HTTP/1.1 {status} Moved\r\nLocation: {to}\r\n\r\n")
}

fn client() -> Client {
    Client::new(Direct::default()).with_redirects()
}

fn put() -> Request<Bytes> {
    let request = Request::put("/secret/key").header(AUTHORIZATION, "Basic login");
    request.body("value=1".into()).unwrap()
}

#[tokio::test]
async fn redirects_keep_the_write_and_leave_the_login_with_its_server() {
    for status in [301, 302, 303, 307, 308] {
        let (other, at_other) = serve(vec![OK.into()]).await;
        let moves = ["next?a b#part", &format!("//{}", other.authority())];
        let (first, at_first) = serve(moves.map(|to| redirect(status, to)).into()).await;
        assert_eq!(client().send(&first, put(), TIMEOUT).await.unwrap().body(), "ok");
        let same = &at_first.await.unwrap()[1];
        assert!(
            same.starts_with("PUT /secret/next?a%20b ") && same.contains("Basic login"),
            "{same}"
        );
        let moved = &at_other.await.unwrap()[0];
        assert!(moved.starts_with("PUT / ") && !moved.contains("login"), "{moved}");
        assert!(moved.contains(&format!("Host: {}", other.authority())), "{moved}");
    }
}

#[test]
fn credentials_follow_an_upgrade_but_no_downgrade() {
    let shares = |from, to| shares_credentials(&Url::parse(from).unwrap(), &Url::parse(to).unwrap());
    assert!(shares("http://kv.test:80", "https://KV.test:443"));
    assert!(!shares("https://kv.test:1", "http://kv.test:1"));
    assert!(!shares("http://kv.test:80", "https://a.kv.test:443"));
}

#[tokio::test]
async fn errors_name_the_cause_but_not_the_path() {
    for (responses, expected) in [
        (vec![redirect(307, "/secret"); 11], "stopped after 10 redirects"),
        (
            vec![redirect(307, "ftp://u:secret@kv.test/")],
            "it must begin with http://",
        ),
        (vec![OK.into()], "exceeds the limit of 1 bytes"),
        (vec![OK.replace("ok", "o")], "the other side closed the connection"),
    ] {
        let (server, _) = serve(responses).await;
        let error = client()
            .with_body_limit(1)
            .send(&server, put(), TIMEOUT)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(expected) && !error.is_unsent(), "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
    let (_silent, server) = listen().await;
    let late = client().send(&server, put(), Duration::from_millis(20)).await;
    assert!(matches!(late, Err(Error::TimedOut(_))), "{late:?}");
}

#[tokio::test]
async fn a_connection_serves_requests_until_the_server_closes_it() {
    let (listener, server) = listen().await;
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        for _ in 0..3 {
            respond(&mut stream, b"value=1", OK.as_bytes()).await;
        }
    });
    let mut connection = Connection::open(&Direct::default(), &server).await.unwrap();
    for number in 0..5 {
        assert_eq!(connection.send(put(), 2).await.is_ok(), number < 3);
    }
}

#[tokio::test]
async fn a_socks_proxy_gets_its_login_and_the_name_of_the_server() {
    let (listener, proxy) = listen().await;
    let request = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        respond(&mut stream, &[5, 1, 2], &[5, 2]).await;
        respond(&mut stream, b"\x01u\x03p@w", &[1, 0]).await;
        respond(&mut stream, b"kv.test\0\x50", &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await;
        respond(&mut stream, b"value=1", OK.as_bytes()).await
    });
    let proxy = Proxy::parse(&format!("socks5://u:p%40w@{}", proxy.authority())).unwrap();
    let client = client().with_proxies(Proxies::always(proxy));
    let server = Location::parse("http://kv.test").unwrap().server;
    client.send(&server, put(), TIMEOUT).await.unwrap();
    let request = request.await.unwrap();
    assert!(
        request.contains("Host: kv.test\r\n") && !request.contains("Proxy"),
        "{request}"
    );
}

#[test]
fn urls_are_taken_apart() {
    let url = Location::parse("HTTPS://u:p@%2F@Bücher.test/a b?c#d").unwrap();
    assert_eq!(
        (url.server.raw.as_str(), url.server.port),
        ("https://xn--bcher-kva.test", 443)
    );
    assert_eq!(url.target, "/a%20b?c");
    assert_eq!(url.authorization.unwrap(), "Basic dTpwQC8=");
    assert_eq!(
        Location::parse("http://[::1]:/").unwrap().server.authority(),
        "[::1]:80"
    );
}
