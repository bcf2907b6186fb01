//! Reads `--leader-priority`: a number, or a list of `NAME=NUMBER` that all members can share.

use quorate_runtime::logging::{Level, Record};
use quorate_types::list;

use crate::Exit;
use crate::settings::Settings;

const FLAG: &str = "leader-priority";
const PRIORITY_DEFAULT: u32 = 1;
const PRIORITY_MAX: u32 = 1000;

/// The priority of this member. All entries are checked, so that a shared mistake shows on the first member.
pub(super) fn leader_priority(settings: &Settings, notices: &mut Vec<Record>) -> Result<u32, Exit> {
    let entries = settings.list(FLAG);
    if let [only] = entries.as_slice()
        && !only.is_empty()
        && !only.contains('=')
    {
        return number(only).map_err(|why| {
            Exit::refused(format_args!(
                "--{FLAG} is {only:?}: {why}, or a list of members, as in a=2,b=2,c=0"
            ))
        });
    }
    let priorities = by_name(&entries)?;
    let unknown: Vec<&str> = priorities
        .iter()
        .map(|(name, _)| *name)
        .filter(|name| is_unknown(name, settings))
        .collect();
    if !unknown.is_empty() {
        let text = "--leader-priority names members that --initial-cluster does not have; check their spelling";
        notices.push(Record::new(Level::Warn, text).field("names", unknown));
    }
    let own_name = settings.text("name");
    let own = priorities.iter().find(|(name, _)| *name == own_name);
    Ok(own.map_or(PRIORITY_DEFAULT, |(_, priority)| *priority))
}

fn by_name(entries: &[String]) -> Result<Vec<(&str, u32)>, Exit> {
    let mut priorities: Vec<(&str, u32)> = Vec::new();
    for entry in entries {
        let invalid = |why: &str| Exit::refused(format_args!("--{FLAG} has the entry {entry:?}: {why}"));
        let listed = list::pairs(entry, number).map_err(|_| {
            invalid(&format!(
                "use a member's name and a whole number from 0 to {PRIORITY_MAX}, as in a=2"
            ))
        })?;
        for (name, priority) in listed {
            if priorities.iter().any(|(earlier, _)| *earlier == name) {
                return Err(invalid("an earlier entry has the same name; remove one of them"));
            }
            priorities.push((name, priority));
        }
    }
    Ok(priorities)
}

fn number(text: &str) -> Result<u32, String> {
    let priority = text.parse().ok().filter(|priority| *priority <= PRIORITY_MAX);
    priority.ok_or_else(|| format!("use a whole number from 0 to {PRIORITY_MAX}"))
}

/// Whether `--initial-cluster` is given and lacks the name. That is no error, because the member may have joined later.
fn is_unknown(name: &str, settings: &Settings) -> bool {
    let founders = settings.text("initial-cluster");
    let mut names = list::items(&founders).filter_map(|entry| Some(entry.split_once('=')?.0.trim()));
    settings.is_given("initial-cluster")
        && !founders.is_empty()
        && name != settings.text("name")
        && !names.any(|founder| founder == name)
}
