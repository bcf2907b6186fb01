//! The node: configuration, bootstrap, and the services of a member. `quorate-edge` has its sockets.
//!
//! * `entrypoint` — starts the program that the command of a container names;
//! * `config` — flags, environment and file, with etcd's precedence and messages;
//! * `bootstrap` — opens the data directory and determines this member's identity;
//! * `run` — start and stop, in order;
//! * `member` — the state that request handlers share; `request_limits` — their settings;
//! * `access` — authentication and authorization;
//! * `activity` — who makes which requests: statistics, the audit log and rate limits;
//! * `api` — the gRPC services, the v2 API, the console and the HTTP endpoints;
//! * `hanging_disks` — what a member refuses while a disk hangs;
//! * `integrity` — finds members whose data differ from the others';
//! * `latency` — the stages of each request: metrics, the causes of slow ones, tracing;
//! * `lineage` — which history of writes this member belongs to;
//! * `standby` — whether a standby is complete and current;
//! * `member_changes` — changes of the cluster's membership;
//! * `auto_compaction` — automatic compaction; `defragment` — defragmentation, on request and automatic;
//! * `quota` — refuses writes beyond the quotas of backend and memory; `tenants` — the limits of prefixes and users;
//! * `peer` — connections to and from other members;
//! * `tls` — certificates and settings for listeners and outgoing connections;
//! * `metrics` — metrics with etcd's names.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod activity;
mod api;
mod auto_compaction;
mod bootstrap;
mod config;
mod defragment;
mod entrypoint;
mod hanging_disks;
mod integrity;
mod latency;
mod lineage;
mod member;
mod member_changes;
mod metrics;
mod peer;
mod quota;
mod request_limits;
mod run;
mod standby;
mod tenants;
mod tls;

pub use entrypoint::exec_named_program;
pub use run::main;

/// Properties of the parsers, for seeded tests and fuzz targets.
#[cfg(any(test, feature = "testing"))]
pub mod properties {
    pub use crate::access::jwt_properties as jwt;
    pub use crate::api::gateway::properties as json;
    pub use crate::api::v2::form::properties as form;
}

/// Parts of the server that integration tests start without a whole node: the peer port and its endpoints, the dialler,
/// and the requests of a starting member. This is no interface for other packages.
#[doc(hidden)]
pub mod internals {
    pub use crate::api::ops;
    pub use crate::bootstrap::peers::http::HttpPeers;
    pub use crate::bootstrap::peers::{Failure, Membership, Peers, Reply};
    pub use crate::bootstrap::{Error, Prepared, Sources, Start, join_existing, prepare};
    pub use crate::config::{Config, load};
    pub use crate::metrics::peers::Peers as PeerMetrics;
    pub use crate::peer::dial::{Dialer, PeerStream, Resolver};
    pub use crate::peer::incoming_state::PeerPort;
    pub use crate::tls::peer_listeners;
    pub use quorate_datadir::InitialMembers;
    pub use quorate_datadir::addresses::system_resolve;
    pub use quorate_datadir::initial_cluster;
}
