//! Runs the examples of a page as written, except for their ports.
//!
//! One shell runs all `sh` blocks of the page in order. Each must print the `text` block that follows it, in which `…`
//! matches any text within a line.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_kit::tools::{self, require};
use quorate_kit::{ports, requires, wait};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use super::REPOSITORY;
use crate::support;

const TIMEOUT: Duration = Duration::from_secs(120);
const END_OF_BLOCK: &str = "-- end of block --";

#[test]
fn recipes() {
    requires!(program("curl"));
    check_on_new_node("start/recipes.md");
}

#[test]
fn v2_api() {
    requires!(program("curl"));
    check_on_new_node("reference/v2.md");
}

#[test]
fn json_gateway() {
    requires!(program("curl"));
    check_on_new_node("reference/gateway.md");
}

#[test]
fn usage() {
    check_on_new_node("operate/top-keys-and-clients.md");
}

#[test]
fn limits() {
    check_on_new_node("operate/tenant-limits.md");
}

#[test]
fn monitoring() {
    requires!(program("curl"));
    check_on_new_node("operate/monitoring.md");
}

#[test]
fn etcds_grpc_proxy_and_gateway_work_in_front_of_a_node() {
    requires!(program("curl"));
    let Some(mut programs) = programs() else { return };
    let Some(etcd) = require(tools::Etcd37) else { return };
    programs.push(etcd.etcd.path);
    let server = support::start();
    let [grpc_proxy, gateway] = [(); 2].map(|()| format!("127.0.0.1:{}", ports::free()));
    // Two steps, because a free port may equal one of the page.
    let page = read("operate/proxies.md")
        .replace("127.0.0.1:23791", "GATEWAY")
        .replace("127.0.0.1:23790", &grpc_proxy)
        .replace("GATEWAY", &gateway);
    let _proxies = check(&page, &server.node.address().to_string(), &programs);
    for proxy in [grpc_proxy, gateway] {
        check(&read("start/recipes.md"), &proxy, &programs);
    }
}

#[test]
fn only_an_ellipsis_matches_other_text() {
    assert!(matches("lease … revoked\nOK", "lease 7f revoked\nOK\n\n"));
    assert!(!matches("lease … revoked", "lease 7f granted"));
    assert!(!matches("lease …", "lease 7f\nError"));
    assert!(!matches("OK", "OKAY"));
    assert!(!matches("OK", ""));
}

fn check_on_new_node(page: &str) {
    let Some(programs) = programs() else { return };
    let server = support::start();
    check(&read(page), &server.node.address().to_string(), &programs);
}

fn read(page: &str) -> String {
    fs::read_to_string(Path::new(REPOSITORY).join("docs").join(page)).unwrap()
}

fn programs() -> Option<Vec<PathBuf>> {
    Some(vec![
        quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")),
        require(tools::program("curl"))?,
        require(tools::program("jq"))?,
    ])
}

/// Runs the examples against `endpoint` and compares their output. Their background jobs live as long as the result.
fn check(page: &str, endpoint: &str, programs: &[PathBuf]) -> Shell {
    let page = page.replace("localhost:2379", endpoint);
    let commands = blocks(&page, "sh");
    let expected = blocks(&page, "text");
    assert!(!commands.is_empty(), "the page has no examples");
    assert_eq!(commands.len(), expected.len(), "each example needs its output");

    let script = commands.join(&format!("echo '{END_OF_BLOCK}'\n"));
    let mut shell = Shell::spawn(&script, endpoint, programs);
    let status = wait::until("the examples to finish", TIMEOUT, || shell.process.try_wait().unwrap());
    assert!(status.success(), "an example failed: {status}");

    let stdout = shell.output("stdout");
    let outputs: Vec<_> = stdout.split(END_OF_BLOCK).collect();
    assert_eq!(outputs.len(), commands.len(), "the shell exited early");
    for ((command, expected), output) in commands.iter().zip(expected).zip(outputs) {
        assert!(
            matches(expected, output),
            "{command}\nprinted:\n{output}\nexpected:\n{expected}"
        );
    }
    shell
}

fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .collect()
}

fn matches(expected: &str, output: &str) -> bool {
    let expected = expected.trim().lines();
    let output = output.trim().lines();
    expected.clone().count() == output.clone().count()
        && expected.zip(output).all(|(pattern, line)| line_matches(pattern, line))
}

fn line_matches(pattern: &str, line: &str) -> bool {
    let Some((literal, pattern)) = pattern.split_once('…') else {
        return pattern == line;
    };
    let Some(rest) = line.strip_prefix(literal) else {
        return false;
    };
    let mut suffixes = (0..=rest.len()).filter_map(|start| rest.get(start..));
    suffixes.any(|suffix| line_matches(pattern, suffix))
}

/// Bash in its own directory and process group. Dropping it kills the group.
struct Shell {
    process: Child,
    /// Leads the group, which keeps the group's id from being reused after bash has exited. It also kills the group if
    /// the test process dies, because its input closes then.
    leader: Child,
    dir: TempDir,
}

impl Shell {
    fn spawn(script: &str, endpoint: &str, programs: &[PathBuf]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        for program in programs {
            symlink(
                program.canonicalize().unwrap(),
                dir.path().join(program.file_name().unwrap()),
            )
            .unwrap();
        }
        let leader = Command::new("bash")
            .args(["-c", "read -r; kill -KILL -- -$$"])
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let process = Command::new("bash")
            .args(["-euo", "pipefail", "-c", script])
            .env_clear()
            .env(
                "PATH",
                format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap()),
            )
            .env("ETCDCTL_ENDPOINTS", endpoint)
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(File::create(dir.path().join("stdout")).unwrap())
            .stderr(File::create(dir.path().join("stderr")).unwrap())
            .process_group(leader.id().try_into().unwrap())
            .spawn()
            .unwrap();
        Self { process, leader, dir }
    }

    fn output(&self, stream: &str) -> String {
        fs::read_to_string(self.dir.path().join(stream)).unwrap_or_default()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // Errors mean that the processes have exited already.
        let _ = kill_process_group(Pid::from_child(&self.leader), Signal::KILL);
        let _ = self.process.wait();
        let _ = self.leader.wait();
        if std::thread::panicking() {
            eprintln!("stdout:\n{}\nstderr:\n{}", self.output("stdout"), self.output("stderr"));
        }
    }
}
