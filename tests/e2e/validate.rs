//! `quorate validate` checks settings beside the member that they will restart.

use std::path::PathBuf;
use std::process::Command;

use quorate_kit::tls::Material;
use quorate_kit::{Config, Node};

use crate::support::{TestDir, binary};

/// Returns the exit code, and what the command has printed.
fn validate(variables: &[(&str, &str)], flags: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(binary().path);
    command.env_clear().envs(variables.iter().copied());
    let output = command.arg("validate").args(flags).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), printed)
}

#[test]
fn validate_passes_beside_the_running_member_and_writes_nothing() {
    let dir = TestDir::new();
    let mut node = Node::start(Config::new(binary(), dir.path()));
    let data_dir = node.config.data_dir();
    let url = node.config.client_url().replace("http:", "https:");
    let variables = [
        ("ETCD_DATA_DIR", data_dir.to_str().unwrap()),
        ("ETCD_LISTEN_CLIENT_URLS", &url),
        ("ETCD_ADVERTISE_CLIENT_URLS", &url),
    ];
    let (code, printed) = validate(&variables, &["--auto-tls"]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(!data_dir.join("fixtures").exists());

    let other_dir = TestDir::new();
    let other = Node::start(Config::new(binary(), other_dir.path()));
    let log_in = |dir: PathBuf| format!("--wal-dir={}", dir.display());
    for (flag, cause) in [
        (log_in(dir.path().join("elsewhere")), "elsewhere"),
        (log_in(other.config.data_dir().join("member/wal")), "another member"),
        ("--expect-cluster-id=1234".to_owned(), "has data of cluster"),
    ] {
        let (code, printed) = validate(&variables, &["--auto-tls", &flag]);
        assert!(code == Some(1) && printed.contains(cause), "{flag}: {printed}");
    }
    node.assert_alive();
}

#[test]
fn validate_names_what_would_stop_the_start() {
    let dir = TestDir::new();
    let tls = Material::create(dir.path());
    let swapped = [
        "--listen-client-urls=https://127.0.0.1:2379",
        "--advertise-client-urls=https://127.0.0.1:2379",
        &format!("--cert-file={}", tls.client.key.display()),
        &format!("--key-file={}", tls.client.cert.display()),
    ];
    let cases: [(&[&str], &str); 10] = [
        (&swapped, "TLS certificates"),
        (&["--no-such-flag"], "no-such-flag"),
        (&["--heartbeat-interval=5000"], "election-timeout"),
        (&["--log-outputs=/nowhere/quorate.log"], "/nowhere/quorate.log"),
        (&["--name=a", "--initial-cluster=b=http://localhost:2380"], "\"a\""),
        (
            &["--require-auth", "--root-password-file=/nowhere/password"],
            "read --root-password-file",
        ),
        (&["--force-new-cluster"], "needs the data of a member"),
        (
            &["--initial-cluster=default=http://localhost:1"],
            "--initial-advertise-peer-urls",
        ),
        (&["--initial-cluster-state=existing"], "no other member"),
        (&["1"], "a running process has the old ones"),
    ];
    for (flags, cause) in cases {
        let (code, printed) = validate(&[], flags);
        assert!(code == Some(1) && printed.contains(cause), "{flags:?}: {printed}");
    }
    assert_eq!(validate(&[], &[]).0, Some(2), "without settings, nothing was checked");
}
