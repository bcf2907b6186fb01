//! Follows a request of the v2 API.

use std::sync::Arc;
use std::time::Instant;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use futures_util::TryStreamExt;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use quorate_types::Status;

use super::Activity;
use super::audit::Entry;
use super::traffic::{Counts, Sample, prefix_of};
use crate::access::v2::V2Caller;

const KEYS: &[u8] = b"/v2/keys";
/// The names below it are the tokens of the discovery service, which are secrets.
const REGISTRY: &[u8] = b"/_etcd/registry/";

/// A request in progress. One that is dropped before its end is recorded as cancelled, because it may still be applied.
pub struct Tracked<'a> {
    /// `None` after the end.
    activity: Option<&'a Arc<Activity>>,
    caller: &'a V2Caller,
    head: &'a Parts,
    /// Unescaped and clean.
    path: &'a [u8],
    began: Instant,
}

impl<'a> Tracked<'a> {
    pub fn begin(activity: &'a Arc<Activity>, caller: &'a V2Caller, head: &'a Parts, path: &'a [u8]) -> Self {
        Self {
            activity: Some(activity),
            caller,
            head,
            path,
            began: Instant::now(),
        }
    }

    pub fn end(&mut self, response: Response) -> Response {
        let Some(activity) = self.activity.take() else {
            return response;
        };
        self.record(activity, Some(&response));
        // A request that waits keeps no more memory than it must.
        let is_long_listing = response.body().size_hint().exact().is_none() && !self.caller.waits();
        let Some(key) = self.key().filter(|_| is_long_listing) else {
            return response;
        };
        let activity = activity.clone();
        let prefix = prefix_of(key).to_vec();
        let user = self.caller.name().to_vec();
        let address = self.caller.socket_address();
        let count = move |part: &bytes::Bytes| {
            let sample = Sample {
                operation: "GET",
                key: Some(&prefix),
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

    fn key(&self) -> Option<&'a [u8]> {
        let key = self.path.strip_prefix(KEYS)?;
        Some(if key.starts_with(REGISTRY) { REGISTRY } else { key })
    }

    fn record(&self, activity: &Activity, response: Option<&Response>) {
        let status = response.map(Response::status);
        let key = self.key();
        let user = self.caller.name();
        let address = self.caller.socket_address();
        let is_read = matches!(self.head.method, Method::GET | Method::HEAD);
        let operation = match self.head.method {
            Method::GET | Method::HEAD => "GET",
            Method::PUT => "PUT",
            Method::POST => "POST",
            Method::DELETE => "DELETE",
            _ => "OTHER",
        };
        if key.is_some() {
            let now = Instant::now();
            let latency_us = (now - self.began).as_micros() as u64;
            let sent = response.and_then(|response| response.body().size_hint().exact());
            let counts = Counts {
                requests: 1,
                writes: u64::from(!is_read),
                errors: u64::from(!status.is_some_and(|status| status.is_success())),
                // The header is the client's claim, so it must not overflow the sums.
                received_bytes: self.path.len() as u64
                    + number(&self.head.headers, CONTENT_LENGTH.as_str()).min(1 << 30),
                sent_bytes: sent.unwrap_or_default(),
                latency_us,
                latency_max_us: latency_us,
            };
            let sample = Sample {
                operation,
                key,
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
            error: None,
            revision: response.map(|response| number(response.headers(), "x-etcd-index") as i64),
            is_denied: status == Some(StatusCode::UNAUTHORIZED),
        };
        if audit.wants(&entry, is_read) {
            audit.write(&entry, ["v2", operation], |line| {
                line.text(key.map_or("path", |_| "key"), key.unwrap_or(self.path));
                if self.caller.is_recursive() {
                    line.flag("recursive");
                }
                if entry.is_denied {
                    line.optional("target_user", self.caller.claimed_user().unwrap_or_default().as_bytes());
                }
            });
        }
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        if let Some(activity) = self.activity.take() {
            self.record(activity, None);
        }
    }
}

impl Activity {
    /// Refuses a request if its caller is above its rate limit. The caller has been authenticated.
    pub fn admit_v2(&self, caller: &V2Caller) -> Result<(), Status> {
        self.rate_limits
            .check(caller.name(), caller.socket_address(), Instant::now())
    }
}

/// 0 if the header is missing.
fn number(headers: &HeaderMap, name: &str) -> u64 {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}
