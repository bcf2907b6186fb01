//! How settings become values of the `Config`.

use quorate_edge::http::Cors;

use super::super::flags::{Support, TABLE};
use super::*;

#[test]
fn defaults_are_etcds() {
    let Loaded { config, notices } = load_with(&[], &[]).unwrap();
    let url = |text: &str| vec![Url::parse(text).unwrap()];
    let expected = Config {
        name: "default".into(),
        data_dir: "default.etcd".into(),
        wal_dir: None,
        listen_peer_urls: url("http://localhost:2380"),
        listen_client_urls: url("http://localhost:2379"),
        listen_client_http_urls: vec![],
        listen_metrics_urls: vec![],
        initial_advertise_peer_urls: url("http://localhost:2380"),
        advertise_client_urls: url("http://localhost:2379"),
        initial_cluster: "default=http://localhost:2380".into(),
        discovery: Discovery::None,
        policy: Policy::default(),
        serve_discovery: ServeDiscovery::No,
        initial_cluster_state: ClusterState::New,
        initial_cluster_token: "etcd-cluster".into(),
        initial_cluster_size: None,
        force_new_cluster: false,
        convert_without: Vec::new(),
        is_suspended: false,
        is_recovering: false,
        misplaced_bootstrap_keys: Vec::new(),
        expected_cluster: None,
        superseded: Default::default(),
        require_auth: false,
        root_password_file: None,
        client_tls: TlsFiles::default(),
        peer_tls: TlsFiles::default(),
        tls_min_version: TlsVersion::Tls12,
        tls_max_version: None,
        cipher_suites: vec![],
        self_signed_cert_validity_years: 1,
        auth_token: AuthToken::Simple {
            ttl: Duration::from_secs(300),
        },
        bcrypt_cost: 10,
        cors: Cors::Unset,
        host_whitelist: None,
        quota_backend: Some(ByteSize(2_147_483_648)),
        auto_disarm_nospace: false,
        max_request: ByteSize(1_572_864),
        max_txn_ops: 128,
        memory_limit: None,
        socket_reuse_address: false,
        socket_reuse_port: false,
        max_concurrent_streams: u32::MAX,
        grpc_keepalive_min_time: Duration::from_secs(5),
        grpc_keepalive_interval: Some(Duration::from_secs(7200)),
        grpc_keepalive_timeout: Some(Duration::from_secs(20)),
        enable_v2: true,
        enable_grpc_gateway: true,
        enable_grpc_reflection: false,
        stop_wait: Duration::ZERO,
        strict_reconfig_check: true,
        max_learners: 1,
        gates: Gates::default(),
        auto_compaction: AutoCompaction::Periodic(Duration::ZERO),
        has_retention: false,
        corrupt_check_time: None,
        compact_hash_check_time: Some(Duration::from_secs(60)),
        backend_batch_interval: None,
        bootstrap_defrag_threshold: None,
        snapshot_count: 10_000,
        snapshot_catchup_entries: 5_000,
        heartbeat_interval: Duration::from_millis(100),
        election_timeout: Duration::from_secs(1),
        leader_priority: 1,
        watch_progress_notify_interval: Duration::from_secs(600),
        warning_apply_duration: Duration::from_millis(100),
        warning_unary_request_duration: Duration::from_millis(300),
        metrics: MetricsLevel::Basic,
        tracing: None,
        log: logging::Options::default(),
        console: ConsoleMode::On,
        audit: None,
        user_rate_limits: vec![],
        prefix_quotas: vec![],
    };
    assert_eq!(config, expected);
    assert_eq!(notices[0].msg, "'data-dir' was empty; using default");
    assert_eq!(notices[0].get("data-dir"), Some(&Json::from("default.etcd")));
    assert!(messages(&notices)[1].starts_with("it isn't recommended to use default name"));
    assert_eq!(messages(&notices)[2], "Running: ");
}

