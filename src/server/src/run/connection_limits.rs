//! The limits of connections and their streams, computed from the settings and the memory plan.

use super::descriptors;
use anyhow::Context;
use quorate_config::Config;
use quorate_edge::listen::ListenLimits;
use quorate_edge::{admission, rpc};
use quorate_runtime::memory_plan::Plan;
use quorate_runtime::pause_detection::Detector;
use quorate_runtime::refusals::Refusals;
use std::sync::Arc;

/// Connections beyond those that fill their memory. One address never gets them, so that probes and the operator can
/// still connect.
const CONNECTIONS_RESERVED: usize = 64;

/// Estimated memory of an open call.
const CALL_BYTES: usize = 8 << 10;

/// A gRPC message may be larger than `--max-request-bytes` by this much.
const MESSAGE_OVERHEAD: usize = 512 << 10;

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
        // Each client that stops reading keeps this much.
        unwritten_bytes_max: (plan.responses / 64).min(rpc::Limits::default().unwritten_bytes_max),
        ..Default::default()
    }
}

pub(super) fn listen_limits(config: &Config, plan: &Plan, refusals: &Arc<Refusals>) -> anyhow::Result<ListenLimits> {
    let pauses = Detector::start(config.request_timeout()).context("start the pause detector")?;
    let mut limits = sized_limits(config, plan);
    limits.admission.refusals = refusals.clone();
    limits.pauses = Some(pauses);
    Ok(limits)
}

/// The limits that follow from the memory and the descriptors.
pub(super) fn sized_limits(config: &Config, plan: &Plan) -> ListenLimits {
    let descriptors = descriptors::limit().saturating_sub(descriptors::RESERVED);
    let descriptors = usize::try_from(descriptors).unwrap_or(usize::MAX);
    // Under a very low limit, the peers' slots reach into the reserve, so that some are left for the clients.
    let descriptors = descriptors - ListenLimits::PEER_CONNECTIONS.min(descriptors / 2);
    let mut admission = admission::Limits::of(plan);
    // A transaction without nesting may always have `--max-txn-ops` in each of its three lists.
    admission.elements_max = admission.elements_max.max(config.max_txn_ops.saturating_mul(3));
    let connections_max = descriptors.min(admission.connections_max().saturating_add(CONNECTIONS_RESERVED));
    ListenLimits {
        connections_max,
        // One address may use three quarters of the descriptors. If memory allows fewer connections than that, one
        // address may use all but `CONNECTIONS_RESERVED`, because all clients may come through one proxy.
        connections_per_address: (descriptors - descriptors / 4).min(admission.connections_max()),
        admission,
        ..Default::default()
    }
}
