//! Real clients of the JSON gateway. They rely on how responses are framed and connections are kept, which a comparison
//! of bodies does not show. The scripts are in `tests/clients/gateway`.

use std::process::{Command, Stdio};

use quorate_kit::requires;

use crate::support::start;

fn run(interpreter: &'static str, script: &str) {
    requires!(program(interpreter));
    let test = start();
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/gateway/run"));
    command.arg(script).arg(test.node.address().to_string());
    let output = command.stdin(Stdio::null()).output().unwrap();
    assert!(
        output.status.success(),
        "{script}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn etcd3gw_receives_watch_messages_above_32_kib() {
    run("python3", "large_watch_messages.py");
}

#[test]
fn node_pipes_files_into_requests_on_one_connection() {
    run("node", "piped_requests.mjs");
}

#[test]
fn etcd3_py_raises_the_exception_for_an_error() {
    run("python3", "error_exceptions.py");
}