#[test]
fn every_supported_flag_takes_effect() {
    type Check = fn(&Config) -> bool;
    let cases: &[(&str, Check)] = &[
        ("--name=m1", |c| c.name == "m1" && c.data_dir == *"m1.etcd"),
        ("--data-dir=d", |c| c.data_dir == *"d"),
        ("--wal-dir=w", |c| c.wal_dir == Some("w".into())),
        ("--listen-peer-urls=http://127.0.0.1:1", |c| {
            c.listen_peer_urls[0].port == 1
        }),
        (
            "--listen-metrics-urls=http://127.0.0.1:3,http://127.0.0.1:2,http://127.0.0.1:3",
            |c| c.listen_metrics_urls.iter().map(|url| url.port).eq([2, 3]),
        ),
        ("--initial-advertise-peer-urls=http://h:4", |c| {
            c.initial_advertise_peer_urls[0].host == "h"
        }),
        ("--advertise-client-urls=http://h:5", |c| {
            c.advertise_client_urls[0].port == 5
        }),
        ("--listen-client-http-urls=http://127.0.0.1:6", |c| {
            c.listen_client_http_urls[0].port == 6
        }),
        ("--initial-cluster=anything", |c| c.initial_cluster == "anything"),
        ("--initial-cluster-state=existing", |c| {
            c.initial_cluster_state == ClusterState::Existing
        }),
        ("--initial-cluster-state=auto", |c| {
            c.initial_cluster_state == ClusterState::Auto
        }),
        ("--expect-cluster-id=cdf818194e3a8c32", |c| {
            c.expected_cluster == Some(ClusterId(0xcdf8_1819_4e3a_8c32))
        }),
        ("--force-new-cluster", |c| c.force_new_cluster),
        ("--force-new-cluster-member=default", |c| c.force_new_cluster),
        ("--convert-without=a, b,", |c| c.convert_without == ["a", "b"]),
        ("--suspend-start", |c| c.is_suspended),
        ("--stop-wait=100s", |c| c.stop_wait == Duration::from_secs(100)),
        ("--leader-priority=0", |c| c.leader_priority == 0),
        ("--auto-disarm-nospace", |c| c.auto_disarm_nospace),
        ("--corrupt-check-time=4h", |c| {
            c.corrupt_check_time == Some(Duration::from_secs(14_400))
        }),
        ("--compact-hash-check-time=2s", |c| {
            c.compact_hash_check_time == Some(Duration::from_secs(2))
        }),
        ("--unsafe-lenient-security", |c| c.policy.is_lenient),
        ("--serve-discovery", |c| {
            c.serve_discovery == ServeDiscovery::Yes && c.enable_v2
        }),
        ("--discovery-srv=example.com", |c| {
            c.initial_cluster.is_empty() && matches!(&c.discovery, Discovery::Srv(srv) if srv.domain == "example.com")
        }),
        ("--discovery=http://h/token", |c| {
            c.initial_cluster.is_empty()
                && matches!(&c.discovery, Discovery::Url { url, .. } if url == "http://h/token")
        }),
        ("--initial-cluster-token=t", |c| c.initial_cluster_token == "t"),
        ("--cert-file=c", |c| c.client_tls.cert_file == Some("c".into())),
        ("--key-file=k", |c| c.client_tls.key_file == Some("k".into())),
        ("--trusted-ca-file=a", |c| {
            c.client_tls.trusted_ca_file == Some("a".into()) && c.client_tls.is_empty()
        }),
        ("--client-cert-auth", |c| c.client_tls.client_cert_auth),
        ("--client-crl-file=r", |c| c.client_tls.crl_file == Some("r".into())),
        ("--client-cert-allowed-hostname=a,b", |c| {
            c.client_tls.allowed_hostnames == ["a", "b"] && c.client_tls.allowed_cns.is_empty()
        }),
        ("--auto-tls", |c| c.client_tls.is_self_signed() && !c.peer_tls.auto_tls),
        ("--peer-client-cert-file=c", |c| {
            c.peer_tls.client_cert_file == Some("c".into()) && c.peer_tls.is_empty()
        }),
        ("--peer-client-key-file=k", |c| {
            c.peer_tls.client_key_file == Some("k".into())
        }),
        ("--peer-trusted-ca-file=a", |c| {
            c.peer_tls.trusted_ca_file == Some("a".into())
        }),
        ("--peer-client-cert-auth", |c| c.peer_tls.client_cert_auth),
        ("--peer-crl-file=r", |c| c.peer_tls.crl_file == Some("r".into())),
        ("--peer-cert-allowed-cn=a,b", |c| c.peer_tls.allowed_cns == ["a", "b"]),
        ("--peer-cert-allowed-cn=", |c| c.peer_tls.allowed_cns == [""]),
        ("--peer-cert-allowed-hostname=a", |c| {
            c.peer_tls.allowed_hostnames == ["a"]
        }),
        ("--peer-auto-tls", |c| c.peer_tls.is_self_signed()),
        ("--peer-skip-client-san-verification", |c| {
            c.peer_tls.skip_client_san_verification
        }),
        ("--self-signed-cert-validity=3", |c| {
            c.self_signed_cert_validity_years == 3
        }),
        ("--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", |c| {
            c.cipher_suites == ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]
        }),
        ("--tls-min-version=TLS1.3", |c| c.tls_min_version == TlsVersion::Tls13),
        ("--tls-min-version=", |c| c.tls_min_version == TlsVersion::Tls12),
        ("--tls-max-version=TLS1.2", |c| {
            c.tls_max_version == Some(TlsVersion::Tls12)
        }),
        ("--quota-backend-bytes=-1", |c| c.quota_backend.is_none()),
        ("--quota-backend-bytes=16777216", |c| {
            c.quota_backend == Some(ByteSize(16 << 20))
        }),
        (
            "--auth-token-ttl=7",
            |c| matches!(c.auth_token, AuthToken::Simple { ttl } if ttl.as_secs() == 7),
        ),
        (
            "--auth-token=jwt,sign-method=ES256,pub-key=p",
            |c| matches!(&c.auth_token, AuthToken::Jwt(jwt) if jwt.public == Some("p".into())),
        ),
        ("--bcrypt-cost=4", |c| c.bcrypt_cost == 4),
        ("--bcrypt-cost=99", |c| c.bcrypt_cost == 10),
        ("--cors=*", |c| c.cors == Cors::Any),
        ("--cors=http://a.example:80,http://b.example:81", |c| {
            c.cors == Cors::Only(["http://a.example:80".to_owned(), "http://b.example:81".to_owned()].into())
        }),
        ("--host-whitelist=a.example", |c| {
            c.host_whitelist.as_deref() == Some(&["a.example".to_owned()])
        }),
        ("--max-request-bytes=2", |c| c.max_request == ByteSize(2)),
        ("--max-txn-ops=3", |c| c.max_txn_ops == 3),
        ("--memory-limit=64MiB", |c| c.memory_limit == Some(ByteSize(64 << 20))),
        ("--memory-limit=0", |c| c.memory_limit.is_none()),
        ("--socket-reuse-address", |c| {
            c.socket_reuse_address && !c.socket_reuse_port
        }),
        ("--socket-reuse-port", |c| {
            c.socket_reuse_port && !c.socket_reuse_address
        }),
        ("--max-concurrent-streams=4", |c| c.max_concurrent_streams == 4),
        ("--max-concurrent-streams=0", |c| c.max_concurrent_streams == u32::MAX),
        ("--grpc-keepalive-min-time=1s", |c| {
            c.grpc_keepalive_min_time == Duration::from_secs(1)
        }),
        ("--grpc-keepalive-interval=0", |c| c.grpc_keepalive_interval.is_none()),
        ("--grpc-keepalive-timeout=0s", |c| c.grpc_keepalive_timeout.is_none()),
        ("--strict-reconfig-check=false", |c| !c.strict_reconfig_check),
        ("--enable-v2=false", |c| !c.enable_v2),
        ("--enable-grpc-gateway=false", |c| !c.enable_grpc_gateway),
        ("--enable-grpc-reflection", |c| c.enable_grpc_reflection),
        ("--max-learners=2", |c| c.max_learners == 2),
        ("--feature-gates=InitialCorruptCheck=true", |c| {
            c.gates.is_on(INITIAL_CORRUPT_CHECK) && !c.gates.is_on(STOP_GRPC_SERVICE_ON_DEFRAG)
        }),
        ("--max-learners=-1", |c| c.max_learners == 0),
        ("--snapshot-count=0", |c| c.snapshot_count == 10_000),
        ("--snapshot-count=7", |c| c.snapshot_count == 7),
        ("--snapshot-catchup-entries=8", |c| c.snapshot_catchup_entries == 8),
        ("--heartbeat-interval=50", |c| {
            c.heartbeat_interval == Duration::from_millis(50)
        }),
        ("--election-timeout=50000", |c| {
            c.election_timeout == Duration::from_secs(50)
        }),
        ("--watch-progress-notify-interval=1m", |c| {
            c.watch_progress_notify_interval == Duration::from_secs(60)
        }),
        ("--warning-apply-duration=-1s", |c| c.warning_apply_duration.is_zero()),
        ("--warning-unary-request-duration=1s", |c| {
            c.warning_unary_request_duration == Duration::from_secs(1)
        }),
        ("--warning-unary-request-duration=0", |c| {
            c.warning_unary_request_duration == Duration::from_millis(300)
        }),
        ("--metrics=extensive", |c| c.metrics == MetricsLevel::Extensive),
        ("--metrics=zzz", |c| c.metrics == MetricsLevel::Basic),
        ("--log-level=WARN", |c| c.log.level == Level::Warn),
        ("--log-level=", |c| c.log.level == Level::Info),
        ("--log-format=console", |c| c.log.format == Format::Console),
        ("--log-outputs=stdout,a.log,stdout", |c| {
            c.log.outputs == [Output::Stdout, Output::File("a.log".into())]
        }),
        ("--log-level=warning", |c| c.log.level == Level::Warn),
        ("--log-outputs=systemd/journal", |c| c.log.outputs == [Output::Journal]),
        ("--auto-compaction-retention=8", |c| {
            c.auto_compaction == AutoCompaction::Periodic(Duration::from_secs(8 * 3600))
        }),
        ("--backend-batch-interval=2s", |c| {
            c.backend_batch_interval == Some(Duration::from_secs(2))
        }),
        ("--backend-batch-interval=10ms", |c| {
            c.backend_batch_interval == Some(Duration::from_millis(100))
        }),
        ("--bootstrap-defrag-threshold-megabytes=3", |c| {
            c.bootstrap_defrag_threshold == Some(ByteSize(3 << 20))
        }),
        ("--logger=zap", |c| c.log == logging::Options::default()),
        ("--version=false", |_| true),
        ("--config-file=", |_| true),
    ];
    for (arg, check) in cases {
        assert!(check(&lenient(&[arg])), "{arg}");
    }
    let urls = [
        "--listen-client-urls=http://127.0.0.1:6",
        "--advertise-client-urls=http://h:6",
    ];
    assert_eq!(config(&urls).listen_client_urls[0].port, 6);
    // Giving only one of the two is an error.
    let by_revision = ["--auto-compaction-mode=revision", "--auto-compaction-retention=1000"];
    assert_eq!(config(&by_revision).auto_compaction, AutoCompaction::Revision(1000));
    let rotated = [
        "--log-outputs=stderr,a.log",
        "--enable-log-rotation",
        r#"--log-rotation-config-json={"maxsize": 5}"#,
    ];
    assert_eq!(config(&rotated).log.rotation.unwrap().size_max_mib, 5);
    assert_eq!(config(&[rotated[0], rotated[2]]).log.rotation, None);
    let named = ["--discovery-srv=example.com", "--discovery-srv-name=blue"];
    let blue = |c: Config| matches!(c.discovery, Discovery::Srv(srv) if srv.service_name == "blue");
    assert!(blue(config(&named)));
    let sized = [
        "--discovery-srv=example.com",
        "--initial-cluster-state=auto",
        "--initial-cluster-size=3",
    ];
    assert_eq!(config(&sized).initial_cluster_size, Some(3));
    let proxied = ["--discovery=http://h/token", "--discovery-proxy=p:1"];
    assert!(matches!(config(&proxied).discovery, Discovery::Url { proxy, .. } if proxy == "p:1"));
    let keys = [
        "--discovery-token=t",
        "--discovery-endpoints=a:1,b:2",
        "--discovery-dial-timeout=3s",
        "--discovery-request-timeout=4s",
        "--discovery-insecure-transport=false",
        "--discovery-insecure-skip-tls-verify",
        "--discovery-cert=c",
        "--discovery-key=k",
        "--discovery-cacert=a",
        "--discovery-user=u",
        "--discovery-password=p:w",
    ];
    let hidden = |text: &str| Redacted(text.to_owned());
    let expected = KeyDiscovery {
        token: hidden("t"),
        endpoints: vec!["a:1".to_owned(), "b:2".to_owned()],
        dial_timeout: Duration::from_secs(3),
        request_timeout: Duration::from_secs(4),
        insecure: false,
        skip_tls_verify: true,
        cert: Some("c".into()),
        key: Some("k".into()),
        ca: Some("a".into()),
        user: hidden("u"),
        password: hidden("p:w"),
    };
    let found = config(&keys);
    assert!(!format!("{found:?}").contains("p:w"));
    assert_eq!(found.discovery, Discovery::Keys(Box::new(expected)));
    let fallback = ["--discovery-fallback=proxy"];
    assert!(load_with(&fallback, &[]).is_err(), "etcd's v2 proxy is gone");
    let pair = ["--peer-cert-file=c", "--peer-key-file=k"];
    let Config {
        client_tls, peer_tls, ..
    } = config(&pair);
    assert_eq!(
        (peer_tls.cert_file, peer_tls.key_file),
        (Some("c".into()), Some("k".into()))
    );
    assert!(client_tls.is_empty());
    let superseding = [
        "--expect-cluster-id=a",
        "--restored-cluster-id=a",
        "--superseded-lineages=0,b",
    ];
    let superseded = config(&superseding).superseded;
    assert_eq!(superseded.by_cluster, Some(ClusterId(10)));
    assert_eq!(superseded.lineages, [0, 11].map(quorate_types::Lineage));
    let logins = ["--require-auth", "--root-password-file=p"];
    assert!(config(&logins).require_auth && config(&logins).root_password_file == Some("p".into()));
    assert!(!config(&["--suspend-start", "--force-new-cluster-member=default"]).is_suspended);
    assert!(!config(&["--force-new-cluster-member=other"]).force_new_cluster);
    let operated = [
        "--console=read-only",
        "--prefix-quotas=/shop/=1KiB",
        "--user-rate-limits=alice=100,*=7",
        "--audit-log-output=audit.log",
        "--audit-log-reads=false",
        r#"--audit-log-rotation-config-json={"maxbackups": 3}"#,
    ];
    let found = config(&operated);
    assert_eq!(found.console, ConsoleMode::ReadOnly);
    assert_eq!(found.prefix_quotas, [("/shop/".to_owned(), 1024)]);
    assert_eq!(found.user_rate_limits, [("alice".to_owned(), 100), ("*".to_owned(), 7)]);
    assert!(found.audit.as_ref().is_some_and(|audit| !audit.has_reads));
    assert_ne!(found.audit, config(&operated[..5]).audit);
    let traced = [
        "--enable-distributed-tracing",
        "--distributed-tracing-address=otel:1",
        "--distributed-tracing-service-name=kv",
        "--distributed-tracing-instance-id=one",
        "--distributed-tracing-sampling-rate=7",
    ];
    let expected = crate::Tracing {
        collector: "http://otel:1".to_owned(),
        service_name: "kv".to_owned(),
        instance_id: Some("one".to_owned()),
        per_million: 7,
    };
    assert_eq!(config(&traced).tracing, Some(expected));
    let spiffe = [
        "--client-cert-trust-domain=a.org",
        "--cert-file=c",
        "--client-cert-auth",
        "--trusted-ca-file=a",
        "--metrics-client-cert-auth=false",
        "--peer-cert-allowed-uri=spiffe://a.org/m0,spiffe://a.org/m1",
        "--peer-cert-file=c",
        "--peer-key-file=k",
        "--peer-trusted-ca-file=a",
        "--listen-peer-urls=https://127.0.0.1:1",
    ];
    let with_ids = lenient(&spiffe);
    assert!(with_ids.policy.clients.is_required && !with_ids.policy.metrics.is_required);
    assert_eq!(with_ids.client_tls.trust_domain.as_deref(), Some("a.org"));
    assert_eq!(
        with_ids.peer_tls.allowed_uris,
        ["spiffe://a.org/m0", "spiffe://a.org/m1"]
    );
    // Every supported flag of the table must be tested here.
    for flag in TABLE.iter().filter(|flag| flag.support == Support::Full) {
        let tested = cases
            .iter()
            .map(|(arg, _)| *arg)
            .chain(urls)
            .chain(pair)
            .chain(by_revision)
            .chain(rotated)
            .chain(named)
            .chain(sized)
            .chain(proxied)
            .chain(keys)
            .chain(superseding)
            .chain(logins)
            .chain(operated)
            .chain(traced)
            .chain(spiffe)
            // It has no value: `refusals` tests it.
            .chain(["--require-tls"])
            .chain(fallback);
        assert!(
            tested
                .clone()
                .any(|arg| arg.trim_start_matches('-').split('=').next() == Some(flag.name)),
            "{}",
            flag.name
        );
    }
}

