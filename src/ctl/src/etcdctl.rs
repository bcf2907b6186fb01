//! The commands of etcd's client, with its flags, environment, outputs and exit codes, so that scripts need no change.
//! They are commands of `quoratectl`, and all that the program offers under the name `etcdctl`.
//!
//! * [`output`] — the formats, and how keys, headers and tables are shown;
//! * [`kv`], [`txn`], [`watch`], [`lease`], [`lock`], [`elect`] — commands for keys; the last two share [`wait_queue`];
//! * [`member`], [`endpoint`], [`maintenance`], [`snapshot`], [`auth`], [`mirror`], [`check`] — those for clusters.

mod auth;
mod check;
mod elect;
mod endpoint;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod member;
mod mirror;
mod output;
mod snapshot;
mod txn;
mod wait_queue;
mod watch;

use std::cell::OnceCell;
use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::path::Path;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use prost::Message;
use quorate_client::{Call, Client, Code, StatusExt};
use quorate_types::proto::etcdserverpb::MemberListRequest;

use self::output::{Format, Printer, Show};
use crate::common::command_line::{command_at, help_as_flag, merge_endpoint_flags};
use crate::common::error_style::usage_error;
use crate::common::global_flags;
use crate::common::{BAD_CONNECTION, CommandResult, Dialect, FAILED, Failure, GlobalFlags, runtime, terminal};
use crate::{completion, go_flags};

#[derive(Debug, Parser)]
#[command(
    about = "A client of etcd's v3 API",
    infer_subcommands = true,
    args_override_self = true,
    disable_help_subcommand = true,
    max_term_width = terminal::HELP_WIDTH,
    arg_required_else_help = true
)]
struct CommandLine {
    #[command(flatten)]
    global: GlobalFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Get the key or a range of keys
    Get(kv::Get),
    /// Put the key with this value
    Put(kv::Put),
    /// Delete the key or a range of keys
    Del(kv::Del),
    /// Run the requests of standard input in one transaction
    Txn(txn::Txn),
    /// Forget the history before a revision
    Compaction(kv::Compaction),
    /// Show the changes of keys as they happen
    Watch(watch::Watch),
    /// Grant, renew, show and revoke leases
    #[command(subcommand)]
    Lease(lease::Lease),
    /// List, add, remove, change and promote members
    #[command(subcommand)]
    Member(member::Member),
    /// Ask endpoints for their health, state and hash
    Endpoint(endpoint::Endpoint),
    /// List and disarm alarms
    #[command(subcommand)]
    Alarm(maintenance::Alarm),
    /// Give free space of endpoints back to their disks
    Defrag(maintenance::Defrag),
    /// Let another member lead
    MoveLeader(maintenance::MoveLeader),
    /// Lower the version that the cluster reports
    #[command(subcommand)]
    Downgrade(maintenance::Downgrade),
    /// Say whether users have to log in, and change that
    #[command(subcommand)]
    Auth(auth::Auth),
    /// Manage users
    #[command(subcommand)]
    User(auth::User),
    /// Manage roles
    #[command(subcommand)]
    Role(auth::Role),
    /// Hold a lock, or run a program while it is held
    Lock(lock::Lock),
    /// Be a candidate for a leader among clients, or see who leads
    Elect(elect::Elect),
    /// Write the database of a member to a file
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Keep another cluster equal to this one
    MakeMirror(mirror::MakeMirror),
    /// Try whether the cluster bears a load
    #[command(subcommand)]
    Check(check::Check),
    /// Print the script that lets a shell complete commands and flags
    Completion(completion::Completion),
    /// Print the versions
    Version(Surplus),
    /// Show the flags that all commands take
    Options(Surplus),
}

// The arguments of a command that takes none. Most commands of etcdctl ignore them.
#[derive(Debug, Args)]
pub struct Surplus {
    #[arg(hide = true)]
    surplus: Vec<OsString>,
}

impl Surplus {
    fn refuse(&self, text: &str) -> CommandResult {
        if self.surplus.is_empty() {
            Ok(())
        } else {
            Err(Failure::args(text))
        }
    }
}

/// The global flags, client and outputs of a command.
pub struct Session<'a> {
    global: &'a GlobalFlags,
    dialect: Dialect,
    /// Created for the first request, so that a command logs in once.
    client: OnceCell<Client>,
    printer: Printer,
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
}

