//! Tests of the server's ports over real sockets: the HTTP endpoints, the peer port, and how members reach each other.
#![allow(clippy::unwrap_used)]

mod bootstrap_requests;
mod kit;
mod ops;
mod peers;

// These files belong to the tests of `quorate-edge`, and the tests here use a part of them.
#[allow(dead_code)]
#[path = "../../../edge/tests/edge/certificates.rs"]
mod certificates;
#[allow(dead_code)]
#[path = "../../../edge/tests/edge/wire.rs"]
mod wire;
