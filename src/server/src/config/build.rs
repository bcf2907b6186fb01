//! Builds the [`Config`] from the settings: computes defaults, converts units, and replaces zeros that mean a default.

use std::path::PathBuf;
use std::time::Duration;

use quorate_runtime::telemetry::{self, Format, Level, Output, Record, Rotation};
use quorate_runtime::tls::TlsVersion;
use quorate_types::go::GoDuration;

use super::settings::{Origin, Settings};
use super::table::{TABLE, find};
use super::{
    AuthToken, AutoCompaction, ByteSize, ClusterState, Config, Discovery, Exit, Hidden, KeyDiscovery, MetricsLevel,
    REQUEST_BYTES_MAX, ServeDiscovery, Srv, TlsFiles, compaction, validate,
};
use quorate_types::{ClusterId, Url};

const DEFAULT_NAME: &str = "default";
const BCRYPT_COSTS: std::ops::RangeInclusive<u32> = 4..=31;
const BCRYPT_COST: u32 = 10;
const DEFAULT_QUOTA: u64 = 2 << 30;
/// etcd warns above these sizes, because it was not tested with them.
const QUOTA_ADVISED: u64 = 8 << 30;
const REQUEST_ADVISED: u64 = 10 << 20;
const DEFAULT_SNAPSHOT_COUNT: u64 = 10_000;
const DEFAULT_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
/// Shortest interval between backend commits. Each commit waits for the disk several times, and clients wait for none
/// of them, so more frequent commits have no benefit.
const BATCH_INTERVAL_MIN: Duration = Duration::from_millis(100);
const DEFAULT_SLOW_REQUEST: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Command line and environment.
    Flags,
    File,
}

