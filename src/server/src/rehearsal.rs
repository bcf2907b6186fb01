//! `quorate rehearse`: finds out, while a member serves, whether it can change its program. For a member of etcd that is
//! the switch in place, and for one of Quorate the way back. `quorate validate` checks only the settings.
//!
//! ```text
//! the member's process ─► its flags, files, user and network ─┬─ etcd's files: settings, data, peers, room, conversion
//!                                                             └─ our files:    settings, room
//! ```
//!
//! A check that fails adds an obstacle, and the others go on where they can. No check writes to the member's files or
//! to its cluster.
//!
//! * [`subject`] — the member and its settings; [`settings`] — their check; [`report`] — what the operator reads;
//! * [`switch`] — the way here; [`peers`] — whether the members reach each other; [`comparison`] — whether their data
//!   are equal; [`etcd_peer`] — the requests for both;
//! * [`way_back`] — the other direction.

mod comparison;
mod etcd_peer;
mod peers;
mod report;
mod settings;
mod subject;
mod switch;
mod way_back;

use std::ffi::OsStr;
use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use quorate_datadir::DataDir;
use quorate_datadir::convert::Trial;
use tokio::runtime::Runtime;

use self::report::Report;
use self::subject::Subject;

/// A word after `quorate` that selects a check instead of a start.
pub struct Command {
    word: &'static str,
    /// What the last line of the report calls it.
    noun: &'static str,
    usage: &'static str,
    without_settings: &'static str,
    run: fn(&[String], &mut Report) -> Result<()>,
}

const REHEARSE: Command = Command {
    word: "rehearse",
    noun: "rehearsal",
    usage: "\
Usage:

  quorate rehearse PID [flags]
    Rehearse with the flags, variables, files, user, network and memory limit of this
    process. Run it as root or as that user. Further flags are those that you will add.

  quorate rehearse flags
    Rehearse with these flags, and with the variables and the limits of this process.

For a member of etcd it rehearses the switch to Quorate, and for a member of Quorate the
way back. It changes nothing. Exit status: 0 if it has found no obstacle, otherwise 1.
",
    without_settings: "name the process of the member, or give its flags",
    run: rehearse,
};

const VALIDATE: Command = Command {
    word: "validate",
    noun: "validation",
    usage: "\
Usage:

  quorate validate [flags]
    Check these flags, the variables of this process, and the certificates, directories
    and other files that they name. Run it as the member's user, before you start or
    restart the member.

It opens no port and changes no data, so the member can keep running.
Exit status: 0 if it has found no obstacle, otherwise 1.
",
    without_settings: "give the member's flags, or its variables",
    run: validate,
};

impl Command {
    pub fn named(word: &OsStr) -> Option<Self> {
        [REHEARSE, VALIDATE].into_iter().find(|command| command.word == word)
    }

    pub fn main(&self) -> ExitCode {
        let words: Option<Vec<String>> = std::env::args_os()
            .skip(2)
            .map(|word| word.into_string().ok())
            .collect();
        let Some(words) = words else {
            return self.refuse("an argument is not valid UTF-8");
        };
        if words
            .iter()
            .any(|word| matches!(word.as_str(), "-h" | "-help" | "--help"))
        {
            let _ = std::io::stdout().write_all(self.usage.as_bytes());
            return ExitCode::SUCCESS;
        }
        if words.is_empty() && !std::env::vars_os().any(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCD_")) {
            return self.refuse(self.without_settings);
        }
        let mut report = Report::default();
        if let Err(error) = (self.run)(&words, &mut report) {
            report.obstacle(format_args!("{error:#}"));
            report.note("the remaining checks have not run");
        }
        report.finish(self.noun, self.word)
    }

    fn refuse(&self, reason: &str) -> ExitCode {
        let _ = write!(std::io::stderr(), "quorate {}: {reason}\n{}", self.word, self.usage);
        ExitCode::from(2)
    }
}

fn validate(words: &[String], report: &mut Report) -> Result<()> {
    if let Some(word) = words.first().filter(|word| !word.starts_with('-')) {
        bail!("{word:?} is no flag: give the settings of the next start, because a running process has the old ones");
    }
    let mut subject = Subject::find(words, report)?;
    settings::check_directories(&subject.config, report);
    // The check generates the certificates of --auto-tls, which must not replace those of the running member.
    let config = &mut subject.config;
    let generates = config.client_tls.is_self_signed() || config.peer_tls.is_self_signed();
    let scratch = generates.then(tempfile::tempdir).transpose();
    let scratch = scratch.context("create a temporary directory")?;
    if let Some(scratch) = &scratch {
        config.data_dir = scratch.path().to_owned();
    }
    // The dialer needs a runtime.
    let runtime = runtime()?;
    let _entered = runtime.enter();
    settings::check(&subject, report);
    Ok(())
}

fn runtime() -> Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("start the runtime")
}

fn rehearse(words: &[String], report: &mut Report) -> Result<()> {
    // Before the runtime, because it needs a process with one thread.
    let subject = Subject::find(words, report)?;
    let runtime = runtime()?;
    let config = &subject.config;
    let data_dir = config.data_dir.display();
    if Trial::is_possible(&config.data_dir, config.wal_dir.as_deref()) {
        report.title(format_args!(
            "The switch of member {} from etcd, with {data_dir}",
            config.name
        ));
        runtime.block_on(switch::rehearse(&subject, report))
    } else if DataDir::is_initialized(&config.data_dir) {
        report.title(format_args!(
            "The way back of member {} to etcd, with {data_dir}",
            config.name
        ));
        // etcd starts with them, but they would stop an upgrade of this member.
        subject.gaps().iter().for_each(|gap| report.note(gap));
        runtime.block_on(way_back::rehearse(&subject, report))
    } else {
        subject.gaps().iter().for_each(|gap| report.obstacle(gap));
        bail!("{data_dir} has no data of a member, or this user can't read it: name the member's process, as root")
    }
}
