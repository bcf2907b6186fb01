//! Counts the operations of an entry as etcd counts them for its `etcd_mvcc_*` metrics
//! (`server/storage/mvcc/metrics_txn.go`). Puts have no count here, because each has an event.

/// The operations on keys that the commands of one entry have executed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations {
    /// Ranges, comparisons, and the lookups of previous pairs.
    pub ranges: u64,
    /// One for each delete, however many keys it finds, and one for each key of a revoked lease.
    pub deletes: u64,
    /// Groups of more than one operation.
    pub txns: u64,
    /// Operations in the current group.
    grouped: u64,
}

impl Operations {
    pub(super) fn range(&mut self) {
        self.ranges += 1;
        self.grouped += 1;
    }

    pub(super) fn put(&mut self) {
        self.grouped += 1;
    }

    pub(super) fn delete(&mut self) {
        self.deletes += 1;
        self.grouped += 1;
    }

    /// Ends what is one transaction of etcd's storage. That is a command, but a Txn has two: one for its comparisons
    /// and checks, and one for its operations.
    pub(super) fn end_group(&mut self) {
        self.txns += u64::from(self.grouped > 1);
        self.grouped = 0;
    }
}
