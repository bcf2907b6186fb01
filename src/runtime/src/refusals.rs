//! Counts what a member refuses because of a limit, and logs a line for each limit, subject and minute.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_types::Status;
use quorate_types::refusal::Limit;
use tracing::warn;

use crate::metrics::{Kind, Page, Source, labels};

const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// For each limit and interval, so that many callers can't flood the log or fill the memory.
const SUBJECTS_MAX: usize = 100;

#[derive(Debug, Default)]
pub struct Refusals([OfLimit; Limit::ALL.len()]);

#[derive(Debug, Default)]
struct OfLimit {
    count: AtomicU64,
    logged: Mutex<Logged>,
}

/// When each subject has had its last line.
#[derive(Debug, Default)]
struct Logged {
    swept: Option<Instant>,
    subjects: HashMap<Box<str>, Instant>,
}

impl Refusals {
    /// Records a status that a client gets. Does nothing unless a limit has caused it.
    pub fn record_status(&self, status: &Status, user: &[u8], address: Option<SocketAddr>) {
        let Some(limit) = status.limit().filter(|limit| *limit != Limit::Overload) else {
            return;
        };
        let refusal = status.refusal.as_deref();
        let cause = refusal.and_then(|refusal| refusal.cause.as_deref());
        let cause = cause.unwrap_or(&status.message);
        match (refusal.and_then(|refusal| refusal.subject.as_deref()), address) {
            (Some(subject), _) => self.record(limit, subject, cause),
            (None, Some(address)) if user.is_empty() => self.record(limit, &address.ip().to_string(), cause),
            (None, _) => self.record(limit, &String::from_utf8_lossy(user), cause),
        }
    }

    pub fn record(&self, limit: Limit, subject: &str, cause: &str) {
        self.count(limit);
        if self.0[limit as usize].logged.lock().is_due(subject, Instant::now()) {
            warn!(limit = limit.label(), subject, cause, "{}", limit.message());
        }
    }

    /// Only counts.
    pub fn count(&self, limit: Limit) {
        self.0[limit as usize].count.fetch_add(1, Ordering::Relaxed);
    }
}

impl Logged {
    fn is_due(&mut self, subject: &str, now: Instant) -> bool {
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < LOG_INTERVAL;
        if !self.swept.as_ref().is_some_and(is_recent) {
            self.subjects.retain(|_, at| is_recent(at));
            self.swept = Some(now);
        }
        let is_due = match self.subjects.get(subject) {
            Some(at) => !is_recent(at),
            None => self.subjects.len() < SUBJECTS_MAX,
        };
        if is_due {
            self.subjects.insert(subject.into(), now);
        }
        is_due
    }
}

impl Source for Refusals {
    fn write(&self, page: &mut Page) {
        let mut family = page.family(
            "quorate_refusals_total",
            "Requests and connections that were refused, by the limit that they met.",
            Kind::Counter,
        );
        for (limit, own) in Limit::ALL.iter().zip(&self.0) {
            let count = own.count.load(Ordering::Relaxed);
            family.sample(&labels(&[("limit", limit.label())]), count as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subject_has_a_line_each_minute() {
        let start = Instant::now();
        let mut logged = Logged::default();
        let mut is_due = |subject: &str, secs| logged.is_due(subject, start + Duration::from_secs(secs));
        assert!(is_due("/shop/", 0) && !is_due("/shop/", 59));
        assert!(is_due("/jobs/", 59) && is_due("/shop/", 60) && !is_due("/jobs/", 61));
        let flood = (0..1000).filter(|number| is_due(&number.to_string(), 62)).count();
        assert_eq!(flood, SUBJECTS_MAX - 2);
        assert!(is_due("late", 180));
    }
}