pub(super) fn config(settings: &Settings, mode: Mode, notices: &mut Vec<Record>) -> Result<Config, Exit> {
    if settings.text("discovery-fallback") == "proxy" {
        let text = "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"";
        return Err(Exit::refused(text));
    }
    notices.append(&mut settings.without_effect());

    // These errors are reported after all others, as in etcd.
    let versions = tls_versions(settings);
    let (tls_min_version, tls_max_version) = versions.clone().unwrap_or_default();
    let auto_compaction = AutoCompaction::parse(
        &settings.text("auto-compaction-mode"),
        &settings.text("auto-compaction-retention"),
    );
    let auth_token = AuthToken::parse(&settings.text("auth-token"), settings.uint("auth-token-ttl"), notices);
    let config = Config {
        name: settings.text("name"),
        data_dir: data_dir(settings, notices),
        wal_dir: path(settings, "wal-dir"),
        listen_peer_urls: settings.urls("listen-peer-urls"),
        listen_client_urls: settings.urls("listen-client-urls"),
        listen_client_http_urls: settings.urls("listen-client-http-urls"),
        listen_metrics_urls: settings.urls("listen-metrics-urls"),
        initial_advertise_peer_urls: settings.urls("initial-advertise-peer-urls"),
        advertise_client_urls: advertise_client_urls(settings, mode),
        initial_cluster: initial_cluster(settings),
        discovery: discovery(settings),
        initial_cluster_state: cluster_state(settings)?,
        initial_cluster_token: settings.text("initial-cluster-token"),
        initial_cluster_size: usize::try_from(settings.uint("initial-cluster-size"))
            .ok()
            .filter(|size| *size > 0),
        force_new_cluster: settings.bool("force-new-cluster"),
        expected_cluster: expected_cluster(settings)?,
        client_tls: client_tls(settings),
        peer_tls: peer_tls(settings),
        require_tls: settings.bool("require-tls"),
        metrics_client_cert_auth: settings.bool("metrics-client-cert-auth"),
        tls_min_version,
        tls_max_version,
        cipher_suites: given_list(settings, "cipher-suites"),
        self_signed_cert_validity_years: match (settings.uint("self-signed-cert-validity"), mode) {
            // As a flag, 0 is an error when a certificate must be generated.
            (0, Mode::File) => 1,
            (years, _) => years,
        },
        auth_token: auth_token.clone().unwrap_or(AuthToken::None),
        bcrypt_cost: bcrypt_cost(settings.uint("bcrypt-cost"), notices),
        cors: only(&settings.text("cors")),
        host_whitelist: only(&settings.text("host-whitelist")),
        quota_backend: quota(settings.int("quota-backend-bytes"), notices),
        auto_disarm_nospace: settings.bool("auto-disarm-nospace"),
        max_request: max_request(settings.uint("max-request-bytes"), notices)?,
        max_txn_ops: usize::try_from(settings.uint("max-txn-ops")).unwrap_or(usize::MAX),
        memory_limit: Some(settings.uint("memory-limit"))
            .filter(|bytes| *bytes > 0)
            .map(ByteSize),
        socket_reuse_address: settings.bool("socket-reuse-address"),
        socket_reuse_port: settings.bool("socket-reuse-port"),
        // The flag's type has 32 bits, so the conversion can't fail.
        max_concurrent_streams: u32::try_from(settings.uint("max-concurrent-streams")).unwrap_or(u32::MAX),
        grpc_keepalive_min_time: duration(settings, "grpc-keepalive-min-time").unwrap_or_default(),
        grpc_keepalive_interval: duration(settings, "grpc-keepalive-interval"),
        grpc_keepalive_timeout: duration(settings, "grpc-keepalive-timeout"),
        enable_v2: settings.bool("enable-v2"),
        enable_grpc_gateway: settings.bool("enable-grpc-gateway"),
        enable_grpc_reflection: settings.bool("enable-grpc-reflection"),
        serve_discovery: match settings.bool("serve-discovery") {
            true => ServeDiscovery::Yes,
            false => ServeDiscovery::No,
        },
        stop_wait: duration(settings, "stop-wait").unwrap_or_default(),
        strict_reconfig_check: settings.bool("strict-reconfig-check"),
        // A negative number allows no learners, like zero.
        max_learners: u64::try_from(settings.int("max-learners")).unwrap_or(0),
        snapshot_count: match settings.uint("snapshot-count") {
            0 => DEFAULT_SNAPSHOT_COUNT,
            count => count,
        },
        snapshot_catchup_entries: settings.uint("snapshot-catchup-entries"),
        heartbeat_interval: Duration::from_millis(settings.uint("heartbeat-interval")),
        election_timeout: Duration::from_millis(settings.uint("election-timeout")),
        gates: settings.gates("feature-gates"),
        auto_compaction: auto_compaction.clone().unwrap_or_default(),
        corrupt_check_time: duration(settings, "corrupt-check-time"),
        compact_hash_check_time: duration(settings, "compact-hash-check-time"),
        backend_batch_interval: batch_interval(settings, notices),
        bootstrap_defrag_threshold: Some(settings.uint("bootstrap-defrag-threshold-megabytes"))
            .filter(|megabytes| *megabytes > 0)
            .map(|megabytes| ByteSize(megabytes.saturating_mul(1 << 20))),
        watch_progress_notify_interval: duration(settings, "watch-progress-notify-interval")
            .unwrap_or(DEFAULT_PROGRESS_INTERVAL),
        warning_apply_duration: duration(settings, "warning-apply-duration").unwrap_or_default(),
        warning_unary_request_duration: duration(settings, "warning-unary-request-duration")
            .unwrap_or(DEFAULT_SLOW_REQUEST),
        metrics: if settings.text("metrics") == "extensive" {
            MetricsLevel::Extensive
        } else {
            MetricsLevel::Basic
        },
        log: log_options(settings)?,
    };
    let logged = |exit: Exit| exit.logged_with(&config.log);
    check_discovery(settings, &config).map_err(logged)?;
    check_auto(&config).map_err(logged)?;
    validate::check(&config, mode).map_err(logged)?;
    if let Err(compaction::Error::Mode(reason)) = &auto_compaction {
        return Err(logged(Exit::refused(reason)));
    }
    check_tracing(settings).map_err(logged)?;
    if let Err(reason) = config.gates.check() {
        return Err(logged(Exit::refused(reason)));
    }
    if config.compact_hash_check_time.is_none() {
        let nanos = settings.duration("compact-hash-check-time");
        return Err(logged(Exit::refused(format_args!(
            "--compact-hash-check-time must be >0 (set to {}{})",
            if nanos < 0 { "-" } else { "" },
            GoDuration(Duration::from_nanos(nanos.unsigned_abs()))
        ))));
    }
    if let Err(reason) = versions {
        return Err(logged(Exit::refused(reason)));
    }
    validate::check_listeners(&config, notices).map_err(logged)?;
    if let Err(compaction::Error::Retention(reason)) = &auto_compaction {
        return Err(logged(Exit::discovery_failed(reason)));
    }
    if let Err(reason) = auth_token {
        let record = Record::new(Level::Fatal, "discovery failed")
            .field("error", "auth: invalid auth options")
            .field("reason", format!("--auth-token: {reason}"));
        return Err(logged(Exit::fatal(record)));
    }
    if config.name == DEFAULT_NAME {
        let text = "it isn't recommended to use default name, please set a value for --name. Note that etcd might run \
                    into issue when multiple members have the same default name";
        notices.push(Record::new(Level::Warn, text).field("name", DEFAULT_NAME));
    }
    Ok(config)
}

