//! A child process that never outlives us. Dropping a [`Process`] kills it. A panic kills all of them, because release
//! builds abort without dropping. If `setpriv` exists, the kernel kills them when we are killed.

use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::Context;
pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};
use unreaped::ALIVE;

const SETPRIV: &str = "/usr/bin/setpriv";

pub struct Process {
    child: Child,
    pid: Pid,
}

impl Process {
    /// Starts the command `words`, with its output appended to the file `log`.
    pub fn spawn(words: &[OsString], log: &Path) -> anyhow::Result<Self> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(log)
            .context("open the server's log")?;
        let mut command = if Path::new(SETPRIV).exists() {
            let mut command = Command::new(SETPRIV);
            command.args(["--pdeathsig", "KILL", "--"]).args(words); // setpriv execs it, so the process id stays
            command
        } else {
            let mut command = Command::new(&words[0]);
            command.args(&words[1..]);
            command
        };
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("share the server's log")?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("start {}", words[0].display()))?;
        let pid = Pid::from_child(&child);
        unreaped::add(pid);
        Ok(Self { child, pid })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        kill_process(self.pid, signal).context("signal the server")
    }

    /// Returns the exit status if the process has exited, and reaps it.
    pub fn exited(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let status = self.child.try_wait().context("wait for the server")?;
        if status.is_some() {
            unreaped::remove(self.pid);
        }
        Ok(status)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
        unreaped::remove(self.pid);
    }
}

/// Kills every running server when any thread panics.
pub fn kill_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if let Ok(alive) = ALIVE.try_lock() {
            for pid in alive.iter() {
                let _ = kill_process(*pid, Signal::KILL);
            }
        }
        report(panic);
    }));
}

/// Processes that have not been reaped yet. So their ids can't have been reused, and it is safe to kill them.
mod unreaped {
    use std::sync::Mutex;

    use rustix::process::Pid;

    pub static ALIVE: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

    pub fn add(pid: Pid) {
        ALIVE.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).push(pid);
    }

    pub fn remove(pid: Pid) {
        ALIVE
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
            .retain(|alive| *alive != pid);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn is_running(pid: Pid) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
        stat.is_ok_and(|stat| !stat.contains(") Z "))
    }

    #[test]
    fn a_dropped_process_is_dead() {
        let dir = tempfile::tempdir().unwrap();
        let process = Process::spawn(&["sleep".into(), "600".into()], &dir.path().join("log")).unwrap();
        let pid = process.pid;
        assert!(is_running(pid));
        drop(process);
        assert!(!is_running(pid));
    }
}
