//! Follows a request of the v2 API.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use futures_util::TryStreamExt;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use quorate_runtime::logging::audit::Priority;
use quorate_types::Status;

use super::Activity;
use super::audit::{Entry, Line};
use super::scope::without_token;
use super::traffic::{Counts, Sample, prefix_of};
use crate::latency::Latency;
use crate::latency::record::{Record, timed_listing};
use crate::latency::request::{Ending, Kind, Operation, Outcome};

const KEYS: &[u8] = b"/v2/keys";

/// Marks a request of the console.
#[derive(Clone)]
pub struct FromConsole;

/// What the server learns about a caller while it handles the request.
pub trait Caller: Sync {
    /// As [`Caller::name`](quorate_edge::rpc::Caller::name) in the v3 API.
    fn name(&self) -> &[u8];
    /// The user that the request names, whether its password is right or not.
    fn claimed_user(&self) -> Option<String>;
    fn socket_address(&self) -> Option<SocketAddr>;
    fn is_recursive(&self) -> bool;
    fn waits(&self) -> bool;
}

/// A request in progress. One that is dropped before its end is recorded as cancelled, because it may still be applied.
pub struct Tracked<'a> {
    /// `None` after the end.
    activity: Option<&'a Arc<Activity>>,
    caller: &'a dyn Caller,
    head: &'a Parts,
    /// Unescaped and clean.
    path: &'a [u8],
    began: Instant,
    record: Option<Arc<Record>>,
}

impl<'a> Tracked<'a> {
    pub fn begin(activity: &'a Arc<Activity>, caller: &'a dyn Caller, head: &'a Parts, path: &'a [u8]) -> Self {
        Self {
            activity: Some(activity),
            caller,
            head,
            path,
            began: Instant::now(),
            record: None,
        }
    }

    /// Begins to record the stages of the request.
    pub fn time(&mut self, latency: &Arc<Latency>) -> Arc<Record> {
        let kind = match self.head.method {
            _ if self.path.starts_with(b"/v2/auth") => Kind::Auth,
            _ if self.key().is_none() => Kind::Admin,
            Method::GET | Method::HEAD => Kind::Get,
            Method::DELETE => Kind::Delete,
            _ => Kind::Put,
        };
        let operation = Operation::V2(kind, self.method());
        let record = latency.begin_v2(operation, &self.head.headers, self.caller.socket_address(), self.began);
        record.handler_began(self.began);
        self.record.insert(record).clone()
    }