/// The texts are etcd's, with its spelling.
fn check_tracing(settings: &Settings) -> Result<(), Exit> {
    let rule = match settings.int("distributed-tracing-sampling-rate") {
        _ if !settings.bool("enable-distributed-tracing") => return Ok(()),
        0..=1_000_000 => return Ok(()),
        ..0 => "positive",
        _ => "less than 1000000",
    };
    Err(Exit::refused(format_args!(
        "distributed tracing configurition is not valid: (tracing sampling rate must be {rule})"
    )))
}

fn client_tls(settings: &Settings) -> TlsFiles {
    TlsFiles {
        cert_file: path(settings, "cert-file"),
        key_file: path(settings, "key-file"),
        trusted_ca_file: path(settings, "trusted-ca-file"),
        client_cert_auth: settings.bool("client-cert-auth"),
        crl_file: path(settings, "client-crl-file"),
        allowed_hostnames: given_list(settings, "client-cert-allowed-hostname"),
        auto_tls: settings.bool("auto-tls"),
        ..TlsFiles::default()
    }
}

fn peer_tls(settings: &Settings) -> TlsFiles {
    TlsFiles {
        cert_file: path(settings, "peer-cert-file"),
        key_file: path(settings, "peer-key-file"),
        client_cert_file: path(settings, "peer-client-cert-file"),
        client_key_file: path(settings, "peer-client-key-file"),
        trusted_ca_file: path(settings, "peer-trusted-ca-file"),
        client_cert_auth: settings.bool("peer-client-cert-auth"),
        crl_file: path(settings, "peer-crl-file"),
        allowed_cns: given_list(settings, "peer-cert-allowed-cn"),
        allowed_hostnames: given_list(settings, "peer-cert-allowed-hostname"),
        skip_client_san_verification: settings.bool("peer-skip-client-san-verification"),
        auto_tls: settings.bool("peer-auto-tls"),
    }
}

/// An empty version means the default.
fn tls_versions(settings: &Settings) -> Result<(TlsVersion, Option<TlsVersion>), String> {
    let parse = |name| match settings.text(name).as_str() {
        "" => Ok(None),
        text => text.parse::<TlsVersion>().map(Some).map_err(|error| error.to_string()),
    };
    let (min, max) = (parse("tls-min-version")?.unwrap_or_default(), parse("tls-max-version")?);
    if max.is_some_and(|max| min > max) {
        let (min, max) = (settings.text("tls-min-version"), settings.text("tls-max-version"));
        return Err(format!("min version ({min}) is greater than max version ({max})"));
    }
    if min == TlsVersion::Tls13 && !given_list(settings, "cipher-suites").is_empty() {
        return Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_owned());
    }
    Ok((min, max))
}

/// The list, or nothing if the setting is not given. A setting that is given as an empty text has one empty item, which
/// some settings refuse.
fn given_list(settings: &Settings, name: &str) -> Vec<String> {
    match settings.is_given(name) {
        true => settings.list(name),
        false => Vec::new(),
    }
}

/// An empty path means that none is given.
fn path(settings: &Settings, name: &str) -> Option<PathBuf> {
    Some(settings.text(name))
        .filter(|text| !text.is_empty())
        .map(PathBuf::from)
}

/// `None` for zero and for negative durations, which mean the same as zero.
fn duration(settings: &Settings, name: &str) -> Option<Duration> {
    let nanos = u64::try_from(settings.duration(name)).ok().filter(|nanos| *nanos > 0)?;
    Some(Duration::from_nanos(nanos))
}

