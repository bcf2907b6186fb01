//! The table of all flags. The command line, the environment, the configuration file and `--help` use it.
//!
//! Names and defaults are etcd 3.7.1's, except the default of `--cors`.

use super::value::Kind;
use FileKey::{At, Nowhere, Same};
use Section::{Auth, Clustering, Limits, Logging, Member, Monitoring, Process, Security, Unsafe, Upkeep};
use Support::{Dropped, Full, Idle};

/// One setting.
#[derive(Debug)]
pub(super) struct Flag {
    pub name: &'static str,
    pub kind: Kind,
    /// The default, as it would be written on the command line.
    pub default: &'static str,
    pub file: FileKey,
    pub section: Section,
    pub support: Support,
    /// The description in `--help`, with unit and special values.
    pub help: &'static str,
}

/// The flag's key in the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKey {
    /// The key is the name of the flag.
    Same,
    /// The key is nested under these keys.
    At(&'static [&'static str]),
    Nowhere,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    /// The flag takes effect.
    Full,
    /// The flag has no effect, as in etcd. Using it logs a warning.
    Dropped,
    /// The flag has no effect in Quorate, for this reason. Using it logs a warning.
    Idle(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    Process,
    Member,
    Limits,
    Clustering,
    Security,
    Auth,
    Monitoring,
    Logging,
    Upkeep,
    Unsafe,
}

impl Section {
    pub const ALL: [Section; 10] = [
        Process, Member, Limits, Clustering, Security, Auth, Monitoring, Logging, Upkeep, Unsafe,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Process => "Process",
            Member => "Member",
            Limits => "Limits and connections",
            Clustering => "Clustering",
            Security => "TLS and HTTP access",
            Auth => "Authentication",
            Monitoring => "Metrics and tracing",
            Logging => "Logging",
            Upkeep => "Compaction and checks",
            Unsafe => "Unsafe: these flags give up guarantees",
        }
    }
}

impl Flag {
    /// Whether no version of etcd has it.
    pub fn is_own(&self) -> bool {
        self.help.ends_with("Quorate only.")
    }

    pub fn env_name(&self) -> String {
        format!("ETCD_{}", self.name.to_uppercase().replace('-', "_"))
    }
}

pub(super) fn find(name: &str) -> Option<usize> {
    TABLE.iter().position(|flag| flag.name == name)
}

const fn flag(
    section: Section,
    support: Support,
    name: &'static str,
    kind: Kind,
    default: &'static str,
    file: FileKey,
    help: &'static str,
) -> Flag {
    Flag {
        name,
        kind,
        default,
        file,
        section,
        support,
        help,
    }
}

/// etcd parses these flags and ignores them.
const fn dropped(name: &'static str) -> Flag {
    flag(Process, Dropped, name, Kind::Anything, "", Nowhere, "")
}

const LOG_ROTATION: &str = r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;

macro_rules! at {
    ($($key:literal).+) => { At(&[$($key),+]) };
}

