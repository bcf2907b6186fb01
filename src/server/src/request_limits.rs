//! The settings that request handlers need.

use quorate_config::{Config, STOP_GRPC_SERVICE_ON_DEFRAG};
use std::time::Duration;

/// The configured limits of requests.
#[derive(Clone, Debug)]
pub struct RequestLimits {
    /// `--max-request-bytes`: the largest request that is replicated.
    pub request_bytes: usize,
    /// `--max-txn-ops`
    pub txn_ops: usize,
    /// `--quota-backend-bytes`; `None`: no quota.
    pub quota_bytes: Option<u64>,
    /// See [`Config::has_retention`].
    pub has_retention: bool,
    /// `--prefix-quotas`
    pub prefix_quotas: Vec<(String, u64)>,
    /// `--user-rate-limits`
    pub user_rate_limits: Vec<(String, u32)>,
    /// `--strict-reconfig-check`
    pub strict_reconfig: bool,
    /// `--max-learners`
    pub max_learners: u64,
    /// See [`Config::request_timeout`].
    pub request_timeout: Duration,
    pub election_timeout: Duration,
    /// `--feature-gates=StopGRPCServiceOnDefrag`: the health service reports "not serving" during a defragmentation.
    pub not_serving_in_defrag: bool,
    /// See [`Config::lease_ttl_min_secs`].
    pub lease_ttl_min_secs: i64,
}

impl RequestLimits {
    pub fn new(config: &Config) -> Self {
        Self {
            request_bytes: usize::try_from(config.max_request.0).unwrap_or(usize::MAX),
            txn_ops: config.max_txn_ops,
            prefix_quotas: config.prefix_quotas.clone(),
            user_rate_limits: config.user_rate_limits.clone(),
            strict_reconfig: config.strict_reconfig_check,
            max_learners: config.max_learners,
            quota_bytes: config.quota_backend.map(|quota| quota.0),
            has_retention: config.has_retention,
            request_timeout: config.request_timeout(),
            election_timeout: config.election_timeout,
            not_serving_in_defrag: config.gates.is_on(STOP_GRPC_SERVICE_ON_DEFRAG),
            lease_ttl_min_secs: config.lease_ttl_min_secs(),
        }
    }
}