fn batch_interval(settings: &Settings, notices: &mut Vec<Record>) -> Option<Duration> {
    let asked = duration(settings, "backend-batch-interval")?;
    if asked < BATCH_INTERVAL_MIN {
        let text = format!(
            "backend-batch-interval increased to minimum value: {}",
            GoDuration(BATCH_INTERVAL_MIN)
        );
        notices.push(Record::new(Level::Info, text));
    }
    Some(asked.max(BATCH_INTERVAL_MIN))
}

fn data_dir(settings: &Settings, notices: &mut Vec<Record>) -> PathBuf {
    path(settings, "data-dir").unwrap_or_else(|| {
        let default = format!("{}.etcd", settings.text("name"));
        let record = Record::new(Level::Warn, "'data-dir' was empty; using default");
        notices.push(record.field("data-dir", default.as_str()));
        PathBuf::from(default)
    })
}

/// If `--listen-client-urls` is given as a flag or variable, the advertised URLs must be given, too. A file may omit
/// them.
fn advertise_client_urls(settings: &Settings, mode: Mode) -> Vec<Url> {
    let must_be_given = mode == Mode::Flags && settings.is_given("listen-client-urls");
    if must_be_given && !settings.is_given("advertise-client-urls") {
        return Vec::new();
    }
    settings.urls("advertise-client-urls")
}

/// With a name of its own and no `--initial-cluster`, a member founds a cluster alone.
fn initial_cluster(settings: &Settings) -> String {
    let given = settings.text("initial-cluster");
    let is_default = find("initial-cluster").is_some_and(|index| given == TABLE[index].default);
    let is_named = |flag: &&str| !settings.text(flag).is_empty();
    let from_elsewhere = ["discovery", "discovery-srv", "discovery-srv-name"]
        .iter()
        .any(is_named)
        || !given_list(settings, "discovery-endpoints").is_empty();
    if is_default && from_elsewhere {
        return String::new();
    }
    let name = settings.text("name");
    if !is_default || name == DEFAULT_NAME {
        return given;
    }
    let name = if name.is_empty() { DEFAULT_NAME } else { &name };
    let urls = settings.urls("initial-advertise-peer-urls");
    urls.iter()
        .map(|url| format!("{name}={url}"))
        .collect::<Vec<_>>()
        .join(",")
}

/// Only one source may name the founding members. The text is that of etcd's releases that have these flags.
fn check_discovery(settings: &Settings, config: &Config) -> Result<(), Exit> {
    let given = |flag: &str| !settings.text(flag).is_empty();
    let endpoints = given_list(settings, "discovery-endpoints");
    let sources = [
        !config.initial_cluster.is_empty(),
        given("discovery"),
        given("discovery-srv"),
        !endpoints.is_empty(),
    ];
    if sources.into_iter().filter(|given| *given).count() > 1 {
        let other = if given("discovery") {
            "discovery"
        } else {
            "discovery-endpoints"
        };
        return Err(Exit::refused(format_args!(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"{other}\" or \
             \"discovery-srv\""
        )));
    }
    if given("discovery-token") == endpoints.is_empty() {
        return Err(Exit::refused(
            "both --discovery-token and --discovery-endpoints must be set",
        ));
    }
    match endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        true => Err(Exit::refused("--discovery-endpoints must not contain empty endpoints")),
        false => Ok(()),
    }
}

/// If several are given, [`check_discovery`] refuses them.
fn discovery(settings: &Settings) -> Discovery {
    let (domain, url) = (settings.text("discovery-srv"), settings.text("discovery"));
    if !url.is_empty() {
        let proxy = settings.text("discovery-proxy");
        return Discovery::Url { url, proxy };
    }
    let endpoints = given_list(settings, "discovery-endpoints");
    if !endpoints.is_empty() {
        return Discovery::Keys(Box::new(key_discovery(settings, endpoints)));
    }
    match domain.is_empty() {
        true => Discovery::None,
        false => Discovery::Srv(Srv {
            domain,
            service_name: settings.text("discovery-srv-name"),
        }),
    }
}

