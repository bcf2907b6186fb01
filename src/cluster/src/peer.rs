//! Connections to and from other members, and the messages on them.
//!
//! ```text
//!   consensus ─► Links ─► lane: control, log ─► dial ══ HTTP/2 ══► listener ─► serve ─► Service (consensus)
//!                     └─► snapshot, on a connection of its own
//! ```
//!
//! * [`dial`] — opens every connection to a peer; `packet_size` — with smaller packets after a stall;
//! * [`link`] — keeps links to all other members open: the network that consensus uses;
//! * [`outgoing_lane`] — one lane of a link, on the requesting side; `outgoing_connection` — one connection of a lane;
//! * [`send_snapshot`], [`receive_snapshot`] — transfer of a snapshot; `snapshot_slot` — one at a time;
//!   `transfer_priority` — what it may take from the clients;
//! * `serve` — an incoming connection; `responder` — one stream of it; [`incoming_state`] — their shared state;
//!   `incoming_streams` — which peers have one open;
//! * [`reverse_requests`], `reverse_streams` — requests on connections that the responding member opened;
//! * [`local_member`] — the ids that this member sends in its hello;
//! * `protocol` — paths and headers of the calls; [`frames`] — messages on an HTTP/2 stream.

pub mod dial;
pub mod frames;
pub mod incoming_state;
mod incoming_streams;
pub mod link;
pub mod local_member;
mod outgoing_connection;
pub mod outgoing_lane;
mod packet_size;
mod protocol;
pub mod receive_snapshot;
mod responder;
pub mod reverse_requests;
mod reverse_streams;
pub mod send_snapshot;
mod serve;
mod snapshot_slot;
mod transfer_priority;
