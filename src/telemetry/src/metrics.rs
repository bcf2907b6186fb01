//! The node's metrics. They have etcd's names, so that its dashboards and alerts work unchanged.
//!
//! * [`raft`], [`store`], [`watch`], [`versions`] — read at each scrape, so they cost nothing between scrapes;
//! * [`disk`] — log and backend, counted on the threads that write them;
//! * [`rpc`] — clients' calls and bytes, by method;
//! * [`requests`] — requests in progress, their outcomes and durations;
//! * [`operation_counts`] — operations on the store, and messages on streams;
//! * [`applied_commands`] — commands that were applied, and what the leader does with leases;
//! * [`v2_keys`], [`v2_requests`] — operations on v2 keys, and the requests for them;
//! * [`labelled_histogram`] — histograms labelled by kind and success;
//! * [`peers`] — links to other members, their traffic, snapshots and heartbeats;
//! * [`capacity`] — the volumes and the memory limit;
//! * [`tls`] — this member's certificates;
//! * [`dropped_log_lines`] — log lines that were dropped;
//! * [`placeholders`] — metrics of etcd's components that do not exist here. Dashboards expect them, so they are
//!   present and zero.

pub mod admission;
pub mod applied_commands;
pub mod capacity;
pub mod disk;
pub mod dropped_log_lines;
pub mod labelled_histogram;
pub mod operation_counts;
pub mod peers;
pub mod placeholders;
pub mod raft;
pub mod replication;
pub mod requests;
pub mod rpc;
pub mod store;
pub mod tls;
pub mod v2_keys;
pub mod v2_requests;
pub mod versions;
pub mod watch;
