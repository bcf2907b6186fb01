//! Copies the keys in the order of their creation, because locks, elections and queues depend on it.

use std::io::{BufWriter, Write};
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result};
use bytes::Bytes;
use prost::Message;
use quorate_types::proto::mvccpb::KeyValue;

use super::text;
use crate::Report;
use crate::key_copier::claim::is_marker;
use crate::key_copier::{Copier, Pages};

/// Each create revision costs a round trip and a sync. So with more keys than this, those without a lease share them.
const SEPARATE_KEYS_MAX: usize = 50_000;
const BATCH_BYTES: usize = 4 << 20;

/// A pair in the temporary file.
struct Spooled {
    create_revision: i64,
    offset: u64,
    length: u32,
}

/// Returns the revision of the old cluster that was copied.
pub async fn copy(copy: &Copier, output: &mut Report) -> Result<i64> {
    const SPACE: &str = "use a temporary file (TMPDIR names another directory)";
    let file = tempfile::tempfile().context(SPACE)?;
    let reporter = output.reporter.clone();
    let mut pages = Pages::new(&copy.from, &copy.prefix, 0);
    let mut writer = BufWriter::new(&file);
    let mut pairs = Vec::new();
    let mut offset = 0;
    while let Some(page) = pages.next().await.map_err(text)? {
        for kv in page.iter().filter(|kv| !is_marker(&kv.key)) {
            let encoded = kv.encode_to_vec();
            writer.write_all(&encoded).context(SPACE)?;
            pairs.push(Spooled {
                create_revision: kv.create_revision,
                offset,
                length: u32::try_from(encoded.len())?,
            });
            offset += encoded.len() as u64;
        }
        reporter.progress("keys read", pairs.len() as u64, pages.count.unsigned_abs());
    }
    writer.flush().context(SPACE)?;
    pairs.sort_unstable_by_key(|pair| (pair.create_revision, pair.offset));
    let shares_revisions = pairs.len() > SEPARATE_KEYS_MAX;
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut last = (0, false);
    for (done, pair) in pairs.iter().enumerate() {
        let mut encoded = vec![0; pair.length as usize];
        file.read_exact_at(&mut encoded, pair.offset).context(SPACE)?;
        let kv = KeyValue::decode(Bytes::from(encoded))?;
        let is_separate = !shares_revisions || kv.lease != 0;
        if bytes >= BATCH_BYTES || kv.create_revision != last.0 && (is_separate || last.1) {
            copy.write(std::mem::take(&mut batch)).await.map_err(text)?;
            reporter.progress("keys written", done as u64, pairs.len() as u64);
            bytes = 0;
        }
        bytes += pair.length as usize;
        last = (kv.create_revision, is_separate);
        batch.push(copy.put(kv));
    }
    copy.write(batch).await.map_err(text)?;
    if shares_revisions {
        output.warn("keys without a lease that were created one after another may have equal create revisions now");
    }
    Ok(pages.revision)
}
