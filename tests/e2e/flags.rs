//! Flags of the real process: valid ones take effect, and a start with invalid ones leaves no files.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use quorate_kit::tls::Material;
use quorate_kit::wait::until;
use quorate_kit::{Node, ports, requires};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, TxnResponse};
use tonic::Code;

use crate::support::{TXN, TestDir, TestNode, binary, config, metric, noise, put, start_with};

/// The exit status of a process, its output, and the names of the files that it left in its working directory.
pub struct Ended {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
    pub left: Vec<OsString>,
}

impl Ended {
    pub fn all(&self) -> String {
        self.stderr.clone() + &self.stdout
    }
}

/// Runs the server with flags with which it must exit by itself, within 10 s.
pub fn run(env: &[(&str, &str)], flags: &[&str]) -> Ended {
    let place = TestDir::new();
    let output = tempfile::tempdir().unwrap();
    let mut child = Command::new(binary().path)
        .args(flags)
        .env_clear()
        .envs(env.iter().copied())
        .current_dir(place.path())
        .stdin(Stdio::null())
        .stdout(fs::File::create(output.path().join("stdout")).unwrap())
        .stderr(fs::File::create(output.path().join("stderr")).unwrap())
        .spawn()
        .unwrap();
    let deadline = std::time::Instant::now() + Duration::from_secs(10);
    let status = loop {
        if let Some(status) = child.try_wait().unwrap() {
            break status;
        }
        if std::time::Instant::now() > deadline {
            child.kill().unwrap();
            child.wait().unwrap();
            panic!("{flags:?} was not refused within 10 s");
        }
        std::thread::sleep(Duration::from_millis(5));
    };
    let read = |name: &str| String::from_utf8_lossy(&fs::read(output.path().join(name)).unwrap()).into_owned();
    let ended = Ended {
        status,
        stdout: read("stdout"),
        stderr: read("stderr"),
        left: fs::read_dir(place.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect(),
    };
    assert!(!ended.all().contains("panicked at"), "{flags:?}: {}", ended.all());
    ended
}

#[test]
fn version_has_etcds_four_lines_and_ours() {
    let printed = run(&[], &["--version"]);
    let text = &printed.stdout;
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(printed.status.code(), Some(0));
    assert_eq!(lines.len(), 6, "etcd's four lines, then our own versions: {text}");
    assert!(lines[4].starts_with("Quorate Version: "), "{text}");
    assert!(lines[5].starts_with("Installer Version: 3.7.1-quorate."), "{text}");
    assert_eq!(lines[0], "etcd Version: 3.7.1");
    for (line, start) in lines[1..4].iter().zip(["Git SHA: ", "Go Version: ", "Go OS/Arch: "]) {
        assert!(line.starts_with(start), "{text}");
    }
}

#[test]
fn bad_flags_are_refused_as_etcd_refuses_them() {
    for (flag, expected) in [
        ("--nope", "flag provided but not defined: -nope"),
        ("--proxy=off", "flag provided but not defined: -proxy"),
        (
            "--experimental-enable-v2v3=/v2",
            "flag provided but not defined: -experimental-enable-v2v3",
        ),
        (
            "--listen-client-urls=http://127.0.0.1",
            r#"invalid value "http://127.0.0.1" for flag -listen-client-urls: URL address does not have the form "host:port": http://127.0.0.1"#,
        ),
        (
            "--listen-client-urls=ftp://127.0.0.1:1",
            r#"invalid value "ftp://127.0.0.1:1" for flag -listen-client-urls: URL scheme must be http, https, unix, or unixs: ftp://127.0.0.1:1"#,
        ),
        (
            "--initial-cluster-state=foo",
            r#"invalid value "foo" for flag -initial-cluster-state: invalid value"#,
        ),
        (
            "--v2-deprecation=not-yet",
            r#"invalid value "not-yet" for flag -v2-deprecation: invalid value "not-yet""#,
        ),
    ] {
        let printed = run(&[], &[flag]);
        assert_eq!(
            (printed.status.code(), printed.stderr.lines().next().unwrap_or("")),
            (Some(2), expected),
            "{flag}"
        );
        assert!(printed.left.is_empty(), "{flag} left {:?}", printed.left);
    }
    for (flags, expected) in [
        (vec!["foo"], r#""foo\" is not a valid flag"#),
        (
            vec!["--heartbeat-interval=0"],
            "--heartbeat-interval must be >0 (set to 0ms)",
        ),
        (
            vec!["--election-timeout=200"],
            "--election-timeout[200ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        (
            vec!["--election-timeout=60000"],
            "--election-timeout[60000ms] is too long, and should be set less than 50000ms",
        ),
        (
            vec!["--listen-client-urls=http://127.0.0.1:1"],
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ),
        (vec!["--config-file=/does/not/exist"], "no such file"),
        // An audit of etcd 3.4.3 found that a negative retention makes it crash or loop.
        (vec!["--auto-compaction-retention=-1"], "ompaction"),
    ] {
        let printed = run(&[], &flags);
        assert_eq!(printed.status.code(), Some(1), "{flags:?}: {}", printed.all());
        assert!(printed.all().contains(expected), "{flags:?}: {}", printed.all());
        assert!(printed.left.is_empty(), "{flags:?} left {:?}", printed.left);
    }
    let both = run(&[("ETCD_NAME", "x")], &["--name=x"]);
    assert_eq!(both.status.code(), Some(1), "{}", both.stderr);
    assert!(
        both.stderr.contains("conflicting environment variable") && both.stderr.contains("ETCD_NAME"),
        "{}",
        both.stderr
    );
    assert!(both.left.is_empty(), "left {:?}", both.left);
}

#[test]
fn a_member_that_would_not_enforce_client_certificates_does_not_start() {
    let dir = TestDir::new();
    let tls = Material::create(dir.path());
    let cert = format!("--cert-file={}", tls.server.cert.display());
    let key = format!("--key-file={}", tls.server.key.display());
    let ca = format!("--trusted-ca-file={}", tls.ca.display());
    let peers = format!("--listen-peer-urls=http://127.0.0.1:{}", ports::free());
    for (host, ca, expected) in [
        ("https://127.0.0.1", None, "add --trusted-ca-file"),
        ("http://0.0.0.0", Some(&*ca), "which other hosts can reach without TLS"),
    ] {
        let url = format!("{host}:{}", ports::free());
        let [listen, advertise] = ["listen", "advertise"].map(|verb| format!("--{verb}-client-urls={url}"));
        let mut flags = vec!["--client-cert-auth", &cert, &key, &listen, &advertise, &peers];
        flags.extend(ca);
        let printed = run(&[], &flags);
        assert_eq!(printed.status.code(), Some(1), "{}", printed.all());
        assert!(printed.stderr.contains(expected), "{}", printed.all());
        assert!(printed.left.is_empty(), "left {:?}", printed.left);
    }
}

/// The initial cluster is checked before anything is written.
#[test]
fn a_refused_initial_cluster_leaves_no_data_directory() {
    let ports = [quorate_kit::ports::free(), quorate_kit::ports::free()];
    let client = format!("http://127.0.0.1:{}", ports[0]);
    let peer = format!("http://127.0.0.1:{}", ports[1]);
    let printed = run(
        &[],
        &[
            "--name=zz",
            "--initial-cluster=other=http://localhost:2380",
            &format!("--listen-client-urls={client}"),
            &format!("--advertise-client-urls={client}"),
            &format!("--listen-peer-urls={peer}"),
        ],
    );
    assert_eq!(printed.status.code(), Some(1), "{}", printed.all());
    let expected = r#"couldn't find local name \"zz\" in the initial cluster configuration"#;
    assert!(printed.all().contains(expected), "{}", printed.all());
    assert!(printed.left.is_empty(), "left {:?}", printed.left);
}

#[test]
fn flags_take_effect_wal_dir() {
    requires!(Etcd34);
    let mut own = start_with(|config| {
        let wal = config.dir.join("elsewhere");
        config.flag(&format!("--wal-dir={}", wal.display()))
    });
    own.node.etcdctl().ok(&["put", "a", "1"]);
    let wal = own.dir.path().join("elsewhere");
    assert!(wal.join("0000000000000001.wal").exists(), "{:?}", fs::read_dir(&wal));
    assert!(!own.node.config.data_dir().join("member/wal").exists());
    own.node.kill();
    own.node.restart();
    assert_eq!(own.node.etcdctl().ok(&["get", "a"]), "a\n1\n");
}

/// With `--config-file`, all other flags are ignored, as in etcd.
#[test]
fn flags_take_effect_config_file() {
    requires!(Etcd34);
    let (mut config, dir) = config();
    let file = dir.path().join("quorate.yaml");
    let client = config.client_url();
    let peer = config.peer_url();
    let data = dir.path().join("from-file.data");
    let content = format!(
        "name: from-file\ndata-dir: {}\nlisten-client-urls: {client}\nadvertise-client-urls: {client}\n\
         listen-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\ninitial-cluster: from-file={peer}\n\
         max-txn-ops: 2\n",
        data.display()
    );
    fs::write(&file, content).unwrap();
    config.extra = vec![
        "--max-txn-ops=500".to_owned(),
        format!("--config-file={}", file.display()),
    ];
    let own = TestNode {
        node: Node::start(config),
        dir,
    };
    let listed = own.node.etcdctl().json(&["member", "list"]);
    assert_eq!(listed["members"][0]["name"], "from-file");
    assert!(data.join("member/identity.json").exists());
    assert!(
        !own.node.config.data_dir().exists(),
        "the flag's data directory was made"
    );
    let printed = own
        .node
        .etcdctl()
        .call_with_input(&["txn"], "\nput a 1\nput b 1\nput c 1\n\n\n");
    assert!(
        printed.err.contains("etcdserver: too many operations in txn request"),
        "{} {}",
        printed.out,
        printed.err
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flags_take_effect_request_limits() {
    let own = start_with(|config| config.flag("--max-txn-ops=3").flag("--max-request-bytes=10000"));
    let rpc = own.node.rpc();
    let txn = |count: usize| {
        let put = |n: usize| RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: n.to_string().into(),
                ..PutRequest::default()
            })),
        };
        TxnRequest {
            success: (0..count).map(put).collect(),
            ..TxnRequest::default()
        }
    };
    rpc.unary::<TxnResponse>(TXN, &txn(3)).await.unwrap();
    let refused = rpc.unary::<TxnResponse>(TXN, &txn(4)).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::InvalidArgument, "etcdserver: too many operations in txn request")
    );
    put(&rpc, "a", vec![b'x'; 9_000]).await.unwrap();
    let refused = put(&rpc, "a", vec![b'x'; 10_001]).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::InvalidArgument, "etcdserver: request is too large")
    );
    // The transport's limit follows the flag: it is 512 KiB higher.
    let refused = put(&rpc, "a", vec![b'x'; 600_000]).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    assert!(
        refused
            .message()
            .starts_with("grpc: received message larger than max (")
            && refused.message().ends_with(" vs. 534288)"),
        "{refused}"
    );
}

