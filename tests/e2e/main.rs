//! End-to-end tests: they start the real binary and talk to it over real sockets, as ordinary clients and as hostile
//! ones.
//!
//! Clients:
//! - [`pki`]: the certificates that `quoratectl pki` makes; [`quoratectl`]: its other commands;
//! - [`gateway`]: the JSON gateway, with streams and WebSockets; [`locks`]: the lock and election services;
//! - [`gateway_clients`]: real clients of the gateway;
//! - [`docs`]: the examples and links of the manual;
//! - [`etcdctl`]: Debian's etcdctl; [`crate_client`]: the `etcd-client` crate; [`libraries`]: those of other languages;
//!   [`http`]: the HTTP endpoints;
//! - [`watch`]: watchers that are slow, start in the future or start at a compacted revision;
//! - [`inspect`]: usage, activity, the audit log, rate limits and quotas; [`console`]: the web console;
//! - [`browsers`]: requests of foreign web pages; [`protections`]: each protection against each way in;
//! - [`latency`]: the metrics of requests, the causes of slow ones, and tracing;
//! - [`users`]: users, and what they may do; [`v2_root`]: administration while only the v2 API has users;
//! - [`malformed_requests`], [`connections`]: requests and connections that no normal client makes.
//!
//! One process:
//! - [`bootstrap`]: a start whose `--initial-cluster` contradicts the running members;
//! - [`lifecycle`]: identity, file modes, signals, restarts; [`handover`]: one process replaces another on the same
//!   data;
//! - [`flags`]: effects of flags, and errors for invalid ones; [`manifests`]: settings from public manifests and
//!   guides; [`validate`]: their check before a start;
//! - [`data_dir`]: data directories that can't be used; [`older`]: those of earlier versions; [`volumes`]: those on
//!   volumes that belong to root;
//! - [`crash`]: kill -9 under load; [`faults`]: a full disk, a blocked log output; [`pauses`]: SIGSTOP;
//! - [`overload`]: memory and latency under overload; [`memory`]: members with a small memory limit;
//! - [`cold_store`]: reads of values that are not cached;
//! - [`metrics`]: the metrics page; [`members`]: member commands that one process can serve.
//!
//! Clusters:
//! - [`in_place`]: members that start on etcd's data directory, and the way back;
//! - [`discovery`]: how members find each other in DNS and at a discovery service; [`auto`]: members that find out
//!   whether they found a cluster or join one; [`member_status`]: what a member says of itself meanwhile;
//!   [`corruption`]: members whose data can't be read;
//! - [`membership`]: how a cluster is created, grows and shrinks, and which peers it refuses;
//! - [`cluster`]: faults, leadership, snapshots and slow networks;
//! - [`power`]: power cuts on real file systems;
//! - [`snapshot`]: snapshots that etcd restores; [`recovery`]: one member continues without the others;
//! - [`change_stream`]: exact imports, standbys and continuous backups;
//! - [`leases`]: leases whose leader is killed or paused; [`compaction`]: automatic compaction;
//! - [`life`]: one cluster's life from etcd and back, with the features in a drawn order;
//! - [`upgrade`]: a rolling upgrade from the last release; [`store_format`]: compression, and stores of format 1;
//! - [`monitoring`]: the dashboard and the alerts, in a real Prometheus;
//! - [`fault_reports`]: metrics and log lines that report faults.
//!
//! Every test starts its own nodes on free loopback ports, waits for conditions instead of fixed times, and has a time
//! limit. Tests that overload a member, or measure its memory or delays, are ignored by default. The release check runs
//! them one at a time.
#![allow(clippy::unwrap_used)]

mod apiserver;
mod auto;
mod bootstrap;
mod browsers;
mod change_stream;
mod client;
mod cluster;
mod cold_store;
mod compaction;
mod connections;
mod console;
mod corruption;
mod crash;
#[cfg(feature = "etcd-client-tests")]
mod crate_client;
mod data_dir;
mod discovery;
mod discovery_limits;
mod docs;
mod entrypoint;
mod etcdctl;
mod fault_reports;
mod faults;
mod flags;
mod gateway;
mod gateway_clients;
mod handover;
mod http;
mod import;
mod in_place;
mod inspect;
mod latency;
mod leases;
mod libraries;
mod life;
mod lifecycle;
mod locks;
mod malformed_requests;
mod manifests;
mod member_status;
mod members;
mod membership;
mod memory;
mod metrics;
mod monitoring;
mod mounts;
mod older;
mod overload;
mod pauses;
mod pki;
mod power;
mod pressure;
mod protections;
mod quoratectl;
mod reclaim;
mod recovery;
mod snapshot;
mod store_format;
mod support;
mod tool;
mod upgrade;
mod users;
mod v2;
mod v2_root;
mod validate;
mod volumes;
mod watch;
