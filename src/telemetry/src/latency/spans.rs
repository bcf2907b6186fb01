//! Decides which requests are traced, and turns their records into spans.
//!
//! A request becomes one server span with the name that etcd gives it, and a child for each stage. The children follow
//! each other without a gap, so a stage that the request passed twice appears once, with the sum.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use http::HeaderMap;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceContextExt, TraceFlags, TraceId};
use opentelemetry::{Context, InstrumentationScope, KeyValue};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, Sampler, SamplingDecision, ShouldSample, SpanData};

use super::cause::Cause;
use super::record::{Finished, Subject};
use super::request::{Api, Ending, Operation, Outcome};
use super::slow_log::shown_range;
use super::steps::Steps;

/// The headers of W3C Trace Context.
pub const HEADERS: [&str; 2] = ["traceparent", "tracestate"];
/// The standard's limit. It also bounds the memory that a caller can take in the exporter's queue.
const HEADER_BYTES_MAX: usize = 512;

/// As in etcd, the caller's decision holds, and the rate applies to the calls without one.
pub struct Sampling {
    sampler: Sampler,
    propagator: TraceContextPropagator,
}

/// The place of a sampled request in its trace.
#[derive(Clone)]
pub struct TraceContext {
    own: SpanContext,
    /// Invalid for the root of a trace.
    parent: SpanId,
}

impl TraceContext {
    pub fn id(&self) -> TraceId {
        self.own.trace_id()
    }
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name).filter(|value| value.len() <= HEADER_BYTES_MAX)?;
        value.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        HEADERS.into()
    }
}

impl Sampling {
    pub fn new(per_million: u32) -> Self {
        let ratio = Sampler::TraceIdRatioBased(f64::from(per_million) / 1e6);
        Self {
            sampler: Sampler::ParentBased(Box::new(ratio)),
            propagator: TraceContextPropagator::new(),
        }
    }

    /// `None` if the request is not sampled.
    pub fn decide(&self, headers: &HeaderMap) -> Option<Box<TraceContext>> {
        let ids = RandomIdGenerator::default();
        let context = self.propagator.extract_with_context(&Context::new(), &Headers(headers));
        let span = context.span();
        let parent = span.span_context();
        let trace = if parent.is_valid() {
            parent.trace_id()
        } else {
            ids.new_trace_id()
        };
        let sampled = self
            .sampler
            .should_sample(Some(&context), trace, "", &SpanKind::Server, &[], &[]);
        (sampled.decision == SamplingDecision::RecordAndSample).then(|| {
            Box::new(TraceContext {
                own: SpanContext::new(
                    trace,
                    ids.new_span_id(),
                    TraceFlags::SAMPLED,
                    false,
                    sampled.trace_state,
                ),
                parent: parent.span_id(),
            })
        })
    }
}

/// A sampled request on its way to the exporter's thread, which makes the spans.
pub struct Trace {
    context: TraceContext,
    api: Api,
    operation: Operation,
    address: Option<SocketAddr>,
    began: SystemTime,
    took: Duration,
    /// Empty for a stream.
    steps: Steps,
    subject: Subject,
    ending: Ending,
    outcome: Outcome,
    cause: Option<String>,
}

impl Trace {
    pub fn of(request: &Finished<'_>, context: &TraceContext, cause: Option<&Cause>) -> Self {
        Self {
            context: context.clone(),
            api: request.api,
            operation: request.operation,
            address: request.address,
            began: SystemTime::now() - request.began.elapsed(),
            took: request.took,
            steps: if request.has_latency {
                *request.steps
            } else {
                Steps::default()
            },
            subject: request.subject.clone(),
            ending: request.ending,
            outcome: request.outcome,
            cause: cause.map(Cause::to_string),
        }
    }

    pub fn span_count(&self) -> usize {
        1 + self.steps.stages().count()
    }

