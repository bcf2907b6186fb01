//! Sorts requests into the few classes that metrics have as labels.

use std::time::Duration;

use http::StatusCode;
use quorate_edge::rpc::{self, Method};
use quorate_runtime::metrics::GRPC_CODES;
use quorate_types::{Code, Error};

/// A client that leaves after this time has timed out. One that leaves sooner has changed its mind.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Defines the values of a label.
macro_rules! label {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[$variant_doc])* $variant,)* }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }
    };
}
pub(super) use label;

label! {
    Api {
        Grpc = "grpc",
        /// Includes the console.
        Gateway = "gateway",
        V2 = "v2",
    }
}

label! {
    Kind {
        Get = "get",
        Put = "put",
        Delete = "delete",
        Txn = "txn",
        Lease = "lease",
        Lock = "lock",
        Compact = "compact",
        Auth = "auth",
        Admin = "admin",
    }
}

label! {
    Outcome {
        Ok = "ok",
        /// The client's own mistake, or a negative result that it expects.
        Invalid = "invalid",
        /// By a limit, a quota or overload.
        Refused = "refused",
        Failed = "failed",
        Canceled = "canceled",
    }
}

impl Api {
    pub fn has(self, kind: Kind) -> bool {
        self != Self::V2 || !matches!(kind, Kind::Txn | Kind::Lease | Kind::Lock | Kind::Compact)
    }
}

impl Kind {
    /// The other kinds are slow by design: they hash passwords, or go through the whole store.
    pub fn is_routine(self) -> bool {
        !matches!(self, Self::Compact | Self::Auth | Self::Admin)
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Operation {
    V3(Method),
    /// With the HTTP method.
    V2(Kind, &'static str),
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Self::V3(method) => method.name(),
            Self::V2(_, method) => method,
        }
    }

    /// `None` for the streams, which are no requests.
    pub fn kind(self) -> Option<Kind> {
        use Method::*;
        let method = match self {
            Self::V3(method) => method,
            Self::V2(kind, _) => return Some(kind),
        };
        Some(match method {
            KvRange | KvRangeStream => Kind::Get,
            KvPut => Kind::Put,
            KvDeleteRange => Kind::Delete,
            KvTxn => Kind::Txn,
            KvCompact => Kind::Compact,
            LeaseGrant | LeaseRevoke | LeaseTimeToLive | LeaseLeases => Kind::Lease,
            LockLock | LockUnlock | ElectionCampaign | ElectionProclaim | ElectionLeader | ElectionResign => Kind::Lock,
            _ if method.kind() != rpc::Kind::Unary => return None,
            _ if method.service() == "etcdserverpb.Auth" => Kind::Auth,
            _ => Kind::Admin,
        })
    }
}

/// What the client got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Grpc(Code, Option<Error>),
    Http(StatusCode, Outcome),
    /// The client has left before the response.
    Abandoned,
}

impl Ending {
    /// `waited` is `None` for a request that lasts as long as its caller wants.
    pub fn outcome(self, waited: Option<Duration>) -> Outcome {
        match self {
            Self::Grpc(Code::Canceled | Code::DeadlineExceeded, _) | Self::Abandoned => {
                if waited.is_some_and(|waited| waited >= TIMEOUT_MIN) {
                    Outcome::Failed
                } else {
                    Outcome::Canceled
                }
            }
            Self::Grpc(code, error) => Outcome::of_grpc(code, error),
            Self::Http(_, outcome) => outcome,
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Grpc(code, _) => GRPC_CODES[usize::from(code.number())],
            Self::Http(status, _) => status.as_str(),
            Self::Abandoned => "Canceled",
        }
    }
}

impl Outcome {
    pub fn of_grpc(code: Code, error: Option<Error>) -> Self {
        match (code, error) {
            (Code::Ok, _) => Self::Ok,
            (Code::ResourceExhausted, _) | (_, Some(Error::TooManyRequests)) => Self::Refused,
            // A guard of membership changes.
            (_, Some(Error::UnhealthyCluster)) => Self::Refused,
            (Code::Unavailable | Code::DeadlineExceeded | Code::DataLoss, _) => Self::Failed,
            (_, Some(Error::ProposalDropped | Error::NotPrimaryLessor | Error::TimeoutLeaderTransfer)) => Self::Failed,
            (Code::Internal, _) => Self::Failed,
            _ => Self::Invalid,
        }
    }

    pub fn of_http(status: StatusCode) -> Self {
        match status.as_u16() {
            ..400 => Self::Ok,
            429 | 507 => Self::Refused,
            400..500 => Self::Invalid,
            500.. => Self::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::Status;

    #[test]
    fn only_faults_of_the_cluster_count_as_failures() {
        let outcome = |error: Error, millis| {
            let ending = Ending::Grpc(Status::from(error).code, Some(error));
            ending.outcome(Some(Duration::from_millis(millis)))
        };
        assert_eq!(outcome(Error::NoLeader, 0), Outcome::Failed);
        assert_eq!(outcome(Error::DeadlineExceeded, 5000), Outcome::Failed);
        assert_eq!(outcome(Error::DeadlineExceeded, 1), Outcome::Canceled);
        assert_eq!(outcome(Error::NoSpace, 0), Outcome::Refused);
        assert_eq!(outcome(Error::TooManyRequests, 0), Outcome::Refused);
        for expected in [Error::Compacted, Error::PermissionDenied, Error::ElectionNoLeader] {
            assert_eq!(outcome(expected, 5000), Outcome::Invalid);
        }
        assert_eq!(Ending::Abandoned.outcome(None), Outcome::Canceled);
    }
}
