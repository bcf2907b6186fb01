//! The node: its APIs, and its start and stop. `quorate-edge` has its sockets, `quorate-config` its settings,
//! `quorate-cluster` its bootstrap and peers, and `quorate-telemetry` its metrics.
//!
//! * `entrypoint` — starts the program that the command of a container names;
//! * `run` — start and stop, in order;
//! * `rehearsal` — `quorate rehearse`, which checks a switch from etcd or the way back beside the running member, and
//!   `quorate validate`;
//! * `member` — the state that request handlers share; `request_limits` — their settings;
//! * `readers` — the threads that read uncached values for request handlers;
//! * `access` — authentication and authorization;
//! * `api` — the gRPC services, the v2 API, the console and the HTTP endpoints;
//! * `hanging_disks` — what a member refuses while a disk hangs; `fence` — what it refuses after a cutover;
//! * `outage` — turns calls away while this member can't serve;
//! * `integrity` — finds members whose data differ from the others';
//! * `standby` — whether a standby is complete and current;
//! * `member_changes` — changes of the cluster's membership;
//! * `reclaim` — makes room near a limit;
//! * `auto_compaction` — automatic compaction; `defragment` — defragmentation, on request and automatic;
//! * `quota` — refuses writes beyond the quotas of backend and memory; `tenants` — the limits of prefixes and users;
//! * `warnings` — the outages that the member foresees.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod api;
mod auto_compaction;
mod defragment;
mod entrypoint;
mod fence;
mod hanging_disks;
mod integrity;
mod member;
mod member_changes;
mod outage;
mod quota;
mod readers;
mod reclaim;
mod rehearsal;
mod request_limits;
mod run;
mod standby;
mod tenants;
mod warnings;

pub use entrypoint::exec_named_program;
pub use run::main;

/// Properties of the parsers, for seeded tests and fuzz targets.
#[cfg(any(test, feature = "testing"))]
pub mod properties {
    pub use crate::access::jwt_properties as jwt;
    pub use crate::api::gateway::properties as json;
    pub use crate::api::v2::form::properties as form;
}

/// The HTTP endpoints, which integration tests start without a whole node. This is no interface for other packages.
#[doc(hidden)]
pub mod internals {
    pub use crate::api::ops;
}
