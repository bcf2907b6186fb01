//! The interface through which the HTTP endpoints query the node. The server implements it once for all listeners.

use std::future::Future;
use std::pin::Pin;

use quorate_datadir::convert::WayBack;
use quorate_types::Status;

use super::member_report::Report;
use quorate_cluster::bootstrap::auto::peer_status::PeerStatus;
use quorate_cluster::bootstrap::conversion;
use quorate_cluster::bootstrap::peers::Membership;
use quorate_cluster::bootstrap::startup_status::StartupStatus;

/// The result of a test read.
pub type ProbeFuture<'a> = Pin<Box<dyn Future<Output = Result<(), Status>> + Send + 'a>>;

pub type FoundingFuture<'a> = Pin<Box<dyn Future<Output = Option<PeerStatus>> + Send + 'a>>;

pub type WayBackFuture<'a> = Pin<Box<dyn Future<Output = Result<WayBack, String>> + Send + 'a>>;

/// An alarm that some member has raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    NoSpace,
    Corrupt,
    Unknown,
}

impl Alarm {
    pub const fn name(self) -> &'static str {
        match self {
            Alarm::NoSpace => "NOSPACE",
            Alarm::Corrupt => "CORRUPT",
            Alarm::Unknown => "UNKNOWN",
        }
    }
}

/// The two endpoints that run checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Probe {
    Livez,
    Readyz,
}

impl Probe {
    /// The value of the `type` label, and the path without its slash.
    pub const fn name(self) -> &'static str {
        match self {
            Probe::Livez => "livez",
            Probe::Readyz => "readyz",
        }
    }

    pub const fn checks(self) -> &'static [Check] {
        match self {
            Probe::Livez => &[Check::SerializableRead],
            Probe::Readyz => &[
                Check::DataCorruption,
                Check::SerializableRead,
                Check::LinearizableRead,
                Check::NonLearner,
            ],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    pub const fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }
}

/// The node's state as the HTTP endpoints need it.
pub trait NodeState: Send + Sync + 'static {
    /// True once, while the member switches from etcd.
    fn passes_startup_probe(&self) -> bool {
        false
    }

    /// For a rehearsal. The error says why the member can't tell.
    fn way_back(&self) -> WayBackFuture<'_> {
        Box::pin(async { Err("the member has no store".to_owned()) })
    }

    /// Alarms of all members, in the order in which they were raised.
    fn alarms(&self) -> Vec<Alarm>;

    /// Whether this member serves clients. While it starts, or waits for a cluster, it only serves these endpoints.
    fn serves(&self) -> bool {
        true
    }

    fn has_leader(&self) -> bool;

    /// Whether this member is a learner, which has no vote.
    fn is_learner(&self) -> bool;

    /// Fails if the cluster is an incomplete or stale standby.
    fn check_standby(&self) -> Result<(), Status> {
        Ok(())
    }

    /// Tests a linearizable read of the smallest key, without its value and without a check of permissions. Dropped
    /// when the client disconnects.
    fn probe_linearizable(&self) -> ProbeFuture<'_>;

    /// Tests the same read from this member's own state, without querying the leader.
    fn probe_serializable(&self) -> ProbeFuture<'_>;

    /// `X.Y.Z`, or `None` until the members have agreed on one.
    fn cluster_version(&self) -> Option<String>;

    /// The version of the storage layout, in etcd's numbering, or `None` before it is known.
    fn storage_version(&self) -> Option<String> {
        Some(quorate_types::version::STORAGE_VERSION.to_owned())
    }

    /// `None` before this member knows the cluster.
    fn membership(&self) -> Option<Membership> {
        None
    }

    /// This member's status for members that have no data yet. `None` while it is starting.
    fn founding(&self) -> FoundingFuture<'_> {
        Box::pin(std::future::ready(None))
    }

    /// The status for members whose data are still etcd's.
    fn conversion(&self) -> conversion::Status {
        conversion::Status::Starting
    }

    /// The status report of this member. Never waits for anything.
    fn report(&self) -> Report {
        Report::of("", &StartupStatus::default())
    }

    /// The object `raft.status` of `/debug/vars`.
    fn raft_status(&self) -> serde_json::Value {
        serde_json::json!({})
    }

    /// Reports a response of `/health`, for `etcd_server_health_success` and `_failures`.
    fn observe_health(&self, _ok: bool) {}

    /// Reports the result of a check, for `etcd_server_healthcheck` and `etcd_server_healthchecks_total`.
    fn observe_check(&self, _probe: Probe, _check: Check, _ok: bool) {}
}
