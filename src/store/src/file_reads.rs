//! Checks in debug builds that threads on which all clients depend do not read the file. A read can take as long as the
//! disk likes, and redb can't be told to give up instead of waiting.

use std::cell::Cell;

thread_local! {
    static ARE_FORBIDDEN: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, which must not read the store's file.
pub fn without_file_reads<T>(work: impl FnOnce() -> T) -> T {
    if !cfg!(debug_assertions) {
        return work();
    }
    let _restore = Restore(ARE_FORBIDDEN.replace(true));
    work()
}

/// From now on this thread must not read the store's file. For the workers of an async runtime.
pub fn forbid_file_reads() {
    if cfg!(debug_assertions) {
        ARE_FORBIDDEN.set(true);
    }
}

/// For a worker that has handed its tasks over to another thread.
pub fn allow_file_reads() {
    ARE_FORBIDDEN.set(false);
}

/// Restores the flag after a panic too, because a simulation catches that and goes on in the same thread.
struct Restore(bool);

impl Drop for Restore {
    fn drop(&mut self) {
        ARE_FORBIDDEN.set(self.0);
    }
}

/// Called for each read, even if a cache has its pages.
pub(crate) fn assert_allowed() {
    debug_assert!(!ARE_FORBIDDEN.get(), "this thread must not wait for a read of the file");
}
