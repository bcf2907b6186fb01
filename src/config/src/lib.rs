//! The settings of a member. They are read once and validated together, and then passed on as plain values.
//!
//! ```text
//!  command line ─┐                                      ┌─ validate ─ policy ─► Config
//!  environment ──┼─► Settings (one slot per table row) ─┤
//!  file ─────────┘   (a file replaces the other two)    └─► notices, to be logged once logging is up
//! ```
//!
//! The rules are etcd 3.7.1's, including exit codes and texts. A setting that is given both as a flag and as a variable
//! is an error. A configuration file replaces all flags and variables. An unknown flag exits with code 2 and prints the
//! usage. A setting of etcd that has no effect here is accepted with a warning.
//! `flags` lists all settings. Unlike etcd, a member does not start with a gap in a requested protection: see `policy`.
//!
//! [`load`] neither writes to disk nor opens a socket, so a refused start leaves nothing behind. [`tls`] later loads or
//! generates the certificates that the settings name.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod args;
mod auth_token;
mod auto_compaction_flags;
mod exit;
mod experimental_flags;
mod feature_gates;
mod file;
mod flags;
mod from_settings;
mod misplaced_keys;
mod policy;
pub mod portability;
mod settings;
mod start_record;
mod timeouts;
pub mod tls;
mod trace_export;
mod usage;
mod validate;
mod value;
mod yaml;

use quorate_datadir::initial_cluster;
use quorate_types::{ClusterId, Url};
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use quorate_edge::http::Cors;
use quorate_runtime::logging::{self, Level, Output, Record, Rotation};
use quorate_runtime::tls::TlsVersion;

pub use auth_token::{AuthToken, Jwt, SignMethod};
pub use auto_compaction_flags::AutoCompaction;
pub use exit::Exit;
pub use feature_gates::{
    COMPACT_HASH_CHECK, Gates, INITIAL_CORRUPT_CHECK, SET_MEMBER_LOCAL_ADDR, STOP_GRPC_SERVICE_ON_DEFRAG,
};
pub use policy::{CertificateRules, Gaps, Policy};
pub use trace_export::Tracing;
pub use usage::{ETCD_VERSION, GIT_SHA, QUORATE_VERSION, go_arch, go_os};

use policy::{contradictions, ignored};
use settings::{Mode, Settings};

/// The largest `--max-request-bytes`. Members send each other messages of up to 512 MiB, and 4 MiB of that are for the
/// rest of the request's batch.
pub const REQUEST_BYTES_MAX: usize = 508 << 20;

/// Where a founding member learns of the others, if `--initial-cluster` does not list them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Discovery {
    #[default]
    None,
    /// `--discovery-srv`
    Srv(Srv),
    /// `--discovery`, `--discovery-proxy` and `--discovery-cacert`
    Url {
        url: String,
        proxy: String,
        ca: Option<PathBuf>,
    },
    /// `--discovery-endpoints` and related flags
    Keys(Box<KeyDiscovery>),
}

/// How to reach the keys of a v3 discovery service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyDiscovery {
    /// `--discovery-token`
    pub token: Redacted,
    /// `--discovery-endpoints`
    pub endpoints: Vec<String>,
    /// `--discovery-dial-timeout`
    pub dial_timeout: Duration,
    /// `--discovery-request-timeout`
    pub request_timeout: Duration,
    /// `--discovery-insecure-transport`: without TLS, unless a file is given
    pub insecure: bool,
    /// `--discovery-insecure-skip-tls-verify`
    pub skip_tls_verify: bool,
    /// `--discovery-cert`
    pub cert: Option<PathBuf>,
    /// `--discovery-key`
    pub key: Option<PathBuf>,
    /// `--discovery-cacert`
    pub ca: Option<PathBuf>,
    /// `--discovery-user`; empty: none
    pub user: Redacted,
    /// `--discovery-password`
    pub password: Redacted,
}

/// A text that must not appear in any output.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Redacted(pub String);

impl fmt::Debug for Redacted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// The DNS names of the SRV records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Srv {
    /// `--discovery-srv`
    pub domain: String,
    /// `--discovery-srv-name`; empty: none
    pub service_name: String,
}

