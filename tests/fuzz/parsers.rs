//! The parsers of our own that read a client's input. Each has its properties in a module beside it.

use quorate_edge::properties::{hpack, request_target, websocket};
use quorate_runtime::properties::x509;
use quorate_server::properties::{form, json, jwt};

pub struct Parser {
    pub name: &'static str,
    /// Panics if a property does not hold for the input.
    pub check: fn(&[u8]),
    /// Valid inputs to start from.
    pub samples: fn() -> Vec<Vec<u8>>,
}

macro_rules! parsers {
    ($($name:ident),*) => {
        &[$(Parser { name: stringify!($name), check: $name::check, samples: $name::samples }),*]
    };
}

pub const PARSERS: &[Parser] = parsers![form, hpack, json, jwt, request_target, websocket, x509];
