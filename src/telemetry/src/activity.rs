//! Who makes which requests: statistics and the audit log.
//!
//! ```text
//! gRPC, gateway, console ─► v3::Tracked ─┐
//! v2 API ─────────────────► v2::Tracked ─┴─► traffic, refusals, audit
//! ```
//!
//! * [`v3`], [`v2`] — follow one request, also if its caller gives up; `wire` reads fields without decoding a message;
//! * [`traffic`] — the statistics of the last minute, in `table`s of a fixed size; [`scope`] picks the prefix;
//! * [`audit`] — the audit log; `audit_fields` has what it records of each method.
//!
//! No metric has a key or a user as a label, because `/metrics` needs no login.

pub mod audit;
mod audit_fields;
pub mod scope;
mod table;
pub mod traffic;
pub mod v2;
pub mod v3;
pub mod wire;

use std::sync::Arc;

use quorate_runtime::logging::LOG_FLUSH_TIMEOUT;
use quorate_runtime::metrics::{Kind, Page, Source};
use quorate_runtime::refusals::Refusals;

use self::audit::Audit;
use self::traffic::Traffic;
use quorate_config::Config;

pub struct Activity {
    pub traffic: Traffic,
    pub refusals: Arc<Refusals>,
    audit: Option<Audit>,
}

impl Activity {
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        Ok(Self {
            traffic: Traffic::new(),
            refusals: Arc::default(),
            audit: config
                .audit
                .as_ref()
                .map(|options| Audit::open(options, &config.name))
                .transpose()?,
        })
    }

    pub fn audit(&self) -> Option<&Audit> {
        self.audit.as_ref()
    }

    /// Why the audit log is losing lines, if it is.
    pub fn audit_error(&self) -> Option<String> {
        self.audit.as_ref()?.log.error()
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
        self.refusals.write(page);
        page.single(
            "quorate_audit_dropped_lines_total",
            "Lines of the audit log that were lost because its output was blocked or failed.",
            Kind::Counter,
            self.audit.as_ref().map_or(0, |audit| audit.log.dropped()) as f64,
        );
    }
}