/// The validated settings of a member. They may be logged, because they hide their secrets.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// `--name`
    pub name: String,
    /// `--data-dir`, or `<name>.etcd`
    pub data_dir: PathBuf,
    /// `--wal-dir`; none: inside `data_dir`
    pub wal_dir: Option<PathBuf>,

    /// `--listen-peer-urls`
    pub listen_peer_urls: Vec<Url>,
    /// `--listen-client-urls`
    pub listen_client_urls: Vec<Url>,
    /// `--listen-client-http-urls`; if there are any, the client URLs serve only gRPC
    pub listen_client_http_urls: Vec<Url>,
    /// `--listen-metrics-urls`
    pub listen_metrics_urls: Vec<Url>,
    /// `--initial-advertise-peer-urls`
    pub initial_advertise_peer_urls: Vec<Url>,
    /// `--advertise-client-urls`
    pub advertise_client_urls: Vec<Url>,

    /// `--initial-cluster`, unparsed, because it may be invalid on a member with data. The bootstrap reads it.
    pub initial_cluster: String,
    /// `--discovery-srv`, `--discovery` and related flags
    pub discovery: Discovery,
    /// `--initial-cluster-state`
    pub initial_cluster_state: ClusterState,
    /// `--initial-cluster-token`
    pub initial_cluster_token: String,
    /// `--initial-cluster-size`: how many members found the cluster, if DNS lists them
    pub initial_cluster_size: Option<usize>,
    /// `--force-new-cluster`, or `--force-new-cluster-member` with this member's name
    pub force_new_cluster: bool,
    /// `--convert-without`
    pub convert_without: Vec<String>,
    /// `--suspend-start`, unless `--force-new-cluster-member` names this member
    pub is_suspended: bool,
    /// `--suspend-start` keeps the other members down, and `--force-new-cluster-member` names this one
    pub is_recovering: bool,
    /// For each bootstrap setting that the configuration file has in a wrong place, where it belongs.
    pub misplaced_bootstrap_keys: Vec<String>,
    /// `--expect-cluster-id`: the only cluster that this member may be in
    pub expected_cluster: Option<ClusterId>,
    /// `--restored-cluster-id` and `--superseded-lineages`
    pub superseded: quorate_datadir::Superseded,
    /// `--require-auth`
    pub require_auth: bool,
    /// `--root-password-file`
    pub root_password_file: Option<PathBuf>,

    /// `--cert-file`, `--key-file` and related flags
    pub client_tls: TlsFiles,
    /// `--peer-cert-file`, `--peer-key-file` and related flags
    pub peer_tls: TlsFiles,
    /// Who may connect
    pub policy: Policy,
    /// `--tls-min-version`
    pub tls_min_version: TlsVersion,
    /// `--tls-max-version`; none: the highest supported one
    pub tls_max_version: Option<TlsVersion>,
    /// `--cipher-suites`; empty: the secure ones of TLS 1.2
    pub cipher_suites: Vec<String>,
    /// `--self-signed-cert-validity`
    pub self_signed_cert_validity_years: u64,

    /// `--auth-token`, `--auth-token-ttl`
    pub auth_token: AuthToken,
    /// `--bcrypt-cost`
    pub bcrypt_cost: u32,

    /// `--cors`
    pub cors: Cors,
    /// `--host-whitelist`: host names; none: any
    pub host_whitelist: Option<Vec<String>>,

    /// `--quota-backend-bytes`; none: no quota
    pub quota_backend: Option<ByteSize>,
    /// `--auto-disarm-nospace`
    pub auto_disarm_nospace: bool,
    /// `--max-request-bytes`
    pub max_request: ByteSize,
    /// `--max-txn-ops`
    pub max_txn_ops: usize,
    /// `--memory-limit`; none: the limit of the control group or the machine
    pub memory_limit: Option<ByteSize>,
    /// `--socket-reuse-address`: `SO_REUSEADDR` on TCP listeners
    pub socket_reuse_address: bool,
    /// `--socket-reuse-port`: `SO_REUSEPORT` on TCP listeners
    pub socket_reuse_port: bool,
    /// `--max-concurrent-streams`
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-min-time`
    pub grpc_keepalive_min_time: Duration,
    /// `--grpc-keepalive-interval`; none: the server does not ping
    pub grpc_keepalive_interval: Option<Duration>,
    /// `--grpc-keepalive-timeout`; none: no limit
    pub grpc_keepalive_timeout: Option<Duration>,

    /// `--enable-v2`
    pub enable_v2: bool,
    /// `--enable-grpc-gateway`
    pub enable_grpc_gateway: bool,
    /// `--enable-grpc-reflection`
    pub enable_grpc_reflection: bool,
    /// `--console`
    pub console: ConsoleMode,
    /// `--audit-log-output` and related flags; none: no audit log
    pub audit: Option<AuditOptions>,
    /// `--user-rate-limits`: names and their requests per second
    pub user_rate_limits: Vec<(String, u32)>,
    /// `--prefix-quotas`: prefixes and their bytes
    pub prefix_quotas: Vec<(String, u64)>,
    /// `--serve-discovery`, or the command `discovery`
    pub serve_discovery: ServeDiscovery,
    /// `--stop-wait`; zero: a member stops at once
    pub stop_wait: Duration,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--max-learners`
    pub max_learners: u64,

    /// `--snapshot-count`: applied entries between two trims of the raft log
    pub snapshot_count: u64,
    /// `--snapshot-catchup-entries`
    pub snapshot_catchup_entries: u64,
    /// `--heartbeat-interval`
    pub heartbeat_interval: Duration,
    /// `--election-timeout`
    pub election_timeout: Duration,
    /// `--leader-priority`: that of this member, 0 to 1000
    pub leader_priority: u32,

    /// `--feature-gates`
    pub gates: Gates,

    /// `--auto-compaction-mode`, `--auto-compaction-retention`
    pub auto_compaction: AutoCompaction,
    /// Whether the operator has set a retention, even 0. The member then compacts nothing to make room.
    pub has_retention: bool,
    /// `--corrupt-check-time`; none: never
    pub corrupt_check_time: Option<Duration>,
    /// `--compact-hash-check-time`; none: invalid
    pub compact_hash_check_time: Option<Duration>,
    /// `--backend-batch-interval`; none: the store's default
    pub backend_batch_interval: Option<Duration>,
    /// `--bootstrap-defrag-threshold-megabytes`; none: no defragmentation at start
    pub bootstrap_defrag_threshold: Option<ByteSize>,

    /// `--watch-progress-notify-interval`
    pub watch_progress_notify_interval: Duration,
    /// `--warning-apply-duration`
    pub warning_apply_duration: Duration,
    /// `--warning-unary-request-duration`
    pub warning_unary_request_duration: Duration,

    /// `--metrics`
    pub metrics: MetricsLevel,
    /// `--enable-distributed-tracing`, and its settings
    pub tracing: Option<Tracing>,
    /// `--log-level`, `--log-format`, `--log-outputs`, `--enable-log-rotation`, `--log-rotation-config-json`
    pub log: logging::Options,
}

