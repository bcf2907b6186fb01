//! The audit log: a JSON line for each operation. `docs/operate/audit-log.md` describes the fields.
//!
//! Invariant: a line has only what its writer names field by field, so values, passwords and tokens can't get into it.

mod applied;
mod line;
mod unanswered;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use arc_swap::ArcSwap;
use http::HeaderMap;
use parking_lot::Mutex;
use quorate_runtime::logging::Output;
use quorate_runtime::logging::audit::{AuditLog, Priority, UNCHANGED_END};
use quorate_store::Store;
use quorate_types::Lineage;

use self::applied::Revocations;
pub use self::line::Line;
use self::unanswered::Recent;
use quorate_config::AuditOptions;

/// The headers in which a proxy names its client. The first one that a request has is recorded.
pub const FORWARDING_HEADERS: [&str; 3] = ["x-forwarded-for", "forwarded", "x-real-ip"];

thread_local!(static SCRATCH: RefCell<Scratch> = RefCell::default());

#[derive(Default)]
struct Scratch {
    line: Vec<u8>,
    second: Formatted<i64>,
    address: Formatted<SocketAddr>,
}

/// The text of the latest value, because consecutive lines mostly repeat it.
struct Formatted<T>(Option<T>, String);

impl<T> Default for Formatted<T> {
    fn default() -> Self {
        Self(None, String::new())
    }
}

impl<T: Copy + PartialEq> Formatted<T> {
    fn get(&mut self, value: T, format: impl FnOnce() -> String) -> &[u8] {
        if self.0 != Some(value) {
            *self = Self(Some(value), format());
        }
        self.1.as_bytes()
    }
}

