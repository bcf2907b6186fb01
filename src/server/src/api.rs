//! The APIs of a member.
//!
//! * [`v3`] — the gRPC services;
//! * [`v2`] — etcd's v2 API over HTTP;
//! * [`gateway`] — the gRPC services as JSON over HTTP;
//! * [`console`] — the web console;
//! * [`discovery`] — the discovery service;
//! * [`ops`] — HTTP endpoints for operators, probes and other members.

pub mod console;
pub mod discovery;
pub mod gateway;
pub mod ops;
pub mod v2;
pub mod v3;
