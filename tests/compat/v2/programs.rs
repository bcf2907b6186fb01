//! Debian's `etcdctl` with `ETCDCTL_API=2`: each command prints the same, and ends with the same code, on both servers.

use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_kit::etcdctl::program;

use super::{Side, Sides};

const COMMANDS: &[&str] = &[
    "mk /first 1",
    "mk /first 2",
    "mk --in-order /queue a",
    "mk --in-order /queue b",
    "mkdir /dir",
    "mkdir /dir",
    "mkdir --ttl 500 /passing",
    "set /dir/a 1",
    "set --ttl 500 /dir/b 2",
    "set --swap-with-value 2 /dir/a 3",
    "set --swap-with-value 1 /dir/a 3",
    "set --swap-with-index 1 /dir/a 3",
    "get /dir/a",
    "get /nothing",
    "get /dir",
    "-o extended get /dir/a",
    "-o json get /dir/a",
    "get --quorum /dir/a",
    "update /dir/a 4",
    "update --ttl 500 /dir/a 4",
    "update /nothing 4",
    "setdir /made",
    "setdir --ttl 500 /made",
    "updatedir --ttl 500 /made",
    "updatedir --ttl 500 /nothing",
    "ls --sort",
    "ls --sort -p",
    "ls --recursive --sort -p /",
    "ls /nothing",
    "rm --with-value 3 /dir/a",
    "rm --with-value 4 /dir/a",
    "rm --with-index 1 /dir/b",
    "rm /dir",
    "rmdir /dir",
    "rmdir /made",
    "rm --dir /passing",
    "rm --recursive /dir",
    "rm /dir",
    "watch --after-index 5 /first",
    "cluster-health",
    "member list",
    "member remove 12",
];

pub fn agree(two: &mut Sides) {
    for command in COMMANDS {
        let [ours, etcd] = [&two.ours, &two.etcd].map(|side| run(side, &command.split(' ').collect::<Vec<_>>()));
        assert_eq!(ours, etcd, "etcdctl {command}");
    }
    for words in [
        &["watch", "--forever", "--recursive", "/seen"][..],
        &[
            "exec-watch",
            "--recursive",
            "/seen",
            "--",
            "sh",
            "-c",
            "env | grep ^ETCD_WATCH | sort",
        ],
    ] {
        let watching = [&two.ours, &two.etcd].map(|side| {
            let mut watch = command(side, words);
            watch.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
        });
        // The program says nothing when it has begun to wait.
        std::thread::sleep(Duration::from_millis(700));
        for change in [
            &["set", "/seen/a", "1"][..],
            &["rm", "/seen/a"],
            &["set", "/seen/b", "2"],
        ] {
            for side in [&two.ours, &two.etcd] {
                assert_eq!(run(side, change).0, Some(0));
                std::thread::sleep(Duration::from_millis(150));
            }
        }
        let [ours, etcd] = watching.map(|mut watch| {
            watch.kill().unwrap();
            String::from_utf8(watch.wait_with_output().unwrap().stdout).unwrap()
        });
        assert!(!ours.is_empty());
        assert_eq!(ours, etcd, "{words:?}");
    }
}

fn command(side: &Side, words: &[&str]) -> Command {
    let mut command = Command::new(program());
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("ETCDCTL_API", "2")
        .args(["--endpoints", &side.node.config.client_url()])
        .args(words);
    command
}

/// Exit code, output and errors, without the addresses and ids of the server.
fn run(side: &Side, words: &[&str]) -> (Option<i32>, String, String) {
    let ended = command(side, words).stdin(Stdio::null()).output().unwrap();
    let text = |bytes| without_addresses(side, String::from_utf8(bytes).unwrap());
    (ended.status.code(), text(ended.stdout), text(ended.stderr))
}

/// Replaces the ports and ids of a server by their names.
pub fn without_addresses(side: &Side, mut text: String) -> String {
    let config = &side.node.config;
    for (given, name) in [(config.client_port, "CLIENT"), (config.peer_port, "PEER")] {
        text = text.replace(&given.to_string(), name);
    }
    let is_id = |word: &str| word.len() > 13 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let words = text.split_inclusive([' ', ':', '\n', '"']);
    let hide = |word: &str| {
        if is_id(&word[..word.len() - 1]) {
            format!("ID{}", &word[word.len() - 1..])
        } else {
            word.to_owned()
        }
    };
    words.map(hide).collect()
}
