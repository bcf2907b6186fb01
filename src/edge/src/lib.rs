//! The network side of a node: sockets, TLS handshakes, and gRPC and HTTP framing. It knows no store and no member; the
//! handlers are handed in.
//!
//! ```text
//! listen ─┬─► rpc ──┬─► http ─► admission, peer_info, stop, lingering_close, rewind
//!         └─────────┘
//! ```
//!
//! * [`listen`] — ports, and a connection until its protocol is known;
//! * [`admission`] — memory, limits and deadlines for the connections and requests of every protocol;
//! * [`rpc`] — gRPC over HTTP/2;
//! * [`http`] — responses to requests that are not gRPC, and HTTP/1.1 connections;
//! * [`peer_info`] — the other end of a connection;
//! * [`stop`] — the signals that end connections;
//! * `lingering_close` — closes a connection so that the other side can read the last bytes;
//! * `rewind` — returns bytes that were read too early.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod admission;
pub mod http;
pub mod listen;
pub mod peer_info;
pub mod rpc;
pub mod stop;

mod lingering_close;
mod rewind;

pub use peer_info::{PeerInfo, TlsPeer};
pub use stop::Stop;

/// Properties of the parsers, for seeded tests and fuzz targets.
#[cfg(any(test, feature = "testing"))]
pub mod properties {
    pub use crate::http::serve::target::properties as request_target;
    pub use crate::http::websocket::properties as websocket;
    pub use crate::rpc::authority::properties as hpack;
}
