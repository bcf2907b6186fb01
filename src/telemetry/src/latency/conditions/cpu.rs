//! Measures how long this process has wanted a CPU and had none, in two ways.
//!
//! * The scheduler counts the time in which a thread is runnable and does not run. That shows other processes, too many
//!   threads of our own, and the quota of a control group.
//! * A thread sleeps, and notes when it wakes up late. That also shows a process or a virtual machine that was stopped.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_os::thread::{self, CpuTimes, ThreadId};

use super::episodes::{Episodes, Overlap};

/// Few wake-ups keep an idle member cheap. After a stall they are frequent, so that further ones are measured well.
const CALM_PAUSE: Duration = Duration::from_millis(250);
const ALERT_PAUSE: Duration = Duration::from_millis(25);
const ALERT_FOR: Duration = Duration::from_secs(2);
const STALL_MIN: Duration = Duration::from_millis(25);

/// The scheduler's figures are read this often, and more often while requests are slow.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(200);
const SAMPLES: usize = 64;

/// A shorter wait changes no result, so its thread's priority is not looked up.
const NOTABLE_WAIT: Duration = Duration::from_millis(5);

#[derive(Default)]
pub struct Cpu {
    ticks: Mutex<Ticks>,
    /// The last figures of each thread. Held while they are read.
    threads: Mutex<BTreeMap<ThreadId, CpuTimes>>,
    /// Sums over the threads of normal priority since the start, the oldest first.
    samples: Mutex<VecDeque<(Instant, CpuTimes)>>,
}

#[derive(Default)]
struct Ticks {
    due: Option<Instant>,
    last_stall: Option<Instant>,
    stalls: Episodes,
}

impl Ticks {
    fn overdue(&self, now: Instant) -> Option<Duration> {
        self.due.map(|due| now - due).filter(|late| *late >= STALL_MIN)
    }
}

impl Cpu {
    /// Returns the pause until the next call.
    pub fn tick(&self) -> Duration {
        let now = Instant::now();
        let mut ticks = self.ticks.lock();
        if let Some(late) = ticks.overdue(now) {
            ticks.stalls.push(now, late);
            ticks.last_stall = Some(now);
        }
        let is_alert = ticks.last_stall.is_some_and(|stall| now - stall < ALERT_FOR);
        let pause = if is_alert { ALERT_PAUSE } else { CALM_PAUSE };
        ticks.due = Some(now + pause);
        drop(ticks);
        self.sample_after(SAMPLE_INTERVAL);
        pause.saturating_sub(now.elapsed())
    }

    pub fn stalls(&self, from: Instant, to: Instant) -> Overlap {
        let ticks = self.ticks.lock();
        let mut overlap = ticks.stalls.overlap(from, to);
        // After a stall the caller may run before the thread that records it.
        if let Some(late) = ticks.overdue(to) {
            overlap.add((to, late), from, to);
        }
        overlap
    }

    pub fn refresh(&self) {
        self.sample_after(SAMPLE_INTERVAL_MIN);
    }

    fn sample_after(&self, interval: Duration) {
        let Some(mut threads) = self.threads.try_lock() else {
            return;
        };
        let last = self.samples.lock().back().copied();
        if last.is_some_and(|(at, _)| at.elapsed() < interval) {
            return;
        }
        let mut sum = last.map(|(_, sum)| sum).unwrap_or_default();
        let current = thread::all_cpu_times();
        for (id, times) in &current {
            let before = threads.get(id).copied().unwrap_or_default();
            let waiting = times.waiting.saturating_sub(before.waiting);
            // Snapshots and password checks give way to the clients on purpose.
            if waiting < NOTABLE_WAIT || !thread::is_background(*id) {
                sum.waiting += waiting;
                sum.running += times.running.saturating_sub(before.running);
            }
        }
        *threads = current.into_iter().collect();
        let mut samples = self.samples.lock();
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back((Instant::now(), sum));
    }

    /// The share of the time in which a thread has waited, from the last sample before `since` to the newest one.
    pub fn wait_percent(&self, since: Instant) -> u32 {
        let samples = self.samples.lock();
        let mut newest_first = samples.iter().rev();
        let Some((end, last)) = newest_first.next() else {
            return 0;
        };
        let Some((start, first)) = newest_first.find(|(at, _)| *at <= since).or(samples.front()) else {
            return 0;
        };
        let waiting = last.waiting - first.waiting;
        let running = last.running - first.running;
        // On many cores the short waits of many threads add up, although each thread gets nearly all that it wants.
        let period = (*end - *start).max(running);
        if period.is_zero() {
            return 0;
        }
        (100.0 * waiting.div_duration_f64(period)).min(100.0) as u32
    }

    pub fn waited(&self) -> Duration {
        self.samples
            .lock()
            .back()
            .map(|(_, sum)| sum.waiting)
            .unwrap_or_default()
    }
}