impl Config {
    /// The flags from which the founders follow.
    pub fn founding(&self) -> initial_cluster::Flags<'_> {
        initial_cluster::Flags {
            name: &self.name,
            initial_cluster: &self.initial_cluster,
            initial_cluster_token: &self.initial_cluster_token,
            initial_advertise_peer_urls: &self.initial_advertise_peer_urls,
        }
    }

    /// This member alone, in the form of `--initial-cluster`.
    pub fn own_entry(&self) -> String {
        let mut urls: Vec<_> = self.initial_advertise_peer_urls.iter().collect();
        urls.sort();
        let entries = urls.iter().map(|url| format!("{}={url}", self.name));
        entries.collect::<Vec<_>>().join(",")
    }

    /// All URLs on which clients are served, over gRPC or HTTP.
    pub fn client_urls(&self) -> impl Iterator<Item = &Url> {
        self.listen_client_urls.iter().chain(&self.listen_client_http_urls)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditOptions {
    /// `--audit-log-output`
    pub output: Output,
    /// `--audit-log-rotation-config-json`
    pub rotation: Rotation,
    /// `--audit-log-reads`
    pub has_reads: bool,
}

/// `--console`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleMode {
    On,
    ReadOnly,
    Off,
}

/// Whether the client ports serve the discovery service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ServeDiscovery {
    #[default]
    No,
    /// Beside all other APIs.
    Yes,
    /// Without any other API.
    Only,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    New,
    Existing,
    /// The member finds out whether it founds the cluster or joins it.
    Auto,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsLevel {
    Basic,
    /// Adds the duration of every gRPC method.
    Extensive,
}

/// A number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// The TLS files and the rules for certificates, for client connections or for peer connections. It holds file names,
/// never their content. Fields that only peers use are empty for clients. The rules take effect through [`Policy`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// Used for outgoing connections instead of `cert_file`. Peers only.
    pub client_cert_file: Option<PathBuf>,
    pub client_key_file: Option<PathBuf>,
    pub trusted_ca_file: Option<PathBuf>,
    pub client_cert_auth: bool,
    pub crl_file: Option<PathBuf>,
    /// Empty: any common name. Peers only.
    pub allowed_cns: Vec<String>,
    /// Empty: any host name.
    pub allowed_hostnames: Vec<String>,
    /// SPIFFE IDs. Empty: URI names don't count. Peers only.
    pub allowed_uris: Vec<String>,
    /// The domain whose SPIFFE IDs name users. `None`: URI names don't count. Clients only.
    pub trust_domain: Option<String>,
    /// Whether a peer may connect from an address that its certificate does not name. Peers only.
    pub skip_client_san_verification: bool,
    /// Whether to generate a certificate if none is given.
    pub auto_tls: bool,
}

