//! The controller: runs clusters of Quorate on Kubernetes. It looks after the StatefulSets of the chart `quorate`, and after
//! the objects of the kind `QuorateCluster`.
//!
//! ```text
//! run ─► lease ─► watch ─► reconcile, one task for each cluster:
//!                            observe ─► world ─► plan ─► act ─► report
//!                            └─ kubernetes, members ─────┘
//! ```
//!
//! * [`world`], [`plan`] — the facts, and what to do about them. Pure, and checked by exhaustive search;
//! * [`observe`], [`act`] — collect the facts, and carry out one action;
//! * [`crd`], [`objects`], [`provide`], [`tidy`] — `QuorateCluster`, and the objects that it stands for;
//! * [`guard`] — no second cluster beside old volumes; [`ownership`] — no write to the objects of others;
//! * [`certificates`], [`certify`] — which certificates are due, and the Secrets that hold them;
//! * [`reconcile`] — the rounds of one cluster; [`watch`] finds the clusters;
//! * [`report`], [`metrics`], [`health`] — what users and Prometheus see;
//! * [`kubernetes`], [`members`] — the two networks;
//! * [`layout`] — what a StatefulSet says of its members;
//! * [`lease`] — which replica acts; [`run`] — start and stop;
//! * [`rbac`] — the rights that the controller needs.
//!
//! Invariant: the controller keeps no state of its own. What it must remember is in Kubernetes before it acts on it.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod act;
pub mod certificates;
pub mod certify;
pub mod crd;
pub mod guard;
pub mod health;
pub mod kubernetes;
pub mod layout;
pub mod lease;
pub mod members;
pub mod metrics;
pub mod objects;
pub mod observe;
pub mod ownership;
pub mod plan;
pub mod provide;
pub mod rbac;
pub mod reconcile;
pub mod report;
pub mod run;
pub mod tidy;
pub mod watch;
pub mod world;

pub use run::main;
