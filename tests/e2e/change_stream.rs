//! Everything that is built on the change stream.
//!
//! - [`migration`]: exact imports; [`inexact`]: the others; [`apiserver`]: one under a running kube-apiserver;
//! - [`cutover`]: signals, crashes and rivals behind the fence; [`logins`]: users and roles;
//! - [`standby`]: an import that keeps running; [`standby_search`]: generated actions of its operator;
//!   [`reconnections`]: a connection to the source ends at the worst moment; [`v2`]: imports and snapshots of v2 data;
//! - [`backup`]: restores of generated histories; [`backup_faults`]: damaged backups, other writers, full disks;
//!   [`backup_lineages`]: restored and unrelated clusters, and the last release;
//!   [`s3`]: a real object store; [`staging`]: restores beside a running member, as the controller runs them.
//!
//! [`history`] generates the writes and compares the states. [`proxy`] holds back a command's requests.

mod apiserver;
mod backup;
mod backup_faults;
mod backup_lineages;
mod cutover;
mod history;
mod inexact;
mod logins;
mod migration;
mod proxy;
mod reconnections;
mod s3;
mod staging;
mod standby;
mod standby_search;
mod v2;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_kit::wait::until;
use quorate_kit::{Binary, Config, Node};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{TestDir, binary};

const TIMEOUT: Duration = Duration::from_secs(90);

fn unique(name: &str) -> String {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    format!("{name}-{}", COUNT.fetch_add(1, Ordering::Relaxed))
}

fn config(dir: &TestDir, binary: Binary) -> Config {
    let mut config = Config::new(binary, dir.path());
    config.name = unique("node");
    if config.binary.is_34() {
        config.flag("--enable-v2")
    } else {
        config
    }
}

fn start(dir: &TestDir) -> Node {
    Node::start(config(dir, binary()))
}

fn url(node: &Node) -> String {
    node.config.client_url()
}

/// The flags that restore the data directory of this member.
fn member_flags(config: &Config) -> String {
    let name = &config.name;
    let peer = config.advertised_peer_url();
    let cluster = Some(config.initial_cluster.clone()).filter(|cluster| !cluster.is_empty());
    format!(
        "--name={name} --initial-cluster={} --initial-advertise-peer-urls={peer} --data-dir={}",
        cluster.unwrap_or_else(|| format!("{name}={peer}")),
        config.data_dir().display()
    )
}

/// A process of `quoratectl`. Dropping it kills it.
struct Tool {
    child: Child,
    log: PathBuf,
}

impl Tool {
    fn spawn(dir: &Path, line: &str) -> Self {
        Self::spawn_with(dir, line, &[])
    }

    fn spawn_with(dir: &Path, line: &str, variables: &[(&str, String)]) -> Self {
        Self::spawn_program(
            quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")),
            dir,
            line,
            variables,
        )
    }

    fn spawn_program(program: impl AsRef<Path>, dir: &Path, line: &str, variables: &[(&str, String)]) -> Self {
        let log = dir.join(unique("quoratectl.log"));
        let file = File::create(&log).unwrap();
        let mut command = Command::new(program.as_ref());
        command
            .args(line.split_whitespace())
            .envs(variables.iter().cloned())
            .current_dir(dir);
        let child = command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Self { child, log }
    }

    fn printed(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into_owned()
    }

    #[track_caller]
    fn wait_for(&mut self, text: &str) {
        until(&format!("quoratectl to print {text:?}"), TIMEOUT, || {
            let has_ended = self.child.try_wait().unwrap().is_some();
            let is_printed = self.printed().contains(text);
            assert!(
                is_printed || !has_ended,
                "it ended without {text:?}: {}",
                self.printed()
            );
            is_printed.then_some(())
        });
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    #[track_caller]
    fn ends(mut self, succeeds: bool) -> String {
        let status = until("quoratectl to end", TIMEOUT, || self.child.try_wait().unwrap());
        assert_eq!(status.success(), succeeds, "{}", self.printed());
        self.printed()
    }

    #[track_caller]
    fn stop(self) -> String {
        self.signal(Signal::TERM);
        self.ends(true)
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- quoratectl printed:\n{}", self.printed());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
fn ok(dir: &TestDir, line: &str) -> String {
    Tool::spawn(dir.path(), line).ends(true)
}

#[track_caller]
fn fails(dir: &TestDir, line: &str) -> String {
    Tool::spawn(dir.path(), line).ends(false)
}

#[track_caller]
fn assert_has(printed: &str, texts: &[&str]) {
    for text in texts {
        assert!(printed.contains(text), "{text:?} is missing in: {printed}");
    }
}
