//! Looks for the outages that the member can foresee, and logs each subject once an hour.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use quorate_config::{AutoCompaction, Config};
use quorate_runtime::metrics::{Kind, Page, labels};
use quorate_types::warning::Warning;
use tracing::warn;

use crate::member::Member;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// A write of ordinary size no longer fits.
const FULL_PERCENT: u128 = 99;
/// The alerts have the same thresholds.
const NEARLY_FULL_PERCENT: u128 = 85;
const VOLUME_FULL_PERCENT: u128 = 90;
/// Below this, a growing history is no danger yet. A prefix alone stops at about half of the backend.
const HISTORY_PERCENT: u128 = 25;
/// Clients such as kube-apiserver compact by themselves, every few minutes.
const COMPACTION_PAUSE_MAX: Duration = Duration::from_secs(6 * 60 * 60);

/// The result of the last check.
#[derive(Default)]
pub struct Warnings(Mutex<Vec<Warning>>);

impl Warnings {
    pub fn texts(&self) -> Vec<String> {
        self.0.lock().iter().map(|warning| warning.text().to_owned()).collect()
    }

    pub fn is_full(&self) -> bool {
        self.0.lock().contains(&Warning::Full)
    }

    pub fn write_metrics(&self, page: &mut Page) {
        let help = "1 while the member foresees an outage of this kind.";
        let mut family = page.family("quorate_warning", help, Kind::Gauge);
        let current = self.0.lock();
        for warning in Warning::ALL {
            let value = f64::from(u8::from(current.contains(warning)));
            family.sample(&labels(&[("kind", warning.label())]), value);
        }
    }
}

/// A warning and its subject.
type Finding = (Warning, String);

/// Runs until the future is dropped.
pub async fn run(member: Arc<Member>, config: Config) {
    let config = Arc::new(config);
    let mut logged: HashMap<Finding, Instant> = HashMap::new();
    let mut lacked_space = false;
    let mut compacted = (member.store.compacted(), Instant::now());
    loop {
        if member.store.compacted() != compacted.0 {
            compacted = (member.store.compacted(), Instant::now());
        }
        let has_compactor = compacted.0 > 0 && compacted.1.elapsed() < COMPACTION_PAUSE_MAX;
        let checked = (member.clone(), config.clone());
        // The size of a volume may need its disk.
        let check = tokio::task::spawn_blocking(move || find(&checked.0, &checked.1, has_compactor));
        let Ok(mut found) = check.await else { return };
        // A volume can be full for a moment although the live data fit.
        let lacks_space = !member.has_disk_space() || member.node.is_quorum_full();
        if std::mem::replace(&mut lacked_space, lacks_space) && lacks_space {
            found.push((Warning::Full, "its own volume, or those that a quorum needs".to_owned()));
        }
        let mut current = Vec::from_iter(found.iter().map(|(warning, _)| *warning));
        current.sort_by_key(|warning| *warning as u8);
        current.dedup();
        *member.warnings.0.lock() = current;
        logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        for finding in found {
            logged.entry(finding).or_insert_with_key(|(warning, subject)| {
                warn!(kind = warning.label(), subject, "{}", warning.text());
                Instant::now()
            });
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn find(member: &Member, config: &Config, has_compactor: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    let file_bytes = member.store.quota_used_bytes();
    let quota_bytes = member.limits.quota_bytes.unwrap_or(u64::MAX);
    // Old revisions are no danger if they give way.
    let history = member.compacts_for_room().then(|| member.store.history_size());
    let history = history.unwrap_or_default();
    let live_bytes = file_bytes.saturating_sub(history.file_bytes);
    for (warning, percent) in [(Warning::Full, FULL_PERCENT), (Warning::Space, NEARLY_FULL_PERCENT)] {
        if exceeds(live_bytes, quota_bytes, percent) {
            found.push((warning, format!("the quota of {quota_bytes} bytes")));
        }
    }

    let footprint = member.store.footprint();
    let state_bytes = member.memory_quota.state_bytes() as u64;
    let v2_bytes = member.memory_quota.v2_bytes() as u64;
    for (part, used, max) in [
        (
            "all state",
            footprint.total().saturating_sub(history.memory_bytes as usize),
            state_bytes,
        ),
        ("v2 keys", footprint.v2_keys, v2_bytes),
    ] {
        for (warning, percent) in [(Warning::Full, FULL_PERCENT), (Warning::Memory, NEARLY_FULL_PERCENT)] {
            if exceeds(used as u64, max, percent) {
                found.push((warning, format!("the {max} bytes for {part}")));
            }
        }
    }

    // A store with many keys is full sooner, because it keeps room to delete them.
    let lacks_room = |directory: &Path| directory == config.data_dir && member.store.is_full();
    let directories = [&config.data_dir].into_iter().chain(&config.wal_dir);
    let full = directories.filter(|directory| is_nearly_full(directory) || lacks_room(directory));
    found.extend(full.map(|directory| (Warning::Volume, directory.display().to_string())));

    for quota in crate::tenants::report::quotas(member, None) {
        let prefix = String::from_utf8_lossy(&quota.prefix);
        let full = quota.resources().into_iter();
        let full = full.filter(|(_, used, max)| exceeds(*used, *max, NEARLY_FULL_PERCENT));
        found.extend(full.map(|(resource, ..)| (Warning::Prefix, format!("{resource} of {prefix} ({})", quota.id))));
    }

    let compacts = !config.has_retention
        || !matches!(
            config.auto_compaction,
            AutoCompaction::Periodic(Duration::ZERO) | AutoCompaction::Revision(0)
        );
    let is_large = exceeds(file_bytes, quota_bytes, HISTORY_PERCENT)
        || exceeds(footprint.index as u64, state_bytes, HISTORY_PERCENT);
    let revisions = member.store.revision().0 - member.store.compacted().max(1);
    // Keys that are written once leave nothing to compact.
    let is_mostly_history = revisions.max(0).unsigned_abs() > 2 * member.store.live_keys() as u64;
    if !compacts && !has_compactor && is_large && is_mostly_history {
        found.push((Warning::NoCompaction, "the history of v3 keys".to_owned()));
    }

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    for (name, tls) in &member.certificates {
        let expiry = tls.reload_status().expiry;
        if let Some(expiry) = expiry.filter(|expiry| expiry.renewal_due < now.as_secs().cast_signed()) {
            let end = jiff::Timestamp::from_second(expiry.subject_not_after).unwrap_or_default();
            let subject = format!("{} of the {name} files, valid until {end}", expiry.subject);
            found.push((Warning::Certificate, subject));
        }
    }
    found
}

/// A maximum of 0 is none.
fn exceeds(used: u64, max: u64, percent: u128) -> bool {
    max > 0 && u128::from(used) * 100 > u128::from(max) * percent
}

fn is_nearly_full(directory: &Path) -> bool {
    rustix::fs::statvfs(directory).is_ok_and(|volume| {
        let used = volume.f_blocks.saturating_sub(volume.f_bavail);
        exceeds(used, volume.f_blocks, VOLUME_FULL_PERCENT)
    })
}