    fn method(&self) -> &'static str {
        match self.head.method {
            Method::GET | Method::HEAD => "GET",
            Method::PUT => "PUT",
            Method::POST => "POST",
            Method::DELETE => "DELETE",
            _ => "OTHER",
        }
    }

    /// Ends a request that its entry point has denied.
    pub fn deny(mut self, response: &Response, reason: &'static str) {
        if let Some(activity) = self.activity.take() {
            self.record(activity, Some(response), Some(reason));
        }
    }

    pub fn end(&mut self, response: Response) -> Response {
        let Some(activity) = self.activity.take() else {
            return response;
        };
        self.record(activity, Some(&response), None);
        // A request that waits keeps no more memory than it must.
        let Some(key) = self.key().filter(|_| self.is_long_listing(&response)) else {
            return response;
        };
        let ending = ending(&response);
        let response = match self.record.take() {
            Some(record) => response.map(|body| timed_listing(record, ending, body)),
            None => response,
        };
        let activity = activity.clone();
        let prefix = prefix_of(key).to_vec();
        let user = self.caller.name().to_vec();
        let address = self.caller.socket_address();
        let count = move |part: &bytes::Bytes| {
            let sample = Sample {
                key: Some(&prefix),
                scope: None,
                is_v2: true,
                user: &user,
                address,
                counts: Counts {
                    sent_bytes: part.len() as u64,
                    ..Counts::default()
                },
            };
            activity.traffic.record(&sample, Instant::now());
        };
        response.map(|body| Body::from_stream(body.into_data_stream().inspect_ok(count)))
    }

    fn is_long_listing(&self, response: &Response) -> bool {
        response.body().size_hint().exact().is_none() && !self.caller.waits() && self.key().is_some()
    }

    fn key(&self) -> Option<&'a [u8]> {
        self.path.strip_prefix(KEYS).map(without_token)
    }

    fn record(&self, activity: &Activity, response: Option<&Response>, denial: Option<&'static str>) {
        let status = response.map(Response::status);
        let key = self.key();
        let user = self.caller.name();
        let address = self.caller.socket_address();
        if let Some(refusal) = response.and_then(|response| response.extensions().get::<Status>()) {
            activity.refusals.record_status(refusal, user, address);
        }
        let is_read = matches!(self.head.method, Method::GET | Method::HEAD);
        let operation = self.method();
        let now = Instant::now();
        let sent = response.and_then(|response| response.body().size_hint().exact());
        // The header is the client's claim, so it must not overflow the sums.
        let received_bytes = self.path.len() as u64 + number(&self.head.headers, CONTENT_LENGTH.as_str()).min(1 << 30);
        if let Some(record) = &self.record {
            record.handler_ended(now, |subject| {
                subject.set_names(key.unwrap_or_default(), &[], user);
                subject.is_read = is_read;
                subject.waits = self.caller.waits();
                subject.request_bytes = received_bytes as usize;
                subject.response_bytes = sent.unwrap_or_default() as usize;
            });
            if let Some(response) = response.filter(|response| !self.is_long_listing(response)) {
                record.end(ending(response), now);
            }
        }
        if key.is_some() {
            let latency_us = (now - self.began).as_micros() as u64;
            let counts = Counts {
                requests: 1,
                writes: u64::from(!is_read),
                errors: u64::from(!status.is_some_and(|status| status.is_success())),
                received_bytes,
                sent_bytes: sent.unwrap_or_default(),
                latency_us,
                latency_max_us: latency_us,
            };
            let sample = Sample {
                // Looking at a key in the console must not make it the hottest.
                key: key.filter(|_| !is_read || self.head.extensions.get::<FromConsole>().is_none()),
                scope: None,
                is_v2: true,
                user,
                address,
                counts,
            };
            activity.traffic.record(&sample, now);
        }
        let Some(audit) = &activity.audit else { return };
        let entry = Entry {
            api: "v2",
            user,
            address,
            result: status.as_ref().map_or("Canceled", StatusCode::as_str),
            headers: Some(&self.head.headers),
            error: denial,
            revision: response.map(|response| number(response.headers(), "x-etcd-index") as i64),
            priority: if denial.is_some() || status == Some(StatusCode::UNAUTHORIZED) {
                Priority::Denial
            } else if is_read || status.is_some_and(|status| status.is_client_error()) {
                Priority::Read
            } else {
                Priority::Change
            },
        };
        if audit.wants(&entry, is_read) {
            audit.write(&entry, ["v2", operation], |line| {
                line.text(key.map_or("path", |_| "key"), key.unwrap_or(self.path));
                if self.caller.is_recursive() {
                    line.flag("recursive");
                }
                if let Some(Details(fields)) = response.and_then(|response| response.extensions().get()) {
                    line.0.extend_from_slice(fields);
                }
                if entry.is_denied() {
                    line.optional("target_user", self.caller.claimed_user().unwrap_or_default().as_bytes());
                }
            });
        }
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        if let Some(activity) = self.activity.take() {
            self.record(activity, None, None);
        }
    }
}

/// An error names its outcome itself, because etcd's API has the status 500 for refusals too.
fn ending(response: &Response) -> Ending {
    let status = response.status();
    let outcome = response.extensions().get().copied();
    Ending::Http(status, outcome.unwrap_or(Outcome::of_http(status)))
}

/// Encoded fields that only the handler of a request knows.
#[derive(Clone)]
struct Details(Vec<u8>);

/// Adds fields to the line that the audit log gets for this response.
pub fn with_details(activity: &Activity, mut response: Response, details: impl FnOnce(&mut Line<'_>)) -> Response {
    if activity.audit.is_some() {
        let mut fields = Vec::new();
        details(&mut Line(&mut fields));
        response.extensions_mut().insert(Details(fields));
    }
    response
}

/// 0 if the header is missing.
fn number(headers: &HeaderMap, name: &str) -> u64 {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}
