//! Reads the statistics of this process from `/proc`.

use std::fs;

use crate::portable::count_descriptors;
use crate::process::{Limits, Octets, Stats, Status, Times, UNLIMITED};

/// Clock ticks per second in `/proc/*/stat`. The kernel uses this value on all supported platforms.
const USER_HZ: f64 = 100.0;

pub fn process_stats() -> Stats {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    Stats {
        status: Status::parse(&read("/proc/self/status")),
        limits: Limits::parse(&read("/proc/self/limits")),
        times: Times::parse(&read("/proc/self/stat"), &read("/proc/stat")),
        octets: Octets::parse(&read("/proc/self/net/netstat")),
        open_fds: open_fds(),
    }
}

/// Parses a field of `/proc/*/stat` that follows the program's name. Fields are numbered from 1, as in proc(5).
pub fn stat_field(text: &str, number: usize) -> Option<u64> {
    // The second field is the program's name in parentheses, which may itself contain blanks and parentheses.
    let (_, after_name) = text.rsplit_once(')')?;
    after_name.split_whitespace().nth(number - 3)?.parse().ok()
}

/// Parses the line `name: 12 kB` into bytes.
pub fn size_field(text: &str, name: &str) -> Option<u64> {
    let size = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    let kib: u64 = size.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// Number of open descriptors. Since Linux 6.2 it is the size of `/proc/self/fd`; on older kernels the entries are
/// counted.
fn open_fds() -> f64 {
    let dir = "/proc/self/fd";
    match fs::metadata(dir) {
        Ok(metadata) if metadata.len() > 0 => metadata.len() as f64,
        _ => count_descriptors(dir),
    }
}

impl Status {
    fn parse(text: &str) -> Self {
        let mut status = Self::default();
        for line in text.lines() {
            let Some((key, value)) = line.split_once(':') else {
                continue;
            };
            let number = value
                .split_whitespace()
                .next()
                .and_then(|word| word.parse::<f64>().ok())
                .unwrap_or_default();
            match key {
                "VmRSS" => status.resident = number * 1024.0,
                "RssAnon" => status.anonymous = number * 1024.0,
                "VmHWM" => status.peak = number * 1024.0,
                "VmSize" => status.virtual_size = number * 1024.0,
                "VmStk" => status.stack = number * 1024.0,
                "Threads" => status.threads = number,
                _ => {}
            }
        }
        status
    }
}

impl Limits {
    fn parse(text: &str) -> Self {
        let soft = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            let word = line.and_then(|rest| rest.split_whitespace().next());
            word.map_or(0.0, |word| word.parse().unwrap_or(UNLIMITED))
        };
        Self {
            open_files: soft("Max open files"),
            address_space: soft("Max address space"),
        }
    }
}

impl Times {
    fn parse(own: &str, system: &str) -> Self {
        let ticks = |field| stat_field(own, field).unwrap_or_default() as f64 / USER_HZ;
        let boot = system.lines().find_map(|line| line.strip_prefix("btime "));
        let boot = boot
            .and_then(|word| word.trim().parse::<f64>().ok())
            .unwrap_or_default();
        Self {
            cpu: ticks(14) + ticks(15),
            started: boot + ticks(22),
        }
    }
}

impl Octets {
    /// Parses `netstat`, which has pairs of lines: names, then values.
    fn parse(text: &str) -> Self {
        let mut lines = text.lines().filter_map(|line| line.strip_prefix("IpExt:"));
        let (Some(names), Some(values)) = (lines.next(), lines.next()) else {
            return Self::default();
        };
        let mut octets = Self::default();
        for (name, value) in names.split_whitespace().zip(values.split_whitespace()) {
            let value = value.parse().unwrap_or_default();
            match name {
                "InOctets" => octets.received = value,
                "OutOctets" => octets.sent = value,
                _ => {}
            }
        }
        octets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_understood() {
        let status = Status::parse(
            "Name:\tx\nVmSize:\t   3060 kB\nVmHWM:\t 20 kB\nVmRSS:\t 16 kB\nRssAnon: 4 kB\nThreads:\t7\n",
        );
        assert_eq!(
            (status.virtual_size, status.resident, status.threads),
            (3_133_440.0, 16_384.0, 7.0)
        );
        let limits = Limits::parse(
            "Limit  Soft Limit  Hard Limit  Units\nMax open files   1024   524288   files\nMax address space  unlimited  unlimited  bytes\n",
        );
        assert_eq!(
            limits,
            Limits {
                open_files: 1024.0,
                address_space: UNLIMITED
            }
        );
        let own = "42 (a) b) S 1 1 1 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 7 0 12345 3133440 400";
        let times = Times::parse(own, "cpu 1 2\nbtime 1000\n");
        assert_eq!(
            times,
            Times {
                cpu: 2.0,
                started: 1123.45
            }
        );
        let octets = Octets::parse("TcpExt: A\nTcpExt: 1\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 0 12 34\n");
        assert_eq!(
            octets,
            Octets {
                received: 12.0,
                sent: 34.0
            }
        );
    }

    #[test]
    fn absent_proc_files_give_zeros() {
        assert_eq!(Status::parse(""), Status::default());
        assert_eq!(Limits::parse("").open_files, 0.0);
        assert_eq!(Times::parse("", ""), Times { cpu: 0.0, started: 0.0 });
        assert_eq!(Octets::parse(""), Octets::default());
    }
}