impl Session<'_> {
    /// Sends a request to any endpoint.
    async fn send<C: Call>(&self, request: C) -> Result<C::Response, Failure> {
        Ok(self.client().await?.send(request).await?)
    }

    async fn client(&self) -> Result<&Client, Failure> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = self.global.client().await?;
        // etcdctl logs in while it connects, so a failure has that exit code in every command.
        let login = client.log_in().await;
        login.map_err(|status| Failure::new(BAD_CONNECTION, Failure::from(status).text))?;
        Ok(self.client.get_or_init(|| client))
    }

    /// Prints `line` in the simple format, and the response in the others.
    fn print_result<A: Show + Message>(&mut self, line: &str, response: &A) -> CommandResult {
        match self.printer.format {
            Format::Simple => Ok(writeln!(self.out, "{line}")?),
            _ => self.printer.show(response, self.out),
        }
    }
}

/// The client for a command without an end: once the cluster has responded, it waits out outages and rate limits.
async fn long_running(client: &Client) -> Result<Client, Failure> {
    match client.send(MemberListRequest { linearizable: false }).await {
        Err(status) if status.is_unreachable() || status.code() == Code::DeadlineExceeded => Err(status.into()),
        _ => Ok(client.without_timeouts().waiting_for_rate()),
    }
}

/// The commands of this module, as those of the program `name`.
pub fn command(name: &str) -> clap::Command {
    CommandLine::command().name(name.to_owned()).bin_name(name)
}

/// The word of a command below this one: `save` in `snapshot save`.
fn word_after(words: &[OsString], at: usize) -> Option<&str> {
    let rest = &words[at + 1..];
    rest[command_at(rest)?].to_str()
}

/// Whether these words, without the program's name, select one of the commands that moved from etcdctl to etcdutl.
pub fn is_offline(words: &[OsString]) -> bool {
    let Some(at) = command_at(words) else {
        return false;
    };
    words[at] == "snapshot" && matches!(word_after(words, at), Some("status" | "restore"))
}

/// Whether these words, without the program's name, select a command of this module. `quoratectl` has some more of its
/// own, and those below `snapshot` and `check` that need no server.
pub fn has_command(words: &[OsString]) -> bool {
    let Some(at) = command_at(words) else {
        return false;
    };
    let next = word_after(words, at);
    match words[at].to_str() {
        Some("snapshot") => next == Some("save"),
        Some("check") => matches!(next, Some("perf" | "datascale")),
        // The help of `quoratectl` describes both kinds.
        Some("defrag") => !words
            .iter()
            .any(|word| word.to_string_lossy().starts_with("--data-dir") || word == "--help" || word == "-h"),
        Some("completion" | "version") | None => false,
        // Like etcdctl, the parser accepts the beginning of a name.
        Some(name) => CommandLine::command()
            .get_subcommands()
            .any(|command| command.get_name().starts_with(name)),
    }
}

const HELP: ErrorKind = ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;

/// Runs one command. `words` begins with the name of the program.
pub fn run(words: &[OsString], out: &mut dyn Write, err: &mut dyn Write) -> u8 {
    let name = Path::new(&words[0]).file_name().unwrap_or_default().to_string_lossy();
    let dialect = Dialect::of(&name);
    let help = help_as_flag(&words[1..]).map(|rest| [&words[..1], &rest].concat());
    let mut line = match go_flags::resolve(help.as_deref().unwrap_or(words), &command(&name)) {
        Ok(line) => merge_endpoint_flags(&line),
        Err(text) => {
            let _ = writeln!(err, "{}", dialect.error(&text));
            return FAILED;
        }
    };
    let parse = |line: &[OsString]| {
        let found = command(&name).try_get_matches_from(line);
        found.and_then(|found| CommandLine::from_arg_matches(&found))
    };
    let mut parsed = parse(&line);
    if parsed
        .as_ref()
        .is_err_and(|error| error.kind() == ErrorKind::MissingSubcommand)
    {
        // Like etcdctl, `member` alone shows what it has.
        line.push("--help".into());
        parsed = parse(&line);
    }
    let is_unknown = |error: &clap::Error| error.kind() == ErrorKind::InvalidSubcommand;
    if parsed.as_ref().is_err_and(is_unknown)
        && dialect == Dialect::Etcdctl
        && let [program, group, ..] = &line[..]
        && let group = group.to_string_lossy()
        && go_flags::subcommand(&command(&name), &group).is_some()
    {
        // The same for a command that a group does not have.
        parsed = parse(&[program.clone(), group.as_ref().into(), "--help".into()]);
    }
    if parsed.as_ref().is_err_and(is_unknown) && help.is_some() {
        parsed = parse(&[words[0].clone(), "--help".into()]);
    }
    let done = match parsed {
        Ok(line) => line.run(&name, out, err),
        Err(error) if !error.use_stderr() || error.kind() == HELP => {
            write!(out, "{}", error.render()).map_err(Failure::from)
        }
        Err(error) => Err(Failure::new(FAILED, explain_usage_error(&error, dialect))),
    };
    match done {
        Ok(()) => 0,
        Err(Failure { code, text }) if text.is_empty() => code,
        Err(Failure { code, text }) => {
            // If the message can't be printed, the exit code still says that the command failed.
            let _ = writeln!(err, "{}", dialect.error(&text));
            code
        }
    }
}

