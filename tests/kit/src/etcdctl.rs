//! Runs etcd's own command line client, `etcdctl`.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::tls::{Material, Pair};

const LIMIT: Duration = Duration::from_secs(20);

/// The path of the program.
pub fn program() -> PathBuf {
    crate::binary::etcdctl()
}

/// An `etcdctl` with its endpoints and credentials.
#[derive(Clone, Debug)]
pub struct Etcdctl {
    program: PathBuf,
    arguments: Vec<String>,
}

/// An `etcdctl` that keeps running, such as a watch. It is killed when this is dropped.
#[derive(Debug)]
pub struct Running {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl Running {
    /// The next `count` lines of output. Fails the test when a line takes longer than 20 s.
    pub fn lines(&self, count: usize) -> Vec<String> {
        let mut lines = Vec::new();
        while lines.len() < count {
            match self.lines.recv_timeout(LIMIT) {
                Ok(line) => lines.push(line),
                Err(why) => panic!("expected {count} lines from etcdctl, got {lines:?}: {why}"),
            }
        }
        lines
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill(); // fails only if the process has exited already
        let _ = self.child.wait();
    }
}

/// The result of one call: whether it succeeded, and what it printed.
#[derive(Debug)]
pub struct CallOutput {
    pub ok: bool,
    pub out: String,
    pub err: String,
}

impl Etcdctl {
    pub fn new(endpoints: &str) -> Self {
        Self {
            program: crate::binary::etcdctl(),
            arguments: vec![format!("--endpoints={endpoints}")],
        }
    }

    /// Runs another program with the same command line, such as another version.
    pub fn with_program(self, program: PathBuf) -> Self {
        Self { program, ..self }
    }

    /// A copy that uses other endpoints.
    pub fn with_endpoints(&self, endpoints: &str) -> Self {
        let mut other = self.clone();
        other.arguments[0] = format!("--endpoints={endpoints}");
        other
    }

    /// Uses the client certificate of `material`.
    pub fn with_tls(self, material: &Material) -> Self {
        let client = material.client.clone();
        self.with_pair(material, &client)
    }

    pub fn with_pair(mut self, material: &Material, pair: &Pair) -> Self {
        self.arguments.push(format!("--cacert={}", material.ca.display()));
        self.arguments.push(format!("--cert={}", pair.cert.display()));
        self.arguments.push(format!("--key={}", pair.key.display()));
        self
    }

    /// Runs one call to its end. A call that takes longer than 20 s is killed and fails the test.
    pub fn call(&self, arguments: &[&str]) -> CallOutput {
        self.call_with_input(arguments, "")
    }

    pub fn call_with_input(&self, arguments: &[&str], input: &str) -> CallOutput {
        let mut child = self.spawn(arguments);
        let mut stdin = child.stdin.take().unwrap();
        let input = input.to_owned();
        // Another thread writes the input, because this one must read the output: with both pipes full, etcdctl and the
        // test would wait for each other.
        let writer = std::thread::spawn(move || {
            // Fails if etcdctl ends before it has read everything, which is no fault.
            let _ = std::io::Write::write_all(&mut stdin, input.as_bytes());
        });
        let printed = finish(child, arguments);
        writer.join().unwrap();
        printed
    }

    /// Runs a call that must succeed, and returns its standard output.
    pub fn ok(&self, arguments: &[&str]) -> String {
        let printed = self.call(arguments);
        assert!(
            printed.ok,
            "etcdctl {arguments:?} failed: {}{}",
            printed.out, printed.err
        );
        printed.out
    }

    /// Runs a call with `-w json` that must succeed, and returns its output.
    pub fn json(&self, arguments: &[&str]) -> serde_json::Value {
        let mut all = vec!["-w", "json"];
        all.extend_from_slice(arguments);
        let out = self.ok(&all);
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("etcdctl {arguments:?}: {error} in {out:?}"))
    }

    /// Runs a call that must fail, and returns its error output.
    pub fn fails(&self, arguments: &[&str]) -> String {
        let printed = self.call(arguments);
        assert!(
            !printed.ok,
            "etcdctl {arguments:?} should fail, but printed: {}",
            printed.out
        );
        printed.err
    }

    /// Starts a call that keeps running, such as `watch` or `lease keep-alive`.
    pub fn follow(&self, arguments: &[&str]) -> Running {
        let mut child = self.spawn(arguments);
        let out = BufReader::new(child.stdout.take().unwrap());
        let (send, lines) = mpsc::channel();
        // This thread ends with the child, because it reads the child's output.
        std::thread::spawn(move || {
            for line in out.lines() {
                let Ok(line) = line else { return };
                if send.send(line).is_err() {
                    return;
                }
            }
        });
        Running { child, lines }
    }

    fn spawn(&self, arguments: &[&str]) -> Child {
        Command::new(&self.program)
            .args(&self.arguments)
            .args(arguments)
            .env_clear()
            .env("ETCDCTL_API", "3")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("start {}: {error}", self.program.display()))
    }
}

fn finish(child: Child, arguments: &[&str]) -> CallOutput {
    let id = rustix::process::Pid::from_child(&child);
    let done = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let watched = done.clone();
    let guard = std::thread::spawn(move || {
        let deadline = Instant::now() + LIMIT;
        while !watched.load(std::sync::atomic::Ordering::Acquire) {
            if Instant::now() > deadline {
                let _ = rustix::process::kill_process(id, rustix::process::Signal::KILL);
                return true;
            }
            std::thread::park_timeout(Duration::from_millis(100));
        }
        false
    });
    let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
    done.store(true, std::sync::atomic::Ordering::Release);
    guard.thread().unpark();
    assert!(
        !guard.join().unwrap(),
        "etcdctl {arguments:?} took longer than {LIMIT:?}"
    );
    CallOutput {
        ok: status.success(),
        out: String::from_utf8_lossy(&stdout).into_owned(),
        err: String::from_utf8_lossy(&stderr).into_owned(),
    }
}
