//! Chooses the moment of a cut within an activity.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_kit::cluster::LIMIT;
use rand::RngExt;
use rand::rngs::StdRng;

/// Short, because a cut should follow an acknowledgement before anything else syncs.
const POLL: Duration = Duration::from_micros(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A random moment within the time that the activity has last taken.
    Within,
    /// Right after its acknowledgement.
    End,
}

/// The cuts of one activity.
pub struct Timing {
    pub moment: Moment,
    took: Duration,
    interrupted: usize,
    completed: usize,
}

impl Timing {
    pub fn new() -> Self {
        Self {
            moment: Moment::End,
            took: Duration::from_millis(50), // a guess, until the activity has ended once
            interrupted: 0,
            completed: 0,
        }
    }

    /// Waits for the moment, or for the end of the activity if that comes first.
    pub fn wait(&mut self, random: &mut StdRng, mut has_ended: impl FnMut() -> bool) {
        let began = Instant::now();
        let delay = self.took.mul_f64(random.random());
        while !has_ended() {
            if self.moment == Moment::Within && began.elapsed() >= delay {
                self.interrupted += 1;
                return;
            }
            assert!(began.elapsed() < LIMIT, "the activity has not ended within {LIMIT:?}");
            sleep(POLL);
        }
        self.took = began.elapsed();
        self.completed += 1;
    }

    /// Waits for a random time, in an activity that has no end.
    pub fn wait_at_most(&mut self, random: &mut StdRng, longest: Duration) {
        sleep(longest.mul_f64(random.random()));
        self.interrupted += 1;
    }
}

impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} cuts during it, {} right after", self.interrupted, self.completed)
    }
}
