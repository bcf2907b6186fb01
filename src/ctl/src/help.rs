//! The first page of the help: all commands by what they are for.

use clap::Command;

use crate::common::terminal::help_entry;

const GROUPS: [(&str, &[&str]); 10] = [
    (
        "Keys",
        &["get", "ls", "put", "del", "txn", "watch", "lease", "lock", "elect"],
    ),
    (
        "Cluster",
        &[
            "status",
            "member",
            "endpoint",
            "alarm",
            "defrag",
            "compaction",
            "move-leader",
            "downgrade",
            "check",
            "bench",
        ],
    ),
    (
        "Looking inside",
        &["console", "du", "top", "limit", "audit", "log-level"],
    ),
    ("Users", &["auth", "user", "role"]),
    ("Configuration files", &["template"]),
    (
        "Backup and moving",
        &["snapshot", "backup", "import", "standby", "make-mirror"],
    ),
    (
        "Data directory of a stopped member",
        &["repair", "to-etcd", "hashkv", "migrate"],
    ),
    ("The v2 API", &["v2"]),
    ("Certificates", &["pki"]),
    ("This program", &["completion", "man", "options", "version", "help"]),
];

const HEAD: &str = "\
The command line of Quorate and etcd

Usage: quoratectl [--endpoints=HOST:PORT,...] COMMAND

";

const TAIL: &str = "\
`quoratectl COMMAND --help` shows the flags of a command. `quoratectl options`
shows those that all commands for keys and clusters share. Their values can also
come from the environment: ETCDCTL_ENDPOINTS, ETCDCTL_CACERT and so on.

  quoratectl put greeting hello
  quoratectl get --prefix /
  quoratectl snapshot save backup.db
  quoratectl --endpoints=https://kv.example:2379 --cacert=ca.crt status
";

pub fn page(all_commands: &Command) -> String {
    let mut text = HEAD.to_owned();
    for (title, names) in GROUPS {
        text += &format!("{title}:\n");
        for name in names {
            let about = all_commands.find_subcommand(name).and_then(Command::get_about);
            text += &help_entry(
                &format!("  {name:12} "),
                &about.map(ToString::to_string).unwrap_or_default(),
            );
        }
        text += "\n";
    }
    text + TAIL
}

/// Flags that all commands share are hidden in the help of each, but not in completions and manual pages.
pub fn unhide_global_flags(command: Command) -> Command {
    let is_shared = |argument: &clap::Arg| argument.is_global_set();
    command
        .mut_args(|argument| {
            if is_shared(&argument) {
                argument.hide(false)
            } else {
                argument
            }
        })
        .mut_subcommands(unhide_global_flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_each_command_once() {
        let all_commands = crate::all_commands();
        let mut listed: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let mut all: Vec<_> = all_commands.get_subcommands().map(Command::get_name).collect();
        listed.sort_unstable();
        all.sort_unstable();
        assert_eq!(listed, all);
        assert!(
            all_commands
                .get_subcommands()
                .all(|command| command.get_about().is_some())
        );
    }
}
