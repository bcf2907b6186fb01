//! Measurements without closed-loop clients. Each one has its own figures, with a column per server.

mod local_client;
mod paced_writer;
mod retrying_writers;
mod term_monitor;

pub mod after_burst;
pub mod apiserver;
pub mod defrag;
pub mod floor;
pub mod idle;
pub mod join;
pub mod large_store;
pub mod leader_kill;
pub mod leader_move;
pub mod leader_stop;
pub mod login_flood;
pub mod memory;
pub mod pods;
pub mod rolling;
pub mod sites;
pub mod slow_member;
pub mod timeline;
pub mod value_sizes;
pub mod watchers;

use std::time::Duration;

use crate::options::Options;

/// The default of etcd and of Quorate, which applies without `--election-ms`.
const ELECTION_DEFAULT: Duration = Duration::from_millis(1000);

fn election_timeout(options: &Options) -> Duration {
    options.election.unwrap_or(ELECTION_DEFAULT)
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Median, 90th percentile and the largest.
fn spread(mut times: Vec<Duration>) -> [Duration; 3] {
    times.sort_unstable();
    [0.5, 0.9, 1.0].map(|fraction: f64| {
        let at = (fraction * times.len() as f64).ceil() as usize;
        times.get(at.saturating_sub(1)).copied().unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_is_of_the_times_themselves() {
        let times = (1..=10).rev().map(Duration::from_secs).collect();
        assert_eq!(spread(times), [5, 9, 10].map(Duration::from_secs));
        assert_eq!(spread(vec![Duration::from_secs(3)]), [Duration::from_secs(3); 3]);
    }
}
