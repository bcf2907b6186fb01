//! All errors with a fixed text, with their gRPC codes. etcd's clients recognise errors by the text, so each must match
//! etcd's byte for byte.

use crate::Code;

macro_rules! catalogue {
    ($($(#[$doc:meta])* $variant:ident = $code:ident, $text:literal;)*) => {
        /// An error with a fixed text. See the module for why the text is part of the API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Error { $($(#[$doc])* $variant,)* }

        impl Error {
            /// All errors, in the order of the catalogue.
            pub const ALL: &[Error] = &[$(Error::$variant,)*];

            pub const fn code(self) -> Code {
                match self { $(Error::$variant => Code::$code,)* }
            }

            pub const fn text(self) -> &'static str {
                match self { $(Error::$variant => $text,)* }
            }
        }
    };
}

catalogue! {
    // Key-value and transactions.
    EmptyKey = InvalidArgument, "etcdserver: key is not provided";
    KeyNotFound = InvalidArgument, "etcdserver: key not found";
    ValueProvided = InvalidArgument, "etcdserver: value is provided";
    LeaseProvided = InvalidArgument, "etcdserver: lease is provided";
    TooManyOps = InvalidArgument, "etcdserver: too many operations in txn request";
    DuplicateKey = InvalidArgument, "etcdserver: duplicate key given in txn request";
    InvalidSortOption = InvalidArgument, "etcdserver: invalid sort option";
    Compacted = OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FutureRevision = OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    NoSpace = ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    /// Not in etcd, which has no quota for v2 keys. The server appends the sizes to the text.
    V2NoSpace = ResourceExhausted, "etcdserver: mvcc: database space exceeded: no memory for more v2 keys";
    RequestTooLarge = InvalidArgument, "etcdserver: request is too large";
    /// etcd's server sends Unknown here, though its client library also knows a ResourceExhausted form.
    /// This and the next three are not in etcd. Clients get this one as `NoSpace`, which they recognise.
    QuotaExceeded = ResourceExhausted, "the write exceeds the quota of its prefix";
    TooManyLeases = ResourceExhausted, "this user has reached its limit of leases: revoke some, or see `quoratectl limit list`";
    TooManyWatchers = ResourceExhausted, "this user has reached its limit of watchers: cancel some, or see `quoratectl limit list`";
    TooManyLimits = ResourceExhausted, "a cluster can have 2,000 limits: delete some, or give many users one limit with the name *";
    TooManyRequests = Unknown, "etcdserver: too many requests";
    /// Not in etcd, which builds a response of any size. etcd's clients treat this as an unknown error and show its
    /// text.
    ResponseTooLarge = ResourceExhausted, "the response would take too much memory, so nothing was done: request fewer pairs at a time (set a limit, use fewer ranges in one transaction, omit prev_kv), or retry when the server has less load";
    /// Not in etcd, which exits in this case.
    ResponseUnreadable = DataLoss, "the request was executed, but its response needs a value that can't be read from this member's disk: restore the member from its peers or from a snapshot";
    RangeStreamSort = Unimplemented, "RangeStream does not support custom sort orders";
    RangeStreamFilter = Unimplemented, "RangeStream does not support revision filters";

    // Leases and watches.
    LeaseNotFound = NotFound, "etcdserver: requested lease not found";
    LeaseExists = FailedPrecondition, "etcdserver: lease already exists";
    LeaseTtlTooLarge = OutOfRange, "etcdserver: too large lease TTL";
    NotPrimaryLessor = Unknown, "not a primary lessor";
    WatchCanceled = Canceled, "etcdserver: watch canceled";

    // Cluster.
    MemberExists = FailedPrecondition, "etcdserver: member ID already exist";
    PeerUrlExists = FailedPrecondition, "etcdserver: Peer URLs already exists";
    /// etcd's server maps this error to no status, so clients get Unknown.
    MemberNotEnoughStarted = Unknown, "etcdserver: re-configuration failed due to not enough started members";
    MemberBadUrls = InvalidArgument, "etcdserver: given member URLs are invalid";
    MemberNotFound = NotFound, "etcdserver: member not found";
    MemberNotLearner = FailedPrecondition, "etcdserver: can only promote a learner member";
    MemberLearnerNotReady = FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader";
    TooManyLearners = FailedPrecondition, "etcdserver: too many learner members in cluster";
    UnhealthyCluster = Unavailable, "etcdserver: unhealthy cluster";
    /// Not in etcd, which lets such a member vote although it has lost what it acknowledged.
    MemberOtherData = FailedPrecondition, "the member has published from another data directory: its data was wiped, or it runs twice; remove the member and add it again";
    ClusterIdMismatch = FailedPrecondition, "etcdserver: cluster ID mismatch";

    // State of the server.
    NoLeader = Unavailable, "etcdserver: no leader";
    NotLeader = FailedPrecondition, "etcdserver: not leader";
    LeaderChanged = Unavailable, "etcdserver: leader changed";
    NotCapable = FailedPrecondition, "etcdserver: not capable";
    InvalidClientApiVersion = InvalidArgument, "etcdserver: invalid client api version";
    Stopped = Unavailable, "etcdserver: server stopped";
    Timeout = Unavailable, "etcdserver: request timed out";
    TimeoutLeaderFail = Unavailable, "etcdserver: request timed out, possibly due to previous leader failure";
    TimeoutConnectionLost = Unavailable, "etcdserver: request timed out, possibly due to connection lost";
    TimeoutAppliedIndex = Unavailable, "etcdserver: request timed out, waiting for the applied index took too long";
    TimeoutLeaderTransfer = Unknown, "etcdserver: request timed out, leader transfer took too long";
    RequestCanceled = Canceled, "etcdserver: request canceled";
    Corrupt = DataLoss, "etcdserver: corrupt cluster";
    /// Not in etcd, whose members keep serving data that differ. Clients try another endpoint.
    MemberQuarantined = Unavailable, "this member's data differ from the cluster's, so it serves none: ask another member";
    /// Not in etcd, whose members keep serving behind a fence. Clients treat the cluster as down.
    Fenced = Unavailable, "this cluster is fenced, because it hands over to another one: point the clients at that one";
    /// A member that can't serve has done nothing with the call. etcd's members never say it. But only after this text of
    /// gRPC does etcd's client take a write to another endpoint.
    TurnedAway = Unavailable, "there is no connection available";
    /// This and the next are not in etcd, whose members wait for their disk.
    LogHangs = Unavailable, "a sync of the log hangs";
    StoreHangs = Unavailable, "a commit of the store hangs";
    /// This and the next five are not in etcd, which has no standbys.
    Standby = FailedPrecondition, "this cluster is a read-only standby: finish its import, or run `quoratectl standby promote`";
    NotStandby = FailedPrecondition, "this cluster is not a standby";
    StandbyRefused = FailedPrecondition, "this cluster has data, or is a standby of another source";
    StandbyTakenOver = Aborted, "another command has taken over writing to this standby";
    StandbyIncomplete = Unavailable, "this standby has only a part of its source's data: let `quoratectl standby run` or the import load the rest";
    InvalidChanges = InvalidArgument, "the changes are malformed, or do not continue those of this standby";
    NotSupportedForLearner = FailedPrecondition, "etcdserver: rpc not supported for learner";
    BadLeaderTransferee = FailedPrecondition, "etcdserver: bad leader transferee";
    ProposalDropped = Unknown, "raft proposal dropped";
    UnknownMethod = Unknown, "etcdserver: unknown method";
    DowngradeVersionFormat = InvalidArgument, "etcdserver: wrong downgrade target version format";
    DowngradeVersion = InvalidArgument, "etcdserver: invalid downgrade target version";
    ClusterVersionUnavailable = FailedPrecondition, "etcdserver: cluster version not found during downgrade";
    DowngradeInProgress = FailedPrecondition, "etcdserver: cluster has a downgrade job in progress";
    NoInflightDowngrade = FailedPrecondition, "etcdserver: no inflight downgrade job";
    UnknownHealthService = NotFound, "unknown service";
    DeadlineExceeded = DeadlineExceeded, "context deadline exceeded";
    CallerCanceled = Canceled, "context canceled";

    // Auth.
    RootUserNotExist = FailedPrecondition, "etcdserver: root user does not exist";
    RootRoleNotExist = FailedPrecondition, "etcdserver: root user does not have root role";
    UserExists = FailedPrecondition, "etcdserver: user name already exists";
    UserEmpty = InvalidArgument, "etcdserver: user name is empty";
    UserNotFound = FailedPrecondition, "etcdserver: user name not found";
    RoleExists = FailedPrecondition, "etcdserver: role name already exists";
    RoleNotFound = FailedPrecondition, "etcdserver: role name not found";
    RoleEmpty = InvalidArgument, "etcdserver: role name is empty";
    AuthFailed = InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    NoPasswordUser = Unknown, "auth: authentication failed, password was given for no password user";
    PermissionNotGiven = InvalidArgument, "etcdserver: permission not given";
    PermissionDenied = PermissionDenied, "etcdserver: permission denied";
    RoleNotGranted = FailedPrecondition, "etcdserver: role is not granted to the user";
    PermissionNotGranted = FailedPrecondition, "etcdserver: permission is not granted to the role";
    AuthNotEnabled = FailedPrecondition, "etcdserver: authentication is not enabled";
    InvalidAuthToken = Unauthenticated, "etcdserver: invalid auth token";
    InvalidAuthManagement = InvalidArgument, "etcdserver: invalid auth management";
    AuthOldRevision = InvalidArgument, "etcdserver: revision of auth store is old";
    VerifyOnlyKey = Unknown, "auth: token signing attempted with verify-only key";
    PasswordTooLong = Unknown, "bcrypt: password length exceeds 72 bytes";

    // Election and lock.
    ElectionNoLeader = Unknown, "election: no leader";
    ElectionNotLeader = Unknown, "election: not leader";
    LeaderFieldMissing = Unknown, "\"leader\" field must be provided";
    SessionExpired = Unknown, "mutex: session is expired";
    LostWatcher = Unknown, "lost watcher waiting for delete";
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.text())
    }
}

