//! How long each request takes, and why.
//!
//! ```text
//! transport, handler, raft ─► record ─ ends ─┬─► metrics
//!                                            ├─► slow? ─► cause ─► slow_log, the list of `top`
//!                                            └─► sampled? ─► spans ─► exporter
//! log, scheduler, pings ─► conditions ───────────► cause, bottlenecks
//! ```
//!
//! * [`record`] follows one request of any protocol through its [`steps`]; [`request`] has the labels of its metrics;
//! * [`conditions`] knows how the disks, the CPUs and the links have done in the last seconds;
//! * `cause` blames one of them, or the request itself; [`bottlenecks`] does the same for `quoratectl status`.
//!
//! Nothing here decides how a request is served. A request that is neither slow nor sampled only adds to counters.

pub mod bottlenecks;
mod cause;
pub mod conditions;
mod exporter;
mod metrics;
pub mod record;
pub mod request;
pub mod slow_log;
pub mod spans;
pub mod steps;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_runtime::metrics::{Page, Source};
use quorate_types::proto::inspectpb as pb;

use self::cause::Cause;
use self::conditions::Conditions;
use self::exporter::Exporter;
use self::metrics::Metrics;
use self::record::Finished;
use self::slow_log::Thresholds;
use self::spans::Sampling;
use self::steps::Stage;
use crate::activity::Activity;
use quorate_config::Config;

/// How long a stopping member waits for its collector.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

pub struct Latency {
    pub conditions: Arc<Conditions>,
    activity: Arc<Activity>,
    metrics: Metrics,
    thresholds: Thresholds,
    tracing: Option<(Sampling, Exporter)>,
}

impl Latency {
    pub fn start(config: &Config, conditions: Arc<Conditions>, activity: Arc<Activity>) -> anyhow::Result<Self> {
        let tracing = match &config.tracing {
            Some(tracing) => Some((Sampling::new(tracing.per_million), Exporter::start(tracing)?)),
            None => None,
        };
        Ok(Self {
            conditions,
            activity,
            metrics: Metrics::default(),
            thresholds: Thresholds {
                apply: config.warning_apply_duration,
                unary: config.warning_unary_request_duration,
            },
            tracing,
        })
    }

    #[cfg(test)]
    pub fn for_test() -> Arc<Self> {
        let config = quorate_config::load(["quorate".into()].into_iter(), std::iter::empty())
            .ok()
            .unwrap()
            .config;
        let activity = Arc::new(Activity::open(&config).unwrap());
        Arc::new(Self::start(&config, Arc::default(), activity).unwrap())
    }

    fn finish(&self, request: &Finished<'_>) {
        self.metrics.count(request);
        let cause = self.thresholds.is_slow(request).then(|| self.explain(request));
        let latency_us = request.took.as_micros() as u64;
        if request.is_listed() && self.activity.traffic.is_among_slowest(latency_us) {
            self.activity.traffic.add_slow(slow_request(request, cause.as_ref()));
        }
        if let (Some(context), Some((_, exporter))) = (request.trace, &self.tracing) {
            exporter.send(spans::Trace::of(request, context, cause.as_ref()));
        }
    }

    #[cold]
    fn explain(&self, request: &Finished<'_>) -> Cause {
        let evidence = self.conditions.evidence(request.began, request.ended());
        let cause = Cause::of(&request.facts(), &evidence);
        self.metrics.count_slow(cause.kind());
        self.thresholds.log(request, &cause);
        cause
    }

    /// Waits briefly until the collector has all spans.
    pub fn flush(&self) {
        if let Some((_, exporter)) = &self.tracing {
            exporter.flush(FLUSH_TIMEOUT);
        }
    }
}

#[cold]
fn slow_request(request: &Finished<'_>, cause: Option<&Cause>) -> pb::SlowRequest {
    let stage = |(stage, took): (Stage, Duration)| pb::Stage {
        name: stage.name().to_owned(),
        duration_us: took.as_micros() as u64,
    };
    let stages = request.steps.stages().map(stage);
    let [key, range_end] = slow_log::shown_range(request.subject.key(), request.subject.range_end());
    pb::SlowRequest {
        time_ms: jiff::Timestamp::now().as_millisecond(),
        latency_us: request.took.as_micros() as u64,
        operation: request.operation.name().to_owned(),
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(range_end),
        user: Bytes::copy_from_slice(request.subject.user()),
        address: request.address.map(|address| address.to_string()).unwrap_or_default(),
        member: String::new(),
        stages: stages.filter(|stage| stage.duration_us > 0).collect(),
        cause: cause.map(Cause::to_string).unwrap_or_default(),
    }
}

impl Source for Latency {
    fn write(&self, page: &mut Page) {
        self.metrics.write(page);
        self.conditions.write_metrics(page);
        exporter::write_metrics(self.tracing.as_ref().map(|(_, exporter)| exporter), page);
    }
}
