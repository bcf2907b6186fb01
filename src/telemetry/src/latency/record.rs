//! Follows one request, from its headers to the last byte of its response.
//!
//! A record works like a stopwatch with laps: each lap gives the time since the one before to a [`Step`]. So the steps
//! always add up to the latency. The record is reported when its last holder drops it, which includes every request
//! that its client abandons.
//!
//! A handler runs in the [`scope`] of its record, so that the code below it needs no further argument.

use std::any::Any;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use axum::body::Body;
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use parking_lot::Mutex;
use quorate_edge::rpc::{CallContext, CallRecord, ClientApi, Method, PieceFuture, PrepareFuture, ReplyBody};
use quorate_raft::proposer::Progress;
use quorate_raft::read_index::{Barrier, Passed};
use quorate_types::{Code, Status};
use smallvec::SmallVec;
use tokio::task::futures::TaskLocalFuture;

use super::Latency;
use super::cause::Facts;
use super::request::{Api, Ending, Kind, Operation, Outcome};
use super::spans::TraceContext;
use super::steps::{Step, Steps};

/// Longer keys and names are cut.
const NAME_BYTES_MAX: usize = 200;

tokio::task_local! {
    static CURRENT: Option<Arc<Record>>;
}

pub struct Record {
    latency: Arc<Latency>,
    api: Api,
    operation: Operation,
    address: Option<SocketAddr>,
    began: Instant,
    /// Set if the request is sampled.
    trace: Option<Box<TraceContext>>,
    state: Mutex<State>,
}

struct State {
    last_lap: Instant,
    /// The step that gets the time in which the request waits for nothing else.
    working: Step,
    steps: Steps,
    subject: Subject,
    ending: Ending,
}

impl State {
    fn lap(&mut self, step: Step, at: Instant) {
        // A batch may have been sent before its last command joined it, by the clocks of two threads.
        if at > self.last_lap {
            self.steps.add(step, at - self.last_lap);
            self.last_lap = at;
        }
    }
}

/// What a request was about. It never holds a value.
#[derive(Clone, Default)]
pub struct Subject {
    /// The key, the end of the range and the user. A copy, because a slice would keep the whole request in memory.
    names: SmallVec<u8, 96>,
    key_len: u8,
    range_end_len: u8,
    pub is_read: bool,
    /// It lasts as long as its caller wants, so it has no latency.
    pub waits: bool,
    pub request_bytes: usize,
    pub response_bytes: usize,
}

impl Subject {
    pub fn set_names(&mut self, key: &[u8], range_end: &[u8], user: &[u8]) {
        let [key, range_end, user] = [key, range_end, user].map(|name| &name[..name.len().min(NAME_BYTES_MAX)]);
        self.key_len = key.len() as u8;
        self.range_end_len = range_end.len() as u8;
        self.names.clear();
        for name in [key, range_end, user] {
            if !name.is_empty() {
                self.names.extend_from_slice_copy(name);
            }
        }
    }

    pub fn key(&self) -> &[u8] {
        &self.names[..self.key_len.into()]
    }

    pub fn range_end(&self) -> &[u8] {
        &self.names[self.key_len.into()..][..self.range_end_len.into()]
    }

    pub fn user(&self) -> &[u8] {
        &self.names[usize::from(self.key_len) + usize::from(self.range_end_len)..]
    }
}

impl Latency {
    /// Begins the record of a v3 call. A stream has one only for its span.
    pub fn begin_call(self: &Arc<Self>, method: Method, call: &CallContext, began: Instant) -> Option<Arc<Record>> {
        let operation = Operation::V3(method);
        let trace = self.sample(call.metadata());
        if operation.kind().is_none() && trace.is_none() {
            return None;
        }
        let api = match call.caller().api() {
            ClientApi::Grpc => Api::Grpc,
            ClientApi::JsonGateway | ClientApi::Console => Api::Gateway,
        };
        Some(self.begin(api, operation, call.peer.addr, began, trace))
    }

    pub fn begin_v2(
        self: &Arc<Self>,
        operation: Operation,
        headers: &HeaderMap,
        address: Option<SocketAddr>,
        began: Instant,
    ) -> Arc<Record> {
        self.begin(Api::V2, operation, address, began, self.sample(headers))
    }

    fn sample(&self, headers: &HeaderMap) -> Option<Box<TraceContext>> {
        let (sampling, _) = self.tracing.as_ref()?;
        sampling.decide(headers)
    }

