//! Arguments as scripts and people pass them. `tests/compat` compares more of them with etcdctl.

use std::os::unix::process::CommandExt;

use quorate_kit::tls::Material;

use super::{fails, ok, printed, program};
use crate::support::{TestDir, start};

#[test]
fn an_unusable_endpoint_does_not_hide_the_others() {
    let test = start();
    let url = test.node.config.client_url();
    for list in [format!("{url},"), format!("\"{url}\""), format!("{url} {url}\r\n")] {
        assert_eq!(ok(&["--endpoints", &list, "put", "a", "1"]), "OK\n");
        assert_eq!(ok(&["v2", "--endpoints", &list, "set", "a", "1"]), "1\n");
    }
    let list = format!("portless,{url}");
    let put = ok(&["--endpoints", &list, "put", "a", "1"]);
    assert!(put.contains("warning: cannot use the endpoint \"portless\""), "{put}");
    let status = fails(&["--endpoints", &list, "endpoint", "status"]);
    assert!(
        status.starts_with(&url) && status.contains("status of endpoint portless"),
        "{status}"
    );
    assert!(fails(&["--endpoints=,", "endpoint", "health"]).contains("no available endpoints"));
}

#[test]
fn a_closed_pipe_ends_a_command_silently() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ended = program(&["options"]).stdout(writer).output().unwrap();
    assert_eq!((ended.status.code(), printed(&ended).as_str()), (Some(141), ""));
}

#[test]
fn help_is_a_command() {
    for (name, words, flag) in [
        ("etcdctl", &["help", "get"][..], "--limit"),
        ("etcdctl", &["--hex", "help", "member", "add"], "--learner"),
        ("quoratectl", &["v2", "help", "set"], "--ttl"),
    ] {
        let ended = program(words).arg0(name).output().unwrap();
        assert!(ended.status.success() && printed(&ended).contains(flag), "{ended:?}");
    }
}

#[test]
fn etcdutl_has_the_tables_and_exit_codes_of_etcd() {
    let test = start();
    let file = test.dir.path().join("snapshot.db");
    let file = file.to_str().unwrap();
    ok(&["--endpoints", &test.node.config.client_url(), "snapshot", "save", file]);
    for (words, code, text) in [
        (&["snapshot", "status", file, "-w", "table"][..], 0, "│ REVISION │"),
        (&["hashkv", file, "--rev", "0x1", "-wtable"], 0, "│ HASH REVISION │"),
        (&["snapshot", "status", file, "-w", "xml"], 4, "Error: "),
        (&["snapshot", "status"], 128, "Error: "),
    ] {
        let ended = program(words).arg0("etcdutl").output().unwrap();
        assert!(
            ended.status.code() == Some(code) && printed(&ended).contains(text),
            "{ended:?}"
        );
    }
}

#[test]
fn errors_do_not_show_a_key() {
    let dir = TestDir::new();
    let pair = Material::create(&dir.path().join("tls")).client_files().client;
    let key = std::fs::read_to_string(&pair.key).unwrap();
    let cert = pair.cert.to_str().unwrap();
    let error = fails(&["get", "a", "--debug", "--cert", cert, "--key", &key]);
    assert!(
        !error.contains(key.lines().nth(1).unwrap()) && error.contains("not its content"),
        "{error}"
    );
    std::fs::write(&pair.key, key.replace('\n', " ")).unwrap();
    let error = fails(&["get", "a", "--cert", cert, "--key", pair.key.to_str().unwrap()]);
    assert!(error.ends_with("the line ends are missing\n"), "{error}");
}
