//! How `limit`, `du` and `status` show the quotas of prefixes.

use quorate_types::proto::inspectpb::PrefixQuota;
use serde_json::{Value, json};

use super::{shown, table, with_bytes};
use crate::common::size;

pub(super) const HEAD: [&str; 4] = ["QUOTA", "KEYS", "HISTORY", "MEMORY"];

pub(super) fn cells(quota: &PrefixQuota) -> Vec<String> {
    let part = |used: u64, max: u64, show: fn(u64) -> String| match max {
        0 => show(used),
        _ => format!("{} of {}", show(used), show(max)),
    };
    let percent = |used: u64, max: u64| {
        let percent = used.saturating_mul(100).checked_div(max);
        percent.map_or_else(|| "-".to_owned(), |percent| format!("{}%", percent.min(100)))
    };
    vec![
        part(quota.bytes, quota.quota_bytes, size),
        part(quota.keys, quota.keys_max, |keys| keys.to_string()),
        percent(quota.history_bytes, quota.history_quota_bytes),
        percent(quota.memory_bytes, quota.memory_quota_bytes),
    ]
}

/// Begins with an empty line. Nothing if there is no quota.
pub fn as_table(quotas: &[PrefixQuota]) -> String {
    if quotas.is_empty() {
        return String::new();
    }
    let rows = quotas
        .iter()
        .map(|quota| [cells(quota), vec![shown(&quota.prefix)]].concat());
    format!("\n{}", table(&[&HEAD[..], &["PREFIX"]].concat(), rows.collect()))
}

pub(super) fn warnings(warnings: &[String]) -> String {
    Vec::from_iter(
        warnings
            .iter()
            .map(|warning| format!("Warning: {}\n", shown(warning.as_bytes()))),
    )
    .concat()
}

pub fn as_json(quotas: &[PrefixQuota]) -> Value {
    let one = |quota: &PrefixQuota| {
        let mut object = json!({ "id": quota.id });
        for (resource, used, max) in quota.resources() {
            object[resource] = json!({ "used": used, "max": max });
        }
        with_bytes(object, "prefix", &quota.prefix)
    };
    quotas.iter().map(one).collect()
}