#[test]
fn flags_take_effect_log_outputs() {
    let (mut config, dir) = config();
    let first = dir.path().join("first.log");
    let second = dir.path().join("second.log");
    config
        .extra
        .push(format!("--log-outputs={},{}", first.display(), second.display()));
    let mut node = Node::launch(config);
    node.wait_healthy(Duration::from_secs(30));
    for file in [&first, &second] {
        until(
            &format!("{} to be written", file.display()),
            Duration::from_secs(5),
            || {
                let log = fs::read_to_string(file).ok()?;
                log.contains("ready to serve client requests").then_some(())
            },
        );
    }
    assert_eq!(node.log(), "", "nothing is logged to stderr");
    assert!(!fs::read_to_string(&first).unwrap().contains(r#""level":"panic""#));
    drop(node);
}

/// Two processes listen on the same port. The kernel allows that only if both set the option.
#[test]
fn flags_take_effect_socket_reuse_port() {
    let share = "--socket-reuse-port";
    let first = start_with(|config| config.flag(share));
    let on_its_port = |mut config: quorate_kit::Config| {
        config.client_port = first.node.config.client_port;
        config
    };
    start_with(|config| on_its_port(config).flag(share));
    let (config, _dir) = config();
    let mut refused = Node::launch(on_its_port(config));
    assert_eq!(refused.wait_exit(Duration::from_secs(10)).code(), Some(1));
    let log = refused.log();
    assert!(log.contains("bind: address already in use"), "{log}");
    assert!(log.contains(r#""msg":"failed to start""#), "{log}");
}

#[test]
fn flags_take_effect_log_rotation() {
    let (config, dir) = config();
    let logs = dir.path().join("logs");
    let config = config
        .flag(&format!("--log-outputs={}", logs.join("etcd.log").display()))
        .flag("--enable-log-rotation")
        .flag(r#"--log-rotation-config-json={"maxsize": 1, "maxbackups": 1, "compress": true}"#);
    fs::create_dir(&logs).unwrap();
    // The log file of an earlier run, almost full.
    fs::write(logs.join("etcd.log"), "x".repeat((1 << 20) - 100) + "\n").unwrap();
    let mut node = Node::launch(config);
    node.wait_healthy(Duration::from_secs(30));
    until("the full file to be compressed", Duration::from_secs(10), || {
        let names = fs::read_dir(&logs).unwrap().map(|entry| entry.unwrap().file_name());
        let names: BTreeSet<_> = names.map(|name| name.into_string().unwrap()).collect();
        let packed = names
            .iter()
            .any(|name| name.starts_with("etcd-") && name.ends_with(".log.gz"));
        (names.len() == 2 && names.contains("etcd.log") && packed).then_some(())
    });
    let log = || fs::read_to_string(logs.join("etcd.log")).unwrap();
    until("the new file to be written", Duration::from_secs(10), || {
        log().contains("ready to serve client requests").then_some(())
    });
    assert!(!log().contains("xxx"));
}

#[test]
fn the_soft_limit_of_open_files_is_raised_to_the_hard_one() {
    requires!(program("prlimit"));
    let own = start_with(|mut config| {
        config.wrapper = ["prlimit", "--nofile=200:1000"].map(Into::into).into();
        config
    });
    assert_eq!(metric(&own.node, "process_max_fds"), 1000.0);
}

#[test]
fn a_warning_is_a_level_of_its_own() {
    let own = start_with(|config| config.flag("--log-level=info").flag("--max-wals=5"));
    assert!(own.node.log().contains(r#""level":"info""#));
    let (config, _dir) = config();
    let mut node = Node::launch(config.flag("--log-level=WARNING").flag("--max-wals=5"));
    node.wait_healthy(Duration::from_secs(30));
    let log = node.log();
    assert!(
        log.contains(r#""level":"warn""#) && !log.contains(r#""level":"info""#),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flags_take_effect_bootstrap_defrag() {
    requires!(Etcd34);
    let threshold = |megabytes: u32| format!("--bootstrap-defrag-threshold-megabytes={megabytes}");
    let mut own = start_with(|config| config.flag(&threshold(1000)));
    let rpc = own.node.rpc();
    for _ in 0..7 {
        put(&rpc, "a", noise(1 << 20)).await.unwrap();
    }
    // The stop commits these values. If one commit added and removed them, they would leave no free pages.
    own.node.terminate();
    own.node.restart();
    put(&own.node.rpc(), "a", noise(1 << 20)).await.unwrap();
    // A compaction yields to other work, so it can outlast the default timeout beside other tests.
    own.node
        .etcdctl()
        .ok(&["compaction", "9", "--physical", "--command-timeout=60s"]);
    for (megabytes, text) in [(1000, "Skipping defragmentation"), (3, "finished defragment")] {
        own.node.terminate();
        own.node.config.extra = vec![threshold(megabytes)];
        own.node.restart();
        assert!(own.node.log().contains(text), "{megabytes}: {}", own.node.log());
    }
    assert!(metric(&own.node, "etcd_mvcc_db_total_size_in_bytes") < 5e6);
    assert_eq!(own.node.etcdctl().ok(&["get", "a"]).len(), (1 << 20) + 3);
}

/// A kubelet's probe has no certificate.
#[test]
fn flags_take_effect_metrics_client_cert_auth() {
    requires!(program("curl"));
    let port = ports::free();
    let (mut config, dir) = config();
    let tls = Material::create(&dir.path().join("tls"));
    let ca = tls.ca.clone();
    config.tls = Some(tls);
    let metrics = format!("--listen-metrics-urls=https://127.0.0.1:{port}");
    let health = |port: u16| {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--max-time", "10", "--cacert"]).arg(&ca);
        let response = curl.arg(format!("https://127.0.0.1:{port}/health")).output().unwrap();
        String::from_utf8(response.stdout).unwrap()
    };
    let mut node = Node::start(config.flag(&metrics).flag("--metrics-client-cert-auth=false"));
    assert!(health(port).contains(r#""health":"true""#));
    assert_eq!(health(node.config.client_port), "", "clients still need a certificate");
    node.terminate();
    node.config.extra.pop();
    node.restart();
    assert_eq!(health(port), "");
}

#[test]
fn the_flags_of_kubeadm_for_etcd_3_5_start_the_node() {
    let test = start_with(|config| {
        let config = config.flag("--experimental-initial-corrupt-check=true");
        config.flag("--experimental-watch-progress-notify-interval=5s")
    });
    assert!(test.node.log().contains("--feature-gates=InitialCorruptCheck=true"));
}

#[test]
fn tracing_flags_and_all_feature_gates_start_the_node() {
    let test = start_with(|config| {
        let config = config.flag("--experimental-enable-distributed-tracing");
        config.flag("--feature-gates=AllAlpha=true,AllBeta=false")
    });
    let log = test.node.log();
    assert!(log.contains("PriorityRequest=true"), "{log}");
}
