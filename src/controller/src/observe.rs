//! Reads the facts about one cluster.
//!
//! ```text
//! Kubernetes ─► Resources ──────┐
//! members ────► MemberStatuses ─┴─► assemble::world ─► World
//! ```
//!
//! * [`resources`] — the objects in Kubernetes;
//! * [`member_status`] — the reports of the members, which are polled concurrently;
//! * [`lost_volumes`] — which volumes are lost with their Nodes;
//! * [`tasks`] — restores and recoveries; [`jobs`] — the outcome of their pods, and of those of backups;
//! * [`assemble`] — builds a [`World`](crate::facts::World) from both, without I/O.

pub mod assemble;
pub mod free_nodes;
pub mod jobs;
pub mod lost_volumes;
pub mod member_status;
pub mod resources;
pub mod tasks;

pub use self::member_status::{MemberClients, MemberStatuses};
pub use self::resources::Resources;
