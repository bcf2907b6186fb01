//! Builds the [`Config`] from the settings: computes defaults, converts units, and replaces zeros that mean a default.

mod cluster;
mod leader_priority;
mod limits;
mod logging;

use std::path::PathBuf;
use std::time::Duration;

use quorate_edge::http::Cors;
use quorate_runtime::logging::{Level, Record};
use quorate_runtime::tls::TlsVersion;
use quorate_types::go::GoDuration;

use self::cluster::{
    check_auto, check_discovery, cluster_state, discovery, expected_cluster, initial_cluster, is_forced_by_name,
    superseded,
};
use self::logging::{audit_options, log_options};
use super::settings::{Mode, Settings};
use super::{
    AuthToken, AutoCompaction, ByteSize, Config, ConsoleMode, Exit, MetricsLevel, Policy, REQUEST_BYTES_MAX,
    ServeDiscovery, TlsFiles, Tracing, auto_compaction_flags, validate,
};
use quorate_types::{Url, list};

const DEFAULT_NAME: &str = "default";
const PERIOD_MIN: Duration = Duration::from_millis(10);
const BCRYPT_COSTS: std::ops::RangeInclusive<u32> = 4..=31;
const BCRYPT_COST: u32 = 10;
const DEFAULT_QUOTA: u64 = 2 << 30;
/// etcd warns above these sizes, because it was not tested with them.
const QUOTA_ADVISED: u64 = 8 << 30;
const REQUEST_ADVISED: u64 = 10 << 20;
/// What a member needs before it stores anything.
const MEMORY_BYTES_MIN: u64 = 20 << 20;
const DEFAULT_SNAPSHOT_COUNT: u64 = 10_000;
const DEFAULT_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
/// Shortest interval between backend commits. Each commit waits for the disk several times, and clients wait for none
/// of them, so more frequent commits have no benefit.
const BATCH_INTERVAL_MIN: Duration = Duration::from_millis(100);
const DEFAULT_SLOW_REQUEST: Duration = Duration::from_millis(300);

