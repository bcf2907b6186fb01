//! Whether the copied keys will fit the quotas of the new cluster.

use anyhow::{Context, Result};
use quorate_types::proto::inspectpb::{PrefixQuota, UsageRequest};

use super::text;
use crate::key_copier::{Copier, Pages};
use crate::quotas::{excess, read};

/// Describes the first quota that they would exceed.
pub async fn exceeded(copy: &Copier) -> Result<Option<String>> {
    for quota in read(&copy.to).await? {
        let below = match quota.prefix.strip_prefix(&copy.new_prefix[..]) {
            Some(below) => below.to_vec(),
            None if copy.new_prefix.starts_with(&quota.prefix) => Vec::new(),
            None => continue,
        };
        if let Some(excess) = excess(&after_import(copy, &below, quota).await?) {
            return Ok(Some(excess));
        }
    }
    Ok(None)
}

/// `below`: what follows the import's prefix in the keys that count against the quota.
async fn after_import(copy: &Copier, below: &[u8], mut quota: PrefixQuota) -> Result<PrefixQuota> {
    let request = UsageRequest {
        prefix: [&copy.new_prefix, below].concat().into(),
        depth: 1,
        limit: 1,
    };
    let replaced = copy
        .to
        .send(request)
        .await
        .map_err(text)
        .context("read the new cluster")?;
    let replaced = replaced.total.unwrap_or_default();
    quota.bytes = quota.bytes.saturating_sub(replaced.bytes);
    quota.keys = quota.keys.saturating_sub(replaced.keys);
    let old_prefix = [&copy.prefix, below].concat();
    let mut pages = Pages::new(&copy.from, &old_prefix, 0);
    while let Some(page) = pages.next().await.map_err(text).context("read the old cluster")? {
        for kv in page {
            quota.bytes += (kv.key.len() - copy.prefix.len() + copy.new_prefix.len() + kv.value.len()) as u64;
            quota.keys += 1;
        }
    }
    Ok(quota)
}