    fn begin(
        self: &Arc<Self>,
        api: Api,
        operation: Operation,
        address: Option<SocketAddr>,
        began: Instant,
        trace: Option<Box<TraceContext>>,
    ) -> Arc<Record> {
        let subject = Subject {
            waits: matches!(operation, Operation::V3(method) if method.is_long_lived()),
            ..Subject::default()
        };
        Arc::new(Record {
            latency: self.clone(),
            api,
            operation,
            address,
            began,
            trace,
            state: Mutex::new(State {
                last_lap: began,
                working: Step::Arrival,
                steps: Steps::default(),
                subject,
                ending: Ending::Abandoned,
            }),
        })
    }
}

impl Record {
    pub fn of(call: &CallContext) -> Option<&Self> {
        let record: &dyn Any = call.record.as_deref()?;
        record.downcast_ref()
    }

    pub fn shared(call: &CallContext) -> Option<Arc<Self>> {
        let record: Arc<dyn Any + Send + Sync> = call.record.clone()?;
        record.downcast().ok()
    }

    pub fn handler_began(&self, at: Instant) {
        let mut state = self.state.lock();
        state.lap(Step::Arrival, at);
        state.working = match self.operation.kind() {
            Some(Kind::Get | Kind::Admin) | None => Step::Read,
            Some(_) => Step::Checks,
        };
    }

    /// The handler has made the response, or was dropped.
    pub fn handler_ended(&self, at: Instant, describe: impl FnOnce(&mut Subject)) {
        let mut state = self.state.lock();
        describe(&mut state.subject);
        let step = if state.subject.is_read {
            Step::Read
        } else {
            state.working
        };
        state.lap(step, at);
        state.working = Step::Send;
    }

    /// Gives the time since the last lap to `step`.
    pub fn lap(&self, step: Step) {
        self.state.lock().lap(step, Instant::now());
    }

    pub fn end_call(&self, error: Option<&Status>) {
        let ending = error.map_or(Ending::Grpc(Code::Ok, None), |error| {
            Ending::Grpc(error.code, error.kind)
        });
        self.end(ending, Instant::now());
    }

    pub fn end(&self, ending: Ending, at: Instant) {
        let mut state = self.state.lock();
        let step = state.working;
        state.lap(step, at);
        state.ending = ending;
    }
}

impl CallRecord for Record {
    fn failed(&self, status: &Status) {
        self.state.lock().ending = Ending::Grpc(status.code, status.kind);
    }

    fn ended(&self, code: Code, at: Instant) {
        let mut state = self.state.lock();
        let step = state.working;
        state.lap(step, at);
        if state.ending == Ending::Abandoned {
            state.ending = Ending::Grpc(code, None);
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        if state.ending == Ending::Abandoned {
            state.lap(state.working, Instant::now());
        }
        let took = state.last_lap - self.began;
        let kind = self.operation.kind();
        let has_latency = kind.is_some() && !state.subject.waits;
        self.latency.finish(&Finished {
            api: self.api,
            operation: self.operation,
            kind,
            address: self.address,
            began: self.began,
            took,
            has_latency,
            steps: &state.steps,
            subject: &state.subject,
            ending: state.ending,
            outcome: state.ending.outcome(has_latency.then_some(took)),
            trace: self.trace.as_deref(),
        });
    }
}

/// A request that has ended.
pub struct Finished<'a> {
    pub api: Api,
    pub operation: Operation,
    pub kind: Option<Kind>,
    pub address: Option<SocketAddr>,
    pub began: Instant,
    pub took: Duration,
    pub has_latency: bool,
    pub steps: &'a Steps,
    pub subject: &'a Subject,
    pub ending: Ending,
    pub outcome: Outcome,
    pub trace: Option<&'a TraceContext>,
}

impl Finished<'_> {
    pub fn ended(&self) -> Instant {
        self.began + self.took
    }

    /// Whether `top` may list it. Its own polls and the logins would crowd out the requests for data.
    pub fn is_listed(&self) -> bool {
        self.has_latency && !matches!(self.kind, Some(Kind::Auth | Kind::Admin))
    }

    pub(super) fn facts(&self) -> Facts {
        Facts {
            took: self.took,
            steps: *self.steps,
            is_read: self.subject.is_read,
            task: (self.kind == Some(Kind::Admin)).then(|| self.operation.name()),
            response_bytes: self.subject.response_bytes,
        }
    }
}

/// Lets the code in `work` add to `record`.
pub fn scope<F: Future>(record: Option<Arc<Record>>, work: F) -> TaskLocalFuture<Option<Arc<Record>>, F> {
    CURRENT.scope(record, work)
}

/// Does nothing for work that no client has asked for.
fn with_current(update: impl FnOnce(&mut State)) {
    let _ = CURRENT.try_with(|record| {
        if let Some(record) = record {
            update(&mut record.state.lock());
        }
    });
}

