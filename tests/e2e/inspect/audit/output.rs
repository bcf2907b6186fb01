//! The audit log's files, and lost lines.

use std::fs;
use std::io::{BufRead, BufReader};

use rustix::process::Signal;

use super::*;

const DROPPED: &str = "quorate_audit_dropped_lines_total";

/// Causes about 120 kB of lines. `kind` is `request_range` or `request_put`.
fn flood(gateway: &Gateway, kind: &str) {
    let op = |nth| json!({ kind: { "key": base64(format!("{nth:01000}")) } });
    gateway.ok("kv/txn", json!({ "success": Vec::from_iter((0..100).map(op)) }));
}

fn audit_error(gateway: &Gateway) -> Value {
    gateway.ok("inspect/overview", json!({}))["members"][0]["audit_error"].take()
}

#[test]
fn an_output_that_fails_is_reported_and_loses_no_request() {
    let test = start_with(|config| config.flag("--audit-log-output=/dev/full"));
    let gateway = Gateway::of(&test.node);
    for _ in 0..5 {
        assert_eq!(gateway.put("a", "1").0, 200);
    }
    until("the lines to be counted", TIMEOUT, || {
        (metric(&test.node, DROPPED) >= 5.0).then_some(())
    });
    let warnings = || test.node.log().matches("the audit log is losing lines").count();
    until("one warning", TIMEOUT, || (warnings() == 1).then_some(()));
    assert_eq!(audit_error(&gateway), "no space left on device");
    for format in ["simple", "json"] {
        let status = quoratectl::fails(&["status", "-w", format, "--endpoints", &test.node.config.client_url()]);
        assert!(status.contains("no space left on device"), "{status}");
    }
}

#[test]
fn a_file_that_is_renamed_or_removed_is_opened_again() {
    let (test, log) = start_audited(&[]);
    let put = |key| {
        assert_eq!(Gateway::of(&test.node).put(key, "").0, 200);
        wait_line(&log, json!({ "key": key }));
    };
    put("/first");
    fs::rename(&log, log.with_extension("1")).unwrap();
    test.node.signal(Signal::HUP);
    put("/renamed");
    fs::remove_file(&log).unwrap();
    put("/removed");
    fs::rename(log.parent().unwrap(), test.dir.path().join("moved")).unwrap();
    put("/without-directory");
    assert_eq!(metric(&test.node, DROPPED), 0.0);
}

#[test]
fn reads_leave_the_buffer_to_changes_and_the_error_ends_with_its_cause() {
    let (config, dir) = config();
    let path = dir.path().join("pipe");
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&path)
            .status()
            .unwrap()
            .success()
    );
    // Also for writing, so that opening it does not wait for the member.
    let pipe = fs::File::options().read(true).write(true).open(&path).unwrap();
    let node = Node::start(config.flag(&format!("--audit-log-output={}", path.display())));
    let gateway = Gateway::of(&node);
    (0..50).for_each(|_| flood(&gateway, "request_range"));
    let dropped = metric(&node, DROPPED);
    (0..10).for_each(|_| flood(&gateway, "request_put"));
    assert_eq!(metric(&node, DROPPED), dropped);
    assert_eq!(audit_error(&gateway), "the output is blocked or too slow");

    gateway.put("/end", "");
    let lines = BufReader::new(&pipe).lines().map(Result::unwrap);
    let text = String::from_iter(lines.take_while(|line| !line.contains("/end")));
    assert_eq!(text.matches("Txn.Put").count(), 1000);
    assert!(text.contains(&format!(r#""dropped":{dropped},"dropped-changes":0"#)));
    until("the error to end", TIMEOUT, || {
        audit_error(&gateway).is_null().then_some(())
    });
}

#[test]
fn only_changes_push_changes_out_of_the_files() {
    for compress in [false, true] {
        let rotation = json!({ "maxsize": 1, "maxbackups": 2, "maxage": 1, "compress": compress });
        let (test, log) = start_audited(&[&format!("--audit-log-rotation-config-json={rotation}")]);
        let gateway = Gateway::of(&test.node);
        let dir = log.parent().unwrap();
        let fill = |kind: &str| {
            (0..50).for_each(|_| flood(&gateway, kind));
            gateway.put(kind, "");
            wait_line(&log, json!({ "key": kind }));
            until("the old files to be cleaned up", TIMEOUT, || {
                let files = Vec::from_iter(fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()));
                let packed = files.iter().filter(|file| file.extension().unwrap() == "gz").count();
                (files.len() == 3 && packed == 2 * usize::from(compress)).then_some(())
            });
        };
        let command = ["audit", "/a", dir.to_str().unwrap()];
        ctl(&test.node, "put /a 1");
        ctl(&test.node, "del /a");
        fill("request_range");
        assert!(quoratectl::ok(&command).contains("the key was last deleted by"));
        fill("request_put");
        assert!(quoratectl::fails(&command).contains("Unknown: the logs lack"));
    }
}
