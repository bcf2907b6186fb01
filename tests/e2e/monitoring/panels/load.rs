//! A load of all protocols, as its clients have counted it. No two of its counts are equal.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_kit::background::handle;
use quorate_kit::rpc::Bidi;
use quorate_kit::{Cluster, Rpc, http};
use quorate_types::proto::etcdserverpb as pb;
use serde_json::{Value, json};

use super::DELAY;
use crate::monitoring::{LIMIT, put, v2, watch};
use crate::support::{self, DELETE, PUT, RANGE, TXN, noise};

pub const KEYS: u32 = 200;
pub const V2_KEYS: u32 = 6;
pub const LASTING_LEASES: u32 = 2;
const VALUE_BYTES: usize = 1000;
const DELETED: u32 = 5;
pub const STORED_BYTES: f64 = KEYS as f64 * VALUE_BYTES as f64;
/// The key `/full/a` and its value.
pub const BELOW_QUOTA_BYTES: f64 = 607.0;

/// One request, with the labels that it should get.
pub struct Call {
    pub member: usize,
    pub api: &'static str,
    pub operation: &'static str,
    pub outcome: &'static str,
    pub took: Duration,
}

#[derive(Default)]
pub struct Load {
    calls: Vec<Call>,
    /// The v3 keys that are left.
    pub keys: u32,
    pub watchers: Vec<Bidi>,
    /// The events that the watchers have received.
    pub events: u32,
}

impl Load {
    pub fn send(cluster: &Cluster) -> Self {
        let mut load = Self::default();
        let rpcs = [0, 1, 2].map(|member| cluster[member].rpc());
        load.watchers = [0, 0, 2].map(|member| watch(&rpcs[member], "/k/", 0)).into();
        load.leases(&rpcs[1]);
        load.batched_puts(&rpcs[0]);
        load.grpc(&rpcs);
        load.http(cluster);
        // The key of the short lease is put, and deleted at its expiry.
        load.receive_events(KEYS + DELETED + 2);
        // The keys of the gateway and below the quota stay too.
        load.keys = KEYS - DELETED + 2;
        load
    }

