//! `kubectl quorate console`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use quorate_kit::http;

use crate::kubectl::wait_for;
use crate::process;
use crate::release::{Release, TIMEOUT};
use crate::settings::Settings;

pub fn console(settings: &Settings) -> String {
    let release = Release::install(settings, "console", &["clients.requireAuth=true"]);
    release.wait_healthy(3);
    release.put("/shop/greeting", "hello");
    let mut command = release.plugin_command(&["console", "kv", "--port=0", "--read-only"]);
    let mut plugin = command.stdout(Stdio::piped()).spawn().unwrap();
    let link = BufReader::new(plugin.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    let (address, key) = link["http://".len()..].split_once("/console/#key=").unwrap();
    let call = |path: &str, key: &str| {
        let path = format!("/console/api/v3/{path}");
        let headers = [("X-Quorate-Key", key)];
        let response = http::request(address.parse().unwrap(), "POST", &path, &headers, b"{}").unwrap();
        (response.status, response.text())
    };
    let (status, overview) = call("inspect/overview", key);
    assert!(
        status == 200 && overview.matches("certificate_expiry").count() == 3,
        "{overview}"
    );
    assert!(overview.contains(r#""is_root":true"#), "{overview}");
    assert_eq!([call("kv/put", key).0, call("inspect/overview", "wrong").0], [403, 403]);
    assert!(release.plugin(&["ctl", "kv", "du"]).unwrap().contains("/shop/greeting"));

    rustix::process::kill_process(rustix::process::Pid::from_child(&plugin), rustix::process::Signal::TERM).unwrap();
    assert!(plugin.wait().unwrap().success());
    wait_for("the console in the pod to end", TIMEOUT, || {
        match process::find(|args| args.contains(&"--until-stdin-closes")).count() {
            0 => Ok(()),
            left => Err(format!("{left} processes are left")),
        }
    });
    "served as root and read-only; nothing is left running".to_owned()
}
