//! The hub's limits on memory, which may change while it runs.

use super::Options;
use quorate_room::Ceiling;

/// Each field has the meaning of its namesake in [`Options`].
#[derive(Debug, Default)]
pub(super) struct Sizes {
    pub outbox_bytes_max: Ceiling,
    pub outboxes_bytes_max: Ceiling,
    pub large_bytes_max: Ceiling,
    pub response_bytes: Ceiling,
    pub sweep_bytes: Ceiling,
    pub transaction_bytes_max: Ceiling,
    pub inbox_bytes_max: Ceiling,
    pub recent_batches: Ceiling,
    pub recent_bytes: Ceiling,
}

impl Sizes {
    pub fn set(&self, options: &Options) {
        self.outbox_bytes_max.set(options.outbox_bytes_max);
        self.outboxes_bytes_max.set(options.outboxes_bytes_max);
        self.large_bytes_max.set(options.large_bytes_max);
        self.response_bytes.set(options.response_bytes);
        self.sweep_bytes.set(options.sweep_bytes);
        self.transaction_bytes_max.set(options.transaction_bytes_max);
        self.inbox_bytes_max.set(options.inbox_bytes_max);
        self.recent_batches.set(options.recent_batches);
        self.recent_bytes.set(options.recent_bytes);
    }
}
