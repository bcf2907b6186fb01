//! `quoratectl audit`: the story of a key, from the members' audit logs.
//!
//! ```text
//! files ─► line ─► evidence: the key's lines, and which `revisions` have a line ─► story
//! ```
//!
//! Revisions have no holes, and each has a line in some member's log. So a revision without one shows that a change is
//! missing, whether a line was dropped, a member has crashed, or a file was left out.

mod evidence;
mod files;
mod line;
mod revisions;
mod story;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde_json::json;

use self::evidence::Evidence;
use self::story::Story;
use super::{json_line, shown};
use crate::common::Output;

/// Show who has written and deleted a key, from the audit logs
///
/// It needs the logs of all members, and no running cluster. The exit code is 1 if the logs leave the answer open.
#[derive(Debug, clap::Args)]
pub struct Audit {
    /// A key of the v3 or the v2 API
    key: OsString,
    /// Files, also rotated and compressed with gzip; directories of them; or - for standard input
    #[arg(required = true, value_name = "LOG")]
    logs: Vec<PathBuf>,
    /// The format of the output
    #[arg(short, long, value_name = "FORMAT", value_parser = ["simple", "json"], default_value = "simple")]
    write_out: String,
}

impl Audit {
    pub fn run(self, output: &mut Output) -> Result<()> {
        let mut evidence = Evidence::new(self.key.as_bytes());
        let mut is_read_whole = true;
        for path in files::list(&self.logs)? {
            match files::read(&path, &mut evidence) {
                Ok(0) => {}
                Ok(damaged) => output.warn(format_args!("{}: damaged lines: {damaged}", path.display())),
                Err(error) => {
                    output.warn(format_args!("can't read all of {}: {error}", path.display()));
                    is_read_whole = false;
                }
            }
        }
        let stories = Story::all(&evidence);
        ensure!(
            !stories.is_empty(),
            "found no line of an audit log with a revision: name the files of --audit-log-output"
        );
        if self.write_out == "json" {
            output.text += &json_line(&json!({ "servers": evidence.servers, "stories": stories }));
        } else {
            print(&evidence, &stories, output);
        }
        let is_certain = is_read_whole && stories.iter().all(|story| story.unknown.is_empty());
        ensure!(
            is_certain,
            "the answer is not certain: check that these are all files of all members"
        );
        Ok(())
    }
}

fn print(evidence: &Evidence, stories: &[Story], output: &mut Output) {
    let mut line = |text: &str| output.line(shown(text.as_bytes()));
    for story in stories {
        if stories.len() > 1 {
            line(&format!(
                "{} keys of lineage {}",
                story.api,
                story.lineage.as_deref().unwrap_or("unknown")
            ));
        }
        let revision = |row: &story::Row| row.revision.map_or("-".to_owned(), |revision| revision.to_string());
        let width = story.events.iter().map(|row| revision(row).len()).max().unwrap_or(0);
        for row in &story.events {
            line(&format!(
                "{:<20}  {:>width$}  {}",
                row.time.as_deref().unwrap_or("?"),
                revision(row),
                row.text
            ));
        }
        line(&story.answer);
        for reason in &story.unknown {
            line(&format!("Unknown: {reason}."));
        }
        line("");
    }
    if !evidence.servers.is_empty() {
        line(&format!(
            "From the logs of {}.",
            Vec::from_iter(evidence.servers.iter().cloned()).join(", ")
        ));
    }
}
