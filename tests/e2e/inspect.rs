//! What a member tells about its keys and its clients, and how it limits one client.
//!
//! - [`usage`]: `du`, folders and history against an independent count; [`activity`]: `top`;
//! - [`audit`]: the audit log and the log level; [`limits`]: rate limits and quotas of prefixes.

mod activity;
mod audit;
mod limits;
mod usage;

use std::net::SocketAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use quorate_kit::{Node, http};
use serde_json::{Value, json};

use crate::quoratectl;

pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// The gateway writes 64-bit numbers as text, and leaves out 0.
fn number(value: &Value) -> u64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

fn bytes(value: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).unwrap()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A client of one member's gateway.
#[derive(Clone)]
struct Gateway {
    address: SocketAddr,
    token: Option<String>,
}

impl Gateway {
    fn of(node: &Node) -> Self {
        let address = node.address();
        Self { address, token: None }
    }

    /// The password is the user's name with `-password`.
    fn log_in(&self, user: &str) -> Self {
        let login = self.ok(
            "auth/authenticate",
            json!({ "name": user, "password": format!("{user}-password") }),
        );
        Self {
            address: self.address,
            token: login["token"].as_str().map(str::to_owned),
        }
    }

    fn call(&self, path: &str, request: Value) -> (u16, Value) {
        let headers = Vec::from_iter(self.token.iter().map(|token| ("Authorization", token.as_str())));
        let body = request.to_string();
        let response = http::request(self.address, "POST", &format!("/v3/{path}"), &headers, body.as_bytes()).unwrap();
        (response.status, serde_json::from_str(&response.text()).unwrap())
    }

    #[track_caller]
    fn ok(&self, path: &str, request: Value) -> Value {
        let (status, response) = self.call(path, request);
        assert_eq!(status, 200, "{path}: {response}");
        response
    }

    fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> (u16, Value) {
        self.call("kv/put", json!({ "key": base64(key), "value": base64(value) }))
    }
}

/// Runs `quoratectl` against one member. The words of `command` have no spaces.
fn ctl(node: &Node, command: &str) -> String {
    let endpoints = format!("--endpoints={}", node.config.client_url());
    quoratectl::ok(&Vec::from_iter([&endpoints[..]].into_iter().chain(command.split(' '))))
}

/// Enables authentication, with root and with the user `shop`, who may use the prefix `/shop/`.
fn enable_auth(node: &Node) {
    for command in [
        "user add root:root-password",
        "user add shop:shop-password",
        "role add shop",
        "role grant-permission shop --prefix readwrite /shop/",
        "user grant-role shop shop",
        "auth enable",
    ] {
        ctl(node, command);
    }
}
