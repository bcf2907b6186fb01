//! Lets a store run without threads, for simulations: [`OnWork`] replaces waking a thread, and [`Stopwatch`] stands
//! still. `crate::stepper` does the work.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Callback for when a store without threads may have work.
#[derive(Clone)]
pub(crate) struct OnWork(Arc<dyn Fn() + Send + Sync>);

impl OnWork {
    #[cfg(any(test, feature = "testing"))]
    pub fn new(call: impl Fn() + Send + Sync + 'static) -> Self {
        Self(Arc::new(call))
    }

    pub fn call(&self) {
        (self.0)();
    }
}

impl fmt::Debug for OnWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnWork")
    }
}

/// Measures durations for observers. They are zero in a simulation, because every run has to be identical.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch(Option<Instant>);

impl Stopwatch {
    pub fn start(on_work: Option<&OnWork>) -> Self {
        Self(on_work.is_none().then(Instant::now))
    }

    pub fn elapsed(self) -> Duration {
        self.0.map_or(Duration::ZERO, |start| start.elapsed())
    }
}