fn key_discovery(settings: &Settings, endpoints: Vec<String>) -> KeyDiscovery {
    let (user, password) = (settings.text("discovery-user"), settings.text("discovery-password"));
    // As for etcdctl, the password may follow the name.
    let (user, password) = match user.split_once(':') {
        Some((name, rest)) if password.is_empty() => (name.to_owned(), rest.to_owned()),
        _ => (user, password),
    };
    KeyDiscovery {
        token: Hidden(settings.text("discovery-token")),
        endpoints,
        dial_timeout: duration(settings, "discovery-dial-timeout").unwrap_or_default(),
        request_timeout: duration(settings, "discovery-request-timeout").unwrap_or_default(),
        insecure: settings.bool("discovery-insecure-transport"),
        trusts_anyone: settings.bool("discovery-insecure-skip-tls-verify"),
        cert: path(settings, "discovery-cert"),
        key: path(settings, "discovery-key"),
        ca: path(settings, "discovery-cacert"),
        user: Hidden(user),
        password: Hidden(password),
    }
}

fn cluster_state(settings: &Settings) -> Result<ClusterState, Exit> {
    // Flags and variables accept only valid states, so only a file can have another one.
    match settings.text("initial-cluster-state").as_str() {
        "new" | "" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        "auto" => Ok(ClusterState::Auto),
        other => Err(Exit::refused(format_args!("unexpected clusterState {other:?}"))),
    }
}

fn expected_cluster(settings: &Settings) -> Result<Option<ClusterId>, Exit> {
    let text = settings.text("expect-cluster-id");
    if text.is_empty() {
        return Ok(None);
    }
    let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match u64::from_str_radix(&text, 16) {
        Ok(id) if is_hex && id > 0 => Ok(Some(ClusterId(id))),
        _ => Err(Exit::refused(format_args!(
            "--expect-cluster-id={text:?} is no cluster id: give the hexadecimal number that members log as cluster-id"
        ))),
    }
}

/// With `--initial-cluster-state=auto`, founders must be a fixed list, and members must reach each other before they have
/// data.
fn check_auto(config: &Config) -> Result<(), Exit> {
    let is_auto = config.initial_cluster_state == ClusterState::Auto;
    let in_dns = matches!(config.discovery, Discovery::Srv(_));
    if config.initial_cluster_size.is_some() && !(is_auto && in_dns) {
        return Err(Exit::refused(
            "--initial-cluster-size has a meaning only with --initial-cluster-state=auto and --discovery-srv: any other \
             source names the founding members itself",
        ));
    }
    if is_auto && in_dns && config.initial_cluster_size.is_none() && config.expected_cluster.is_none() {
        return Err(Exit::refused(
            "--initial-cluster-state=auto with --discovery-srv needs --initial-cluster-size, because DNS does not say how \
             many members found the cluster",
        ));
    }
    // The socket of a unix URL is bound only after the member knows its cluster.
    match config.listen_peer_urls.iter().find(|url| url.scheme.is_unix()) {
        Some(url) if is_auto => Err(Exit::refused(format_args!(
            "--initial-cluster-state=auto needs peer URLs with http or https, and --listen-peer-urls has {url}"
        ))),
        _ => Ok(()),
    }
}

fn quota(given: i64, notices: &mut Vec<Record>) -> Option<ByteSize> {
    let bytes = match u64::try_from(given) {
        Ok(0) => DEFAULT_QUOTA,
        Ok(bytes) => bytes,
        Err(_) => return None,
    };
    if bytes > QUOTA_ADVISED {
        let record = Record::new(Level::Warn, "quota exceeds the maximum value")
            .field("quota-size-bytes", bytes)
            .field("quota-maximum-size-bytes", QUOTA_ADVISED);
        notices.push(record);
    }
    Some(ByteSize(bytes))
}

/// Refuses a limit above the largest message that members can send each other. Such a request would block all writes
/// behind it.
fn max_request(bytes: u64, notices: &mut Vec<Record>) -> Result<ByteSize, Exit> {
    if bytes > REQUEST_BYTES_MAX as u64 {
        return Err(Exit::refused(format_args!(
            "--max-request-bytes={bytes} exceeds what members can send each other; the maximum is {REQUEST_BYTES_MAX}"
        )));
    }
    if bytes > REQUEST_ADVISED {
        let record = Record::new(Level::Warn, "exceeded recommended request limit")
            .field("max-request-bytes", bytes)
            .field("recommended-request-bytes", REQUEST_ADVISED);
        notices.push(record);
    }
    Ok(ByteSize(bytes))
}

