//! The command line of Quorate: one module for each group of commands.
//!
//! * [`common`] — what all commands share: flags, failures, output;
//! * [`pki`] — certificates for members and clients;
//! * [`snapshot`] — checks and restores snapshots; [`snapshot_download`] — fetches one;
//! * [`backup`] — continuous backups;
//! * [`import`] — takes over the data of another cluster; [`standby`] — keeps a read-only copy of one;
//! * [`new_member`], [`source_flags`] and [`time_flags`] — the flags that these share;
//! * [`status`] — a cluster on one screen; [`bench`] — loads one and measures it;
//! * [`inspect`] — `ls`, `du`, `top`, `limit`, `audit` and `log-level`; [`console`] — the web console on loopback;
//! * [`template`] — keeps configuration files equal to keys; [`text_file`] — reads the files of users;
//! * [`offline`] — checks, repairs and defragments the data directory of a stopped member;
//! * [`kubernetes`] — Secrets in Kubernetes; [`job`] — the command of the controller's pods;
//! * [`plugin`] — `kubectl quorate`;
//! * [`etcdctl`] — the commands of etcd's client;
//! * [`v2`] — the commands of etcdctl's older half, for the v2 API;
//! * [`etcdutl`] — the program under that name;
//! * [`help`] — the first page of the help; [`completion`] — shell completions; [`man`] — manual pages;
//! * [`progress`] — progress bars;
//! * [`go_flags`] — flags as Go reads them.
//!
//! Exit codes: 0 done, 1 failed, 2 wrong command line.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backup;
mod bench;
mod common;
mod completion;
mod console;
mod etcdctl;
mod etcdutl;
mod go_flags;
mod help;
mod import;
mod inspect;
mod job;
mod kubernetes;
mod man;
mod new_member;
mod offline;
mod pki;
mod plugin;
mod progress;
mod snapshot;
mod snapshot_download;
mod source_flags;
mod standby;
mod status;
mod template;
mod text_file;
mod time_flags;
mod v2;

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};

use self::common::command_line::{command_first, help_as_flag, without_global_flags};
use self::common::{Dialect, FAILED, Output, UsageError, WRONG_COMMAND_LINE, error_style, print, terminal};

/// The command line of Quorate
#[derive(Debug, Parser)]
#[command(name = "quoratectl", disable_help_subcommand = true, max_term_width = terminal::HELP_WIDTH)]
struct CommandLine {
    /// Print the versions
    #[arg(long)]
    version: bool,

    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Make, renew and list certificates for members and clients
    Pki(Box<pki::Arguments>),
    /// Back up with `snapshot save`; check and restore snapshots
    Snapshot(snapshot::Arguments),
    Backup(Box<backup::Arguments>),
    Import(Box<import::Arguments>),
    Standby(Box<standby::Arguments>),
    Status(Box<status::Arguments>),
    Ls(Box<inspect::Ls>),
    Du(Box<inspect::Du>),
    Top(Box<inspect::Top>),
    Limit(Box<inspect::Limit>),
    Audit(inspect::Audit),
    LogLevel(Box<inspect::LogLevel>),
    Console(Box<console::Arguments>),
    Template(Box<template::Arguments>),
    Bench(Box<bench::Arguments>),
    /// Check the data of a stopped member, or load-test a cluster
    ///
    /// Without a command, it reads all data of a stopped member, names what is corrupt, and changes nothing.
    Check(offline::Check),
    Repair(offline::Repair),
    ToEtcd(offline::ToEtcd),
    /// Free unused disk space of running members, or of a stopped one
    ///
    /// It defragments the members at --endpoints, or with --data-dir the files of a stopped member.
    Defrag(offline::Defrag),
    /// Compute the hash of all keys, by which members are compared
    Hashkv {
        #[command(flatten)]
        hash: offline::HashKv,
        /// Output: simple, json, fields or table
        #[arg(short, long, default_value = "simple", value_name = "FORMAT")]
        write_out: snapshot::Format,
    },
    Migrate(offline::Migrate),
    /// Print the script that lets a shell complete commands and flags
    Completion(completion::Completion),
    Man(man::Man),
    /// Print the versions
    Version,
    /// Print this, or the help of a command
    Help,
}

/// Runs one command. `args` does not contain the program's name. If the output is closed, the exit code says that the
/// command failed.
pub fn run(args: impl Iterator<Item = OsString>, out: &mut impl Write, err: &mut impl Write) -> ExitCode {
    let args: Vec<_> = args.collect();
    let args = help_as_flag(&args).unwrap_or(args);
    if args.first().is_some_and(|word| word == "v2") {
        return ExitCode::from(v2::run("quoratectl v2", &args[1..], out, err));
    }
    if etcdctl::has_command(&args) {
        let words: Vec<_> = std::iter::once("quoratectl".into()).chain(args).collect();
        return ExitCode::from(etcdctl::run(&words, out, err));
    }
    ExitCode::from(run_own_command(args.into_iter(), out, err))
}

