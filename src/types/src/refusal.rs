//! Each limit because of which a member refuses a client.
//!
//! A [`Status`] names its limit, and the entry point that sends it counts and logs it. The counter, the log line, the
//! alert `QuorateRefusing` and the dashboard follow from [`Limit`], and a test demands its row in the runbook.

use crate::{Code, Error, Status};

macro_rules! limits {
    ($($(#[$doc:meta])* $variant:ident = $label:literal, $message:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Limit { $($(#[$doc])* $variant,)* }

        impl Limit {
            pub const ALL: &[Limit] = &[$(Limit::$variant,)*];

            /// The value of the label `limit`.
            pub const fn label(self) -> &'static str {
                match self { $(Limit::$variant => $label,)* }
            }

            /// The message of the log line.
            pub const fn message(self) -> &'static str {
                match self { $(Limit::$variant => $message,)* }
            }
        }
    };
}

limits! {
    BackendQuota = "backend_quota", "refused a write because of the quota of the backend or a NOSPACE alarm";
    DiskFull = "disk_full", "refused a request because a volume is full";
    MemoryQuota = "memory_quota", "refused a write that exceeds the memory quota; delete keys and compact, or raise the memory limit";
    PrefixQuota = "prefix_quota", "refused a write because of the quota of its prefix";
    PrefixHistory = "prefix_history", "refused a write because of the quota of its prefix";
    PrefixMemory = "prefix_memory", "refused a write because of the quota of its prefix";
    UserRate = "user_rate", "refused a request because of the rate limit of its user";
    UserLeases = "user_leases", "refused a lease because of the limits of its user";
    UserWatchers = "user_watchers", "refused a watch because of the limits of its user";
    RequestSize = "request_size", "refused a request that is too large";
    TxnOps = "txn_ops", "refused a transaction that exceeds --max-txn-ops";
    ResponseSize = "response_size", "refused a request whose response would take too much memory";
    LeaseTtl = "lease_ttl", "refused a lease whose TTL is too large";
    Learners = "learners", "refused a learner that exceeds --max-learners";
    Queue = "queue", "refused a request because too many wait";
    /// Admission records it, because it refuses most requests before an entry point sees them.
    Overload = "overload", "refusing clients to stay within the memory limit";
    Connections = "connections", "too many connections from one address; closing new ones";
    AllConnections = "all_connections", "no room for more connections; new ones wait";
    /// Only counted, because each rejected connection has etcd's log line.
    Tls = "tls", "rejected connection";
    Standby = "standby", "refused a write because this cluster is a standby";
    DiscoveryRate = "discovery_rate", "refused a write to the discovery service";
    /// Any other status with the code `ResourceExhausted`.
    Other = "other", "refused a request because of a limit";
}

/// What the operator learns about a refusal. It is not sent to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub limit: Limit,
    /// What has reached the limit. `None`: the caller.
    pub subject: Option<String>,
    /// `None`: the text of the status says it all.
    pub cause: Option<String>,
}

impl From<Limit> for Refusal {
    fn from(limit: Limit) -> Self {
        Self {
            limit,
            subject: None,
            cause: None,
        }
    }
}

impl Status {
    /// Names the limit of a status whose text has several, or is not in the catalogue.
    pub fn because_of(self, refusal: impl Into<Refusal>) -> Self {
        Self {
            refusal: Some(Box::new(refusal.into())),
            ..self
        }
    }

    /// `None` if no limit has caused this status.
    pub fn limit(&self) -> Option<Limit> {
        if let Some(refusal) = &self.refusal {
            return Some(refusal.limit);
        }
        let is_exhausted = self.code == Code::ResourceExhausted;
        Some(match self.kind {
            Some(Error::NoSpace) => Limit::BackendQuota,
            Some(Error::V2NoSpace) => Limit::MemoryQuota,
            Some(Error::QuotaExceeded) => Limit::PrefixQuota,
            Some(Error::TooManyRequests) if is_exhausted => Limit::UserRate,
            Some(Error::TooManyRequests) => Limit::Queue,
            Some(Error::TooManyLeases) => Limit::UserLeases,
            Some(Error::TooManyWatchers) => Limit::UserWatchers,
            Some(Error::RequestTooLarge) => Limit::RequestSize,
            Some(Error::TooManyOps) => Limit::TxnOps,
            Some(Error::ResponseTooLarge) => Limit::ResponseSize,
            Some(Error::LeaseTtlTooLarge) => Limit::LeaseTtl,
            Some(Error::TooManyLearners) => Limit::Learners,
            Some(Error::Standby) => Limit::Standby,
            _ if is_exhausted => Limit::Other,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_exhausted_resource_has_a_limit() {
        for error in Error::ALL
            .iter()
            .filter(|error| error.code() == Code::ResourceExhausted)
        {
            assert!(Status::from(*error).limit().is_some(), "{error}");
        }
        assert_eq!(Status::new(Code::ResourceExhausted, "new").limit(), Some(Limit::Other));
        assert_eq!(Status::from(Error::KeyNotFound).limit(), None);
    }

    #[test]
    fn clients_do_not_see_the_limit() {
        let named = Status::from(Error::NoSpace).because_of(Limit::DiskFull);
        assert_eq!(named.limit(), Some(Limit::DiskFull));
        assert_eq!(named, Error::NoSpace.into());
    }
}
