//! The least that a request costs with three members: the messages between client, leader and followers, and for a put
//! three syncs.
//!
//! Each member is one thread with blocking sockets. There is no TLS, no encoding and no store. The server under test
//! only idles meanwhile, so the columns of the report differ by noise alone.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use quorate_load::closed_loop::Latencies;
use rustix::time::{ClockId, clock_gettime};

use crate::bench::Bench;

pub const PACED_CPU: &str = "200 per second: CPU µs/op";
pub const PACED_P50: &str = "200 per second: p50 µs";
pub const PACED_P99: &str = "200 per second: p99 µs";
pub const MIX_CPU: &str = "mix, 300 per second: CPU µs/op";
pub const MIX_P99: &str = "mix, 300 per second: p99 µs";
pub const BATCHED_CPU: &str = "100 puts per sync: CPU µs/op";

/// The size of the log record of a put of 256 B.
const ENTRY_BYTES: usize = 448;
/// The size of an acknowledgement, the report of a commit, or the response to a put.
const SHORT_BYTES: usize = 48;
const BATCH: usize = 100;
static MESSAGE: [u8; BATCH * ENTRY_BYTES] = [1; BATCH * ENTRY_BYTES];

/// A request, with the sizes of its messages in bytes. The leader passes it on to both followers.
#[derive(Clone, Copy)]
struct Exchange {
    request: usize,
    response: usize,
    /// Each member syncs the request, and the leader reports the commit.
    writes: bool,
}

const PUT: Exchange = Exchange {
    request: ENTRY_BYTES,
    response: SHORT_BYTES,
    writes: true,
};
const PUTS: Exchange = Exchange {
    request: BATCH * ENTRY_BYTES,
    response: BATCH * SHORT_BYTES,
    writes: true,
};
const WRITE_1K: Exchange = Exchange {
    request: ENTRY_BYTES + 768,
    ..PUT
};
const GET_1K: Exchange = Exchange {
    request: SHORT_BYTES,
    response: SHORT_BYTES + 1024,
    writes: false,
};
/// The workload `kube`, without its lists and watches.
const MIX: &[Exchange] = &[GET_1K, WRITE_1K, GET_1K, WRITE_1K, GET_1K];

pub fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let dir = &bench.options.dir;
    let count = if bench.options.quick { 20 } else { 600 };
    let second = Duration::from_secs(1);
    let [paced_cpu, paced_p50, paced_p99] = measure(dir, &[PUT], count, second / 200)?;
    let [mix_cpu, _, mix_p99] = measure(dir, MIX, count, second / 300)?;
    let [cpu, p50, _] = measure(dir, &[PUT], 3 * count, Duration::ZERO)?;
    let [batch_cpu, ..] = measure(dir, &[PUTS], count / 2, Duration::ZERO)?;
    bench.record(vec![
        (PACED_CPU, paced_cpu),
        (PACED_P50, paced_p50),
        (PACED_P99, paced_p99),
        (MIX_CPU, mix_cpu),
        (MIX_P99, mix_p99),
        ("1 client: CPU µs/op", cpu),
        ("1 client: p50 µs", p50),
        (BATCHED_CPU, batch_cpu / BATCH as f64),
    ]);
    Ok(())
}

/// Runs `count` exchanges, taken from `pattern` in turn. Returns the members' CPU time per exchange, the median latency
/// and the p99, in microseconds.
fn measure(dir: &Path, pattern: &[Exchange], count: usize, pace: Duration) -> anyhow::Result<[f64; 3]> {
    let exchanges: Vec<_> = pattern.iter().copied().cycle().take(count).collect();
    let (mut client, mut served) = connection()?;
    let mut followers = Vec::new();
    let mut members = Vec::new();
    for _ in 0..2 {
        let (to_follower, mut leader) = connection()?;
        followers.push(to_follower);
        members.push(member(dir, exchanges.clone(), move |exchange, append| {
            receive(&mut leader, exchange.request)?;
            append()?;
            send(&mut leader, SHORT_BYTES)?;
            if exchange.writes {
                receive(&mut leader, SHORT_BYTES)?;
            }
            Ok(())
        })?);
    }
    members.push(member(dir, exchanges.clone(), move |exchange, append| {
        receive(&mut served, exchange.request)?;
        followers.iter_mut().try_for_each(|to| send(to, exchange.request))?;
        append()?;
        followers.iter_mut().try_for_each(|from| receive(from, SHORT_BYTES))?;
        send(&mut served, exchange.response)?;
        if exchange.writes {
            followers.iter_mut().try_for_each(|to| send(to, SHORT_BYTES))?;
        }
        Ok(())
    })?);
    let mut latencies = Latencies::default();
    for exchange in exchanges {
        let sent = Instant::now();
        send(&mut client, exchange.request)?;
        receive(&mut client, exchange.response)?;
        latencies.record(sent.elapsed());
        thread::sleep(pace.saturating_sub(sent.elapsed()));
    }
    let mut cpu = Duration::ZERO;
    for member in members {
        cpu += member.join().map_err(|_| anyhow!("a thread of the floor died"))??;
    }
    let [p50, p99] = latencies.quantiles([0.5, 0.99]);
    Ok([cpu.as_secs_f64() * 1e6 / count as f64, p50, p99])
}

/// Syncs the request to the log, if it is a write.
type Append<'a> = &'a dyn Fn() -> io::Result<()>;

/// Starts a thread that handles each exchange, and returns its CPU time. Its log is filled beforehand, so that a sync
/// writes no metadata.
fn member(
    dir: &Path,
    exchanges: Vec<Exchange>,
    mut handle: impl FnMut(Exchange, Append<'_>) -> io::Result<()> + Send + 'static,
) -> io::Result<thread::JoinHandle<io::Result<Duration>>> {
    let mut log: File = tempfile::tempfile_in(dir)?;
    for exchange in &exchanges {
        log.write_all(&MESSAGE[..exchange.request])?;
    }
    log.sync_all()?;
    Ok(thread::spawn(move || {
        let mut at = 0;
        for exchange in exchanges {
            handle(exchange, &|| {
                if exchange.writes {
                    log.write_all_at(&MESSAGE[..exchange.request], at)?;
                    log.sync_data()?;
                }
                Ok(())
            })?;
            at += exchange.request as u64;
        }
        Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).map_err(io::Error::other)
    }))
}

fn connection() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let dialled = TcpStream::connect(listener.local_addr()?)?;
    let (accepted, _) = listener.accept()?;
    dialled.set_nodelay(true)?;
    accepted.set_nodelay(true)?;
    Ok((dialled, accepted))
}

fn send(to: &mut TcpStream, bytes: usize) -> io::Result<()> {
    to.write_all(&MESSAGE[..bytes])
}

fn receive(from: &mut TcpStream, bytes: usize) -> io::Result<()> {
    from.read_exact(&mut vec![0; bytes])
}
