//! A histogram labelled by kind and success. Each child is looked up once, when it is first used, because etcd's
//! histograms have no children before the first observation.

use prometheus::{Histogram, HistogramVec};
use std::sync::OnceLock;
use std::time::Duration;

pub struct Timed {
    family: HistogramVec,
    /// Indexed by kind and success.
    handles: Vec<[OnceLock<Histogram>; 2]>,
}

impl Timed {
    /// The labels of `family` are the kind, if there are several kinds, and `success`.
    pub fn new(family: HistogramVec, kinds: usize) -> Self {
        Self {
            family,
            handles: std::iter::repeat_with(Default::default).take(kinds).collect(),
        }
    }

    /// `kind` is the kind's index, `name` its label.
    pub fn observe(&self, kind: usize, name: Option<&str>, success: bool, took: Duration) {
        let handle = self.handles[kind][usize::from(success)].get_or_init(|| {
            let success = if success { "true" } else { "false" };
            let labels: Vec<&str> = name.into_iter().chain([success]).collect();
            self.family.with_label_values(&labels)
        });
        handle.observe(took.as_secs_f64());
    }
}