#[test]
fn the_cluster_follows_the_name() {
    let cluster = |args: &[&str]| config(args).initial_cluster;
    assert_eq!(cluster(&["--name=m1"]), "m1=http://localhost:2380");
    let two = "--initial-advertise-peer-urls=http://b:1,http://a:1";
    assert_eq!(cluster(&["--name=m1", two]), "m1=http://a:1,m1=http://b:1");
    // Not with the default name, as in etcd.
    assert_eq!(cluster(&[two]), "default=http://localhost:2380");
    assert_eq!(
        cluster(&["--name=m1", "--initial-cluster=m2=http://c:1"]),
        "m2=http://c:1"
    );
    assert_eq!(
        from_file("name: m2").unwrap().config.initial_cluster,
        "m2=http://localhost:2380"
    );
}

#[test]
fn the_start_record_shows_what_is_in_force() {
    let record = config(&["--name=m1", "--snapshot-catchup-entries=1000"]).start_record(false);
    assert_eq!(record.msg, "starting an etcd server");
    for (key, value) in [
        ("etcd-version", Json::from("3.7.1")),
        ("snapshot-catchup-entries", Json::from(1000)),
        ("heartbeat-interval", Json::from("100ms")),
        ("election-timeout", Json::from("1s")),
        ("quota-backend-bytes", Json::from(2_147_483_648u64)),
        ("listen-client-urls", Json::from(vec!["http://localhost:2379"])),
        ("initial-cluster", Json::from("m1=http://localhost:2380")),
        ("pre-vote", Json::from(true)),
        ("auto-compaction-mode", Json::from("periodic")),
        ("auto-compaction-retention", Json::from("0s")),
    ] {
        assert_eq!(record.get(key), Some(&value), "{key}");
    }
    assert_eq!(record.get("go-version"), None, "there is none");
    assert_eq!(
        config(&["--name=m1"]).start_record(true).get("initial-cluster"),
        Some(&Json::from(""))
    );
}
