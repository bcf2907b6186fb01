//! Settings as people write them.

use super::*;

#[test]
fn limits_mean_the_same_as_a_flag_a_string_and_an_item() {
    let expected = [("/shop/".to_owned(), 1024), ("/jobs/".to_owned(), 0)];
    for separator in [",", ", ", " ", ";", "\n"] {
        let text = format!("/shop/ =1Ki{separator}/jobs/=0{separator}");
        assert_eq!(config(&["--prefix-quotas", &text]).prefix_quotas, expected, "{text}");
        for file in [format!("prefix-quotas: {text:?}"), format!("prefix-quotas: [{text:?}]")] {
            assert_eq!(from_file(&file).unwrap().config.prefix_quotas, expected, "{file}");
        }
    }
    let rates = from_file("user-rate-limits:\n- alice=100,*=1")
        .unwrap()
        .config
        .user_rate_limits;
    assert_eq!(rates, [("alice".to_owned(), 100), ("*".to_owned(), 1)]);
}

#[test]
fn every_size_may_have_a_unit() {
    let flags = config(&[
        "--memory-limit=512Mi",
        "--quota-backend-bytes=8Gi",
        "--max-request-bytes=2M",
    ]);
    let file = from_file("memory-limit: 512Mi\nquota-backend-bytes: 8Gi\nmax-request-bytes: 2M").unwrap();
    for config in [flags, file.config] {
        assert_eq!(config.memory_limit, Some(ByteSize(512 << 20)));
        assert_eq!(config.quota_backend, Some(ByteSize(8 << 30)));
        assert_eq!(config.max_request, ByteSize(2_000_000));
    }
}

#[test]
fn the_console_needs_no_quotes() {
    assert_eq!(from_file("console: off").unwrap().config.console, ConsoleMode::Off);
    assert_eq!(from_file("console: on").unwrap().config.console, ConsoleMode::On);
}

#[test]
fn refusals_repeat_no_secret() {
    for flag in [
        "--key-file=-----BEGIN PRIVATE KEY-----\nhunter2==",
        "--auth-token=jwt,priv-key=-----BEGIN PRIVATE KEY-----\nhunter2==",
        "--listen-client-urls=ftp://root:hunter2@host:1",
        "--root-password-file=hunter2",
    ] {
        let shown = format!("{:?}", refused(&[flag]));
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn a_setting_that_is_probably_misread_gets_a_warning() {
    for (flag, warning) in [
        ("--audit-log-output=stdout,a.log", "one file's name"),
        ("--audit-log-output=systemd/journal", "one file's name"),
        (r#"--audit-log-rotation-config-json={"max_size":1}"#, "unknown keys"),
        ("--memory-limit=512", "less than a member needs"),
    ] {
        let loaded = load_with(&["--audit-log-output=a.log", flag], &[]).unwrap();
        assert!(messages(&loaded.notices).concat().contains(warning), "{flag}");
    }
}
