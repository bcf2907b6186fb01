//! Metrics of admission: the memory that clients hold, and the requests that were refused for lack of it.

use quorate_edge::admission::{Admission, Cause};
use quorate_runtime::metrics::{Kind, Page, Source, labels};
use std::sync::Arc;

pub struct AdmissionMetrics(pub Arc<Admission>);

impl Source for AdmissionMetrics {
    fn write(&self, page: &mut Page) {
        let mut reserved = page.family(
            "quorate_admission_reserved_bytes",
            "Memory that is reserved for connections and their open requests, for request bodies, and for responses.",
            Kind::Gauge,
        );
        for (budget, bytes) in self.0.reserved_bytes() {
            reserved.sample(&labels(&[("budget", budget)]), bytes as f64);
        }
        let mut refusals = page.family(
            "quorate_admission_refusals_total",
            "Requests that were refused, and connections that were evicted, to stay within the memory limit.",
            Kind::Counter,
        );
        for cause in Cause::ALL {
            refusals.sample(&labels(&[("cause", cause.label())]), self.0.refusals(cause) as f64);
        }
    }
}
