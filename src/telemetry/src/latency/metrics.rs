//! The metrics of what clients feel. All labels come from closed sets, and all series exist from the start, because
//! `increase` misses the first count of a new one.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_runtime::metrics::{Kind as MetricKind, Page};

use super::cause::CauseKind;
use super::record::Finished;
use super::request::{Api, Kind, Outcome};
use super::steps::{Stage, nanos};

/// The bounds double, from 125 µs to 16.384 s.
const FIRST_BOUND_NANOS: u64 = 125_000;
const BOUNDS: usize = 18;

#[derive(Default)]
pub struct Metrics {
    requests: [[Requests; Kind::ALL.len()]; Api::ALL.len()],
    stage_nanos: [AtomicU64; Stage::ALL.len()],
    slow: [AtomicU64; CauseKind::ALL.len()],
}

/// Not a histogram of the `prometheus` crate, because that searches for the bucket and adds floats in a loop.
#[derive(Default)]
struct Requests {
    outcomes: [AtomicU64; Outcome::ALL.len()],
    sum_nanos: AtomicU64,
    /// Not cumulative. The last one has no bound.
    buckets: [AtomicU64; BOUNDS + 1],
}

fn bucket_of(nanos: u64) -> usize {
    let full_bounds = nanos.saturating_sub(1) / FIRST_BOUND_NANOS;
    ((u64::BITS - full_bounds.leading_zeros()) as usize).min(BOUNDS)
}

impl Metrics {
    pub fn count(&self, request: &Finished<'_>) {
        let Some(kind) = request.kind else { return };
        let counts = &self.requests[request.api as usize][kind as usize];
        counts.outcomes[request.outcome as usize].fetch_add(1, Relaxed);
        if !request.has_latency {
            return;
        }
        let took = nanos(request.took);
        counts.buckets[bucket_of(took)].fetch_add(1, Relaxed);
        counts.sum_nanos.fetch_add(took, Relaxed);
        if kind.is_routine() && kind != Kind::Lock {
            for (sum, took) in self.stage_nanos.iter().zip(request.steps.stage_nanos()) {
                if took > 0 {
                    sum.fetch_add(took, Relaxed);
                }
            }
        }
    }

    pub fn count_slow(&self, cause: CauseKind) {
        self.slow[cause as usize].fetch_add(1, Relaxed);
    }

    fn series(&self) -> impl Iterator<Item = (String, &Requests)> {
        Api::ALL.iter().flat_map(move |api| {
            Kind::ALL.iter().filter(|kind| api.has(**kind)).map(move |kind| {
                let labels = format!(r#"api="{}",operation="{}""#, api.name(), kind.name());
                (labels, &self.requests[*api as usize][*kind as usize])
            })
        })
    }

    pub fn write(&self, page: &mut Page) {
        let seconds = |nanos: &AtomicU64| nanos.load(Relaxed) as f64 / 1e9;
        let help = "Finished requests of clients.";
        let mut family = page.family("quorate_requests_total", help, MetricKind::Counter);
        for (labels, counts) in self.series() {
            for (outcome, count) in Outcome::ALL.iter().zip(&counts.outcomes) {
                let labels = format!(r#"{labels},outcome="{}""#, outcome.name());
                family.sample(&labels, count.load(Relaxed) as f64);
            }
        }
        let help = "Time from the headers of a request until the connection has its whole response.";
        let mut family = page.family("quorate_request_duration_seconds", help, MetricKind::Histogram);
        for (labels, counts) in self.series() {
            let mut count = 0;
            let cumulative = counts.buckets.each_ref().map(|bucket| {
                count += bucket.load(Relaxed);
                count
            });
            let bounds = (0..BOUNDS).map(|doublings| (FIRST_BOUND_NANOS << doublings) as f64 / 1e9);
            family.histogram(&labels, bounds.zip(cumulative), seconds(&counts.sum_nanos), count);
        }
        let help = "Time that gets, puts, deletes, transactions and lease requests have spent in each stage.";
        let mut family = page.family("quorate_request_stage_seconds_total", help, MetricKind::Counter);
        for (stage, nanos) in Stage::ALL.iter().zip(&self.stage_nanos) {
            family.sample(&format!(r#"stage="{}""#, stage.name()), seconds(nanos));
        }
        let help = "Requests that were slow enough for the log, by their likely cause.";
        let mut family = page.family("quorate_slow_requests_total", help, MetricKind::Counter);
        for (cause, count) in CauseKind::ALL.iter().zip(&self.slow) {
            family.sample(&format!(r#"cause="{}""#, cause.name()), count.load(Relaxed) as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_bound() {
        assert_eq!(bucket_of(0), 0);
        for bucket in 0..BOUNDS {
            let bound = FIRST_BOUND_NANOS << bucket;
            assert_eq!((bucket_of(bound), bucket_of(bound + 1)), (bucket, bucket + 1));
        }
        assert_eq!(bucket_of(u64::MAX), BOUNDS);
    }
}
