//! One measured window: what the clients measured, and what all members of the server used.
//!
//! The window opens when the server is idle and closes when it is idle again. So work that a server does after its
//! responses (background commits, garbage collection) is charged to the operations that caused it.

use std::time::{Duration, Instant};

use anyhow::Context;
use quorate_load::closed_loop::Latencies;
use quorate_os::usage::{self, Memory};
use tokio::task::JoinHandle;

const SAMPLE_EVERY: Duration = Duration::from_millis(100);
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A member counts as idle if it uses at most this much CPU time between two checks.
const IDLE_CPU_MAX: Duration = Duration::from_millis(20);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Names of measured values. [`PERFORMANCE`] lists the columns of the main table.
pub const OPS_PER_SECOND: &str = "ops/s";
pub const P50: &str = "p50 µs";
pub const P99: &str = "p99 µs";
pub const CPU: &str = "CPU µs/op";
pub const PEAK: &str = "peak MiB";
pub const PEAK_ANON: &str = "peak anon MiB";
/// The sum of the members' peaks. [`PEAK`] is that of the member with the largest.
pub const PEAK_SUM: &str = "Σ peak MiB";
pub const CLIENT_CPU: &str = "client µs/op";
pub const PERFORMANCE: [&str; 8] = [OPS_PER_SECOND, P50, P99, CPU, PEAK_ANON, PEAK, PEAK_SUM, CLIENT_CPU];
/// Values that are written to the JSON file only.
pub const OPS: &str = "ops";
pub const SECONDS: &str = "seconds";
pub const PEAK_FILE: &str = "peak file MiB";
/// How many cores the clients used. If this is close to `--threads`, the clients were the bottleneck.
pub const CLIENT_CORES: &str = "client cores";

/// How much the term rose within the window. It should be 0, because measurements need a stable leader.
pub const ELECTIONS: &str = "elections";

