//! How the drill runs commands and waits. All waits let the faults go on.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_kit::cluster::ROOT;
use tempfile::TempDir;

use super::Life;
use super::deployment::Deployment;
use crate::tool::Tool;

/// The drill counts as stuck after this time without the awaited event.
const PATIENCE: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(100);
const PAUSE_BEFORE_REPEATING: Duration = Duration::from_secs(1);

/// The workstation, with the certificates and the backups.
pub struct Operator(TempDir);

impl Operator {
    pub fn new() -> Self {
        let operator = Self(tempfile::tempdir().unwrap());
        let init = "pki init --member all=127.0.0.1 --client operator";
        operator.spawn(init).ends(true);
        operator
    }

    pub fn pki(&self) -> PathBuf {
        self.0.path().join("pki")
    }

    pub fn spawn(&self, line: &str) -> Tool {
        Tool::spawn(self.0.path(), line)
    }

    pub fn spawn_program(&self, program: PathBuf, line: &str) -> Tool {
        Tool::spawn_program(program, self.0.path(), line, &[])
    }
}

/// The flags of `quoratectl` for the cluster's members, without a login.
pub fn anonymously_at(deployment: &Deployment) -> String {
    format!("--endpoints={} {}", deployment.cluster.endpoints(), tls_flags("--"))
}

pub fn as_root_at(deployment: &Deployment) -> String {
    format!("{} --user={}:{}", anonymously_at(deployment), ROOT.name, ROOT.password)
}

/// The flags that name the source of a standby.
pub fn from(source: &Deployment) -> String {
    let endpoints = source.cluster.endpoints();
    let tls = tls_flags("--from-");
    format!("--from={endpoints} {tls} --from-user={}:{}", ROOT.name, ROOT.password)
}

pub fn tls_flags(start: &str) -> String {
    let client = "pki/clients/operator/client";
    format!("{start}cacert=pki/ca.pem {start}cert={client}.pem {start}key={client}-key.pem")
}

impl Life {
    /// Calls `check` until it succeeds. Its error says what is missing.
    #[track_caller]
    pub(super) fn wait<T>(&mut self, what: &str, mut check: impl FnMut(&mut Self) -> Result<T, String>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.tick();
            match check(self) {
                Ok(value) => return value,
                Err(missing) => assert!(Instant::now() < deadline, "timed out waiting for {what}: {missing}"),
            }
            sleep(POLL);
        }
    }

    #[track_caller]
    pub(super) fn wait_until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        self.wait(what, |life| holds(life).then_some(()).ok_or_else(String::new));
    }

    pub(super) fn pass(&mut self, time: Duration) {
        let end = Instant::now() + time;
        self.wait_until("time to pass", |_| Instant::now() >= end);
    }

    /// Waits until the cluster has acknowledged so many further writes of pods.
    #[track_caller]
    pub(super) fn wait_for_writes(&mut self, more: usize) {
        let enough = self.clients.ledger().acknowledged() + more;
        self.wait_until("writes", |life| life.clients.ledger().acknowledged() >= enough);
    }

    /// Returns what the process has printed, as an error unless it has exited with 0.
    #[track_caller]
    pub(super) fn finish(&mut self, mut tool: Tool) -> Result<String, String> {
        let status = self.wait("a command to end", |_| {
            tool.child.try_wait().unwrap().ok_or_else(|| tool.printed())
        });
        if status.success() {
            Ok(tool.printed())
        } else {
            Err(tool.printed())
        }
    }

    /// Runs `quoratectl` once.
    #[track_caller]
    pub(super) fn run(&mut self, line: &str) -> Result<String, String> {
        self.finish(self.operator.spawn(line))
    }

    /// Runs `quoratectl` once, as root in the clients' cluster.
    #[track_caller]
    pub(super) fn ask(&mut self, line: &str) -> Result<String, String> {
        self.run(&format!("{line} {}", as_root_at(&self.main)))
    }

    /// Repeats an action that a fault may interrupt, as an operator does.
    #[track_caller]
    pub(super) fn repeat<T>(&mut self, what: &str, mut action: impl FnMut(&mut Self) -> Result<T, String>) -> T {
        self.wait(what, |life| {
            action(life).inspect_err(|_| life.pass(PAUSE_BEFORE_REPEATING))
        })
    }

    /// Like [`Self::ask`], until the command succeeds.
    #[track_caller]
    pub(super) fn insist(&mut self, line: &str) -> String {
        self.repeat(line, |life| life.ask(line))
    }

    fn tick(&mut self) {
        self.main.tick();
        if let Some(backup) = &mut self.backup {
            let exit = backup.run.child.try_wait().unwrap();
            assert!(exit.is_none(), "backup run has ended with {exit:?}");
        }
        if let Some(standby) = &mut self.standby {
            standby.deployment.tick();
        }
    }
}
