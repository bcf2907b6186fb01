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
//! * [`assemble`] — builds a [`World`](crate::facts::World) from both, without I/O.

pub mod assemble;
pub mod lost_volumes;
pub mod member_status;
pub mod resources;

pub use self::member_status::{MemberClients, MemberStatuses};
pub use self::resources::Resources;
