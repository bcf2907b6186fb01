//! Metrics of this member's certificates: when they expire, and whether changed files could not be loaded.

use quorate_runtime::metrics::{Kind, Page, Source, labels};
use quorate_runtime::tls::{Certificates, ReloadStatus};

pub struct CertificateMetrics(pub Certificates);

impl Source for CertificateMetrics {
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
            "Unix time at which the first certificate in use expires, authorities included.",
            Kind::Gauge,
        );
        let expiries = statuses
            .iter()
            .filter_map(|(labels, status)| Some((labels, status.expiry.as_ref()?)));
        for (labels, expiry) in expiries.clone() {
            ends.sample(labels, expiry.not_after as f64);
        }
        let mut due = page.family(
            "quorate_tls_certificate_renewal_due_seconds",
            "Unix time from which the renewal of a certificate in use is overdue.",
            Kind::Gauge,
        );
        for (labels, expiry) in expiries {
            due.sample(labels, expiry.renewal_due as f64);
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