/// Explains a usage error, in the words of etcdctl where it has some.
fn explain_usage_error(error: &clap::Error, dialect: Dialect) -> String {
    use clap::error::{ContextKind, ContextValue};
    let named = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    match error.kind() {
        ErrorKind::UnknownArgument => {
            let flag = named(ContextKind::InvalidArg);
            match flag.strip_prefix('-').and_then(|rest| rest.chars().next()) {
                Some(letter) if letter != '-' => format!("unknown shorthand flag: {letter:?} in {flag}"),
                _ => format!("unknown flag: {flag}{}", dialect.suggestion(error)),
            }
        }
        ErrorKind::InvalidSubcommand if dialect == Dialect::Etcdctl => format!(
            "unknown command {:?} for \"etcdctl\"\nRun 'etcdctl --help' for usage.",
            named(ContextKind::InvalidSubcommand)
        ),
        _ => usage_error(error),
    }
}

impl CommandLine {
    fn run(mut self, name: &str, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
        match &self.command {
            Command::Version(_) => return Ok(write!(out, "{}", versions())?),
            Command::Completion(completion) => {
                let script = completion.script(command(name), name);
                return Ok(out.write_all(&script.map_err(|text| Failure::new(FAILED, text))?)?);
            }
            Command::Options(_) => return Ok(write!(out, "{}", global_flags::usage())?),
            _ => self.global.fill(Dialect::of(name))?,
        }
        if self.global.is_debugging()? {
            write!(err, "{}", self.global.settings())?;
        }
        let session = Session {
            printer: Printer::new(&self.global)?,
            global: &self.global,
            dialect: Dialect::of(name),
            client: OnceCell::new(),
            out,
            err,
        };
        runtime()?.block_on(self.command.run(session))
    }
}

impl Command {
    async fn run(self, session: Session<'_>) -> CommandResult {
        match self {
            Self::Get(get) => get.run(session).await,
            Self::Put(put) => put.run(session).await,
            Self::Del(del) => del.run(session).await,
            Self::Txn(txn) => txn.run(session).await,
            Self::Compaction(compaction) => compaction.run(session).await,
            Self::Watch(watch) => watch.run(session).await,
            Self::Lease(lease) => lease.run(session).await,
            Self::Member(member) => member.run(session).await,
            Self::Endpoint(endpoint) => endpoint.run(session).await,
            Self::Alarm(alarm) => alarm.run(session).await,
            Self::Defrag(defrag) => defrag.run(session).await,
            Self::MoveLeader(change) => change.run(session).await,
            Self::Downgrade(downgrade) => downgrade.run(session).await,
            Self::Auth(auth) => auth.run(session).await,
            Self::User(user) => user.run(session).await,
            Self::Role(role) => role.run(session).await,
            Self::Lock(lock) => lock.run(session).await,
            Self::Elect(elect) => elect.run(session).await,
            Self::Snapshot(snapshot) => snapshot.run(session).await,
            Self::MakeMirror(mirror) => mirror.run(session).await,
            Self::Check(check) => check.run(session).await,
            Self::Completion(_) | Self::Version(_) | Self::Options(_) => Ok(()),
        }
    }
}

