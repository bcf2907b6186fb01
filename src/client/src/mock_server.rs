//! Mock servers. They send HTTP/2 frames that a real server sends only at moments which a test can't control.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const PREFACE_BYTES: usize = 24;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// How the member responds to requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behavior {
    Responds,
    /// Responds to the first request, then excludes the second with a GOAWAY that names the first as the last one
    /// processed.
    ExcludesSecond,
    /// Reads the first request and closes the connection without a response.
    ClosesOnFirst,
}

/// Starts a member that accepts a single connection. Returns its address and the number of requests that it has read.
pub async fn member(behavior: Behavior) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let seen = Arc::new(AtomicUsize::new(0));
    let count = seen.clone();
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        drop(listener);
        let _ = serve(stream, behavior, &count).await; // ends with an error when the client disconnects
    });
    (address, seen)
}

async fn serve(mut stream: TcpStream, behavior: Behavior, seen: &AtomicUsize) -> std::io::Result<()> {
    stream.read_exact(&mut [0; PREFACE_BYTES]).await?;
    send(&mut stream, SETTINGS, 0, 0, &[]).await?;
    let mut first = None;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, id @ ..] = head;
        let len = u32::from_be_bytes([0, a, b, c]) as usize;
        stream.read_exact(&mut vec![0; len]).await?;
        match kind {
            SETTINGS if flags & ACK == 0 => send(&mut stream, SETTINGS, ACK, 0, &[]).await?,
            DATA if flags & END_STREAM != 0 => {
                seen.fetch_add(1, Ordering::Relaxed);
                let id = u32::from_be_bytes(id);
                match (behavior, first) {
                    (Behavior::ClosesOnFirst, _) => return Ok(()),
                    (Behavior::ExcludesSecond, Some(last)) => {
                        let body = [u32::to_be_bytes(last), [0; 4]].concat(); // NO_ERROR
                        send(&mut stream, GOAWAY, 0, 0, &body).await?;
                    }
                    _ => respond(&mut stream, id).await?,
                }
                first.get_or_insert(id);
            }
            _ => {}
        }
    }
}

/// Sends an empty message, which is a valid response to every request.
async fn respond(stream: &mut TcpStream, id: u32) -> std::io::Result<()> {
    send(stream, HEADERS, END_HEADERS, id, b"\x88").await?; // `:status: 200` of the static table
    send(stream, DATA, 0, id, &[0; 5]).await?;
    send(stream, HEADERS, END_HEADERS | END_STREAM, id, b"\0\x0bgrpc-status\x010").await
}

async fn send(stream: &mut TcpStream, kind: u8, flags: u8, id: u32, body: &[u8]) -> std::io::Result<()> {
    let [_, a, b, c] = (body.len() as u32).to_be_bytes();
    let head = [[a, b, c, kind, flags].as_slice(), &id.to_be_bytes()].concat();
    stream.write_all(&[&head, body].concat()).await
}
