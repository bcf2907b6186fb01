//! Keepalive in both directions. Our pings detect clients that vanished without closing the connection. Clients that
//! ping too often are disconnected, by the rules and with the text of Go's server.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use h2::{Ping, PingPong};
use tokio::time::Sleep;

/// Number of pings that may come too early before the connection is closed.
const STRIKES_MAX: u32 = 2;
/// Shortest interval of pings on a connection without calls.
const IDLE_PING_INTERVAL: Duration = Duration::from_secs(2 * 3600);

/// Counts a client's pings that come too early.
#[derive(Debug)]
pub(crate) struct PingPolicy {
    interval_min: Duration,
    last_ping: Option<Instant>,
    strikes: u32,
    /// Whether a call is open, or has begun since the last ping.
    active: bool,
    /// Whether we have sent a frame of a call since the last ping. Then the next ping is always allowed, because
    /// clients that receive long responses send a ping every round trip to measure the bandwidth.
    sent: bool,
}

impl PingPolicy {
    pub(crate) fn new(interval_min: Duration) -> Self {
        Self {
            interval_min,
            last_ping: None,
            strikes: 0,
            active: false,
            sent: false,
        }
    }

    /// Sets whether calls are open, as the connection's task sees it at the end of a turn.
    pub(crate) fn update(&mut self, calls_open: bool) {
        self.active = calls_open;
    }

    /// A frame of a call is being sent to the client.
    pub(crate) fn sent(&mut self) {
        self.sent = true;
    }

    pub(crate) fn is_abused(&self) -> bool {
        self.strikes > STRIKES_MAX
    }

    /// The client sent the headers of a call.
    pub(crate) fn call_began(&mut self) {
        self.active = true;
    }

    #[cfg(test)]
    pub(crate) fn strikes(&self) -> u32 {
        self.strikes
    }

    /// The client sent a ping.
    pub(crate) fn ping(&mut self, now: Instant) {
        let since = self.last_ping.map(|last| now.saturating_duration_since(last));
        self.last_ping = Some(now);
        if std::mem::take(&mut self.sent) {
            self.strikes = 0;
            return;
        }
        let allowed_interval = if self.active {
            self.interval_min
        } else {
            IDLE_PING_INTERVAL
        };
        if since.is_some_and(|since| since < allowed_interval) {
            self.strikes += 1;
        }
    }
}

/// Reason in the GOAWAY frame for a client that pings too often. Go's clients know this text and ping less often
/// afterwards.
pub(crate) const TOO_MANY_PINGS: &str = "too_many_pings";

/// The pings that we send on one connection.
pub(crate) struct Keepalive {
    pings: PingPong,
    interval: Duration,
    timeout: Option<Duration>,
    timer: Pin<Box<Sleep>>,
    /// Number of reads when the timer was set.
    reads: u64,
    waiting: bool,
}

impl Keepalive {
    pub(crate) fn new(pings: PingPong, interval: Duration, timeout: Option<Duration>) -> Self {
        Self {
            pings,
            interval,
            timeout,
            timer: Box::pin(tokio::time::sleep(interval)),
            reads: 0,
            waiting: false,
        }
    }

    /// Ready when the client has not acknowledged a ping in time. `reads` is the number of reads that returned bytes so
    /// far.
    pub(crate) fn poll_dead(&mut self, cx: &mut Context<'_>, reads: u64) -> Poll<()> {
        loop {
            // Any received bytes count as a response.
            if self.waiting && (reads != self.reads || self.pings.poll_pong(cx).is_ready()) {
                self.waiting = false;
                self.reads = reads;
                self.set(self.interval);
            }
            if self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if self.waiting {
                return Poll::Ready(());
            }
            if reads != self.reads {
                self.reads = reads;
                self.set(self.interval);
                continue;
            }
            // Take a late acknowledgement of the previous ping, so that it does not count for the next one. `send_ping`
            // fails if the previous ping is still unacknowledged; then a response to that one will do.
            let _ = self.pings.poll_pong(cx);
            let _ = self.pings.send_ping(Ping::opaque());
            self.waiting = true;
            match self.timeout {
                Some(timeout) => self.set(timeout),
                None => {
                    self.waiting = false;
                    self.set(self.interval);
                }
            }
        }
    }

    fn set(&mut self, after: Duration) {
        self.timer.as_mut().reset(tokio::time::Instant::now() + after);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_pings_are_abuse_after_two_strikes() {
        let mut watch = PingPolicy::new(Duration::from_secs(3600));
        watch.update(true);
        for _ in 0..3 {
            assert!(!watch.is_abused());
            watch.ping(Instant::now());
        }
        assert!(!watch.is_abused());
        watch.ping(Instant::now());
        assert!(watch.is_abused());
    }

    #[test]
    fn a_slow_pinger_with_calls_is_allowed_and_without_is_not() {
        let mut watch = PingPolicy::new(Duration::ZERO);
        watch.update(true);
        (0..10).for_each(|_| watch.ping(Instant::now()));
        assert_eq!(watch.strikes, 0);
        watch.update(false);
        (0..2).for_each(|_| watch.ping(Instant::now()));
        assert_eq!(watch.strikes, 2);
    }
}