impl Scratch {
    fn encode(
        &mut self,
        time: jiff::Timestamp,
        identity: &[u8],
        entry: &Entry<'_>,
        operation: [&str; 2],
        details: impl FnOnce(&mut Line<'_>),
    ) -> &[u8] {
        self.begin(time);
        self.line.extend_from_slice(identity);
        let mut line = Line(&mut self.line);
        line.text("api", entry.api.as_bytes());
        line.text("user", entry.user);
        if let Some(address) = entry.address {
            let field = self.address.get(address, || format!(r#","address":"{address}""#));
            line.0.extend_from_slice(field);
        }
        if let Some(client) = entry.headers.and_then(forwarded_for) {
            line.text("forwarded_for", &client);
        }
        for part in [r#","op":""#, operation[0], ".", operation[1], "\""] {
            line.0.extend_from_slice(part.as_bytes());
        }
        details(&mut line);
        line.text("result", entry.result.as_bytes());
        line.optional("error", entry.error.unwrap_or_default().as_bytes());
        line.number("revision", entry.revision.unwrap_or_default());
        self.line.extend_from_slice(match entry.priority {
            Priority::Change => b"}\n",
            Priority::Read | Priority::Denial => UNCHANGED_END,
        });
        &self.line
    }

    fn begin(&mut self, now: jiff::Timestamp) {
        let start = || now.strftime(r#"{"ts":"%Y-%m-%dT%H:%M:%S."#).to_string();
        self.line.clear();
        self.line.extend_from_slice(self.second.get(now.as_second(), start));
        // The leading 1 keeps the zeros.
        let mut digits = itoa::Buffer::new();
        let micros = &digits.format(1_000_000 + now.subsec_microsecond())[1..];
        self.line.extend_from_slice(micros.as_bytes());
        self.line.extend_from_slice(b"Z\"");
    }
}

pub struct Audit {
    pub(super) log: AuditLog,
    pub(super) revocations: Revocations,
    recent_v3: Mutex<Recent>,
    recent_v2: Mutex<Recent>,
    has_reads: bool,
    name: String,
    /// The encoded fields that describe this member.
    identity: ArcSwap<Vec<u8>>,
}

/// The fields that all lines of one request share.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub api: &'static str,
    pub user: &'a [u8],
    pub address: Option<SocketAddr>,
    pub headers: Option<&'a HeaderMap>,
    pub result: &'a str,
    pub error: Option<&'static str>,
    pub revision: Option<i64>,
    pub priority: Priority,
}

impl Entry<'_> {
    /// A change that no client has asked for.
    pub fn internal(revision: Option<i64>) -> Self {
        Self {
            api: "internal",
            user: b"",
            address: None,
            headers: None,
            result: "OK",
            error: None,
            revision,
            priority: Priority::Change,
        }
    }

    pub fn is_denied(&self) -> bool {
        self.priority == Priority::Denial
    }

    /// The same for an operation that only reads.
    pub fn of_read(self) -> Self {
        let priority = if self.is_denied() {
            Priority::Denial
        } else {
            Priority::Read
        };
        Self { priority, ..self }
    }
}

impl Audit {
    pub fn open(options: &AuditOptions, name: &str) -> anyhow::Result<Self> {
        let log = AuditLog::open(&options.output, &options.rotation, name).context("open --audit-log-output")?;
        if matches!(options.output, Output::File(_)) {
            // logrotate sends it. Nothing reads the flag, because the log notices a new file by itself.
            signal_hook::flag::register(signal_hook::consts::SIGHUP, Arc::default()).context("catch SIGHUP")?;
        }
        Ok(Self {
            log,
            revocations: Revocations::default(),
            recent_v3: Mutex::default(),
            recent_v2: Mutex::default(),
            has_reads: options.has_reads,
            name: name.to_owned(),
            identity: ArcSwap::default(),
        })
    }

    /// Must be called before the first line. A member that is starting applies old entries, some for the second time.
    pub fn set_identity(&self, lineage: Option<Lineage>, is_starting: bool) {
        let mut fields = Vec::new();
        let mut line = Line(&mut fields);
        line.text("server", self.name.as_bytes());
        line.id("lineage", lineage.map_or(0, |lineage| lineage.0));
        if is_starting {
            line.flag("starting");
        }
        self.identity.store(Arc::new(fields));
    }

    /// Ends the start, and records how far the cluster is. A lower revision than an earlier line's shows readers that the
    /// disks were rolled back. So the store must have passed a read barrier.
    pub fn started(&self, lineage: Option<Lineage>, store: &Store, serves_v2: bool) {
        // First, so that no line with a higher revision has an earlier time.
        let time = jiff::Timestamp::now();
        let v3 = Some(("KV", store.revision().0));
        let v2 = serves_v2.then(|| ("v2", store.v2(|keys| keys.index()) as i64));
        self.set_identity(lineage, false);
        for (service, revision) in [v3, v2].into_iter().flatten() {
            let entry = Entry::internal(Some(revision));
            SCRATCH.with_borrow_mut(|scratch| {
                let line = scratch.encode(time, &self.identity.load(), &entry, [service, "Started"], |_| {});
                self.log.push(line, entry.priority);
            });
        }
    }

    pub fn wants(&self, entry: &Entry<'_>, is_read: bool) -> bool {
        self.has_reads || !is_read || entry.is_denied()
    }

    /// `operation`: the parts of its name. `details` adds the fields of that operation.
    pub fn write(&self, entry: &Entry<'_>, operation: [&str; 2], details: impl FnOnce(&mut Line<'_>)) {
        SCRATCH.with_borrow_mut(|scratch| {
            let line = scratch.encode(jiff::Timestamp::now(), &self.identity.load(), entry, operation, details);
            self.log.push(line, entry.priority);
        });
    }
}

/// All values of the header, because a proxy may add its own after those that its client has made up.
fn forwarded_for(headers: &HeaderMap) -> Option<Vec<u8>> {
    let name = FORWARDING_HEADERS
        .into_iter()
        .find(|name| headers.contains_key(*name))?;
    let values = Vec::from_iter(headers.get_all(name).iter().map(|value| value.as_bytes()));
    Some(values.join(&b", "[..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_has_its_own_time() {
        let mut scratch = Scratch::default();
        for time in [
            "2026-01-02T03:04:05.000007Z",
            "2026-01-02T03:04:05.999999Z",
            "2026-01-02T03:04:06.000000Z",
        ] {
            scratch.begin(time.parse().unwrap());
            assert_eq!(scratch.line, format!(r#"{{"ts":"{time}""#).as_bytes());
        }
    }
}