/// Like [`run`], with the program's name first. Under the name `etcdutl`, it behaves as that program.
pub fn run_as(mut words: impl Iterator<Item = OsString>, out: &mut impl Write, err: &mut impl Write) -> ExitCode {
    quorate_runtime::command_signals::end_first_process_on_signals();
    let name = words.next().unwrap_or_default();
    let is_named = |wanted: &str| Path::new(&name).file_name().is_some_and(|name| name == wanted);
    let words: Vec<_> = words.collect();
    if is_named("kubectl-quorate") {
        return ExitCode::from(plugin::run(&words, out, err));
    }
    let is_offline = etcdctl::is_offline(&words);
    if is_named("etcdctl") && !is_offline {
        let words: Vec<_> = std::iter::once(name).chain(words).collect();
        if std::env::var("ETCDCTL_API").is_ok_and(|version| version == "2") {
            return ExitCode::from(v2::run("etcdctl", &words[1..], out, err));
        }
        return ExitCode::from(etcdctl::run(&words, out, err));
    }
    if !is_named("etcdutl") && !is_named("etcdctl") {
        return run(words.into_iter(), out, err);
    }
    let words = if is_named("etcdctl") {
        without_global_flags(&words, Some("write-out"))
    } else {
        words
    };
    let mut output = Output::default();
    let done = etcdutl::run(std::iter::once(name).chain(words), &mut output);
    let printed = print(out, &output.text);
    let _ = print(err, &etcdutl::log_lines(&output));
    let code = match done {
        Ok(()) if printed.is_ok() => 0,
        Ok(()) => FAILED,
        Err((code, text)) => {
            let _ = print(err, &text);
            code
        }
    };
    ExitCode::from(code)
}

fn run_own_command(args: impl Iterator<Item = OsString>, out: &mut impl Write, err: &mut impl Write) -> u8 {
    let words: Vec<_> = std::iter::once(OsString::from("quoratectl")).chain(args).collect();
    // Flags may stand before the command, as in etcdctl.
    let words = command_first(&words);
    let words = match words.get(1).and_then(|word| word.to_str()) {
        Some("version" | "completion") => without_global_flags(&words, None),
        Some("snapshot") => {
            let words = without_global_flags(&words, Some("write-out"));
            // The parser reports what is wrong with them.
            go_flags::resolve(&words, &CommandLine::command()).unwrap_or(words)
        }
        _ => words,
    };
    let mut output = Output::default();
    let result = match parse(&words) {
        // Only the controller uses it, so the help and the completions leave it out.
        _ if words.get(1).is_some_and(|word| word == "job") => job::run(&words[1..], run_for_job, &mut output),
        Ok(line) => line.run(&mut output),
        Err(error) if error.use_stderr() => {
            let text = match error.kind() {
                ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => error.render().to_string(),
                _ => Dialect::Quoratectl.error(&error_style::usage_error(&error)) + "\n",
            };
            // If the message can't be printed, the exit code still reports the error.
            let _ = print(err, &text);
            return WRONG_COMMAND_LINE;
        }
        Err(help) => {
            output.text = help.render().to_string();
            Ok(())
        }
    };
    let printed = if output.is_coloured {
        out.write_all(output.text.as_bytes()).and_then(|()| out.flush())
    } else {
        print(out, &output.text)
    };
    let _ = print(err, &output.warnings);
    match result {
        Ok(()) if printed.is_ok() => 0,
        Ok(()) if output.has_cut_over => {
            let _ = print(err, &output.text);
            0
        }
        Ok(()) => FAILED,
        Err(error) => {
            let _ = print(err, &(Dialect::Quoratectl.error(&format!("{error:#}")) + "\n"));
            if error.is::<UsageError>() {
                WRONG_COMMAND_LINE
            } else {
                FAILED
            }
        }
    }
}

fn run_for_job(words: &[OsString], output: &mut Output) -> anyhow::Result<()> {
    let line = parse(words).map_err(|error| anyhow::anyhow!(error_style::usage_error(&error)))?;
    line.run(output)
}

fn parse(words: &[OsString]) -> Result<CommandLine, clap::Error> {
    CommandLine::try_parse_from(words).map_err(|own| {
        // Help and suggestions also cover the commands of etcdctl.
        let lists_commands = |error: &clap::Error| {
            matches!(
                error.kind(),
                ErrorKind::DisplayHelp
                    | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                    | ErrorKind::InvalidSubcommand
                    | ErrorKind::MissingSubcommand
            )
        };
        let parsed = all_commands()
            .override_help(help::page(&all_commands()))
            .try_get_matches_from(words);
        parsed.err().filter(lists_commands).unwrap_or(own)
    })
}

