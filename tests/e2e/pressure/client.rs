//! The same requests in the protocol of each entry point. A client keeps its connection open after its outcome.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use prost::Message;
use quorate_types::proto::etcdserverpb as pb;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Grpc,
    Json,
    WebSocket,
    V2,
    Discovery,
}

#[derive(Clone)]
pub struct Target {
    pub address: SocketAddr,
    /// The token of root. `None` for anonymous callers.
    pub token: Option<String>,
    pub discovery_token: String,
}

#[derive(Clone)]
pub struct Request {
    path: &'static str,
    announced: usize,
    body: Bytes,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Served,
    Refused(String),
    /// The connection ended without a response.
    Broken(String),
}

type Sent = Result<Outcome, Box<dyn std::error::Error + Send + Sync>>;

impl Request {
    fn new(path: &'static str, body: impl Into<Bytes>) -> Self {
        let body = body.into();
        let announced = body.len();
        Self { path, announced, body }
    }

    /// Sends only the first bytes of the body.
    pub fn cut(mut self, bytes: usize) -> Self {
        self.body.truncate(bytes);
        self
    }
}

impl Entry {
    pub const ALL: [Self; 5] = [Self::Grpc, Self::Json, Self::WebSocket, Self::V2, Self::Discovery];

    pub fn watch(self) -> Request {
        match self {
            Self::Grpc => Request::new("/etcdserverpb.Watch/Watch", "\x0a\x03\x0a\x01w"),
            Self::Json | Self::WebSocket => Request::new("/v3/watch", r#"{"create_request":{"key":"dw=="}}"#),
            Self::V2 | Self::Discovery => Request::new("/b?wait=true", ""),
        }
    }

    pub fn put(self, value_bytes: usize) -> Request {
        let value = "x".repeat(value_bytes);
        match self {
            Self::Grpc => {
                let key = "a".into();
                let value = value.into();
                let put = pb::PutRequest {
                    key,
                    value,
                    ..Default::default()
                };
                Request::new("/etcdserverpb.KV/Put", put.encode_to_vec())
            }
            Self::Json | Self::WebSocket => {
                let value = "eHh4".repeat(value_bytes / 3);
                Request::new("/v3/kv/put", format!(r#"{{"key":"YQ==","value":"{value}"}}"#))
            }
            Self::V2 | Self::Discovery => Request::new("/a", format!("value={value}")),
        }
    }

    pub fn tiny_fields(self, count: usize) -> Request {
        match self {
            Self::Grpc => Request::new("/etcdserverpb.KV/Txn", [0x12, 0].repeat(count)),
            Self::Json | Self::WebSocket => {
                Request::new("/v3/kv/txn", format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(count)))
            }
            Self::V2 | Self::Discovery => Request::new("/a", "a&".repeat(count)),
        }
    }
}

/// Starts the clients. Dropping the set disconnects them.
pub async fn start(
    entry: Entry,
    target: Arc<Target>,
    load: Vec<(Request, usize)>,
) -> (JoinSet<()>, mpsc::Receiver<Outcome>) {
    let mut clients = JoinSet::new();
    let (report, outcomes) = mpsc::channel();
    for request in load
        .into_iter()
        .flat_map(|(request, count)| std::iter::repeat_n(request, count))
    {
        let socket = TcpStream::connect(target.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        // Otherwise closed connections would use up the local ports.
        socket.set_zero_linger().unwrap();
        let target = target.clone();
        let report = report.clone();
        clients.spawn(async move {
            let mut socket = BufReader::new(socket);
            let mut tasks = JoinSet::new();
            let sent = match entry {
                Entry::Grpc => grpc(socket.into_inner(), &mut tasks, &target, request).await,
                Entry::WebSocket => websocket(&mut socket, &target, request).await,
                _ => http1(&mut socket, entry, &target, request).await,
            };
            // The test may have seen enough.
            let _ = report.send(sent.unwrap_or_else(|error| Outcome::Broken(error.to_string())));
            std::future::pending().await
        });
    }
    (clients, outcomes)
}

/// `tasks` keep the connection and the call open.
async fn grpc(socket: TcpStream, tasks: &mut JoinSet<()>, target: &Target, request: Request) -> Sent {
    let (mut client, connection) = h2::client::handshake(socket).await?;
    let mut head = http::Request::post(format!("http://q{}", request.path)).header("content-type", "application/grpc");
    if let Some(token) = &target.token {
        head = head.header("token", token);
    }
    let (response, mut stream) = client.send_request(head.body(())?, false)?;
    stream.send_data(
        [&[0][..], &(request.announced as u32).to_be_bytes()].concat().into(),
        false,
    )?;
    if !request.body.is_empty() {
        stream.send_data(request.body, false)?;
    }
    tasks.spawn(async move {
        let _open = (client, stream);
        let _ = connection.await;
    });
    let (head, mut body) = response.await?.into_parts();
    let trailers = match head.headers.contains_key("grpc-status") {
        true => head.headers,
        false if body.data().await.transpose()?.is_some() => return Ok(Outcome::Served),
        false => body.trailers().await?.ok_or("no trailers")?,
    };
    Ok(Outcome::Refused(trailers["grpc-message"].to_str()?.to_owned()))
}

async fn http1(socket: &mut BufReader<TcpStream>, entry: Entry, target: &Target, request: Request) -> Sent {
    let Request { path, announced, body } = request;
    let method = if announced == 0 { "GET" } else { "PUT" };
    let start = match entry {
        Entry::V2 => format!("{method} /v2/keys{path}"),
        Entry::Discovery => format!("{method} /{}{path}", target.discovery_token),
        _ => format!("POST {path}"),
    };
    let head = format!(
        "{start} HTTP/1.1\r\nHost: q\r\n{}Content-Type: application/x-www-form-urlencoded\r\n\
         Content-Length: {announced}\r\n\r\n",
        authorization(entry, target)
    );
    socket.write_all(head.as_bytes()).await?;
    socket.write_all(&body).await?;
    response(socket).await
}

async fn websocket(socket: &mut BufReader<TcpStream>, target: &Target, request: Request) -> Sent {
    let head = format!(
        "GET {} HTTP/1.1\r\nHost: q\r\n{}Connection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n",
        request.path,
        authorization(Entry::WebSocket, target)
    );
    socket.write_all(head.as_bytes()).await?;
    if let refused @ Outcome::Refused(_) = response(socket).await? {
        return Ok(refused);
    }
    let frame = [&[0x81, 0xff][..], &(request.announced as u64).to_be_bytes(), &[0; 4]].concat();
    socket
        .write_all_buf(&mut bytes::Buf::chain(&frame[..], request.body))
        .await?;
    let len = match socket.read_u16().await? & 0x7f {
        126 => socket.read_u16().await?,
        short => short,
    };
    let text = text(socket, len.into()).await?;
    Ok(if text.starts_with(r#"{"error""#) {
        Outcome::Refused(text)
    } else {
        Outcome::Served
    })
}

fn authorization(entry: Entry, target: &Target) -> String {
    match (entry, &target.token) {
        (_, None) => String::new(),
        // root:pw
        (Entry::V2 | Entry::Discovery, Some(_)) => "Authorization: Basic cm9vdDpwdw==\r\n".to_owned(),
        (_, Some(token)) => format!("Authorization: {token}\r\n"),
    }
}

/// Reads the head of a response, and its body if that has a length.
async fn response(socket: &mut BufReader<TcpStream>) -> Sent {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if socket.read_line(&mut head).await? == 0 {
            return Err("closed".into());
        }
    }
    let len = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
    let text = text(socket, len.unwrap_or("0").parse()?).await?;
    let status: u16 = head.split(' ').nth(1).ok_or("no status")?.parse()?;
    Ok(if status < 300 {
        Outcome::Served
    } else {
        Outcome::Refused(text)
    })
}

async fn text(socket: &mut BufReader<TcpStream>, len: usize) -> std::io::Result<String> {
    let mut bytes = vec![0; len];
    socket.read_exact(&mut bytes).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