/// As in etcd, a cost out of range is replaced.
fn bcrypt_cost(given: u64, notices: &mut Vec<Record>) -> u32 {
    match u32::try_from(given) {
        Ok(cost) if BCRYPT_COSTS.contains(&cost) => cost,
        _ => {
            let text = "use default bcrypt cost instead of the invalid given cost";
            let record = Record::new(Level::Warn, text)
                .field("min-cost", *BCRYPT_COSTS.start())
                .field("max-cost", *BCRYPT_COSTS.end())
                .field("default-cost", BCRYPT_COST)
                .field("given-cost", given);
            notices.push(record);
            BCRYPT_COST
        }
    }
}

fn log_options(settings: &Settings) -> Result<telemetry::Options, Exit> {
    match settings.text("logger").as_str() {
        "zap" => {}
        "capnslog" => return Err(Exit::refused("--logger=capnslog is removed in v3.5")),
        other => {
            return Err(Exit::refused(format_args!("unknown logger option {other:?}")));
        }
    }
    let outputs = settings.list("log-outputs");
    if outputs.len() > 1 && outputs.iter().any(|output| output == "default") {
        return Err(Exit::refused("multi logoutput for \"default\" is not supported yet"));
    }
    let rotation = match settings.bool("enable-log-rotation") {
        true => Some(rotation(&outputs, &settings.text("log-rotation-config-json")).map_err(Exit::refused)?),
        false => None,
    };
    if outputs.len() > 1 && outputs.iter().any(|output| output == "systemd/journal") {
        return Err(Exit::refused(format_args!(
            "running with systemd/journal but other '--log-outputs' values ({}) are configured with 'default'; \
             override 'default' value with something else",
            validate::quoted(&outputs)
        )));
    }
    let output = |output: String| match output.as_str() {
        "default" | "stderr" => Output::Stderr,
        "stdout" => Output::Stdout,
        "systemd/journal" => Output::Journal,
        _ => Output::File(PathBuf::from(output)),
    };
    let outputs: Vec<_> = outputs.into_iter().map(output).collect();
    let level = settings.text("log-level");
    let Some(level) = Level::parse(&level) else {
        return Err(bad_log_level(settings, &level));
    };
    let format = match settings.text("log-format").as_str() {
        "json" => Format::Json,
        "console" => Format::Console,
        other => {
            let text = format!("unknown log format: {other}, supported values json, console");
            return Err(Exit::refused(text));
        }
    };
    Ok(telemetry::Options {
        level,
        format,
        // A file may contain an empty list, but a node must log somewhere.
        outputs: if outputs.is_empty() {
            vec![Output::Stderr]
        } else {
            outputs
        },
        rotation,
    })
}

/// Only a single log file can be rotated.
fn rotation(outputs: &[String], json: &str) -> Result<Rotation, String> {
    let is_file = |output: &&String| !matches!(output.as_str(), "default" | "stderr" | "stdout" | "systemd/journal");
    match outputs.iter().filter(is_file).count() {
        1 => Rotation::parse(json),
        _ => Err("--log-outputs requires a single file path when --log-rotate-config-json is defined".to_owned()),
    }
}

/// The exit code is 2 for flags, variables and files, as in etcd.
fn bad_log_level(settings: &Settings, level: &str) -> Exit {
    let owner = match find("log-level").and_then(|index| settings.origin(index)) {
        Some(Origin::Environment) => "ETCD_LOG_LEVEL",
        Some(Origin::File) => "log-level in the configuration file",
        Some(Origin::CommandLine) | None => "flag -log-level",
    };
    Exit::usage(&format!(
        "invalid value {level:?} for {owner}: unrecognized level: {level:?}, use debug, info, warn, error, dpanic, panic or fatal"
    ))
}

/// Splits a comma-separated list of allowed items. `None` means that everything is allowed: the text is empty or has a
/// `*`.
fn only(text: &str) -> Option<Vec<String>> {
    let listed: Vec<String> = text
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect();
    (!listed.is_empty() && !listed.iter().any(|item| item == "*")).then_some(listed)
}
