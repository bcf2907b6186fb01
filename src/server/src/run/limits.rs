//! The limits of requests and connections that follow from the settings and the plan of memory.

use super::descriptors;
use crate::config::{Config, STOP_GRPC_SERVICE_ON_DEFRAG};
use crate::member::Limits;
use anyhow::Context;
use quorate_edge::listen::ListenLimits;
use quorate_edge::{admission, rpc};
use quorate_runtime::memory::Plan;
use quorate_runtime::pause::Detector;
use quorate_store::validate;
use std::time::Duration;

/// One client address never gets the last 64 connections, so that peers, probes and the operator can still connect.
const CONNECTIONS_RESERVED: usize = 64;

/// Estimated memory of an open call.
const CALL_BYTES: usize = 8 << 10;

/// A gRPC message may be larger than `--max-request-bytes` by this much.
const MESSAGE_OVERHEAD: usize = 512 << 10;

pub(super) fn limits(config: &Config) -> Limits {
    let election_ms = u64::try_from(config.election_timeout.as_millis()).unwrap_or(u64::MAX);
    let heartbeat_ms = u64::try_from(config.heartbeat_interval.as_millis())
        .unwrap_or(u64::MAX)
        .max(1);
    Limits {
        request_bytes: usize::try_from(config.max_request.0).unwrap_or(usize::MAX),
        txn_ops: config.max_txn_ops,
        strict_reconfig: config.strict_reconfig_check,
        max_learners: config.max_learners,
        quota_bytes: config.quota_backend.map(|quota| quota.0),
        request_timeout: Duration::from_secs(5) + config.election_timeout * 2,
        election_timeout: config.election_timeout,
        not_serving_in_defrag: config.gates.is_on(STOP_GRPC_SERVICE_ON_DEFRAG),
        lease_ttl_min_secs: validate::lease_ttl_min(election_ms / heartbeat_ms, heartbeat_ms),
    }
}

pub(super) fn message_bytes_max(config: &Config) -> usize {
    usize::try_from(config.max_request.0)
        .unwrap_or(usize::MAX)
        .saturating_add(MESSAGE_OVERHEAD)
}

pub(super) fn rpc_limits(config: &Config, plan: &Plan) -> rpc::Limits {
    // A client that knows the limit lets further calls wait, instead of having them refused.
    let fitting = u32::try_from(plan.connection_bytes() / CALL_BYTES).unwrap_or(u32::MAX);
    rpc::Limits {
        message_bytes_max: message_bytes_max(config),
        concurrent_streams_max: config.max_concurrent_streams.min(fitting),
        keepalive_interval: config.grpc_keepalive_interval,
        keepalive_timeout: config.grpc_keepalive_timeout,
        ping_interval_min: config.grpc_keepalive_min_time,
        ..Default::default()
    }
}

pub(super) fn listen_limits(config: &Config, plan: &Plan) -> anyhow::Result<ListenLimits> {
    let pauses = Detector::start(limits(config).request_timeout).context("start the pause detector")?;
    let descriptors = descriptors::limit().saturating_sub(descriptors::RESERVED);
    let descriptors = usize::try_from(descriptors).unwrap_or(usize::MAX);
    let mut admission = admission::Limits::of(plan);
    // A transaction without nesting may always have `--max-txn-ops` in each of its three lists.
    admission.elements_max = admission.elements_max.max(config.max_txn_ops.saturating_mul(3));
    let connections_max = descriptors.min(admission.connections_max().saturating_add(CONNECTIONS_RESERVED));
    Ok(ListenLimits {
        connections_max,
        // One address may use three quarters of the descriptors. If memory allows fewer connections than that, one
        // address may use all but `CONNECTIONS_RESERVED`, because all clients may come through one proxy.
        connections_per_address: (descriptors - descriptors / 4)
            .min(connections_max.saturating_sub(CONNECTIONS_RESERVED)),
        admission,
        pauses: Some(pauses),
        ..Default::default()
    })
}
