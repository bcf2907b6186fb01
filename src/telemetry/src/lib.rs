//! What a member reports about itself. Nothing here decides how a request is served.
//!
//! * [`metrics`] — metrics with etcd's names;
//! * [`latency`] — the stages of each request, the causes of slow ones, and tracing;
//! * [`activity`] — who makes which requests: statistics and the audit log.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod activity;
pub mod latency;
pub mod metrics;
