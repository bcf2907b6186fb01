//! Running out of file descriptors. The test has its own process, because the limit applies to the whole process.
//! It reads `/proc`.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use quorate_edge::http::HttpService;
use quorate_edge::listen::{ListenLimits, Server, Service, bind};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Takes an open file, because there may be no descriptor left to open one.
fn cpu_ticks(stat: &std::fs::File) -> u64 {
    let mut buffer = [0; 1024];
    let n = stat.read_at(&mut buffer, 0).unwrap();
    let stat = std::str::from_utf8(&buffer[..n]).unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_out_of_descriptors_passes() {
    let http = HttpService::new(Router::new().route("/livez", get(async || "ok")), 0);
    let binding = bind(&["http://127.0.0.1:0".parse().unwrap()], Default::default())
        .unwrap()
        .remove(0);
    let addr = binding.local_addr().unwrap();
    let server = Server::new(ListenLimits {
        header_deadline: Duration::from_secs(60),
        handshake_deadline: Duration::from_secs(60),
        ..ListenLimits::default()
    });
    server.serve(binding, Service::metrics(http, None));
    let stat = std::fs::File::open("/proc/self/stat").unwrap();
    // Connect clients until no descriptor is left. The kernel queues those that the server can't accept.
    let open = std::fs::read_dir("/proc/self/fd").unwrap().count() as u64;
    let before = getrlimit(Resource::Nofile);
    let limit = Rlimit {
        current: Some(open + 30),
        ..before
    };
    setrlimit(Resource::Nofile, limit).unwrap();
    let mut clients = Vec::new();
    while let Ok(client) = TcpStream::connect(addr) {
        clients.push(client);
    }
    assert!(clients.len() >= 10, "{} connections", clients.len());
    // Meanwhile the server must neither exit nor use the CPU for futile attempts.
    let ticks = cpu_ticks(&stat);
    tokio::time::sleep(Duration::from_millis(1000)).await;
    let spent = cpu_ticks(&stat) - ticks;
    assert!(
        spent < 50,
        "{spent} hundredths of a second of CPU in one second of waiting"
    );
    clients.clear();
    setrlimit(Resource::Nofile, before).unwrap();
    let mut client = tokio::net::TcpStream::connect(addr).await.unwrap();
    client
        .write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut response = String::new();
    tokio::time::timeout(Duration::from_secs(60), client.read_to_string(&mut response))
        .await
        .unwrap()
        .unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}