impl CommandLine {
    fn run(self, output: &mut Output) -> anyhow::Result<()> {
        match self.command {
            _ if self.version => output.text = versions(),
            Some(Command::Version) => output.text = versions(),
            Some(Command::Pki(arguments)) => return arguments.run(output),
            Some(Command::Snapshot(arguments)) => return arguments.run(output),
            Some(Command::Import(arguments)) => return arguments.run(output),
            Some(Command::Backup(arguments)) => return arguments.run(output),
            Some(Command::Standby(arguments)) => return arguments.run(output),
            Some(Command::Status(status)) => return status.run(output),
            Some(Command::Ls(ls)) => return ls.run(output),
            Some(Command::Du(du)) => return du.run(output),
            Some(Command::Audit(audit)) => return audit.run(output),
            Some(Command::Top(top)) => return top.run(output),
            Some(Command::Limit(limit)) => return limit.run(output),
            Some(Command::LogLevel(level)) => return level.run(output),
            Some(Command::Console(console)) => return console.run(),
            Some(Command::Template(template)) => return template.run(),
            Some(Command::Bench(bench)) => return bench.run(output),
            Some(Command::Check(check)) => return check.run(output),
            Some(Command::Repair(repair)) => return repair.run(output),
            Some(Command::ToEtcd(to_etcd)) => return to_etcd.run(output),
            Some(Command::Defrag(defrag)) => return defrag.run(output),
            Some(Command::Hashkv { hash, write_out }) => return hash.run(write_out, output),
            Some(Command::Migrate(migrate)) => return migrate.run(output),
            Some(Command::Completion(completion)) => {
                let script = completion.script(all_commands(), "quoratectl").map_err(UsageError)?;
                output.text = String::from_utf8(script)?;
            }
            Some(Command::Man(man)) => return man.run(all_commands(), output),
            Some(Command::Help) | None => output.text = help::page(&all_commands()),
        }
        Ok(())
    }
}

/// All commands: those of this program, and those of etcdctl that it has, too.
fn all_commands() -> clap::Command {
    let mut all_commands = CommandLine::command();
    for theirs in etcdctl::command("quoratectl").get_subcommands() {
        all_commands = match all_commands.find_subcommand(theirs.get_name()) {
            None => all_commands.subcommand(theirs.clone()),
            // For example, `snapshot` has commands in both, and `defrag` works with and without a server.
            Some(_) => all_commands.mut_subcommand(theirs.get_name(), |ours| {
                let known = |flag: &clap::Arg| ours.get_arguments().any(|own| own.get_id() == flag.get_id());
                let flags: Vec<_> = theirs.get_arguments().filter(|flag| !known(flag)).cloned().collect();
                ours.subcommands(theirs.get_subcommands().cloned()).args(flags)
            }),
        };
    }
    // Without the flag, `defrag` contacts the endpoints.
    all_commands = all_commands.mut_subcommand("defrag", |defrag| {
        defrag.mut_arg("data_dir", |flag| flag.hide_default_value(true))
    });
    // Its name as a program would confuse the completions.
    let v2 = v2::command("v2").bin_name(clap::builder::Resettable::Reset);
    all_commands = all_commands.subcommand(v2);
    all_commands.args(etcdctl::command("quoratectl").get_arguments().cloned())
}

fn versions() -> String {
    use quorate_types::version::{CLUSTER_VERSION, QUORATE_VERSION};
    format!("quoratectl version: {QUORATE_VERSION}\nAPI version: {CLUSTER_VERSION}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;
    use std::os::unix::ffi::OsStringExt;

    /// An output that its reader has closed.
    struct Closed;

    impl Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn words(words: &[&str]) -> impl Iterator<Item = OsString> {
        words.iter().map(OsString::from).collect::<Vec<_>>().into_iter()
    }

    #[test]
    fn the_definitions_of_all_commands_are_sound() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn versions_name_both_the_program_and_the_api() {
        for asked in ["version", "--version"] {
            let mut out = Vec::new();
            assert_eq!(run_own_command(words(&[asked]), &mut out, &mut Closed), 0);
            assert_eq!(
                String::from_utf8(out).unwrap(),
                format!("quoratectl version: {}\nAPI version: 3.7\n", env!("CARGO_PKG_VERSION"))
            );
        }
    }

    #[test]
    fn help_is_no_error() {
        for asked in [
            &["--help"][..],
            &["-h"],
            &["help"],
            &[],
            &["pki", "--help"],
            &["pki", "init", "-h"],
        ] {
            let mut out = Vec::new();
            assert_eq!(run_own_command(words(asked), &mut out, &mut Closed), 0, "{asked:?}");
            assert!(String::from_utf8(out).unwrap().contains("Usage:"), "{asked:?}");
        }
    }

    #[test]
    fn a_closed_output_is_a_failure_and_no_panic() {
        assert_eq!(run_own_command(words(&["--help"]), &mut Closed, &mut Closed), 1);
        assert_eq!(run_own_command(words(&["nope"]), &mut Closed, &mut Closed), 2);
    }

    #[test]
    fn unknown_commands_are_named_without_their_control_characters() {
        let mut err = Vec::new();
        assert_eq!(run_own_command(words(&["no\u{1b}[2Jpe"]), &mut Closed, &mut err), 2);
        let text = String::from_utf8(err).unwrap();
        assert!(text.contains(r"no\u{1b}[2Jpe"), "{text:?}");
        let word = OsString::from_vec(b"ver\xff".to_vec());
        assert_eq!(run_own_command(std::iter::once(word), &mut Closed, &mut Closed), 2);
    }
}