    pub fn push_spans(&self, scope: &InstrumentationScope, spans: &mut Vec<SpanData>) {
        let own = &self.context.own;
        let span = |name: Cow<'static, str>, start_time: SystemTime, took: Duration| SpanData {
            span_context: own.clone(),
            parent_span_id: own.span_id(),
            parent_span_is_remote: false,
            span_kind: SpanKind::Internal,
            name,
            start_time,
            end_time: start_time + took,
            attributes: Vec::new(),
            dropped_attributes_count: 0,
            events: Default::default(),
            links: Default::default(),
            status: Status::Unset,
            instrumentation_scope: scope.clone(),
        };
        let name = match self.operation {
            Operation::V3(method) => method.path()[1..].into(),
            Operation::V2(_, method) => format!("{method} /v2").into(),
        };
        spans.push(SpanData {
            parent_span_id: self.context.parent,
            parent_span_is_remote: self.context.parent != SpanId::INVALID,
            span_kind: SpanKind::Server,
            attributes: self.attributes(),
            // Only the code, because the text of an error may quote the request.
            status: match self.outcome {
                Outcome::Failed => Status::error(self.ending.name().to_owned()),
                _ => Status::Unset,
            },
            ..span(name, self.began, self.took)
        });
        let mut start_time = self.began;
        for (stage, took) in self.steps.stages() {
            let id = RandomIdGenerator::default().new_span_id();
            spans.push(SpanData {
                span_context: SpanContext::new(own.trace_id(), id, own.trace_flags(), false, Default::default()),
                ..span(stage.name().into(), start_time, took)
            });
            start_time += took;
        }
    }

    fn attributes(&self) -> Vec<KeyValue> {
        let mut attributes = vec![KeyValue::new("quorate.api", self.api.name())];
        match self.operation {
            Operation::V3(method) => attributes.extend([
                KeyValue::new("rpc.system.name", "grpc"),
                KeyValue::new("rpc.method", method.path().trim_start_matches('/')),
            ]),
            Operation::V2(_, method) => attributes.push(KeyValue::new("http.request.method", method)),
        }
        attributes.extend(match self.ending {
            Ending::Grpc(code, _) => Some(KeyValue::new(
                "rpc.response.status_code",
                code_name(code.number().into()),
            )),
            Ending::Http(status, _) => Some(KeyValue::new("http.response.status_code", i64::from(status.as_u16()))),
            Ending::Abandoned => None,
        });
        if let Some(address) = self.address {
            attributes.push(KeyValue::new("client.address", address.ip().to_string()));
            attributes.push(KeyValue::new("client.port", i64::from(address.port())));
        }
        let subject = &self.subject;
        let [key, range_end] = shown_range(subject.key(), subject.range_end());
        for (name, text) in [
            ("quorate.key", key),
            ("quorate.range_end", range_end),
            ("user.name", subject.user()),
        ] {
            if !text.is_empty() {
                attributes.push(KeyValue::new(name, text.escape_ascii().to_string()));
            }
        }
        attributes.push(KeyValue::new("quorate.request_bytes", subject.request_bytes as i64));
        attributes.push(KeyValue::new("quorate.response_bytes", subject.response_bytes as i64));
        attributes.extend(self.cause.clone().map(|cause| KeyValue::new("quorate.cause", cause)));
        attributes
    }
}

/// The name in gRPC's specification, which OpenTelemetry's conventions use.
fn code_name(number: i64) -> &'static str {
    const NAMES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS PERMISSION_DENIED \
                         RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE \
                         DATA_LOSS UNAUTHENTICATED";
    NAMES.split(' ').nth(number as usize).unwrap_or("UNKNOWN")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caller_decides_and_the_rate_applies_without_one() {
        let decide = |per_million, parent: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("traceparent", parent.parse().unwrap());
            Sampling::new(per_million).decide(&headers)
        };
        let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331";
        let sampled = decide(0, &format!("{parent}-01")).unwrap();
        assert_eq!(format!("00-{}-{}", sampled.id(), sampled.parent), parent);
        assert!(decide(1_000_000, &format!("{parent}-00")).is_none());
        assert!(decide(0, "malformed").is_none());
        assert_eq!(decide(1_000_000, "malformed").unwrap().parent, SpanId::INVALID);
    }
}
