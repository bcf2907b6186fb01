//! Refuses or names the flags that the chosen kind of import does not use.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::LiveFlags;
use crate::common::{GlobalFlags, Output, UsageError};
use crate::new_member::NewMember;

/// Flags of all commands that no import uses.
const UNUSED: [&str; 7] = [
    "write_out",
    "hex",
    "debug",
    "keepalive_time",
    "keepalive_timeout",
    "max_request_bytes",
    "max_recv_bytes",
];
/// Those that the client of the v2 API does not use.
const UNUSED_BY_V2: [&str; 2] = ["auth_jwt_token", "all_members"];

/// The ids of the flags on the command line. It has no flags of its own.
#[derive(Debug)]
pub struct GivenFlags(Vec<String>);

impl GivenFlags {
    pub fn check_for_files(&self, output: &mut Output) -> Result<(), UsageError> {
        if let Some(flag) = self.flags(|id| id != "dry_run" && belongs_to::<LiveFlags>(id)).next() {
            return Err(UsageError(format!(
                "{flag} works only with --from: --data-dir imports all data into a new directory"
            )));
        }
        for flag in self.flags(belongs_to::<GlobalFlags>) {
            output.warn(format_args!(
                "{flag} has no effect with --data-dir, which contacts no cluster"
            ));
        }
        Ok(())
    }

    pub fn check_for_clusters(&self, live: &LiveFlags, output: &mut Output) -> Result<(), UsageError> {
        if let Some(flag) = self.flags(|id| id == "wal_dir" || belongs_to::<NewMember>(id)).next() {
            return Err(UsageError(format!(
                "{flag} works only with --data-dir: --from copies keys between running clusters"
            )));
        }
        let is_unused = |id: &str| match id {
            "v2" => live.v2_to_v3,
            "from_password" => live.source.from_user.is_none(),
            _ => UNUSED.contains(&id) || (live.v2 && !live.v2_to_v3 && UNUSED_BY_V2.contains(&id)),
        };
        for flag in self.flags(is_unused) {
            output.warn(format_args!("{flag} has no effect on this import"));
        }
        Ok(())
    }

    fn flags(&self, is_selected: impl Fn(&str) -> bool) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .filter(move |id| is_selected(id))
            .map(|id| format!("--{}", id.replace('_', "-")))
    }
}

fn belongs_to<Group: Args>(id: &str) -> bool {
    Group::augment_args(Command::new(""))
        .get_arguments()
        .any(|flag| flag.get_id() == id)
}

impl FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let ids = matches.ids().map(ToString::to_string);
        Ok(Self(
            ids.filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine))
                .collect(),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for GivenFlags {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