#[rustfmt::skip] // a table is read by columns
pub(super) static TABLE: &[Flag] = &[
    flag(Process, Full, "config-file", Kind::Text, "", Nowhere,
        "YAML or JSON file with all settings. All other flags and variables are then ignored. A duration without a unit counts nanoseconds, but heartbeat-interval and election-timeout count milliseconds."),
    flag(Process, Full, "version", Kind::Bool, "false", Nowhere, "Print versions and exit."),

    flag(Member, Full, "name", Kind::Text, "default", Same, "Name of this member, unique in its cluster."),
    flag(Member, Full, "data-dir", Kind::Text, "", Same, "Directory for the data. Empty: <name>.etcd in the working directory."),
    flag(Member, Full, "wal-dir", Kind::Text, "", Same, "Directory for the write-ahead log. Empty: inside the data directory."),
    flag(Member, Full, "snapshot-count", Kind::Uint, "10000", Same, "Number of applied entries after which the raft log is trimmed. 0: 10000."),
    flag(Member, Full, "snapshot-catchup-entries", Kind::Uint, "5000", Same, "Number of entries kept in the raft log for followers that lag behind."),
    flag(Member, Full, "heartbeat-interval", Kind::Uint, "100", Same, "Time between two heartbeats of the leader, in milliseconds."),
    flag(Member, Full, "election-timeout", Kind::Uint, "1000", Same, "Time without a heartbeat after which a member starts an election, in milliseconds. At least 5 heartbeat intervals, at most 50000."),
    flag(Member, Idle("a new cluster and a single member elect a leader at once, and other members wait for their leader"), "initial-election-tick-advance", Kind::Bool, "true", Same, "Shorten the wait before the first election."),
    flag(Member, Idle("there are no snapshot files"), "max-snapshots", Kind::Uint, "5", Same, "Number of snapshot files to keep. Deprecated."),
    flag(Member, Idle("the log recycles its files and keeps no old ones"), "max-wals", Kind::Uint, "5", Same, "Number of log files to keep."),
    flag(Member, Idle("the database is not mapped into memory"), "memory-mlock", Kind::Bool, "false", Same, "Lock the pages of the database in memory."),
    flag(Member, Idle("the backend is not bbolt"), "backend-bbolt-freelist-type", Kind::Text, "", Same, "Type of bbolt's free list: array or map."),
    flag(Member, Full, "backend-batch-interval", Kind::Duration, "0s", Same, "Longest time until a change is committed to the backend file, at least 100ms. Clients do not wait for this commit. 0: 30s."),
    flag(Member, Idle("backend commits are limited by their size in bytes"), "backend-batch-limit", Kind::Int, "0", Same, "Maximum number of operations in a backend commit. 0: automatic."),
    flag(Member, Idle("the timeouts of peer connections follow --election-timeout"), "raft-read-timeout", Kind::Duration, "5s", Nowhere, "Timeout for reads on peer connections."),
    flag(Member, Idle("the timeouts of peer connections follow --election-timeout"), "raft-write-timeout", Kind::Duration, "5s", Nowhere, "Timeout for writes on peer connections."),
    flag(Member, Full, "feature-gates", Kind::Gates, "", Same,
        "Features to switch on or off, as A=true,B=false. InitialCorruptCheck: a restarted member compares its data with the other members' and refuses to serve if it differs. CompactHashCheck (on by default): the leader compares the members' compaction hashes. StopGRPCServiceOnDefrag: the gRPC health service reports NOT_SERVING while the member is being defragmented. SetMemberLocalAddr: connections to other members come from the IP address in --initial-advertise-peer-urls. LeaseCheckpoint, LeaseCheckpointPersist: always active. FastLeaseKeepAlive, PriorityRequest, TxnModeWriteWithSharedBuffer: no effect. AllAlpha, AllBeta: the default of all gates of that stage, except CompactHashCheck."),
    flag(Member, Full, "listen-peer-urls", Kind::Urls, "http://localhost:2380", Same, "Comma-separated URLs on which this member serves other members."),
    flag(Member, Full, "listen-client-urls", Kind::Urls, "http://localhost:2379", Same, "Comma-separated URLs on which this member serves clients. If it is set, --advertise-client-urls must be set, too."),
    flag(Member, Full, "listen-client-http-urls", Kind::Urls, "", Same, "Comma-separated URLs for HTTP requests only. If it is set, the client URLs serve only gRPC."),

    flag(Limits, Full, "quota-backend-bytes", Kind::IntSize, "0", Same, "Size of the data in bytes at which writes are refused. 0: 2 GiB. Negative: no limit."),
    flag(Limits, Full, "auto-disarm-nospace", Kind::Bool, "false", Same, "When the quota has room, also disarm a NOSPACE alarm that release 0.5.0 or etcd has left. Members always disarm those that they raise now. Quorate only."),
    flag(Limits, Full, "prefix-quotas", Kind::List, "", Same, "Comma-separated limits for the live keys and values below a prefix, as in /shop/=100MiB. The smallest of all members counts. 0: no limit. Quorate only."),
    flag(Limits, Full, "user-rate-limits", Kind::List, "", Same, "Comma-separated limits for the requests per second that a user may send to this member, as in alice=100,*=1000,root=0. *: each other user, and each address of callers without a name. 0: no limit. Quorate only."),
    flag(Limits, Full, "max-txn-ops", Kind::Uint, "128", Same, "Maximum number of operations in a transaction."),
    flag(Limits, Full, "max-request-bytes", Kind::UintSize, "1572864", Same, "Maximum size of a client request, in bytes."),
    flag(Limits, Full, "max-concurrent-streams", Kind::Uint32, "4294967295", Same, "Maximum number of concurrent requests on one client connection. 0: no limit."),
    flag(Limits, Full, "grpc-keepalive-min-time", Kind::Duration, "5s", Same, "Minimum time between two pings of a client."),
    flag(Limits, Full, "grpc-keepalive-interval", Kind::Duration, "2h", Same, "Time between two pings from the server to a client. 0: no pings."),
    flag(Limits, Full, "grpc-keepalive-timeout", Kind::Duration, "20s", Same, "Time to wait for the response to a ping before the connection is closed. 0: no limit."),
    flag(Limits, Full, "memory-limit", Kind::Size, "0", Same, "Memory limit of the process, from which it computes the sizes of its caches and buffers. In bytes, or with a unit, as in 512Mi. 0: the limit of its control group, or else the machine's memory. Quorate only."),
    flag(Limits, Full, "socket-reuse-port", Kind::Bool, "false", at!("socket-options"."reuse-port"), "Set SO_REUSEPORT on listeners."),
    flag(Limits, Full, "socket-reuse-address", Kind::Bool, "false", at!("socket-options"."reuse-address"), "Set SO_REUSEADDR on listeners. It is always set, as in Go."),
    flag(Limits, Full, "enable-v2", Kind::Bool, "true", Same, "Serve etcd's v2 API under /v2 on the client URLs. etcd 3.5 and older have this flag with the default false."),
    flag(Limits, Full, "serve-discovery", Kind::Bool, "false", Same, "Serve a discovery service on the client URLs, as discovery.etcd.io was. The command 'quorate discovery' with the same flags serves only that. Quorate only."),
    flag(Limits, Full, "enable-grpc-gateway", Kind::Bool, "true", Same, "Serve the gRPC methods as JSON over HTTP, under /v3 on the client URLs."),
    flag(Limits, Full, "enable-grpc-reflection", Kind::Bool, "false", Same, "Let gRPC clients ask which services and messages there are. Quorate only."),
    flag(Limits, Full, "console", Kind::Text, "", Same, "The web console at /console/: on, read-only or off. Empty: on if the gateway is enabled. Quorate only."),

    flag(Clustering, Full, "initial-advertise-peer-urls", Kind::Urls, "http://localhost:2380", Same, "Comma-separated URLs at which other members reach this one."),
    flag(Clustering, Full, "advertise-client-urls", Kind::Urls, "http://localhost:2379", Same, "Comma-separated URLs at which clients reach this member."),
    flag(Clustering, Full, "initial-cluster", Kind::Text, "default=http://localhost:2380", Same, "Founding members, as name=peer-url pairs. If only --name is set: this member alone. The three --initial-cluster flags are ignored once the member has data."),
    flag(Clustering, Full, "initial-cluster-state", Kind::ClusterState, "new", Same, "new: this member founds a cluster. existing: it was added to a running cluster. auto: it finds out, and waits until all founders or a quorum have responded. Only Quorate has auto."),
    flag(Clustering, Full, "initial-cluster-token", Kind::Text, "etcd-cluster", Same, "Text that distinguishes clusters with equal peer URLs."),
    flag(Clustering, Full, "initial-cluster-size", Kind::Uint, "0", Same, "With --initial-cluster-state=auto and --discovery-srv: how many members found the cluster. Quorate only."),
    flag(Clustering, Full, "convert-without", Kind::Text, "", Same, "Comma-separated names or ids of members that are gone for good. The conversion of etcd's data directory does not wait for them. Quorate only."),
    flag(Clustering, Full, "expect-cluster-id", Kind::Text, "", Same, "Hexadecimal id of the only cluster that this member may be in. It then founds none. Set it before a cluster grows whose members start with --initial-cluster-state=auto. Quorate only."),
    flag(Clustering, Full, "restored-cluster-id", Kind::Text, "", Same, "Hexadecimal id of a cluster that a restore has created. The member moves the data of any other cluster to previous/ in its data directory. Must equal --expect-cluster-id. Quorate only."),
    flag(Clustering, Full, "superseded-lineages", Kind::List, "", Same, "Comma-separated hexadecimal lineages that a forced start has ended; 0 for data without one. The member moves such data to previous/ in its data directory. Needs --expect-cluster-id. Quorate only."),
    flag(Clustering, Full, "suspend-start", Kind::Bool, "false", Same, "Exit at the start, unless --force-new-cluster-member names this member. The controller sets it while it replaces the cluster's data. Quorate only."),
    flag(Clustering, Full, "stop-wait", Kind::Duration, "0s", Same, "How long a member goes on serving after SIGTERM if the others would lose their quorum without it. A second signal ends the wait. Quorate only."),
    flag(Clustering, Full, "leader-priority", Kind::List, "1", Same, "Priority of this member as the leader, 0 to 1000. A leader hands over to a voter with a higher priority once that has caught up. Any voter may be elected, even with 0. All members can share a list, as in a=2,b=2,c=0; a member whose --name is not in it has 1. Quorate only."),
    flag(Clustering, Full, "strict-reconfig-check", Kind::Bool, "true", Same, "Refuse membership changes that would lose the quorum."),
    flag(Clustering, Idle("pre-vote is always on"), "pre-vote", Kind::Bool, "true", Same, "Ask the other members before an election, so that a member that was cut off does not disturb the cluster."),
    flag(Clustering, Full, "max-learners", Kind::Int, "1", Same, "Maximum number of learners in the cluster."),
    flag(Clustering, Dropped, "v2-deprecation", Kind::V2Deprecation, "write-only", Same, "Phase of the removal of the v2 store. Deprecated; the default always applies."),
    flag(Clustering, Full, "discovery", Kind::Text, "", Same, "URL with the token of a discovery service, where the founding members find each other. etcd 3.5 and older have it."),
    flag(Clustering, Full, "discovery-proxy", Kind::Text, "", Same, "Proxy for requests to the discovery URL, as [scheme://][user:password@]host:port. The scheme is http, https or socks5."),
    flag(Clustering, Full, "discovery-token", Kind::Text, "", at!("discovery-config"."token"), "v3 discovery: token of the new cluster."),
    flag(Clustering, Full, "discovery-endpoints", Kind::List, "", at!("discovery-config"."client"."endpoints"), "v3 discovery: comma-separated endpoints of the service."),
    flag(Clustering, Full, "discovery-dial-timeout", Kind::Duration, "2s", at!("discovery-config"."client"."dial-timeout"), "v3 discovery: timeout for connecting."),
    flag(Clustering, Full, "discovery-request-timeout", Kind::Duration, "5s", at!("discovery-config"."client"."request-timeout"), "v3 discovery: timeout of a request."),
    flag(Clustering, Idle("the client has its own intervals"), "discovery-keepalive-time", Kind::Duration, "2s", at!("discovery-config"."client"."keepalive-time"), "v3 discovery: time between two pings."),
    flag(Clustering, Idle("the client has its own intervals"), "discovery-keepalive-timeout", Kind::Duration, "6s", at!("discovery-config"."client"."keepalive-timeout"), "v3 discovery: time to wait for the response to a ping."),
    flag(Clustering, Full, "discovery-insecure-transport", Kind::Bool, "true", at!("discovery-config"."client"."secure"."insecure-transport"), "v3 discovery: connect without TLS."),
    flag(Clustering, Full, "discovery-insecure-skip-tls-verify", Kind::Bool, "false", at!("discovery-config"."client"."secure"."insecure-skip-tls-verify"), "v3 discovery: accept any server certificate."),
    flag(Clustering, Full, "discovery-cert", Kind::Text, "", at!("discovery-config"."client"."secure"."cert"), "v3 discovery: client certificate file."),
    flag(Clustering, Full, "discovery-key", Kind::Text, "", at!("discovery-config"."client"."secure"."key"), "v3 discovery: client key file."),
    flag(Clustering, Full, "discovery-cacert", Kind::Text, "", at!("discovery-config"."client"."secure"."cacert"), "CA bundle file for --discovery-endpoints or --discovery."),
    flag(Clustering, Full, "discovery-user", Kind::Text, "", at!("discovery-config"."client"."auth"."username"), "v3 discovery: user name."),
    flag(Clustering, Full, "discovery-password", Kind::Text, "", at!("discovery-config"."client"."auth"."password"), "v3 discovery: password."),
    flag(Clustering, Full, "discovery-fallback", Kind::DiscoveryFallback, "exit", Nowhere, "What to do when discovery fails: only exit, because etcd's v2 proxy is gone."),
    flag(Clustering, Full, "discovery-srv", Kind::Text, "", Same, "DNS domain whose SRV records name the founding members."),
    flag(Clustering, Full, "discovery-srv-name", Kind::Text, "", Same, "Suffix of the SRV service names: with x, the records are _etcd-server-x._tcp.DOMAIN."),

    flag(Security, Full, "require-tls", Kind::Bool, "false", Same, "Refuse to start with a plaintext URL that other hosts can reach, even for metrics or without client certificates. Quorate only."),
    flag(Security, Full, "metrics-client-cert-auth", Kind::Bool, "true", Same, "Require client certificates on the https metrics URLs, too, where the client URLs require them. Probes of a kubelet have none. Quorate only."),
    flag(Security, Full, "cert-file", Kind::Text, "", at!("client-transport-security"."cert-file"), "Certificate file for client connections."),
    flag(Security, Full, "key-file", Kind::Text, "", at!("client-transport-security"."key-file"), "Key file for client connections."),
    flag(Security, Full, "trusted-ca-file", Kind::Text, "", at!("client-transport-security"."trusted-ca-file"), "File with the CA certificates that client certificates are verified with. If it is set, clients must have a certificate."),
    flag(Security, Full, "client-cert-auth", Kind::Bool, "false", at!("client-transport-security"."client-cert-auth"), "Require client certificates, and take their names as users. Needs --trusted-ca-file."),
    flag(Security, Idle("a member never connects to a client port"), "client-cert-file", Kind::Text, "", at!("client-transport-security"."client-cert-file"), "Certificate file for connections from this member to client ports."),
    flag(Security, Idle("a member never connects to a client port"), "client-key-file", Kind::Text, "", at!("client-transport-security"."client-key-file"), "Key file for connections from this member to client ports."),
    flag(Security, Full, "client-crl-file", Kind::Text, "", Nowhere, "Revocation list for client certificates, PEM or DER."),
    flag(Security, Full, "client-cert-allowed-hostname", Kind::List, "", at!("client-transport-security"."allowed-hostname"), "Comma-separated host names and IP addresses. A client certificate must be valid for one of them."),
    flag(Security, Full, "client-cert-trust-domain", Kind::Text, "", at!("client-transport-security"."trust-domain"), "SPIFFE trust domain, such as example.org. The user of a client certificate with a URI name is then its SPIFFE ID, which must be its only URI and in this domain. Needs --client-cert-auth and --trusted-ca-file. Empty: URI names are ignored. Quorate only."),
    flag(Security, Full, "auto-tls", Kind::Bool, "false", at!("client-transport-security"."auto-tls"), "Generate a certificate for client connections in <data-dir>/fixtures/client, and request no client certificates. Ignored if --cert-file is set."),
    flag(Security, Full, "peer-cert-file", Kind::Text, "", at!("peer-transport-security"."cert-file"), "Certificate file for peer connections. Outgoing connections use --peer-client-cert-file instead, if it is set."),
    flag(Security, Full, "peer-key-file", Kind::Text, "", at!("peer-transport-security"."key-file"), "Key file for --peer-cert-file."),
    flag(Security, Full, "peer-trusted-ca-file", Kind::Text, "", at!("peer-transport-security"."trusted-ca-file"), "File with the CA certificates that the certificates of other members are verified with, on incoming and outgoing connections. If it is set, members that connect must have a certificate. Empty: the system's CA certificates."),
    flag(Security, Full, "peer-client-cert-auth", Kind::Bool, "false", at!("peer-transport-security"."client-cert-auth"), "Require certificates from members that connect. Needs --peer-trusted-ca-file."),
    flag(Security, Full, "peer-client-cert-file", Kind::Text, "", at!("peer-transport-security"."client-cert-file"), "Certificate file for outgoing peer connections, instead of --peer-cert-file."),
    flag(Security, Full, "peer-client-key-file", Kind::Text, "", at!("peer-transport-security"."client-key-file"), "Key file for --peer-client-cert-file."),
    flag(Security, Full, "peer-crl-file", Kind::Text, "", Nowhere, "Revocation list for certificates of other members, PEM or DER. It applies to incoming and outgoing connections."),
    flag(Security, Full, "peer-cert-allowed-cn", Kind::List, "", at!("peer-transport-security"."allowed-cn"), "Comma-separated common names. The certificate of another member must have one of them, on incoming and outgoing connections. Can't be combined with --peer-cert-allowed-hostname."),
    flag(Security, Full, "peer-cert-allowed-hostname", Kind::List, "", at!("peer-transport-security"."allowed-hostname"), "Comma-separated host names and IP addresses. The certificate of another member must be valid for one of them, on incoming and outgoing connections."),
    flag(Security, Full, "peer-cert-allowed-uri", Kind::List, "", at!("peer-transport-security"."allowed-uri"), "Comma-separated SPIFFE IDs. The certificate of another member must have one of them as its only URI, on incoming and outgoing connections. It then needs no host name. Needs --peer-trusted-ca-file. Quorate only."),
    flag(Security, Full, "peer-auto-tls", Kind::Bool, "false", at!("peer-transport-security"."auto-tls"), "Generate a certificate for peer connections in <data-dir>/fixtures/peer. Connections are encrypted, but the identity of other members is not verified. Ignored if --peer-cert-file is set."),
    flag(Security, Full, "peer-skip-client-san-verification", Kind::Bool, "false", at!("peer-transport-security"."skip-client-san-verification"), "Accept members that connect from an address that their certificate does not name."),
    flag(Security, Full, "self-signed-cert-validity", Kind::Uint, "1", Same, "Validity of the certificates that --auto-tls and --peer-auto-tls generate, in years."),
    flag(Security, Full, "cipher-suites", Kind::List, "", Same, "Comma-separated TLS 1.2 cipher suites. Empty: all secure ones. Insecure suites are ignored."),
    flag(Security, Full, "tls-min-version", Kind::Text, "TLS1.2", Same, "Lowest TLS version: TLS1.2 or TLS1.3."),
    flag(Security, Full, "tls-max-version", Kind::Text, "", Same, "Highest TLS version. Empty: the highest supported one."),
    flag(Security, Full, "cors", Kind::Cors, "", Same, "Comma-separated origins from which browsers may send requests, as scheme://host:port. *: any. Empty: only the member's own pages."),
    flag(Security, Full, "host-whitelist", Kind::Text, "*", Same, "Comma-separated host names that are accepted in plaintext HTTP requests. *: any."),

    flag(Auth, Full, "auth-token", Kind::Text, "simple", Same, "Type of the tokens that users get when they log in: simple, or jwt with its options, as in jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m. Empty: none, so that only certificates name a user."),
    flag(Auth, Full, "require-auth", Kind::Bool, "false", Same, "If authentication is disabled at the start, create the user root and enable it before serving clients. In a closed standby, replace root. Quorate only."),
    flag(Auth, Full, "root-password-file", Kind::Text, "", Same, "File with the password that --require-auth gives to root. Without it, root needs a client certificate. Quorate only."),
    flag(Auth, Full, "bcrypt-cost", Kind::Uint, "10", Same, "Cost of password hashes, 4 to 31. Each step doubles the time of a login."),
    flag(Auth, Full, "auth-token-ttl", Kind::Uint, "300", Same, "How long a simple token is valid after its last use, in seconds."),

    flag(Monitoring, Full, "metrics", Kind::Text, "basic", Same, "basic, or extensive to measure the duration of every gRPC method, too."),
    flag(Monitoring, Full, "listen-metrics-urls", Kind::Urls, "", Same, "Comma-separated URLs that serve only metrics and health checks. https URLs use the certificate of the client ports."),
    flag(Monitoring, Idle("pprof shows profiles of the Go runtime; use perf to profile this process"), "enable-pprof", Kind::Bool, "false", Same, "Serve profiles."),
    flag(Monitoring, Full, "enable-distributed-tracing", Kind::Bool, "false", Same, "Send the stages of requests to a collector, as OpenTelemetry spans."),
    flag(Monitoring, Full, "distributed-tracing-address", Kind::Text, "localhost:4317", Same, "Address of the collector, which takes OTLP over gRPC without TLS."),
    flag(Monitoring, Full, "distributed-tracing-service-name", Kind::Text, "etcd", Same, "Service name in traces."),
    flag(Monitoring, Full, "distributed-tracing-instance-id", Kind::Text, "", Same, "Instance id in traces."),
    flag(Monitoring, Full, "distributed-tracing-sampling-rate", Kind::Int, "0", Same, "Traced requests per million, of those whose caller sends no trace context."),

    flag(Logging, Full, "logger", Kind::Text, "zap", Same, "Type of the logger. Only zap is accepted."),
    flag(Logging, Full, "log-outputs", Kind::List, "default", Same, "Comma-separated outputs: default (stderr), stderr, stdout, systemd/journal or file paths."),
    flag(Logging, Full, "log-level", Kind::Text, "info", Same, "Lowest level that is logged: debug, info, warn (or warning), error, dpanic, panic or fatal."),
    flag(Logging, Full, "log-format", Kind::Text, "json", Same, "Format of the log lines: json or console."),
    flag(Logging, Full, "enable-log-rotation", Kind::Bool, "false", Same, "Start a new log file when the current one is full. --log-outputs must name exactly one file."),
    flag(Logging, Full, "log-rotation-config-json", Kind::Text, LOG_ROTATION, Same, "Settings of the log rotation. maxsize: size of a full file in MiB (0: 100). maxage: days to keep old files (0: no limit). maxbackups: number of old files to keep (0: no limit). localtime: use the local time in file names. compress: compress old files."),
    flag(Logging, Full, "audit-log-output", Kind::Text, "", Same, "Output of the audit log: stdout, stderr or a file path. Empty: no audit log. Quorate only."),
    flag(Logging, Full, "audit-log-reads", Kind::Bool, "true", Same, "Record reads in the audit log, too. Denied reads are always recorded. Quorate only."),
    flag(Logging, Full, "audit-log-rotation-config-json", Kind::Text, r#"{"maxsize": 100, "maxbackups": 10}"#, Same, "Rotation of the audit log's file, with the settings of --log-rotation-config-json. Quorate only."),
    flag(Logging, Full, "warning-apply-duration", Kind::Duration, "100ms", Same, "Log a request that takes longer, and warn if it is a read or an apply."),
    flag(Logging, Full, "warning-unary-request-duration", Kind::Duration, "300ms", Same, "Log a warning if a unary request takes longer. 0: 300ms."),

    flag(Upkeep, Full, "auto-compaction-mode", Kind::Text, "periodic", Same, "periodic: keep the revisions of a period. revision: keep a number of revisions."),
    flag(Upkeep, Full, "auto-compaction-retention", Kind::Text, "0", Same, "Old revisions to keep: a duration (a plain number means hours) or a number of revisions. The leader compacts older ones. With a duration it does so every hour, or once per period if that is shorter; with revisions every 5 minutes. 0: keep all revisions. Without this setting, a member compacts old revisions only when it needs their room."),
    flag(Upkeep, Idle("compactions give way to requests automatically"), "compaction-batch-limit", Kind::Int, "0", Same, "Number of revisions removed in one step of a compaction. 0: 1000."),
    flag(Upkeep, Idle("compactions give way to requests automatically"), "compaction-sleep-interval", Kind::Duration, "0s", Same, "Pause between two steps of a compaction. 0: 10ms."),
    flag(Upkeep, Full, "watch-progress-notify-interval", Kind::Duration, "0s", Same, "Time between progress notifications to idle watchers. 0: 10m."),
    flag(Upkeep, Full, "corrupt-check-time", Kind::Duration, "0s", Same, "Time between two comparisons of the members' data. Each reads the whole store. 0: never."),
    flag(Upkeep, Full, "compact-hash-check-time", Kind::Duration, "1m", Same, "Time between two comparisons of the hashes that the members compute at each compaction."),
    flag(Upkeep, Idle("a downgrade ends when it is cancelled"), "downgrade-check-time", Kind::Duration, "5s", Same, "Time between two checks for a running downgrade."),
    flag(Upkeep, Full, "bootstrap-defrag-threshold-megabytes", Kind::Uint, "0", Same, "Defragment at start if that frees at least this many megabytes. 0: never."),

    flag(Unsafe, Full, "force-new-cluster-member", Kind::Text, "", Same, "Like --force-new-cluster, but only for the member with this name, so that all members can share their settings. Quorate only."),
    flag(Unsafe, Full, "force-new-cluster", Kind::Bool, "false", Same, "Make this member the only one of its cluster, if the majority of the others is lost for good. Refused while a quorum responds."),
    flag(Unsafe, Full, "unsafe-lenient-security", Kind::Bool, "false", Same, "Start with a warning, as etcd does, if a setting leaves a way around a requested protection, or if such a request has no effect. Quorate only."),
    flag(Unsafe, Idle("no write is acknowledged before it is on disk"), "unsafe-no-fsync", Kind::Bool, "false", Same, "Do not sync writes to disk."),

    dropped("cluster-active-size"),
    dropped("cluster-remove-delay"),
    dropped("cluster-sync-interval"),
    dropped("config"),
    dropped("force"),
    dropped("max-result-buffer"),
    dropped("max-retry-attempts"),
    dropped("peer-heartbeat-interval"),
    dropped("peer-election-timeout"),
    dropped("retry-interval"),
    dropped("snapshot"),
    dropped("v"),
    dropped("vv"),
    dropped("test.coverprofile"),
    dropped("test.outputdir"),
];