impl std::error::Error for Error {}

/// Errors whose texts contain facts, or come from gRPC's transport and not from etcd. They are worded as Go's gRPC
/// library words them, because Go clients show these texts.
pub mod transport {
    use crate::{Code, Status};

    /// The message is larger than the receive limit.
    pub fn message_too_large(got: usize, limit: usize) -> Status {
        Status::new(
            Code::ResourceExhausted,
            format!("grpc: received message larger than max ({got} vs. {limit})"),
        )
        .because_of(crate::refusal::Limit::RequestSize)
    }

    pub fn unknown_method(service: &str, method: &str) -> Status {
        Status::new(
            Code::Unimplemented,
            format!("unknown method {method} for service {service}"),
        )
    }

    pub fn unknown_service(service: &str) -> Status {
        Status::new(Code::Unimplemented, format!("unknown service {service}"))
    }

    /// The bytes are not a valid protobuf message of the expected type.
    pub fn bad_message(why: impl std::fmt::Display) -> Status {
        Status::new(Code::Internal, format!("grpc: error unmarshalling request: {why}"))
    }

    /// Like [`bad_message`], for a streaming call, where Go uses another text.
    pub fn bad_stream_message(why: impl std::fmt::Display) -> Status {
        Status::new(
            Code::Internal,
            format!("grpc: failed to unmarshal the received message: {why}"),
        )
    }
}

/// `cancel_reason` of watch responses. These are not stream errors.
pub mod watch_cancel {
    pub const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
    pub const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
    pub const COMPACTED: &str = super::Error::Compacted.text();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;
    use std::collections::HashSet;

    #[test]
    fn every_text_is_given_once() {
        let texts: HashSet<&str> = Error::ALL.iter().map(|e| e.text()).collect();
        assert_eq!(texts.len(), Error::ALL.len());
    }

    #[test]
    fn a_status_prints_as_go_clients_print_it() {
        let status = Status::from(Error::PermissionDenied);
        assert_eq!(
            status.to_string(),
            "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
        );
        assert_eq!(watch_cancel::COMPACTED, Error::Compacted.text());
    }
}
