//! Logs when and why no write can commit, and when writes work again.
//!
//! | problem | logged after |
//! |---|---|
//! | too few voters are connected | half an election timeout |
//! | voters respond to the leader too late or never | three election timeouts, because slow disks and links may recover |
//! | the quorum needs a voter whose disk hangs | half an election timeout after the leader has learnt of the hang |
//! | voters are connected and none leads | three election timeouts, because an election takes one or two |

use super::Shared;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{info, warn};

/// Checks per election timeout.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// A problem that lasts is logged again after this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Problem {
    Disconnected,
    Hanging,
    Late,
    Leaderless,
}

impl Problem {
    /// The problem is logged once this many more checks have found one than have not.
    fn threshold(self) -> u32 {
        match self {
            Self::Disconnected | Self::Hanging => CHECKS_PER_TIMEOUT / 2,
            // After three election timeouts, the others may have deposed this leader.
            Self::Late => 2 * CHECKS_PER_TIMEOUT,
            Self::Leaderless => 3 * CHECKS_PER_TIMEOUT,
        }
    }
}

/// The results of the checks so far.
#[derive(Default)]
struct CheckHistory {
    bad: u32,
    good: u32,
    since: Option<Instant>,
    logged_at: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum LogEvent {
    Problem(Problem),
    /// Writes work again, after this time.
    Recovered(Duration),
}

impl CheckHistory {
    fn record(&mut self, found: Option<Problem>) -> Option<LogEvent> {
        let now = Instant::now();
        let Some(problem) = found else {
            self.good += 1;
            self.bad = self.bad.saturating_sub(1);
            return match self.logged_at {
                Some(_) if self.good >= CHECKS_PER_TIMEOUT => {
                    let since = self.since.unwrap_or(now);
                    *self = Self::default();
                    Some(LogEvent::Recovered(now - since))
                }
                None if self.bad == 0 => {
                    self.since = None;
                    None
                }
                _ => None,
            };
        };
        self.good = 0;
        self.bad = (self.bad + 1).min(3 * CHECKS_PER_TIMEOUT);
        self.since.get_or_insert(now);
        let is_due = self.logged_at.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL);
        (is_due && self.bad >= problem.threshold()).then(|| {
            self.logged_at = Some(now);
            LogEvent::Problem(problem)
        })
    }
}

/// `lease`: how long a leader accepts writes after the last response of a quorum.
pub(super) async fn run(shared: Arc<Shared>, lease: Duration) {
    let mut ticks = interval(shared.election_timeout / CHECKS_PER_TIMEOUT);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut history = CheckHistory::default();
    loop {
        ticks.tick().await;
        match history.record(shared.problem(lease)) {
            Some(LogEvent::Problem(problem)) => shared.log_problem(problem),
            Some(LogEvent::Recovered(after)) => info!(
                after_ms = after.as_millis(),
                leader = format_args!("{:x}", shared.view.leader().unwrap_or(0)),
                "quorum is back: writes go through again"
            ),
            None => {}
        }
    }
}

impl Shared {
    fn problem(&self, lease: Duration) -> Option<Problem> {
        let voters = self.voters();
        let own = self.identity.member;
        // A member that knows of no voters yet has nothing to report, and a single voter needs no others.
        if voters.is_empty() || voters == BTreeSet::from([own]) {
            return None;
        }
        let connected = self.network.connected(Duration::ZERO);
        let reachable = voters.iter().filter(|id| **id == own || connected.contains(id)).count();
        if reachable <= voters.len() / 2 {
            return Some(Problem::Disconnected);
        }
        let can_sync = |id: &&u64| (**id == own || connected.contains(id)) && !self.has_hanging_disk(**id);
        if voters.iter().filter(can_sync).count() <= voters.len() / 2 {
            return Some(Problem::Hanging);
        }
        // A former leader can't step down while its own disk hangs. `leader_review` has logged that cause.
        if self.is_lease_expired(lease) && self.log.stuck_for() < self.hang_time() {
            return Some(Problem::Late);
        }
        self.view.leader().is_none().then_some(Problem::Leaderless)
    }

    /// Whether this member leads, and the last response of a quorum is too old for it to accept writes.
    fn is_lease_expired(&self, lease: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.replication.is_some() && metrics.last_quorum_acked.is_none_or(|at| at.elapsed() > lease)
    }

