//! Services that every Quorate process needs.
//!
//! * [`logging`]: logging that never blocks the node.
//! * [`memory_plan`]: the memory limit, and the share of each component.
//! * [`metrics`]: the metrics registry and the page for Prometheus.
//! * [`tls`]: TLS configuration, reloaded when its files change.
//! * [`refusals`]: counts and logs what a member refuses because of a limit.
//! * [`hosts`]: resolves host names.
//! * [`error_chain`]: an error and its causes on one line.
//! * [`panics`]: a panic aborts the process in every build.
//! * [`pause_detection`]: detects that the process was frozen or suspended.
//! * [`background_thread`]: low-priority threads for large background work.
//! * [`command_signals`]: the signals that stop or abort a command.
//! * [`text_file`]: reads the files that people write.
//! * [`rfc3339`]: formats times.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod background_thread;
pub mod command_signals;
pub mod error_chain;
pub mod hosts;
pub mod logging;
pub mod memory_plan;
pub mod metrics;
pub mod panics;
pub mod pause_detection;
pub mod refusals;
pub mod rfc3339;
pub mod text_file;
pub mod tls;

/// Properties of the parsers, for seeded tests and fuzz targets.
#[cfg(any(test, feature = "testing"))]
pub mod properties {
    pub use crate::tls::properties as x509;
}
