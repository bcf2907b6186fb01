//! `quoratectl ls`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use anyhow::Result;
use quorate_types::proto::inspectpb::{ListEntry, ListRequest};
use serde_json::{Value, json};

use super::{explain, json_line, shown, with_bytes, with_client};
use crate::common::{GlobalFlags, Output};

const PAGE_ENTRIES: u32 = 1000;

/// List the v3 keys and folders of one level
///
/// A slash ends a level. The list is read in pages, so it is not of one revision.
#[derive(Debug, clap::Args)]
pub struct Ls {
    /// Only the keys that begin with this, such as /registry/
    prefix: Option<OsString>,
    #[command(flatten)]
    global: GlobalFlags,
}

impl Ls {
    pub fn run(mut self, output: &mut Output) -> Result<()> {
        let mut request = ListRequest {
            prefix: self.prefix.unwrap_or_default().into_vec().into(),
            limit: PAGE_ENTRIES,
            ..ListRequest::default()
        };
        with_client(&mut self.global, async |_, client, is_json| {
            let mut entries = Vec::new();
            loop {
                let page = client.send(request.clone()).await.map_err(explain)?;
                entries.extend(page.entries);
                if page.next.is_empty() {
                    break;
                }
                request.from = page.next;
            }
            output.text = if is_json {
                json_line(&json!({ "entries": Vec::from_iter(entries.iter().map(as_json)) }))
            } else {
                entries.iter().map(|entry| shown(&entry.key) + "\n").collect()
            };
            Ok(())
        })
    }
}

fn as_json(entry: &ListEntry) -> Value {
    with_bytes(json!({ "is_folder": entry.is_folder }), "name", &entry.key)
}