    fn log_problem(&self, problem: Problem) {
        let voters = self.voters();
        let needed = voters.len() / 2 + 1;
        let states = self.states_of(&voters);
        match problem {
            Problem::Disconnected => warn!(
                voters = states,
                needed, "quorum is lost: writes and linearizable reads wait until enough voters can be reached"
            ),
            Problem::Hanging => warn!(
                voters = states,
                needed, "no write can commit: the quorum needs a voter whose disk hangs"
            ),
            Problem::Late => warn!(
                voters = states,
                needed,
                election_timeout_ms = self.election_timeout.as_millis(),
                "no write can commit: most voters respond to this leader too late or not at all; if round trips are \
                 that long, raise --heartbeat-interval to one and --election-timeout to ten of them"
            ),
            Problem::Leaderless => warn!(
                voters = states,
                needed, "no leader is elected: writes and linearizable reads wait, though enough voters can be reached"
            ),
        }
    }

    /// Name, id and state of each voter, as this member sees it.
    fn states_of(&self, voters: &BTreeSet<u64>) -> String {
        let own = self.identity.member;
        let connected = self.network.connected(Duration::ZERO);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last_response = |id: &u64| metrics.heartbeat.as_ref()?.get(id).cloned().flatten();
        let members = self.store.members();
        let states = voters.iter().map(|id| {
            let name = members
                .iter()
                .find(|member| member.id == *id)
                .map(|member| &member.name[..]);
            let state = match (last_response(id), self.timings.latency_of(*id)) {
                _ if self.has_hanging_disk(*id) => "its disk hangs".to_owned(),
                _ if *id == own => "this member".to_owned(),
                _ if !connected.contains(id) => "no connection".to_owned(),
                (None, _) => "connected".to_owned(),
                (Some(at), _) if at.elapsed() > self.election_timeout => {
                    format!("silent for {} ms", at.elapsed().as_millis())
                }
                (Some(_), took) => format!("responds after {} ms", took.unwrap_or_default().as_millis()),
            };
            // The store has no members until the cluster has applied its first entries.
            let unknown = if members.is_empty() {
                "founder"
            } else {
                "removed member"
            };
            format!("{} ({id:x}): {state}", name.unwrap_or(unknown))
        });
        states.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECK_INTERVAL: Duration = Duration::from_millis(250);

    async fn run_checks(history: &mut CheckHistory, found: Option<Problem>, times: u32) -> Vec<LogEvent> {
        let mut lines = Vec::new();
        for _ in 0..times {
            lines.extend(history.record(found));
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        lines
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_quorum_is_logged_repeatedly_and_its_recovery_once() {
        let mut history = CheckHistory::default();
        let lost = Some(Problem::Disconnected);
        assert_eq!(run_checks(&mut history, lost, 1).await, []);
        assert_eq!(
            run_checks(&mut history, lost, 100).await,
            [LogEvent::Problem(Problem::Disconnected)]
        );
        assert_eq!(
            run_checks(&mut history, lost, 100).await,
            [LogEvent::Problem(Problem::Disconnected)]
        );
        // The connections are there again, an election is under way.
        assert_eq!(run_checks(&mut history, Some(Problem::Leaderless), 4).await, []);
        assert_eq!(
            run_checks(&mut history, None, 10).await,
            [LogEvent::Recovered(CHECK_INTERVAL * 208)]
        );
        assert_eq!(run_checks(&mut history, None, 100).await, []);
    }

    #[tokio::test(start_paused = true)]
    async fn an_ordinary_election_is_not_logged() {
        let mut history = CheckHistory::default();
        for _ in 0..10 {
            assert_eq!(
                run_checks(&mut history, Some(Problem::Leaderless), 3 * CHECKS_PER_TIMEOUT - 1).await,
                []
            );
            assert_eq!(run_checks(&mut history, None, 3 * CHECKS_PER_TIMEOUT).await, []);
        }
        let lines = run_checks(&mut history, Some(Problem::Leaderless), 3 * CHECKS_PER_TIMEOUT).await;
        assert_eq!(lines, [LogEvent::Problem(Problem::Leaderless)]);
    }
}