fn versions() -> String {
    use quorate_types::version::{CLUSTER_VERSION, ETCD_VERSION};
    format!("etcdctl version: {ETCD_VERSION}\nAPI version: {CLUSTER_VERSION}\n")
}

/// The bytes of an argument. Keys and values may be any.
fn bytes(word: &OsStr) -> Vec<u8> {
    std::os::unix::ffi::OsStrExt::as_bytes(word).to_vec()
}

/// The text of the only argument. `wrong_count` is the error for none or several.
fn one(words: &[OsString], wrong_count: &str) -> Result<String, Failure> {
    match words {
        [word] => Ok(text(word)),
        _ => Err(Failure::args(wrong_count)),
    }
}

/// The text of an argument that is no key.
fn text(word: &OsStr) -> String {
    word.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::command_line::command_first;
    use clap::CommandFactory;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    fn ran(line: &str) -> (u8, String, String) {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let code = run(&words(line), &mut out, &mut err);
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (code, text(out), text(err))
    }

    #[test]
    fn the_definitions_of_all_commands_are_sound() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn commands_are_found_behind_the_flags() {
        for line in [
            "get a",
            "--endpoints=a:1 get",
            "--endpoints a:1 -w json put a b",
            "--hex member list",
            "compact 3",
            "--all-members get a",
            "snapshot --command-timeout=1s save a",
            "check perf",
        ] {
            assert!(has_command(&words(line)), "{line}");
        }
        for line in [
            "pki init",
            "--endpoints get",
            "version",
            "-w get",
            "snapshot status save",
            "defrag --data-dir=a",
        ] {
            assert!(!has_command(&words(line)), "{line}");
        }
    }

    #[test]
    fn a_wrong_command_line_is_reported_as_etcdctl_does() {
        for (line, code, text) in [
            (
                "etcdctl nope",
                1,
                "unknown command \"nope\" for \"etcdctl\"\nRun 'etcdctl --help' for usage.",
            ),
            ("etcdctl get --nope a", 1, "unknown flag: --nope"),
            (
                "etcdctl put",
                128,
                "put command needs 1 argument and input from stdin or 2 arguments",
            ),
            (
                "etcdctl get",
                128,
                "get command needs one argument as key and an optional argument as range_end",
            ),
            ("etcdctl get a --order=up", 4, "bad sort order up"),
            ("etcdctl -w xml get a", 4, "unsupported output format"),
            (
                "etcdctl lease revoke zz",
                128,
                "bad lease ID arg (strconv.ParseInt: parsing \"zz\": invalid syntax), expecting ID in Hex",
            ),
            (
                "etcdctl member remove zz",
                128,
                "bad member ID arg (strconv.ParseUint: parsing \"zz\": invalid syntax), expecting ID in Hex",
            ),
        ] {
            assert_eq!(ran(line), (code, String::new(), format!("Error: {text}\n")), "{line}");
        }
    }

    #[test]
    fn etcdctl_has_the_commands_for_snapshots_that_it_had() {
        for line in ["-w table snapshot status a.db", "snapshot -w table status a.db"] {
            assert!(is_offline(&words(line)), "{line}");
        }
        for line in ["put snapshot status", "snapshot save status", "get"] {
            assert!(!is_offline(&words(line)), "{line}");
        }
    }

    #[test]
    fn flags_of_a_command_may_come_before_it() {
        let line = command_first(&words("etcdctl --consistency s --hex get a"));
        assert_eq!(line, words("etcdctl get --consistency s --hex a"));
        assert!(CommandLine::try_parse_from(line).is_ok());
    }

    #[test]
    fn the_last_of_equal_flags_counts_but_endpoints_add_up() {
        let line = words("etcdctl --endpoints=a:1 get k -w json --rev=3 --endpoints b:1,c:1 -w fields --rev=4");
        let line = CommandLine::try_parse_from(merge_endpoint_flags(&line)).unwrap();
        assert_eq!(line.global.write_out.as_deref(), Some("fields"));
        assert_eq!(line.global.endpoints.as_deref(), Some("a:1,b:1,c:1"));
    }

    #[test]
    fn help_and_versions_are_printed() {
        assert!(ran("etcdctl --help").1.contains("compaction"));
        assert!(ran("etcdctl version").1.starts_with("etcdctl version: 3.7."));
        assert!(ran("etcdctl options").1.contains("--dial-timeout"));
    }
}
