//! Simulates distance between members: a proxy in front of each peer port delays the bytes by half a round trip in each
//! direction.
//!
//! The proxies run on their own thread, so that they don't delay the clients. As on a long line, any number of bytes
//! can be in flight.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use crate::ports;

const READ_BYTES: usize = 64 << 10;

static RUNTIME: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(1)
        .thread_name("distance")
        .enable_all()
        .build()
        .ok()
});

/// A delaying proxy in front of one member. Dropping it closes its connections.
pub struct DelayProxy {
    pub listen_addr: SocketAddr,
    proxy: JoinHandle<()>,
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        self.proxy.abort();
    }
}

impl DelayProxy {
    /// Starts a proxy to `member` that adds `round_trip`.
    pub fn to(member: SocketAddr, round_trip: Duration) -> anyhow::Result<Self> {
        let listen_addr = ports::free()?;
        let listener = std::net::TcpListener::bind(listen_addr).context("listen before a member")?;
        listener.set_nonblocking(true).context("listen before a member")?;
        let runtime = RUNTIME.as_ref().context("start a thread for the members' links")?;
        let proxy = runtime.spawn(async move {
            let Ok(listener) = TcpListener::from_std(listener) else {
                return;
            };
            let mut connections = JoinSet::new();
            while let Ok((dialler, _)) = listener.accept().await {
                connections.spawn(connect(dialler, member, round_trip / 2));
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { listen_addr, proxy })
    }
}

async fn connect(dialler: TcpStream, member: SocketAddr, one_way: Duration) {
    // The dialler's TCP handshake with this proxy took no time, so wait here for the round trip that it would need.
    sleep_until(Instant::now() + 2 * one_way).await;
    let Ok(member) = TcpStream::connect(member).await else {
        return;
    };
    let _ = (dialler.set_nodelay(true), member.set_nodelay(true));
    let (from_dialler, to_dialler) = dialler.into_split();
    let (from_member, to_member) = member.into_split();
    tokio::join!(
        forward(from_dialler, to_member, one_way),
        forward(from_member, to_dialler, one_way)
    );
}

async fn forward(mut from: impl AsyncReadExt + Unpin, mut to: impl AsyncWriteExt + Unpin, one_way: Duration) {
    let (sent, mut arriving) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    let read = async move {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(len @ 1..) = from.read(&mut buffer).await {
            if sent.send((Instant::now() + one_way, buffer[..len].to_vec())).is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = arriving.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
        let _ = to.shutdown().await;
    };
    // This direction ends when both its reader and its writer have ended.
    tokio::join!(read, write);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_takes_a_round_trip() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let proxy = DelayProxy::to(member.local_addr().unwrap(), Duration::from_millis(80)).unwrap();
            tokio::spawn(async move {
                let (mut stream, _) = member.accept().await.unwrap();
                let mut byte = [0];
                while stream.read_exact(&mut byte).await.is_ok() {
                    stream.write_all(&byte).await.unwrap();
                }
            });
            let mut stream = TcpStream::connect(proxy.listen_addr).await.unwrap();
            let mut byte = [0];
            for sent in [1, 2] {
                let began = Instant::now();
                stream.write_all(&[sent]).await.unwrap();
                stream.read_exact(&mut byte).await.unwrap();
                assert_eq!(byte, [sent]);
                assert!(began.elapsed() >= Duration::from_millis(80), "{:?}", began.elapsed());
            }
        });
    }
}
