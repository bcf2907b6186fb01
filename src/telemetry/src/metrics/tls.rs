//! Metrics of this member's certificates: when they expire, and whether changed files could not be loaded.

use quorate_runtime::metrics::{Kind, Page, Source, labels};
use quorate_runtime::tls::{ReloadStatus, ServerTls};
use std::sync::Arc;

/// The certificates of the listeners, with the listener's name.
pub struct Certificates(pub Vec<(&'static str, Arc<ServerTls>)>);

impl Source for Certificates {
    fn write(&self, page: &mut Page) {
        if self.0.is_empty() {
            return;
        }
        let statuses: Vec<(String, ReloadStatus)> = self
            .0
            .iter()
            .map(|(listener, tls)| (labels(&[("listener", listener)]), tls.reload_status()))
            .collect();
        let mut ends = page.family(
            "quorate_tls_certificate_not_after_seconds",
            "Unix time at which the certificate in use expires.",
            Kind::Gauge,
        );
        for (labels, reload_status) in &statuses {
            ends.sample(labels, reload_status.not_after.unwrap_or_default() as f64);
        }
        let mut refused = page.family(
            "quorate_tls_files_refused",
            "1 while the changed TLS files can't be loaded; the last good ones stay in use.",
            Kind::Gauge,
        );
        for (labels, reload_status) in &statuses {
            refused.sample(labels, f64::from(u8::from(reload_status.refused)));
        }
    }
}
