//! The stages of a request, which users see, and the finer steps that tell its causes apart.

use std::fmt;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Admission,
    Queue,
    Forwarding,
    Sync,
    Quorum,
    Apply,
    Read,
    Send,
}

impl Stage {
    /// In the order in which a request passes them.
    pub const ALL: [Self; 8] = {
        use Stage::*;
        [Admission, Queue, Forwarding, Sync, Quorum, Apply, Read, Send]
    };

    pub fn name(self) -> &'static str {
        match self {
            Self::Admission => "admission",
            Self::Queue => "queue",
            Self::Forwarding => "forwarding",
            Self::Sync => "sync",
            Self::Quorum => "quorum",
            Self::Apply => "apply",
            Self::Read => "read",
            Self::Send => "send",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// From the headers to the end of the body.
    Arrival,
    Password,
    /// The delay by a rate limit, or by a tenant's share.
    Limit,
    /// The wait for the budget of writes.
    Memory,
    /// Decoding, validation and authorization.
    Checks,
    Queue,
    Forwarding,
    Sync,
    /// For a read, this is ReadIndex.
    Quorum,
    /// A read waits here until this member has caught up.
    Apply,
    Read,
    /// From the apply until the handler has made the response.
    Resume,
    Send,
}

impl Step {
    pub const ALL: [Self; 13] = {
        use Step::*;
        [
            Arrival, Password, Limit, Memory, Checks, Queue, Forwarding, Sync, Quorum, Apply, Read, Resume, Send,
        ]
    };

    const fn stage(self) -> Stage {
        match self {
            Self::Arrival | Self::Password | Self::Limit | Self::Memory | Self::Checks => Stage::Admission,
            Self::Queue => Stage::Queue,
            Self::Forwarding => Stage::Forwarding,
            Self::Sync => Stage::Sync,
            Self::Quorum => Stage::Quorum,
            Self::Apply => Stage::Apply,
            Self::Read => Stage::Read,
            Self::Resume | Self::Send => Stage::Send,
        }
    }
}

/// The time of each step, in nanoseconds. A step that a request passes twice has the sum.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steps([u64; Step::ALL.len()]);

impl Steps {
    pub fn add(&mut self, step: Step, took: Duration) {
        self.0[step as usize] += nanos(took);
    }

    pub fn get(&self, step: Step) -> Duration {
        Duration::from_nanos(self.0[step as usize])
    }

    pub fn sum(&self, steps: &[Step]) -> Duration {
        steps.iter().map(|step| self.get(*step)).sum()
    }

    /// In the order of [`Stage::ALL`].
    pub fn stage_nanos(&self) -> [u64; Stage::ALL.len()] {
        let mut sums = [0; Stage::ALL.len()];
        for step in Step::ALL {
            sums[step.stage() as usize] += self.0[step as usize];
        }
        sums
    }

    /// The stages that took any time.
    pub fn stages(&self) -> impl Iterator<Item = (Stage, Duration)> + use<> {
        let times = self.stage_nanos().map(Duration::from_nanos);
        Stage::ALL.into_iter().zip(times).filter(|(_, took)| !took.is_zero())
    }
}

/// Such as `admission 0.1 ms, sync 840 ms`.
impl fmt::Display for Steps {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (stage, took)) in self.stages().enumerate() {
            let separator = if position == 0 { "" } else { ", " };
            write!(out, "{separator}{} {}", stage.name(), Time(took))?;
        }
        Ok(())
    }
}

/// Without the 128-bit arithmetic of [`Duration::as_nanos`].
pub fn nanos(time: Duration) -> u64 {
    time.as_secs() * 1_000_000_000 + u64::from(time.subsec_nanos())
}

/// A duration with the digits that a person needs.
pub struct Time(pub Duration);

impl fmt::Display for Time {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secs = self.0.as_secs_f64();
        match self.0.as_millis() {
            ..10 => write!(out, "{:.1} ms", secs * 1e3),
            millis @ 10..2000 => write!(out, "{millis} ms"),
            2000.. => write!(out, "{secs:.1} s"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_add_up_to_their_stages() {
        let mut steps = Steps::default();
        steps.add(Step::Send, Duration::from_millis(2500));
        steps.add(Step::Arrival, Duration::from_micros(100));
        steps.add(Step::Checks, Duration::from_micros(200));
        steps.add(Step::Sync, Duration::from_millis(840));
        assert_eq!(steps.to_string(), "admission 0.3 ms, sync 840 ms, send 2.5 s");
    }
}