    /// Sends `times` requests in turn. `labels` are their API, operation and outcome.
    fn repeat(&mut self, times: u32, member: usize, labels: [&'static str; 3], mut request: impl FnMut(u32)) {
        let [api, operation, outcome] = labels;
        for nth in 0..times {
            let began = Instant::now();
            request(nth);
            self.calls.push(Call {
                member,
                api,
                operation,
                outcome,
                took: began.elapsed(),
            });
        }
    }

    fn leases(&mut self, rpc: &Rpc) {
        self.repeat(LASTING_LEASES + 1, 1, ["grpc", "lease", "ok"], |nth| {
            let request = pb::LeaseGrantRequest {
                id: i64::from(nth) + 1,
                ttl: if nth == LASTING_LEASES { 4 } else { 3600 },
            };
            call::<pb::LeaseGrantResponse>(rpc, "/etcdserverpb.Lease/LeaseGrant", &request);
        });
        let leased = pb::PutRequest {
            key: "/k/leased".into(),
            lease: i64::from(LASTING_LEASES) + 1,
            ..Default::default()
        };
        self.repeat(1, 1, ["grpc", "put", "ok"], |_| {
            call::<pb::PutResponse>(rpc, PUT, &leased);
        });
    }

    /// Concurrent writes share log entries, so a count of entries would be too low.
    fn batched_puts(&mut self, rpc: &Rpc) {
        let puts = (0..KEYS).map(|nth| async move {
            let began = Instant::now();
            support::put(rpc, format!("/k/{nth}"), noise(VALUE_BYTES))
                .await
                .unwrap();
            Call {
                member: 0,
                api: "grpc",
                operation: "put",
                outcome: "ok",
                took: began.elapsed(),
            }
        });
        self.calls.extend(handle().block_on(join_all(puts)));
    }

    fn grpc(&mut self, rpcs: &[Rpc; 3]) {
        // These wait for no link, unlike writes.
        let local = pb::RangeRequest {
            key: "/k/0".into(),
            serializable: true,
            ..Default::default()
        };
        self.repeat(70, 0, ["grpc", "get", "ok"], |_| {
            call::<pb::RangeResponse>(&rpcs[0], RANGE, &local);
        });
        self.repeat(DELETED, 1, ["grpc", "delete", "ok"], |nth| {
            let request = pb::DeleteRangeRequest {
                key: format!("/k/{nth}").into(),
                ..Default::default()
            };
            call::<pb::DeleteRangeResponse>(&rpcs[1], DELETE, &request);
        });
        let write = pb::request_op::Request::RequestPut(pb::PutRequest {
            key: "/full/a".into(),
            value: vec![0; 600].into(),
            ..Default::default()
        });
        let txn = pb::TxnRequest {
            success: vec![pb::RequestOp { request: Some(write) }],
            ..Default::default()
        };
        self.repeat(7, 1, ["grpc", "txn", "ok"], |_| {
            call::<pb::TxnResponse>(&rpcs[1], TXN, &txn);
        });
        self.repeat(4, 2, ["grpc", "put", "refused"], |_| {
            put(&rpcs[2], "/full/b", 600).unwrap_err();
        });
    }

    fn http(&mut self, cluster: &Cluster) {
        let gateway = |path: &str, body: Value| {
            let response = http::request(cluster[1].address(), "POST", path, &[], body.to_string().as_bytes());
            assert_eq!(response.unwrap().status, 200);
        };
        self.repeat(8, 1, ["gateway", "put", "ok"], |_| {
            gateway("/v3/kv/put", json!({ "key": "Zw==" }));
        });
        self.repeat(11, 1, ["gateway", "get", "ok"], |_| {
            gateway("/v3/kv/range", json!({ "key": "Zw==", "serializable": true }));
        });
        let address = cluster[2].address();
        self.repeat(V2_KEYS, 2, ["v2", "put", "ok"], |nth| {
            assert_eq!(v2(address, "PUT", &format!("/{nth}"), "value=v"), 201);
        });
        self.repeat(19, 2, ["v2", "get", "ok"], |_| {
            assert_eq!(v2(address, "GET", "/0", ""), 200);
        });
        self.repeat(13, 2, ["v2", "get", "invalid"], |_| {
            assert_eq!(v2(address, "GET", "/missing", ""), 404);
        });
    }

    fn receive_events(&mut self, each: u32) {
        for stream in &mut self.watchers {
            let complete = self.events + each;
            while self.events < complete {
                let response: pb::WatchResponse = handle().block_on(stream.next(LIMIT)).unwrap().unwrap();
                self.events += response.events.len() as u32;
            }
        }
    }

    pub fn count(&self, is_counted: impl Fn(&Call) -> bool) -> u32 {
        self.calls.iter().filter(|call| is_counted(call)).count() as u32
    }

    pub fn read_secs(&self, share: f64) -> RangeInclusive<f64> {
        f64::MIN_POSITIVE..=self.quantile_max(share, |call| call.operation == "get")
    }

    /// A write needs a round trip. Its bucket begins at half of that or later.
    pub fn write_secs(&self, share: f64) -> RangeInclusive<f64> {
        DELAY.as_secs_f64()..=self.quantile_max(share, |call| !matches!(call.operation, "get" | "lease"))
    }

    /// A client waits at least as long as the member measures, and a bucket ends at twice its start.
    fn quantile_max(&self, share: f64, is_counted: impl Fn(&Call) -> bool) -> f64 {
        let calls = self.calls.iter().filter(|call| is_counted(call));
        let mut times: Vec<_> = calls.map(|call| call.took).collect();
        let quantile = support::percentile(&mut times, (share * 100.0) as usize + 1);
        2.0 * quantile.as_secs_f64()
    }

    /// The mean time of all requests. It includes a round trip for each successful write.
    pub fn mean_secs(&self) -> RangeInclusive<f64> {
        let writes = self.count(|call| call.operation != "get" && call.outcome == "ok");
        let waited: Duration = self.calls.iter().map(|call| call.took).sum();
        let calls = self.calls.len() as u32;
        (2 * DELAY * writes / calls).as_secs_f64()..=(waited / calls).as_secs_f64()
    }
}

fn call<A: prost::Message + Default>(rpc: &Rpc, path: &str, request: &impl prost::Message) -> A {
    handle().block_on(rpc.unary(path, request)).unwrap()
}