/// Gives the time until it is dropped to a step of the current request.
pub struct Timer(Step);

impl Timer {
    pub fn start(step: Step) -> Self {
        with_current(|state| state.lap(state.working, Instant::now()));
        Self(step)
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        with_current(|state| state.lap(self.0, Instant::now()));
    }
}

/// Times `work` as a step. It reads no clock unless `work` has to wait.
pub fn waiting<F: Future + Unpin>(step: Step, mut work: F) -> impl Future<Output = F::Output> {
    let mut timer = None;
    std::future::poll_fn(move |cx| {
        let polled = Pin::new(&mut work).poll(cx);
        if polled.is_ready() {
            timer = None;
        } else if timer.is_none() {
            timer = Some(Timer::start(step));
        }
        polled
    })
}

/// Copies the stages of a command to the current request when it is dropped, so also if the caller gives up.
pub struct CommandTimer {
    pub queued_at: Instant,
    pub progress: Arc<Progress>,
}

impl Drop for CommandTimer {
    fn drop(&mut self) {
        let ends = self.progress.stage_ends();
        with_current(|state| {
            state.lap(state.working, self.queued_at);
            state.lap(Step::Queue, ends.queue);
            state.lap(Step::Forwarding, ends.forwarding);
            state.lap(Step::Sync, ends.sync);
            state.lap(Step::Quorum, ends.quorum);
            state.lap(Step::Apply, ends.apply);
            state.working = Step::Resume;
        });
    }
}

/// Does the same for a read at the barrier.
pub struct BarrierTimer<'a> {
    barrier: &'a Barrier,
    began: Instant,
    passed: Option<Passed>,
}

impl<'a> BarrierTimer<'a> {
    pub fn start(barrier: &'a Barrier) -> Self {
        Self {
            barrier,
            began: Instant::now(),
            passed: None,
        }
    }

    pub fn began(&self) -> Instant {
        self.began
    }

    pub fn passed(&mut self, passed: Passed) {
        self.passed = Some(passed);
    }
}

impl Drop for BarrierTimer<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let confirmed = match self.passed {
            Some(passed) => passed.awaited_apply_since.unwrap_or(now),
            None if self.barrier.awaits_apply() => self.began,
            None => now,
        };
        with_current(|state| {
            state.lap(state.working, self.began);
            state.lap(Step::Quorum, confirmed);
            state.lap(Step::Apply, now);
        });
    }
}

/// Times a part of a streamed response of the current request.
pub fn sending(bytes: usize) -> Timer {
    with_current(|state| state.subject.response_bytes += bytes);
    Timer::start(Step::Send)
}

/// Keeps the record of a v2 request until its client has taken the last part of the response.
pub fn timed_listing(record: Arc<Record>, ending: Ending, body: Body) -> Body {
    let mut parts = body.into_data_stream();
    let mut record = Some(record);
    Body::from_stream(stream::poll_fn(move |cx| {
        let Some(timed) = &record else { return Poll::Ready(None) };
        timed.lap(Step::Send);
        let part = ready!(parts.poll_next_unpin(cx));
        timed.lap(Step::Read);
        match &part {
            Some(Ok(part)) => timed.state.lock().subject.response_bytes += part.len(),
            Some(Err(_)) | None => {
                timed.end(ending, Instant::now());
                record = None;
            }
        }
        Poll::Ready(part)
    }))
}

/// A response that is read from the store while the client takes it. It tells the two times apart.
pub struct TimedBody {
    body: Box<dyn ReplyBody>,
    record: Arc<Record>,
}

impl TimedBody {
    pub fn wrap(body: Box<dyn ReplyBody>, call: &CallContext) -> Box<dyn ReplyBody> {
        match Record::shared(call) {
            Some(record) => Box::new(Self { body, record }),
            None => body,
        }
    }
}

impl ReplyBody for TimedBody {
    fn len(&self) -> usize {
        self.body.len()
    }

    fn head(&self) -> &[u8] {
        self.body.head()
    }

    fn held(&self) -> usize {
        self.body.held()
    }

    fn revocation(&self) -> Option<quorate_edge::rpc::Revocation> {
        self.body.revocation()
    }

    fn prepare(&mut self) -> Option<PrepareFuture<'_>> {
        let prepared = self.body.prepare()?;
        let record = &self.record;
        Some(Box::pin(async move {
            record.lap(Step::Send);
            let result = prepared.await;
            record.lap(Step::Read);
            result
        }))
    }

    fn next(&mut self) -> PieceFuture<'_> {
        Box::pin(async {
            self.record.lap(Step::Send);
            let piece = self.body.next().await;
            self.record.lap(Step::Read);
            piece
        })
    }
}
