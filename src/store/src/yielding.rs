//! Keeps long background work from delaying the threads that serve requests.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// Bytes of work between two yields of the processor.
const TURN: usize = 64 << 10;
/// About how long a turn takes.
const TURN_TIME: Duration = Duration::from_micros(100);
/// The cost of a row besides its bytes, in bytes of work.
const ROW: usize = 1 << 10;
/// Yielding makes the work at most this many times slower.
const SLOWDOWN_MAX: u32 = 8;

thread_local! {
    static IS_URGENT: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` with the same share of the processor as the threads that serve requests.
pub fn without_yielding<T>(work: impl FnOnce() -> T) -> T {
    let before = IS_URGENT.replace(true);
    let result = work();
    IS_URGENT.set(before);
    result
}

/// Yields the processor at short intervals. A low priority alone is not enough: the kernel lets a thread finish its
/// time slice of some milliseconds. A write passes through ten threads, and each of them could have to wait for that
/// long.
#[derive(Debug, Default)]
pub(crate) struct Yielding {
    done: usize,
    /// Turns to run without a yield.
    earned_turns: u128,
}

impl Yielding {
    /// Counts a row or a page of this many bytes, and yields when enough work was done.
    pub fn pass(&mut self, bytes: usize) {
        self.pass_with(bytes, || {
            let begun = Instant::now();
            std::thread::yield_now();
            begun.elapsed()
        });
    }

    fn pass_with(&mut self, bytes: usize, yield_now: impl FnOnce() -> Duration) {
        self.done += ROW + bytes;
        if self.done < TURN || IS_URGENT.get() {
            return;
        }
        self.done = 0;
        self.earned_turns = match self.earned_turns {
            // On a saturated machine, each yield gives up a whole time slice, and the work would hardly advance.
            0 => yield_now().as_micros() / (TURN_TIME * SLOWDOWN_MAX).as_micros(),
            turns => turns - 1,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yields_in_1000_turns(wait: Duration) -> u32 {
        let mut yielding = Yielding::default();
        let mut yields = 0;
        for _ in 0..1000 {
            yielding.pass_with(TURN, || {
                yields += 1;
                wait
            });
        }
        yields
    }

    #[test]
    fn urgent_work_does_not_yield() {
        assert_eq!(without_yielding(|| yields_in_1000_turns(Duration::ZERO)), 0);
        assert_eq!(yields_in_1000_turns(Duration::ZERO), 1000);
    }

    #[test]
    fn a_saturated_machine_does_not_starve_the_work() {
        assert_eq!(yields_in_1000_turns(Duration::from_micros(200)), 1000);
        let wait = Duration::from_millis(40);
        assert!(wait * yields_in_1000_turns(wait) <= TURN_TIME * 1000 * SLOWDOWN_MAX);
    }
}
