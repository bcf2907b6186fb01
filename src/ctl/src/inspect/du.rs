//! `quoratectl du`.

use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use anyhow::Result;
use quorate_types::key_range::folder_of;
use quorate_types::proto::inspectpb::{Usage, UsageRequest, UsageResponse};
use serde_json::json;

use super::{explain, json_line, quotas, shown, table, with_bytes, with_client};
use crate::common::{GlobalFlags, Output, size};

/// Without `--command-timeout`. The member reads its whole index.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Show which prefixes fill the store
///
/// It counts the bytes of keys and values. History is what a compaction would remove.
#[derive(Debug, clap::Args)]
pub struct Du {
    /// Only the keys that begin with this
    prefix: Option<OsString>,
    /// Levels to show. A slash ends a level
    #[arg(long, default_value = "2", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    depth: u32,
    /// Show this many of the largest prefixes and keys
    #[arg(long, default_value = "30", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    #[command(flatten)]
    global: GlobalFlags,
}

impl Du {
    pub fn run(mut self, output: &mut Output) -> Result<()> {
        let request = UsageRequest {
            prefix: self.prefix.unwrap_or_default().into_vec().into(),
            depth: self.depth,
            limit: self.limit,
        };
        with_client(&mut self.global, async |global, client, is_json| {
            let timeout = global.given_command_timeout().ok().flatten().unwrap_or(TIMEOUT);
            let usage = client.within(timeout).send(request).await.map_err(explain)?;
            output.text = if is_json { as_json(&usage) } else { as_text(&usage) };
            Ok(())
        })
    }
}

fn as_json(usage: &UsageResponse) -> String {
    let entry = |entry: &Usage| {
        let counts = json!({
            "is_folder": entry.is_folder,
            "level": entry.level,
            "keys": entry.keys,
            "bytes": entry.bytes,
            "history_versions": entry.history_versions,
            "history_bytes": entry.history_bytes,
        });
        with_bytes(counts, "name", &entry.name)
    };
    json_line(&json!({
        "revision": usage.header.unwrap_or_default().revision,
        "total": usage.total.as_ref().map(entry),
        "entries": Vec::from_iter(usage.entries.iter().map(entry)),
        "v2_total": usage.v2_total.as_ref().map(entry),
        "v2_entries": Vec::from_iter(usage.v2_entries.iter().map(entry)),
        "quotas": quotas::as_json(&usage.quotas),
        "more": usage.more,
    }))
}

fn as_text(usage: &UsageResponse) -> String {
    let mut text = as_tree(
        &usage.total.clone().unwrap_or_default(),
        &usage.entries,
        "PREFIX OR KEY",
    );
    if let Some(total) = &usage.v2_total {
        text += "\n";
        text += &as_tree(total, &usage.v2_entries, "V2 DIRECTORY OR KEY");
    }
    if usage.more {
        text += "Smaller ones count only in the totals; --limit shows more.\n";
    }
    text + &quotas::as_table(&usage.quotas)
}

fn as_tree(total: &Usage, entries: &[Usage], title: &str) -> String {
    let folders = entries.iter().enumerate().filter(|(_, entry)| entry.is_folder);
    let ranks: HashMap<_, _> = folders.map(|(rank, entry)| (&entry.name[..], rank)).collect();
    // The ranks of an entry's folders and its own, so that each entry follows its folder, the largest first.
    let path = |(rank, entry): &(usize, &Usage)| {
        let above = std::iter::successors(folder_of(&entry.name, total.name.len()), |folder| {
            folder_of(&entry.name, folder.len())
        });
        let above = above.take(entry.level.saturating_sub(1) as usize);
        Vec::from_iter(above.filter_map(|folder| ranks.get(folder).copied()).chain([*rank]))
    };
    let mut entries = Vec::from_iter(entries.iter().enumerate());
    entries.sort_by_cached_key(path);
    let row = |entry: &Usage, name: String| {
        let keys = entry.keys.to_string();
        let versions = entry.history_versions.to_string();
        vec![size(entry.bytes), keys, size(entry.history_bytes), versions, name]
    };
    let mut rows = Vec::new();
    for (_, entry) in entries {
        let indent = "  ".repeat(entry.level.saturating_sub(1) as usize);
        rows.push(row(entry, indent + &shown(&entry.name)));
    }
    rows.push(row(total, "total".to_owned()));
    table(&["LIVE", "KEYS", "HISTORY", "VERSIONS", title], rows)
}
