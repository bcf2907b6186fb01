//! Who makes which requests: statistics, the audit log and rate limits.
//!
//! ```text
//! gRPC, gateway, console ─► v3::Tracked ─┐  before: rate_limits
//! v2 API ─────────────────► v2::Tracked ─┴─ after:  traffic, audit
//! ```
//!
//! * [`v3`], [`v2`] — follow one request, also if its caller gives up; `wire` reads fields without decoding a message;
//! * [`traffic`] — the statistics of the last minute, in `table`s of a fixed size;
//! * [`audit`] — the audit log; `audit_fields` has what it records of each method;
//! * [`rate_limits`] — `--user-rate-limits`.
//!
//! No metric has a key or a user as a label, because `/metrics` needs no login.

pub mod audit;
mod audit_fields;
pub mod rate_limits;
mod table;
pub mod traffic;
pub mod v2;
pub mod v3;
mod wire;

use quorate_runtime::logging::LOG_FLUSH_TIMEOUT;
use quorate_runtime::metrics::{Kind, Page, Source};

use self::audit::Audit;
use self::rate_limits::RateLimits;
use self::traffic::Traffic;
use crate::config::Config;

pub struct Activity {
    pub traffic: Traffic,
    audit: Option<Audit>,
    rate_limits: RateLimits,
}

impl Activity {
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        Ok(Self {
            traffic: Traffic::new(),
            audit: config.audit.as_ref().map(Audit::open).transpose()?,
            rate_limits: RateLimits::new(&config.user_rate_limits),
        })
    }

    /// Waits briefly until the audit log has all lines.
    pub fn flush(&self) {
        if let Some(audit) = &self.audit {
            audit.log.flush(LOG_FLUSH_TIMEOUT / 2);
        }
    }
}

impl Source for Activity {
    fn write(&self, page: &mut Page) {
        page.single(
            "quorate_audit_dropped_lines_total",
            "Lines of the audit log that were lost because its output was blocked or failed.",
            Kind::Counter,
            self.audit.as_ref().map_or(0, |audit| audit.log.dropped()) as f64,
        );
        page.single(
            "quorate_rate_limited_requests_total",
            "Requests that were refused because of --user-rate-limits.",
            Kind::Counter,
            self.rate_limits.refusals() as f64,
        );
    }
}
