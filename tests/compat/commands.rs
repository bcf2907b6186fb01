//! Compares the commands of `quoratectl` with etcdctl: outputs, exit codes and errors, each on a node of its own, and
//! on an etcd of its own. `QUORATE_ETCDCTL` names another etcdctl than Debian's for the v3 API.

use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_kit::tools::{self, require};
use quorate_kit::{Binary, Config, Node};

/// The result of a command: exit code, output, and errors without log lines.
type Printed = (Option<i32>, String, String);

/// Splits a line at blanks. A word in single quotes stands as it is.
fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = line;
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('\'') {
            Some(quoted) => quoted.split_once('\'').unwrap(),
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        words.push(word);
        rest = after.trim_start();
    }
    words
}

/// A list of commands, and for which API and which server they are.
struct Round<'a> {
    api: &'a str,
    server: &'a Binary,
    flags: &'a [&'a str],
    lines: &'a [&'a str],
}

/// Also returns the output as it is.
fn run_command(program: &Path, endpoint: &str, round: &Round<'_>, line: &str) -> (Printed, String) {
    let (command, input) = line.split_once(" | ").unwrap_or((line, ""));
    // Neither program may wait for ever.
    let mut child = Command::new("timeout")
        .arg("10")
        .arg(program)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("ETCDCTL_API", round.api)
        .env("ETCDCTL_ENDPOINTS", endpoint)
        .args(round.flags)
        .args(words(command))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let input = input.replace("\\n", "\n").replace("\\t", "\t").replace("\\\\", "\\");
    // A command that reads nothing may have ended before.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let ended = child.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&ended.stderr);
    // Log lines, and the help that etcdctl prints after some errors.
    let errors = errors.lines().filter(|line| !line.starts_with('{'));
    let errors = errors.take_while(|line| !line.starts_with("Usage:"));
    let out = String::from_utf8_lossy(&ended.stdout).into_owned();
    let errors = errors.collect::<Vec<_>>().join("\n");
    let printed = (
        ended.status.code(),
        without_random_parts(&out),
        without_random_parts(errors.trim_end()),
    );
    (printed, out)
}

/// Replaces what is different each time: ids that the server draws, and times.
fn without_random_parts(text: &str) -> String {
    let mut plain = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix("\"expiration\":\"") {
            plain += "EXPIRATION";
            rest = after.split_once('"').unwrap().1;
            continue;
        }
        if let Some(after) = rest.strip_prefix("remaining(") {
            // The two programs run at different times after the grant, so the seconds are rounded up to tens.
            let (seconds, after) = after.split_once('s').unwrap();
            plain += &format!("remaining({}s", seconds.parse::<u64>().unwrap().next_multiple_of(10));
            rest = after;
            continue;
        }
        if let Some(after) = rest.strip_prefix("took").or(rest.strip_prefix("Took")) {
            plain += "TOOK";
            rest = after.find('\n').map_or("", |end| &after[end..]);
            continue;
        }
        let end = rest
            .find(|letter: char| !letter.is_ascii_hexdigit())
            .unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        plain += if word.len() >= 15 { "ID" } else { word };
        let mut letters = after.chars();
        plain.extend(letters.next());
        rest = letters.as_str();
    }
    plain
}

/// Both nodes have the same ports, and so the same ids.
fn run_commands(program: &Path, ports: &mut Option<(u16, u16)>, round: &Round<'_>) -> Vec<Printed> {
    let dir = tempfile::tempdir().unwrap();
    // Etcd has no v2 API since 3.6, and no flag for it.
    let flag = if round.api == "2" {
        "--enable-v2=true"
    } else {
        "--bcrypt-cost=4"
    };
    let mut config = Config::new(round.server.clone(), dir.path()).flag(flag);
    let (client, peer) = *ports.get_or_insert((config.client_port, config.peer_port));
    config.client_port = client;
    config.peer_port = peer;
    let node = Node::start(config);
    let endpoint = format!("http://{}", node.address());
    let mut lease = String::new();
    let mut all = Vec::new();
    for line in round.lines {
        let (printed, out) = run_command(program, &endpoint, round, &line.replace("LEASE", &lease));
        if let Some(id) = out.strip_prefix("lease ").and_then(|rest| rest.split(' ').next()) {
            lease = id.to_owned();
        }
        all.push(printed);
    }
    all
}

fn lines(list: &str) -> Vec<&str> {
    list.lines().filter(|line| !line.starts_with('#')).collect()
}

/// Runs the lists with both programs, and fails if they say different things.
fn compare(theirs: &Path, rounds: &[Round<'_>]) {
    let dir = tempfile::tempdir().unwrap();
    let ours = dir.path().join("etcdctl");
    symlink(quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")), &ours).unwrap();
    let mut differ = Vec::new();
    for round in rounds {
        let mut ports = None;
        let [ours, theirs] = [ours.as_path(), theirs].map(|program| run_commands(program, &mut ports, round));
        for ((line, ours), theirs) in round.lines.iter().zip(ours).zip(theirs) {
            if ours != theirs {
                let server = round.server.path.display();
                let flags = round.flags;
                differ.push(format!(
                    "{server} {flags:?} {line}\n  ours    {ours:?}\n  etcdctl {theirs:?}"
                ));
            }
        }
    }
    assert!(differ.is_empty(), "{}", differ.join("\n"));
}

#[test]
fn quoratectl_prints_what_etcdctl_prints() {
    let lines = lines(include_str!("commands/v3.txt"));
    let keys = lines.iter().copied();
    let keys: Vec<_> = keys
        .filter(|line| ["put", "get", "del"].contains(&&line[..3]))
        .collect();
    let Some(servers) = crate::v2::servers() else { return };
    let round = |server, flags, lines| Round {
        api: "3",
        server,
        flags,
        lines,
    };
    let rounds = [
        round(&servers.ours, &[], &lines),
        round(&servers.ours, &["-w", "json"], &keys),
        round(&servers.ours, &["-w", "fields"], &keys),
        round(&servers.oracle, &[], &lines),
    ];
    compare(&quorate_kit::binary::etcdctl(), &rounds);
}

#[test]
fn quoratectl_prints_what_the_newest_etcdctl_prints() {
    let Some(newest) = require(tools::Etcd37) else { return };
    let old = lines(include_str!("commands/v3.txt"));
    let new = lines(include_str!("commands/v3-new.txt"));
    let ours = crate::ours();
    let etcd = newest.etcd;
    let round = |server, lines| Round {
        api: "3",
        server,
        flags: &[],
        lines,
    };
    let rounds = [
        round(&ours, &old),
        round(&ours, &new),
        round(&etcd, &old),
        round(&etcd, &new),
    ];
    compare(&newest.etcdctl, &rounds);
}

#[test]
fn quoratectl_has_the_commands_of_the_v2_api() {
    let lines = lines(include_str!("commands/v2.txt"));
    let Some(servers) = crate::v2::servers() else { return };
    let rounds = [&servers.ours, &servers.oracle].map(|server| Round {
        api: "2",
        server,
        flags: &[],
        lines: &lines,
    });
    compare(&servers.oracle.path.with_file_name("etcdctl"), &rounds);
}

#[test]
fn words_are_split_as_a_shell_does() {
    assert_eq!(words("get '' --prefix"), ["get", "", "--prefix"]);
    assert_eq!(words("put b 'x y'"), ["put", "b", "x y"]);
}
