//! The controller: runs clusters of Quorate on Kubernetes. It manages the StatefulSets of the chart `quorate`, and
//! after the objects of the kind `QuorateCluster`.
//!
//! ```text
//! run ─► leader_election ─► watch ─► reconcile, one task for each cluster:
//!                                      observe ─► facts ─► plan ─► execute ─► conditions, events
//!                                      └─ kubernetes, members ─────┘
//! ```
//!
//! * [`facts`], [`plan`] — the facts, and what to do about them. They belong to the package `planner`;
//! * [`observe`], [`execute`] — collect the facts, and carry out one action;
//! * [`crd`], [`objects`], [`apply`], [`pvc_cleanup`] — `QuorateCluster`, and the objects that it stands for;
//! * [`tasks`] — backups and users; [`progress`] — their state; [`volumes`] — volume growth;
//! * [`release`] — the objects that the controller shares with Helm;
//! * [`bootstrap_guard`] — no second cluster beside old volumes; [`ownership`] — no write to the objects of others;
//! * [`claim_protection`] — no pruning of volumes; [`claim_template`] — another storage class;
//! * [`metadata`] — the user's labels and annotations;
//! * [`certificates`], [`secrets`] — which certificates are due, and the Secrets that hold them;
//! * [`reconcile`] — the rounds of one cluster; [`watch`] finds the clusters;
//! * [`conditions`], [`events`], [`metrics`], [`health`] — reports for users and Prometheus;
//! * [`kubernetes`], [`members`] — the two networks;
//! * [`layout`] — the names, addresses and Secrets of a StatefulSet's members;
//! * [`leader_election`] — which replica acts; [`run`] — start and stop;
//! * [`rbac`] — the permissions that the controller needs.
//!
//! Invariant: the controller keeps no state of its own. What it must remember is in Kubernetes before it acts on it.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod apply;
pub mod bootstrap_guard;
pub mod claim_protection;
pub mod claim_template;
pub mod conditions;
pub mod crd;
pub mod events;
pub mod execute;
pub mod health;
pub mod kubernetes;
pub mod layout;
pub mod leader_election;
pub mod members;
pub mod metadata;
pub mod metrics;
pub mod objects;
pub mod observe;
pub mod ownership;
pub mod pvc_cleanup;
pub mod rbac;
pub mod reconcile;
pub mod release;
pub mod run;
pub mod secrets;
pub mod tasks;
pub mod volumes;
pub mod watch;

pub use quorate_pki::secrets as certificates;
pub use quorate_planner::{facts, plan, progress, reason};
pub use run::main;
