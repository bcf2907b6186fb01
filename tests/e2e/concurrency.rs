//! A lock that decides which tests may run at the same time. Tests that measure time or memory run alone, because
//! others would distort the result. All other tests run in parallel.

use std::cell::Cell;
use std::sync::{Condvar, Mutex, PoisonError};

use crate::watchdog::Watchdog;

struct State {
    sharing: usize,
    alone: bool,
    /// Tests that wait to run alone. While there are any, no other test starts, because they might otherwise wait until
    /// all others are done.
    waiting: usize,
}

static STATE: Mutex<State> = Mutex::new(State {
    sharing: 0,
    alone: false,
    waiting: 0,
});
static CHANGED: Condvar = Condvar::new();

thread_local! {
    /// Number of permits that this thread's test holds. It gets further ones without waiting. Otherwise a test with two
    /// nodes could deadlock: its second permit would wait for a test that waits for its first.
    static HELD: Cell<usize> = const { Cell::new(0) };
}

/// The permission to run, returned on drop. It must be dropped on the thread that took it, because each thread counts
/// its own.
#[derive(Debug)]
pub struct Permit {
    alone: bool,
    /// The test already held a permit, and only that one is counted in [`State`].
    nested: bool,
    _watchdog: Option<Watchdog>,
}

/// Waits for permission to run in parallel with other tests. A test that runs alone may call it too, and stays alone.
pub fn shared() -> Permit {
    let nested = HELD.get() > 0;
    HELD.set(HELD.get() + 1);
    if !nested {
        let state = STATE.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = CHANGED
            .wait_while(state, |state| state.alone || state.waiting > 0)
            .unwrap_or_else(PoisonError::into_inner);
        state.sharing += 1;
    }
    Permit {
        alone: false,
        nested,
        _watchdog: Watchdog::start(),
    }
}

/// Waits until no other test runs. A test must call this first, because two tests that already hold shared permits and
/// want to run alone would wait for each other.
pub fn alone() -> Permit {
    assert_eq!(
        HELD.get(),
        0,
        "a test must call `alone` before it waits for any other permit"
    );
    HELD.set(1);
    let mut state = STATE.lock().unwrap_or_else(PoisonError::into_inner);
    state.waiting += 1;
    let mut state = CHANGED
        .wait_while(state, |state| state.alone || state.sharing > 0)
        .unwrap_or_else(PoisonError::into_inner);
    state.waiting -= 1;
    state.alone = true;
    Permit {
        alone: true,
        nested: false,
        _watchdog: Watchdog::start(),
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        HELD.set(HELD.get().saturating_sub(1));
        if self.nested {
            return;
        }
        let mut state = STATE.lock().unwrap_or_else(PoisonError::into_inner);
        if self.alone {
            state.alone = false;
        } else {
            state.sharing -= 1;
        }
        CHANGED.notify_all();
    }
}