pub type Metrics = Vec<(&'static str, f64)>;

/// An open window.
pub struct Meter {
    pids: Vec<u32>,
    server_cpu: Duration,
    client_cpu: Duration,
    sampler: Sampler,
}

impl Meter {
    /// Waits until the members are idle, then opens the window.
    pub async fn open(pids: Vec<u32>) -> anyhow::Result<Self> {
        wait_until_idle(&pids).await?;
        for pid in &pids {
            // If the kernel refuses, peaks count from the process's start. That is too high, but for all servers alike.
            let _ = usage::reset_peak(*pid);
        }
        Ok(Self {
            server_cpu: usage::cpu_time_of(&pids).context("read the server's CPU time")?,
            client_cpu: usage::cpu_time(std::process::id()).context("read our CPU time")?,
            sampler: Sampler::start(pids.clone()),
            pids,
        })
    }

    /// Waits until the server is idle again and returns the window's values.
    pub async fn close(self, latencies: Latencies, elapsed: Duration) -> anyhow::Result<Metrics> {
        let client_cpu = usage::cpu_time(std::process::id()).context("read our CPU time")? - self.client_cpu;
        wait_until_idle(&self.pids).await?;
        let server_cpu = usage::cpu_time_of(&self.pids).context("read the server's CPU time")? - self.server_cpu;
        let memory = self.sampler.finish().await.context("read the server's memory")?;
        let ops = latencies.len() as f64;
        anyhow::ensure!(ops > 0.0, "no operation finished within the window");
        let [p50, p99] = latencies.quantiles([0.5, 0.99]);
        let seconds = elapsed.as_secs_f64();
        Ok(vec![
            (OPS_PER_SECOND, ops / seconds),
            (P50, p50),
            (P99, p99),
            (CPU, server_cpu.as_secs_f64() * 1e6 / ops),
            (PEAK, mib(memory.largest().high_water())),
            (PEAK_SUM, mib(memory.sum())),
            (CLIENT_CPU, client_cpu.as_secs_f64() * 1e6 / ops),
            (OPS, ops),
            (SECONDS, seconds),
            (PEAK_ANON, mib(memory.largest().anon)),
            (PEAK_FILE, mib(memory.largest().file)),
            (CLIENT_CORES, client_cpu.as_secs_f64() / seconds),
        ])
    }
}

pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Waits until the members are idle, at most for [`IDLE_TIMEOUT`]. A server that never gets idle is measured as it is.
pub async fn wait_until_idle(pids: &[u32]) -> anyhow::Result<()> {
    let began = Instant::now();
    let enough = IDLE_CPU_MAX * pids.len() as u32;
    let mut before = usage::cpu_time_of(pids).context("read the server's CPU time")?;
    while began.elapsed() < IDLE_TIMEOUT {
        tokio::time::sleep(IDLE_POLL_INTERVAL).await;
        let now = usage::cpu_time_of(pids).context("read the server's CPU time")?;
        if now - before <= enough {
            break;
        }
        before = now;
    }
    Ok(())
}

/// The highest memory use of each member. `anon` and `file` are from the moment when their sum was highest.
#[derive(Clone, Debug, PartialEq)]
pub struct Peaks(Vec<Memory>);

impl Peaks {
    pub fn largest(&self) -> Memory {
        let largest = self.0.iter().max_by_key(|memory| memory.high_water());
        largest.copied().unwrap_or_default()
    }

    /// The sum of the members' peaks, which need not have happened at the same time.
    pub fn sum(&self) -> u64 {
        self.0.iter().map(|memory| memory.high_water()).sum()
    }

    fn record(&mut self, at: usize, memory: Memory) {
        let highest = &mut self.0[at];
        let peak = highest.peak.max(memory.peak);
        if memory.resident() > highest.resident() {
            *highest = memory;
        }
        highest.peak = peak;
    }
}

/// Samples the resident memory of the servers.
pub struct Sampler {
    pids: Vec<u32>,
    task: JoinHandle<Peaks>,
    stop: tokio::sync::oneshot::Sender<()>,
}

impl Sampler {
    pub fn start(pids: Vec<u32>) -> Self {
        let (stop, mut stopped) = tokio::sync::oneshot::channel();
        let watched = pids.clone();
        let task = tokio::spawn(async move {
            let mut peaks = Peaks(vec![Memory::default(); watched.len()]);
            loop {
                for (at, pid) in watched.iter().enumerate() {
                    // A read fails while a member restarts. The peak then covers the other reads.
                    if let Ok(memory) = usage::memory(*pid) {
                        peaks.record(at, memory);
                    }
                }
                tokio::select! {
                    _ = &mut stopped => return peaks,
                    () = tokio::time::sleep(SAMPLE_EVERY) => {}
                }
            }
        });
        Self { pids, task, stop }
    }

    pub async fn finish(self) -> anyhow::Result<Peaks> {
        let last = self
            .pids
            .iter()
            .map(|pid| usage::memory(*pid))
            .collect::<std::io::Result<Vec<_>>>()?;
        let _ = self.stop.send(());
        let mut peaks = self.task.await.context("the sampler died")?;
        for (at, memory) in last.into_iter().enumerate() {
            peaks.record(at, memory);
        }
        Ok(peaks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_window_on_ourselves_adds_up() {
        let meter = Meter::open(vec![std::process::id()]).await.unwrap();
        let mut latencies = Latencies::default();
        for _ in 0..10 {
            latencies.record(Duration::from_micros(3));
        }
        let metrics = meter.close(latencies, Duration::from_millis(100)).await.unwrap();
        let value = |name| metrics.iter().find(|(other, _)| *other == name).unwrap().1;
        assert!((value(OPS_PER_SECOND) - 100.0).abs() < 1e-6);
        assert_eq!(value(P50), 3.0);
        assert!(value(PEAK) > 1.0);
        assert!(value(PEAK_ANON) + value(PEAK_FILE) <= value(PEAK) * 1.2);
    }

    #[test]
    fn peaks_give_the_largest_member_and_the_sum() {
        let memory = |anon, peak| Memory { anon, file: 1, peak };
        let mut peaks = Peaks(vec![Memory::default(); 2]);
        peaks.record(0, memory(10, 12));
        peaks.record(0, memory(5, 13));
        peaks.record(1, memory(20, 20));
        assert_eq!(peaks.largest(), memory(20, 20));
        assert_eq!(peaks.0[0], memory(10, 13));
        assert_eq!(peaks.sum(), 13 + 21);
    }

    #[tokio::test]
    async fn an_empty_window_is_an_error() {
        let meter = Meter::open(vec![std::process::id()]).await.unwrap();
        assert!(meter.close(Latencies::default(), Duration::from_secs(1)).await.is_err());
    }
}
