//! A TCP proxy with which a test holds back a command's requests.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

pub struct Proxy(TcpListener);

impl Proxy {
    pub fn bind() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").unwrap())
    }

    pub fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    /// Calls `hold` with the bytes of each read from a client, and forwards them when it returns.
    pub fn serve(self, server: SocketAddr, hold: impl Fn(&[u8]) + Clone + Send + 'static) {
        std::thread::spawn(move || {
            for client in self.0.incoming().map(Result::unwrap) {
                let Ok(server) = TcpStream::connect(server) else {
                    return;
                };
                forward(server.try_clone().unwrap(), client.try_clone().unwrap(), |_| {});
                forward(client, server, hold.clone());
            }
        });
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, hold: impl Fn(&[u8]) + Send + 'static) {
    to.set_nodelay(true).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 16 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            hold(&buffer[..len]);
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