impl TlsFiles {
    /// Whether neither a certificate nor a key is given.
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_none() && self.key_file.is_none()
    }

    /// Whether the certificate is generated by this member.
    pub fn is_self_signed(&self) -> bool {
        self.auto_tls && self.is_empty()
    }
}

/// The result of [`load`].
#[derive(Debug, Clone, PartialEq)]
pub struct Loaded {
    pub config: Config,
    /// Messages about the settings, to be logged in this order once logging is on.
    pub notices: Vec<Record>,
}

/// Reads all settings. `args` begins with the name of the program.
///
/// `Err` terminates the process. It is a mistake, or the output of `--help` or `--version`.
pub fn load(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Loaded, Exit> {
    match load_despite_gaps(args, env)? {
        (loaded, None) => Ok(loaded),
        (Loaded { config, notices }, Some(gaps)) => Err(gaps.refusal().logged_with(&config.log).after(notices)),
    }
}

/// Like [`load`], for a rehearsal, which reports the gaps and goes on.
pub fn load_despite_gaps(
    args: impl Iterator<Item = OsString>,
    env: impl Iterator<Item = (OsString, OsString)>,
) -> Result<(Loaded, Option<Gaps>), Exit> {
    let words = args::texts(args)?;
    let env = args::etcd_variables(env);
    let mut settings = Settings::new();

    let given = words.get(1..).unwrap_or_default();
    let only_discovery = given.first().is_some_and(|word| word == "discovery");
    let positional = args::read_args(&mut settings, &given[usize::from(only_discovery)..])?;
    if let Some(word) = positional {
        let refused = Exit::refused(format_args!("{word:?} is not a valid flag"));
        return Err(refused.after(vec![running(&words)]));
    }
    if settings.bool("version") {
        return Err(Exit::success(usage::versions(), String::new()));
    }

    let mut notices = Vec::new();
    let mut gaps = Vec::new();
    let path = config_file(&settings, &env);
    let mode = if path.is_some() { Mode::File } else { Mode::Flags };
    let read = match path {
        Some(path) => {
            // The file replaces all flags and variables, so their mistakes don't count.
            let mut replaced = std::mem::replace(&mut settings, Settings::new());
            let _ = args::read_env(&mut replaced, &env, &mut Vec::new());
            let read = file::read_file(&mut settings, &path, &mut notices);
            let text = "loaded server configuration, other configuration command line flags and environment \
                        variables will be ignored if provided";
            notices.push(Record::new(Level::Info, text).field("path", path.display().to_string()));
            gaps = ignored::beside_file(&replaced, &settings);
            read
        }
        None => args::read_env(&mut settings, &env, &mut notices).map(|()| file::Unread {
            protections: ignored::in_variables(&env, &settings),
            ..file::Unread::default()
        }),
    };
    let loaded = read.and_then(|unread| {
        if !unread.unknown.is_empty() {
            let text = "the configuration file has unknown keys; they are ignored";
            notices.push(Record::new(Level::Warn, text).field("keys", unread.unknown));
        }
        experimental_flags::apply(&mut settings, &mut notices);
        let mut config = from_settings::config(&settings, mode, &mut notices)?;
        config.misplaced_bootstrap_keys = unread.misplaced;
        gaps.extend(unread.protections);
        gaps.extend(contradictions::find(&settings, &config));
        let gaps = Gaps::of(gaps, &config.policy, mode, &mut notices);
        Ok((config, gaps))
    });
    notices.push(running(&words));
    match loaded {
        Ok((mut config, gaps)) => {
            if only_discovery {
                config.serve_discovery = ServeDiscovery::Only;
                config.enable_v2 = false;
                config.enable_grpc_gateway = false;
            }
            Ok((Loaded { config, notices }, gaps))
        }
        Err(exit) => Err(exit.after(notices)),
    }
}

fn config_file(settings: &Settings, env: &[(String, OsString)]) -> Option<PathBuf> {
    let flag = PathBuf::from(settings.text("config-file"));
    let variable = env
        .iter()
        .find(|(name, _)| name == "ETCD_CONFIG_FILE")
        .map(|(_, value)| PathBuf::from(value));
    // This is the only setting that may be given both as a flag and as a variable.
    let mut given = std::iter::once(flag).chain(variable);
    given.find(|path| !path.as_os_str().is_empty())
}

fn running(words: &[String]) -> Record {
    Record::new(Level::Info, "Running: ").field("args", args::loggable(words))
}

#[cfg(test)]
mod tests;
