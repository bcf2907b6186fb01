//! The least that a put costs with three members: three syncs, and the messages between client, leader and followers.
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

/// The size of the log record of a put of 256 B.
const ENTRY: [u8; 448] = [1; 448];
/// An acknowledgement, the report of a commit, or a response.
const SHORT: [u8; 48] = [2; 48];
const PACE: Duration = Duration::from_millis(5);

pub fn run(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let puts = if bench.options.quick { 20 } else { 400 };
    let (paced_cpu, paced_p50) = measure(&bench.options.dir, puts, PACE)?;
    let (cpu, p50) = measure(&bench.options.dir, 4 * puts, Duration::ZERO)?;
    bench.record(vec![
        ("200 per second: CPU µs/op", paced_cpu),
        ("200 per second: p50 µs", paced_p50),
        ("1 client: CPU µs/op", cpu),
        ("1 client: p50 µs", p50),
    ]);
    Ok(())
}

/// Returns the members' CPU time per put and the median latency, in microseconds.
fn measure(dir: &Path, puts: u32, pace: Duration) -> anyhow::Result<(f64, f64)> {
    let (mut client, mut served) = connection()?;
    let mut followers = Vec::new();
    let mut members = Vec::new();
    for _ in 0..2 {
        let (to_follower, mut leader) = connection()?;
        followers.push(to_follower);
        members.push(member(dir, puts, move |append| {
            receive(&mut leader, ENTRY)?;
            append()?;
            leader.write_all(&SHORT)?;
            receive(&mut leader, SHORT)
        })?);
    }
    members.push(member(dir, puts, move |append| {
        receive(&mut served, ENTRY)?;
        followers.iter_mut().try_for_each(|to| to.write_all(&ENTRY))?;
        append()?;
        followers.iter_mut().try_for_each(|from| receive(from, SHORT))?;
        served.write_all(&SHORT)?;
        followers.iter_mut().try_for_each(|to| to.write_all(&SHORT))
    })?);
    let mut latencies = Latencies::default();
    for _ in 0..puts {
        let sent = Instant::now();
        client.write_all(&ENTRY)?;
        receive(&mut client, SHORT)?;
        latencies.record(sent.elapsed());
        thread::sleep(pace.saturating_sub(sent.elapsed()));
    }
    let mut cpu = Duration::ZERO;
    for member in members {
        cpu += member.join().map_err(|_| anyhow!("a thread of the floor died"))??;
    }
    let [p50] = latencies.quantiles([0.5]);
    Ok((cpu.as_secs_f64() * 1e6 / f64::from(puts), p50))
}

type Append<'a> = &'a dyn Fn() -> io::Result<()>;

/// Starts a thread that handles each put, and returns its CPU time. Its log is filled beforehand, so that a sync
/// writes no metadata.
fn member(
    dir: &Path,
    puts: u32,
    mut handle: impl FnMut(Append<'_>) -> io::Result<()> + Send + 'static,
) -> io::Result<thread::JoinHandle<io::Result<Duration>>> {
    let log: File = tempfile::tempfile_in(dir)?;
    let offsets = (0..u64::from(puts)).map(|put| put * ENTRY.len() as u64);
    offsets.clone().try_for_each(|at| log.write_all_at(&ENTRY, at))?;
    log.sync_all()?;
    Ok(thread::spawn(move || {
        for at in offsets {
            handle(&|| log.write_all_at(&ENTRY, at).and_then(|()| log.sync_data()))?;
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

fn receive<const N: usize>(from: &mut TcpStream, mut message: [u8; N]) -> io::Result<()> {
    from.read_exact(&mut message)
}
