//! The program under the name `etcdutl`: the same commands, with the messages and exit codes of etcd's tool, so
//! that scripts need no change.

use std::ffi::OsString;

use anyhow::anyhow;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use serde_json::json;

use crate::common::{BAD_ARGS, BAD_FEATURE, FAILED, Output, UsageError};
use crate::snapshot::{Command, Format};
use crate::{completion, go_flags, offline};

#[derive(Debug, Parser)]
#[command(
    name = "etcdutl",
    args_override_self = true,
    about = "Check and restore snapshots, as etcd's etcdutl does"
)]
struct CommandLine {
    /// Output of a command: simple, json, fields or table
    #[arg(short, long, global = true, default_value = "simple", value_name = "FORMAT")]
    write_out: Format,
    /// Accepted because etcdutl has it, without effect: no command waits for a lock
    #[arg(long, global = true, hide = true)]
    timeout: Option<String>,
    #[command(subcommand)]
    command: Subcommand,
}

#[derive(Debug, clap::Subcommand)]
enum Subcommand {
    /// Check a snapshot, or make a data directory from it
    Snapshot {
        #[command(subcommand)]
        command: Command,
    },
    Defrag(offline::Defrag),
    Hashkv(offline::HashKv),
    Migrate(offline::Migrate),
    Check(offline::Check),
    Repair(offline::Repair),
    /// Print the script that lets a shell complete commands and flags
    Completion(completion::Completion),
    /// Print the versions
    Version,
}

/// Runs one command. `words` begins with the name of the program.
pub fn run(words: impl Iterator<Item = OsString>, output: &mut Output) -> Result<(), (u8, String)> {
    let words: Vec<_> = words.collect();
    let words = go_flags::resolve(&words, &CommandLine::command()).map_err(|text| (1, format!("Error: {text}\n")))?;
    let line = match CommandLine::try_parse_from(&words) {
        Ok(line) => line,
        Err(error) if error.use_stderr() && error.kind() != ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let code = match error.kind() {
                ErrorKind::MissingRequiredArgument if words[1] == "snapshot" => BAD_ARGS,
                ErrorKind::InvalidValue if error.to_string().contains("--write-out") => BAD_FEATURE,
                _ => FAILED,
            };
            return Err((code, error.render().to_string().replacen("error: ", "Error: ", 1)));
        }
        Err(help) => {
            output.text = help.render().to_string();
            return Ok(());
        }
    };
    let done = match line.command {
        Subcommand::Snapshot { command } => command.run(line.write_out, output),
        Subcommand::Defrag(defrag) => defrag.run(output),
        Subcommand::Hashkv(hash) => hash.run(line.write_out, output),
        Subcommand::Migrate(migrate) => migrate.run(output),
        Subcommand::Check(check) => check.run(output),
        Subcommand::Repair(repair) => repair.run(output),
        Subcommand::Completion(completion) => {
            let script = completion
                .script(CommandLine::command(), "etcdutl")
                .map_err(|text| anyhow!(text));
            script.and_then(|script| {
                output.text = String::from_utf8(script)?;
                Ok(())
            })
        }
        Subcommand::Version => {
            use quorate_types::version::{CLUSTER_VERSION, ETCD_VERSION};
            output.line(format_args!(
                "etcdutl version: {ETCD_VERSION}\nAPI version: {CLUSTER_VERSION}"
            ));
            Ok(())
        }
    };
    done.map_err(|error| {
        let code = if error.is::<UsageError>() { BAD_ARGS } else { 1 };
        (code, format!("Error: {error:#}\n"))
    })
}

/// The lines that etcdutl logs for each member of the restored cluster, and for other work. Scripts wait for them.
pub fn log_lines(output: &Output) -> String {
    let added = output.added.iter().map(|(id, urls)| {
        json!({
            "level": "info", "msg": "added member", "added-peer-id": id.to_string(), "added-peer-peer-urls": urls,
        })
    });
    let logged = output.logged.iter().map(|text| json!({ "level": "info", "msg": text }));
    added.chain(logged).map(|line| format!("{line}\n")).collect()
}
