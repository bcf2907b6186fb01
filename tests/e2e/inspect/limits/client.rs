//! One user's client of one member, with the same operations in each protocol. An error is the response's text.

use std::any::Any;

use prost::Message;
use quorate_kit::background::wait_for;
use quorate_kit::http::Exchange;
use quorate_kit::rpc::{LIMIT, Rpc};
use quorate_types::proto::etcdserverpb::{self as pb, watch_request::RequestUnion};

use super::*;
use crate::support::noise;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Grpc,
    Gateway,
    V2,
}

pub const PROTOCOLS: [Protocol; 3] = [Protocol::Grpc, Protocol::Gateway, Protocol::V2];

/// A watch, which ends when this is dropped.
pub type Open = Box<dyn Any + Send>;

pub struct Client {
    pub protocol: Protocol,
    pub gateway: Gateway,
    rpc: Rpc,
    basic: String,
}

impl Client {
    pub fn new(node: &Node, user: &str, protocol: Protocol) -> Self {
        let gateway = Gateway::of(node).log_in(user);
        Self {
            protocol,
            rpc: node.rpc().with_token(gateway.token.as_ref().unwrap()),
            gateway,
            basic: format!("Basic {}", base64(format!("{user}:{user}-password"))),
        }
    }

    /// Several keys are one transaction, which v2 does not have.
    pub fn put(&self, keys: &[String], value_bytes: usize) -> Result<(), String> {
        let value = noise(value_bytes);
        let message = |key: &String| pb::PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..Default::default()
        };
        let object = |key| json!({ "key": base64(key), "value": base64(&value) });
        match (self.protocol, keys) {
            (Protocol::Grpc, [key]) => self.grpc("KV/Put", &message(key)),
            (Protocol::Grpc, _) => {
                let success = keys.iter().map(|key| message(key).into()).collect();
                self.grpc(
                    "KV/Txn",
                    &pb::TxnRequest {
                        success,
                        ..Default::default()
                    },
                )
            }
            (Protocol::Gateway, [key]) => self.json("kv/put", object(key)),
            (Protocol::Gateway, _) => {
                let success = Vec::from_iter(keys.iter().map(|key| json!({ "request_put": object(key) })));
                self.json("kv/txn", json!({ "success": success }))
            }
            (Protocol::V2, _) => keys
                .iter()
                .try_for_each(|key| self.v2("PUT", key, &format!("value={value}"))),
        }
    }

    pub fn get(&self, key: &str) -> Result<(), String> {
        match self.protocol {
            Protocol::Grpc => self.grpc("KV/Range", &pb::RangeRequest::single(key.to_owned())),
            Protocol::Gateway => self.json("kv/range", json!({ "key": base64(key) })),
            Protocol::V2 => self.v2("GET", &format!("{key}?quorum=true"), ""),
        }
    }

    pub fn delete(&self, key: &str) -> Result<(), String> {
        match self.protocol {
            Protocol::Grpc => self.grpc("KV/DeleteRange", &pb::DeleteRangeRequest::single(key.to_owned())),
            Protocol::Gateway => self.json("kv/deleterange", json!({ "key": base64(key) })),
            Protocol::V2 => self.v2("DELETE", key, ""),
        }
    }

    /// In v2, a key with a TTL takes the place of a lease.
    pub fn grant(&self, v2_key: &str) -> Result<(), String> {
        match self.protocol {
            Protocol::Grpc => self.grpc("Lease/LeaseGrant", &pb::LeaseGrantRequest { id: 0, ttl: 3600 }),
            Protocol::Gateway => self.json("lease/grant", json!({ "TTL": 3600 })),
            Protocol::V2 => self.v2("PUT", v2_key, "ttl=3600"),
        }
    }

    pub fn watch(&self, key: &str) -> Result<Open, String> {
        let request = match self.protocol {
            Protocol::Grpc => return wait_for(grpc_watch(self.rpc.clone(), key.to_owned(), 0)),
            Protocol::Gateway => {
                let token = self.gateway.token.as_ref().unwrap();
                let body = json!({ "create_request": { "key": base64(key) } }).to_string();
                let headers = format!("Authorization: {token}\r\nContent-Length: {}", body.len());
                format!("POST /v3/watch HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n{body}")
            }
            Protocol::V2 => {
                format!(
                    "GET /v2/keys{key}?wait=true HTTP/1.1\r\nHost: localhost\r\nAuthorization: {}\r\n\r\n",
                    self.basic
                )
            }
        };
        let mut exchange = Exchange::begin(self.gateway.address, request.as_bytes());
        let (status, head) = exchange.head();
        if status != 200 {
            let length = head
                .to_lowercase()
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            return Err(length.map_or(head, |length| String::from_utf8(exchange.read(length)).unwrap()));
        }
        if self.protocol == Protocol::Gateway {
            let created = exchange.line().unwrap();
            if created.contains("canceled") {
                return Err(created);
            }
        }
        Ok(Box::new(exchange))
    }

    fn grpc(&self, method: &str, request: &impl Message) -> Result<(), String> {
        let rpc = self.rpc.clone();
        let path = format!("/etcdserverpb.{method}");
        let request = request.encode_to_vec().into();
        let response = wait_for(async move { rpc.unary_bytes(&path, request).await });
        response.map(drop).map_err(|status| status.message().to_owned())
    }

    fn json(&self, path: &str, request: Value) -> Result<(), String> {
        let (status, response) = self.gateway.call(path, request);
        (status == 200).then_some(()).ok_or_else(|| response.to_string())
    }

    fn v2(&self, method: &str, key: &str, form: &str) -> Result<(), String> {
        let headers = [FORM, ("Authorization", &self.basic)];
        let response = http::request(
            self.gateway.address,
            method,
            &format!("/v2/keys{key}"),
            &headers,
            form.as_bytes(),
        )
        .unwrap();
        (response.status < 300).then_some(()).ok_or_else(|| response.text())
    }
}

pub async fn grpc_watch(rpc: Rpc, key: String, start_revision: i64) -> Result<Open, String> {
    let create = pb::WatchCreateRequest {
        key: key.into(),
        start_revision,
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let stream = rpc.bidi("/etcdserverpb.Watch/Watch", &request).await;
    let mut stream = stream.map_err(|status| status.message().to_owned())?;
    let created: pb::WatchResponse = stream.next(LIMIT).await.unwrap().unwrap();
    if created.canceled {
        return Err(created.cancel_reason);
    }
    Ok(Box::new(stream))
}