pub(super) fn config(settings: &Settings, mode: Mode, notices: &mut Vec<Record>) -> Result<Config, Exit> {
    if settings.text("discovery-fallback") == "proxy" {
        let text = "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"";
        return Err(Exit::refused(text));
    }
    // Later errors and log lines would repeat the key.
    if let Some(flag) = settings.with_inline_key() {
        return Err(Exit::refused(format_args!(
            "--{flag} needs the name of a file, not its content"
        )));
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
    let (client_tls, peer_tls) = (client_tls(settings), peer_tls(settings));
    let mut config = Config {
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
        force_new_cluster: settings.bool("force-new-cluster") || is_forced_by_name(settings),
        convert_without: list::items(&settings.text("convert-without"))
            .map(str::to_owned)
            .collect(),
        misplaced_bootstrap_keys: Vec::new(),
        is_suspended: settings.bool("suspend-start") && !is_forced_by_name(settings),
        is_recovering: settings.bool("suspend-start") && is_forced_by_name(settings),
        expected_cluster: expected_cluster(settings)?,
        superseded: superseded(settings)?,
        require_auth: settings.bool("require-auth"),
        root_password_file: root_password_file(settings, notices)?,
        policy: Policy::derive(settings, &client_tls, &peer_tls),
        client_tls,
        peer_tls,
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
        cors: cors(&settings.text("cors")),
        host_whitelist: only(&settings.text("host-whitelist")),
        quota_backend: quota(settings.int("quota-backend-bytes"), notices),
        auto_disarm_nospace: settings.bool("auto-disarm-nospace"),
        max_request: max_request(settings.uint("max-request-bytes"), notices)?,
        max_txn_ops: usize::try_from(settings.uint("max-txn-ops")).unwrap_or(usize::MAX),
        memory_limit: memory_limit(settings.uint("memory-limit"), notices),
        socket_reuse_address: settings.bool("socket-reuse-address"),
        socket_reuse_port: settings.bool("socket-reuse-port"),
        // The flag's type has 32 bits, so the conversion can't fail.
        max_concurrent_streams: match settings.uint("max-concurrent-streams") {
            0 => u32::MAX,
            streams => u32::try_from(streams).unwrap_or(u32::MAX),
        },
        grpc_keepalive_min_time: duration(settings, "grpc-keepalive-min-time").unwrap_or_default(),
        grpc_keepalive_interval: period(settings, "grpc-keepalive-interval")?,
        grpc_keepalive_timeout: period(settings, "grpc-keepalive-timeout")?,
        enable_v2: settings.bool("enable-v2"),
        enable_grpc_gateway: settings.bool("enable-grpc-gateway"),
        enable_grpc_reflection: settings.bool("enable-grpc-reflection"),
        console: console(settings)?,
        audit: audit_options(settings, notices)?,
        user_rate_limits: limits::user_rate_limits(settings, notices)?,
        prefix_quotas: limits::prefix_quotas(settings, notices)?,
        serve_discovery: if settings.bool("serve-discovery") {
            ServeDiscovery::Yes
        } else {
            ServeDiscovery::No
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
        leader_priority: leader_priority::leader_priority(settings, notices)?,
        gates: settings.gates("feature-gates"),
        auto_compaction: auto_compaction.clone().unwrap_or_default(),
        has_retention: settings.is_given("auto-compaction-retention")
            && !settings.text("auto-compaction-retention").is_empty(),
        corrupt_check_time: period(settings, "corrupt-check-time")?,
        compact_hash_check_time: period(settings, "compact-hash-check-time")?,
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
        // Read below, so that its errors come in etcd's order.
        tracing: None,
        log: log_options(settings, notices)?,
    };
    let logged = |exit: Exit| exit.logged_with(&config.log);
    check_discovery(settings, &config).map_err(logged)?;
    check_auto(&config).map_err(logged)?;
    validate::check(&config, mode).map_err(logged)?;
    if let Err(auto_compaction_flags::Error::Mode(reason)) = &auto_compaction {
        return Err(logged(Exit::refused(reason)));
    }
    config.tracing = Tracing::of(settings).map_err(logged)?;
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
    validate::check_listeners(settings, &config, notices).map_err(logged)?;
    if let Err(auto_compaction_flags::Error::Retention(reason)) = &auto_compaction {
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

fn client_tls(settings: &Settings) -> TlsFiles {
    TlsFiles {
        cert_file: path(settings, "cert-file"),
        key_file: path(settings, "key-file"),
        trusted_ca_file: path(settings, "trusted-ca-file"),
        client_cert_auth: settings.bool("client-cert-auth"),
        crl_file: path(settings, "client-crl-file"),
        allowed_hostnames: given_list(settings, "client-cert-allowed-hostname"),
        trust_domain: Some(settings.text("client-cert-trust-domain")).filter(|domain| !domain.is_empty()),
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
        allowed_uris: given_list(settings, "peer-cert-allowed-uri"),
        trust_domain: None,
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
    let min = parse("tls-min-version")?.unwrap_or_default();
    let max = parse("tls-max-version")?;
    if max.is_some_and(|max| min > max) {
        let min = settings.text("tls-min-version");
        let max = settings.text("tls-max-version");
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
    if settings.is_given(name) {
        settings.list(name)
    } else {
        Vec::new()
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

/// A number in a file counts nanoseconds, which users take for seconds or milliseconds. Such a keepalive would end every
/// connection, and such a check would never pause.
fn period(settings: &Settings, name: &str) -> Result<Option<Duration>, Exit> {
    match duration(settings, name) {
        Some(time) if time < PERIOD_MIN => Err(Exit::refused(format_args!(
            "{} is {}, which is too short: give a duration such as 20s",
            settings.as_written(name),
            GoDuration(time)
        ))),
        time => Ok(time),
    }
}

fn batch_interval(settings: &Settings, notices: &mut Vec<Record>) -> Option<Duration> {
    let requested = duration(settings, "backend-batch-interval")?;
    if requested < BATCH_INTERVAL_MIN {
        let text = format!(
            "backend-batch-interval increased to minimum value: {}",
            GoDuration(BATCH_INTERVAL_MIN)
        );
        notices.push(Record::new(Level::Info, text));
    }
    Some(requested.max(BATCH_INTERVAL_MIN))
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

fn memory_limit(bytes: u64, notices: &mut Vec<Record>) -> Option<ByteSize> {
    if (1..MEMORY_BYTES_MIN).contains(&bytes) {
        let text = "--memory-limit is less than a member needs; it is in bytes unless it has a unit, as in 512Mi";
        notices.push(Record::new(Level::Warn, text).field("memory-limit-bytes", bytes));
    }
    (bytes > 0).then_some(ByteSize(bytes))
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

/// An empty value counts as none, because etcd's sample configuration file has the key without a value.
fn cors(text: &str) -> Cors {
    match only(text) {
        Some(origins) => Cors::Only(origins.into_iter().collect()),
        None if text.is_empty() => Cors::Unset,
        None => Cors::Any,
    }
}

/// Splits a comma-separated list of allowed items. `None` means that everything is allowed: the text is empty or has a
/// `*`.
fn only(text: &str) -> Option<Vec<String>> {
    let listed: Vec<String> = list::items(text).map(str::to_owned).collect();
    (!listed.is_empty() && !listed.iter().any(|item| item == "*")).then_some(listed)
}

fn root_password_file(settings: &Settings, notices: &mut Vec<Record>) -> Result<Option<PathBuf>, Exit> {
    let file = Some(settings.text("root-password-file")).filter(|file| !file.is_empty());
    match (&file, settings.bool("require-auth")) {
        // Bitnami's image and other wrappers of etcd have this variable, and enable authentication themselves.
        (Some(_), false) if settings.as_written("root-password-file").starts_with("ETCD_") => {
            notices.push(Record::new(
                Level::Warn,
                "ETCD_ROOT_PASSWORD_FILE has no effect without --require-auth",
            ));
            Ok(None)
        }
        (Some(_), false) => Err(Exit::refused("--root-password-file needs --require-auth")),
        (None, true) if !settings.bool("client-cert-auth") => Err(Exit::refused(
            "--require-auth needs --root-password-file or --client-cert-auth, because root could not log in otherwise",
        )),
        _ => Ok(file.map(PathBuf::from)),
    }
}

fn console(settings: &Settings) -> Result<ConsoleMode, Exit> {
    match settings.text("console").as_str() {
        "" if settings.bool("enable-grpc-gateway") => Ok(ConsoleMode::On),
        "on" => Ok(ConsoleMode::On),
        "read-only" => Ok(ConsoleMode::ReadOnly),
        "" | "off" => Ok(ConsoleMode::Off),
        other => Err(Exit::refused(format_args!(
            "--console is {other:?}: use on, read-only or off"
        ))),
    }
}
