//! `kubectl quorate console`: runs `quoratectl console` in a member's pod, and forwards its port. So the cluster's private
//! key stays in the pod.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};

use anyhow::{Context, Result, bail};

use super::kubectl::Kubectl;
use crate::common::{print, runtime};

/// Serve the web console on this machine, as root, until Ctrl-C
#[derive(Debug, clap::Args)]
pub struct Console {
    cluster: String,
    /// The port at 127.0.0.1. 0: any free one
    #[arg(long, default_value_t = crate::console::PORT)]
    port: u16,
    /// Refuse all changes
    #[arg(long)]
    read_only: bool,
}

/// Kills its process when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Console {
    pub fn run(self, kubectl: &Kubectl, out: &mut impl Write) -> Result<()> {
        let pod = kubectl.ready_member(&self.cluster)?;
        let mut exec = vec!["exec", "--stdin", "--quiet", &pod, "--container=quorate", "--"];
        exec.extend(["quoratectl", "console", "--port=0", "--until-stdin-closes"]);
        exec.extend(self.read_only.then_some("--read-only"));
        let (mut console, link) = start(kubectl, &exec).context("start the console in the pod")?;
        let (remote, path) = port_in(&link)?;
        let local = if self.port == 0 {
            String::new()
        } else {
            self.port.to_string()
        };
        let forward = [
            "port-forward",
            "--address=127.0.0.1",
            &pod,
            &format!("{local}:{remote}"),
        ];
        let (mut forwarder, line) = start(kubectl, &forward).context("forward the port; --port=0 takes a free one")?;
        print(out, &format!("http://127.0.0.1:{}{path}\n", port_in(&line)?.0))?;
        let runtime = runtime()?;
        runtime.block_on(async {
            let mut stop = quorate_runtime::command_signals::StopSignal::new()?;
            while console.0.try_wait()?.is_none() && forwarder.0.try_wait()?.is_none() {
                if tokio::time::timeout(std::time::Duration::from_millis(500), stop.received())
                    .await
                    .is_ok()
                {
                    return Ok(());
                }
            }
            bail!("the connection to {pod} has ended: run the command again")
        })
    }
}

/// Returns the process and the first line of its output.
fn start(kubectl: &Kubectl, arguments: &[&str]) -> Result<(Running, String)> {
    let mut command = kubectl.command();
    let started = command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    let mut running = Running(started.context("run kubectl")?);
    let mut lines = BufReader::new(running.0.stdout.take().context("run kubectl")?).lines();
    let first = lines.next().context("kubectl has failed")??;
    // `port-forward` prints a line for each connection, and would stop at a full pipe.
    std::thread::spawn(move || lines.map_while(Result::ok).count());
    Ok((running, first))
}

/// The port after `127.0.0.1:`, and the rest of the line.
fn port_in(line: &str) -> Result<(&str, &str)> {
    let (_, rest) = line
        .split_once("127.0.0.1:")
        .with_context(|| format!("expected an address, and got {line:?}"))?;
    Ok(rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(rest.len())))
}
