//! HTTP/1.1 connections that show responses byte for byte.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::Call;

/// Headers that differ between any two servers, or between responses of one.
const LEFT_OUT: [&str; 6] = [
    "date",
    "connection",
    "content-length",
    "transfer-encoding",
    "x-raft-index",
    "x-raft-term",
];

#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    headers: Vec<(String, String)>,
    pub body: String,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(given, _)| given == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The parts that must be the same on both servers.
    pub fn shown(&self) -> String {
        let mut headers: Vec<_> = self
            .headers
            .iter()
            .filter(|(name, _)| !LEFT_OUT.contains(&name.as_str()))
            .map(|(name, value)| match name.as_str() {
                "x-etcd-cluster-id" => format!("{name}: an id"),
                _ => format!("{name}: {value}"),
            })
            .collect();
        headers.sort();
        format!("{} {headers:?} {}", self.status, without_times(&self.body))
    }
}

/// Replaces times, and rounds the remaining seconds, because one of the servers responds first.
pub fn without_times(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(r#""expiration":""#) {
        let (before, from) = rest.split_at(at + 14);
        out += before;
        rest = &from[from.find('"').unwrap()..];
    }
    out += rest;
    let text = std::mem::take(&mut out);
    rest = &text;
    while let Some(at) = rest.find(r#""ttl":"#) {
        let (before, from) = rest.split_at(at + 6);
        let end = from.find([',', '}']).unwrap();
        let secs: u64 = from[..end].parse().unwrap();
        out += before;
        out += &format!("{}", (secs + 50) / 100);
        rest = &from[end..];
    }
    out + rest
}

/// A connection for one request after the other.
pub struct Connection {
    address: SocketAddr,
    stream: BufReader<TcpStream>,
}

impl Connection {
    pub fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        Self {
            address,
            stream: BufReader::new(stream),
        }
    }

    pub fn query(&mut self, query: &Call) -> Response {
        let response = self.try_call(query);
        let response = response.unwrap_or_else(|error| panic!("{query:?}: {error}"));
        if response.header("connection") == Some("close") {
            *self = Self::open(self.address);
        }
        response
    }

    fn try_call(&mut self, query: &Call) -> std::io::Result<Response> {
        send(self.stream.get_mut(), query)?;
        let (status, headers) = read_head(&mut self.stream)?;
        let header = |name| {
            headers
                .iter()
                .find(|(given, _)| given == name)
                .map(|(_, value)| &value[..])
        };
        let mut body = Vec::new();
        if query.method == "HEAD" || status == 204 {
        } else if header("transfer-encoding") == Some("chunked") {
            while let Some(chunk) = read_chunk(&mut self.stream)? {
                body.extend(chunk);
            }
        } else if let Some(length) = header("content-length") {
            body = vec![0; length.parse().unwrap()];
            self.stream.read_exact(&mut body)?;
        } else {
            self.stream.read_to_end(&mut body)?;
        }
        Ok(Response {
            status,
            headers,
            body: String::from_utf8_lossy(&body).into_owned(),
        })
    }
}

fn send(stream: &mut TcpStream, query: &Call) -> std::io::Result<()> {
    let mut head = format!("{} {} HTTP/1.1\r\nHost: etcd\r\n", query.method, query.target);
    for (name, value) in &query.headers {
        head += &format!("{name}: {value}\r\n");
    }
    head += &format!("Content-Length: {}\r\n\r\n", query.body.len());
    stream.write_all(&[head.as_bytes(), &query.body].concat())
}

fn read_head(stream: &mut impl BufRead) -> std::io::Result<(u16, Vec<(String, String)>)> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let status = line.get(9..12).and_then(|status| status.parse().ok());
    let status = status.ok_or_else(|| std::io::Error::other(format!("not a response: {line:?}")))?;
    let mut headers = Vec::new();
    loop {
        line.clear();
        stream.read_line(&mut line)?;
        let Some((name, value)) = line.trim_end().split_once(':') else {
            return Ok((status, headers));
        };
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
}

fn read_chunk(stream: &mut impl BufRead) -> std::io::Result<Option<Vec<u8>>> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let size = usize::from_str_radix(line.trim_end(), 16).map_err(std::io::Error::other)?;
    let mut chunk = vec![0; size + 2];
    stream.read_exact(&mut chunk)?;
    chunk.truncate(size);
    Ok((size > 0).then_some(chunk))
}

/// A client that waits for a change.
pub struct Wait {
    target: String,
    head: String,
    stream: TcpStream,
    /// The bytes received after the head.
    raw: Vec<u8>,
}

impl Wait {
    /// Returns when the server has taken the request.
    pub fn begin(address: SocketAddr, target: &str) -> Self {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        send(&mut stream, &Call::new("GET", target)).unwrap();
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let (status, headers) = read_head(&mut reader).unwrap();
        let response = Response {
            status,
            headers,
            body: String::new(),
        };
        let raw = reader.buffer().to_vec();
        stream.set_nonblocking(true).unwrap();
        Self {
            target: target.to_owned(),
            head: response.shown(),
            stream,
            raw,
        }
    }

    pub fn target(&self) -> &str {
        &self.target
    }

    pub fn head(&self) -> String {
        self.head.clone()
    }

    /// All lines so far, and `the end` if the server has exited the response.
    pub fn received(&mut self) -> Vec<String> {
        let mut buffer = [0; 4096];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => break,
                Ok(len) => self.raw.extend_from_slice(&buffer[..len]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => panic!("{}: {error}", self.target),
            }
        }
        let mut rest = &self.raw[..];
        let mut body = Vec::new();
        let mut ended = false;
        loop {
            let before = rest;
            match read_chunk(&mut rest) {
                Ok(Some(chunk)) => body.extend(chunk),
                Ok(None) => ended = true,
                Err(_) => {
                    rest = before;
                    break;
                }
            }
            if ended {
                break;
            }
        }
        let body = String::from_utf8_lossy(&body).into_owned();
        let mut lines: Vec<_> = body.lines().map(without_times).collect();
        if ended {
            lines.push("the end".to_owned());
        } else if !rest.is_empty() && !body.is_empty() {
            lines.push("a part".to_owned());
        }
        lines
    }
}
