//! A member follows the limit of its control group, which changes when its pod is resized.

use std::time::{Duration, Instant};

use quorate_kit::Rpc;
use quorate_kit::rpc::LIMIT;
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::{self as pb, request_op::Request};

use super::{Limited, MIB};
use crate::support::{self, TXN, metric};

/// Writes a megabyte of keys. Returns false if the member refuses them.
async fn add_keys(rpc: &Rpc, round: usize) -> bool {
    let put = |number| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest::new(
            format!("{round}/{number}/{}", "k".repeat(10_000)),
            "",
            0,
        ))),
    };
    let txn = pb::TxnRequest {
        success: (0..100).map(put).collect(),
        ..Default::default()
    };
    let result = rpc.unary::<pb::TxnResponse>(TXN, &txn).await;
    let is_full = |status: &tonic::Status| assert_eq!(status.message(), Error::NoSpace.to_string());
    result.inspect_err(is_full).is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_memory_quota_follows_the_limit_down_and_up() {
    let limited = Limited::to_mib(1024);
    let Some(group) = &limited.group else { return };
    let mut own = support::start_with(|mut config| {
        limited.hold(&mut config);
        config
    });
    let rpc = own.node.rpc();
    let resize = async |mib: u64| {
        group.set_limit(mib * MIB).unwrap();
        let begun = Instant::now();
        while metric(&own.node, "quorate_memory_limit_bytes") != (mib * MIB) as f64 {
            assert!(begun.elapsed() < LIMIT, "the member has not noticed {mib} MiB");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    resize(64).await;
    let mut round = 0;
    while add_keys(&rpc, round).await {
        round += 1;
        assert!(round < 23, "the quota is 22 MiB");
    }
    resize(256).await;
    assert!(add_keys(&rpc, round).await);
    limited.check(&mut own.node);
}
