//! Whether the copied keys will fit the quotas of the new cluster. Its hidden keys count as if they stayed, because no
//! listing shows them.

use std::collections::BTreeMap;

use anyhow::Result;
use quorate_stream::Reporter;
use quorate_types::proto::inspectpb::PrefixQuota;

use super::target::{Destination, Target, Values};
use super::{Entries, is_within};
use crate::Cluster;
use crate::quotas::{excess, read};

/// What a quota counts: each key with the length of its value.
type Sizes = BTreeMap<String, usize>;

/// Describes the first quota that `entries` would exceed in the place of `present`.
pub async fn exceeded(
    settings: &impl Cluster,
    target: &Target<'_>,
    entries: &Entries,
    present: &Values,
    reporter: &dyn Reporter,
) -> Result<Option<String>> {
    let quotas = match &target.destination {
        Destination::V3(client) => read(client).await?,
        // Only the v3 API has the limits, and a login of the v2 API need not be valid there.
        Destination::V2(_) => read(&settings.quick_client().await?).await.unwrap_or_else(|error| {
            reporter.note(&format!("warning: the quotas were not checked: {error:#}"));
            Vec::new()
        }),
    };
    if quotas.is_empty() {
        return Ok(None);
    }
    let replaced = sizes(target, present.iter().map(|(key, value)| (key.clone(), value)));
    let copied = sizes(
        target,
        entries.iter().map(|(key, entry)| (target.renamed(key), &entry.value)),
    );
    let mut affected = quotas.into_iter().filter(|quota| total(&copied, quota).0 > 0);
    Ok(affected.find_map(|mut quota| {
        let (replaced_keys, replaced_bytes) = total(&replaced, &quota);
        let (copied_keys, copied_bytes) = total(&copied, &quota);
        quota.keys = quota.keys.saturating_sub(replaced_keys) + copied_keys;
        quota.bytes = quota.bytes.saturating_sub(replaced_bytes) + copied_bytes;
        excess(&quota)
    }))
}

/// A node without a value is a directory. In v2, it counts as a key, and so do the directories around each node.
fn sizes<'a>(target: &Target<'_>, nodes: impl Iterator<Item = (String, &'a Option<String>)>) -> Sizes {
    let has_directories = matches!(target.destination, Destination::V2(_));
    let mut sizes = Sizes::new();
    for (key, value) in nodes.filter(|(_, value)| has_directories || value.is_some()) {
        if has_directories {
            let parents = key.match_indices('/').map(|(at, _)| &key[..at]);
            let parents = parents.filter(|parent| is_within(parent, target.new_prefix));
            sizes.extend(parents.map(|parent| (parent.to_owned(), 0)));
        }
        sizes.insert(key, value.as_ref().map_or(0, String::len));
    }
    sizes
}

/// The keys and the bytes that count against a quota.
fn total(sizes: &Sizes, quota: &PrefixQuota) -> (u64, u64) {
    let below = sizes
        .iter()
        .filter(|(key, _)| key.as_bytes().starts_with(&quota.prefix));
    below.fold((0, 0), |(keys, bytes), (key, value_len)| {
        (keys + 1, bytes + (key.len() + value_len) as u64)
    })
}
