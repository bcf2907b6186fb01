//! `kubectl quorate`: this program under the name `kubectl-quorate`. It calls `kubectl`, so it works with every way of
//! logging in that `kubectl` knows.
//!
//! * [`kubectl`] — runs `kubectl`; [`tasks`] — creates the controller's objects and follows them;
//! * [`report`] — collects what a support request needs; [`console`] — serves the web console.

mod console;
mod kubectl;
mod report;
mod tasks;

use std::ffi::OsString;
use std::io::{IsTerminal, Write};

use anyhow::{Result, bail};
use clap::{Parser, Subcommand};

use self::kubectl::Kubectl;
use crate::common::{Dialect, FAILED, WRONG_COMMAND_LINE, print, terminal};

const DATA_DIR: &str = "/var/lib/quorate";

/// Look after clusters of Quorate on Kubernetes
///
/// CLUSTER is the name of a QuorateCluster, or of a StatefulSet of the chart.
#[derive(Debug, Parser)]
#[command(name = "kubectl quorate", bin_name = "kubectl quorate", max_term_width = terminal::HELP_WIDTH)]
struct CommandLine {
    #[command(flatten)]
    kubectl: Kubectl,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the conditions, members and backups
    Status {
        cluster: String,
    },
    /// Run a command of quoratectl as root, such as `ctl kv get --prefix /`
    Ctl {
        cluster: String,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<String>,
    },
    Console(console::Console),
    Backup(tasks::Backup),
    Restore(tasks::Restore),
    Recover(tasks::Recover),
    /// Replace the cluster's CA while it serves
    RotateCa {
        cluster: String,
    },
    /// Delete the data that restores and recoveries have set aside
    DropPrevious {
        cluster: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Print objects, events and logs for a support request. It has no Secrets
    Report {
        cluster: String,
    },
}

pub fn run(words: &[OsString], out: &mut impl Write, err: &mut impl Write) -> u8 {
    let words = std::iter::once("kubectl quorate".into()).chain(words.iter().cloned());
    let done = match CommandLine::try_parse_from(words) {
        Ok(line) => line.command.run(&line.kubectl, out),
        Err(error) if error.use_stderr() => {
            let _ = print(err, &error.render().to_string());
            return WRONG_COMMAND_LINE;
        }
        Err(help) => print(out, &help.render().to_string()).map(|()| 0).map_err(Into::into),
    };
    done.unwrap_or_else(|error| {
        let _ = print(err, &(Dialect::Quoratectl.error(&format!("{error:#}")) + "\n"));
        FAILED
    })
}

impl Command {
    /// Returns the exit code.
    fn run(self, kubectl: &Kubectl, out: &mut impl Write) -> Result<u8> {
        match self {
            Self::Status { cluster } => return status(kubectl, &cluster, out),
            Self::Ctl { cluster, command } => return kubectl.quoratectl(&cluster, &command),
            Self::Console(console) => console.run(kubectl, out)?,
            Self::Backup(backup) => backup.run(kubectl, out)?,
            Self::Restore(restore) => restore.run(kubectl, out)?,
            Self::Recover(recover) => recover.run(kubectl, out)?,
            Self::RotateCa { cluster } => {
                let request = format!("quorate.io/rotate-ca={:.0}", jiff::Timestamp::now());
                kubectl.output(&["annotate", "--overwrite", "statefulset", &cluster, &request], "")?;
                writeln!(out, "requested; `kubectl quorate status {cluster}` shows the progress")?;
            }
            Self::DropPrevious { cluster, yes } => drop_previous(kubectl, &cluster, yes, out)?,
            Self::Report { cluster } => report::write(kubectl, &cluster, out)?,
        }
        Ok(0)
    }
}

fn status(kubectl: &Kubectl, cluster: &str, out: &mut impl Write) -> Result<u8> {
    let set = kubectl.get(&["statefulset", cluster])?;
    let mut text = String::new();
    match kubectl.get(&["quoratecluster", cluster]) {
        Ok(object) => {
            for condition in object["status"]["conditions"].as_array().into_iter().flatten() {
                let [kind, status, message] =
                    ["type", "status", "message"].map(|key| condition[key].as_str().unwrap_or(""));
                text += &format!("{kind:18} {status:7} {message}\n");
            }
        }
        Err(_) => {
            let status = set["metadata"]["annotations"]["quorate.io/status"].as_str();
            text += &format!("{}\n", status.unwrap_or("no controller manages this cluster"));
        }
    }
    for (kind, object) in tasks::of_cluster(kubectl, cluster) {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        text += &format!("{kind}/{name}: {}\n", tasks::message(&object));
    }
    print(out, &(text + "\n"))?;
    kubectl.quoratectl(cluster, &["status".to_owned()])
}

fn drop_previous(kubectl: &Kubectl, cluster: &str, yes: bool, out: &mut impl Write) -> Result<()> {
    let flag = format!("--drop-previous={DATA_DIR}");
    let run = |pod: &str, more: &[&str]| {
        let exec = ["exec", pod, "--container=quorate", "--", "quoratectl", "job", &flag];
        kubectl.output(&[&exec, more].concat(), "")
    };
    tasks::ensure_no_restore(kubectl, cluster)?;
    let mut pods = Vec::new();
    for pod in kubectl.members(cluster)? {
        let found = run(&pod, &["--dry-run"])?;
        print(
            out,
            &found.lines().map(|path| format!("{pod}: {path}\n")).collect::<String>(),
        )?;
        pods.extend((!found.is_empty()).then_some(pod));
    }
    if pods.is_empty() {
        return Ok(writeln!(out, "no pod has previous data")?);
    }
    if !yes {
        confirm("Delete these data for good?", out)?;
        // A restore may have begun while the prompt was waiting.
        tasks::ensure_no_restore(kubectl, cluster)?;
    }
    pods.iter().try_for_each(|pod| run(pod, &[]).map(drop))?;
    Ok(writeln!(out, "deleted")?)
}

fn confirm(question: &str, out: &mut impl Write) -> Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!("nothing was changed: add --yes to go on without a terminal");
    }
    print(out, &format!("{question} Type yes: "))?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.trim() {
        "yes" => Ok(()),
        _ => bail!("nothing was changed"),
    }
}
