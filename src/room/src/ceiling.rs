//! A limit that may change while the member runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// For a component that counts its own use. Others need an [`Account`](crate::Account). Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct Ceiling(Arc<AtomicUsize>);

impl Ceiling {
    pub fn new(value: usize) -> Self {
        Self(Arc::new(AtomicUsize::new(value)))
    }

    #[inline]
    pub fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub fn set(&self, value: usize) {
        self.0.store(value, Relaxed);
    }
}
