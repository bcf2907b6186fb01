//! Logs when and why no write can commit, and when writes work again.
//!
//! | problem | logged after |
//! |---|---|
//! | too few voters are connected | half an election timeout |
//! | voters answer the leader too late or never | three election timeouts, because slow disks and links may recover |
//! | voters are connected and none leads | three election timeouts, because an election takes one or two |

use super::Parts;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{info, warn};

/// Checks per election timeout.
const LOOKS: u32 = 4;

/// A problem that lasts is logged again after this time.
const REPEAT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    Disconnected,
    Late,
    Leaderless,
}

impl Trouble {
    /// The problem is logged once this many more checks have found one than have not.
    fn patience(self) -> u32 {
        match self {
            Self::Disconnected => LOOKS / 2,
            Self::Late | Self::Leaderless => 3 * LOOKS,
        }
    }
}

/// The results of the checks so far.
#[derive(Default)]
struct Findings {
    bad: u32,
    good: u32,
    since: Option<Instant>,
    told: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    Trouble(Trouble),
    /// Writes work again, after this time.
    Back(Duration),
}

impl Findings {
    fn note(&mut self, found: Option<Trouble>) -> Option<Line> {
        let now = Instant::now();
        let Some(trouble) = found else {
            self.good += 1;
            self.bad = self.bad.saturating_sub(1);
            return match self.told {
                Some(_) if self.good >= LOOKS => {
                    let since = self.since.unwrap_or(now);
                    *self = Self::default();
                    Some(Line::Back(now - since))
                }
                None if self.bad == 0 => {
                    self.since = None;
                    None
                }
                _ => None,
            };
        };
        self.good = 0;
        self.bad = (self.bad + 1).min(3 * LOOKS);
        self.since.get_or_insert(now);
        let is_news = self.told.is_none_or(|at| at.elapsed() >= REPEAT);
        (is_news && self.bad >= trouble.patience()).then(|| {
            self.told = Some(now);
            Line::Trouble(trouble)
        })
    }
}

/// `lease`: how long a leader accepts writes after the last answer of a quorum.
pub(super) async fn run(parts: Arc<Parts>, lease: Duration) {
    let mut looks = interval(parts.election / LOOKS);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut findings = Findings::default();
    loop {
        looks.tick().await;
        match findings.note(parts.trouble(lease)) {
            Some(Line::Trouble(trouble)) => parts.tell(trouble),
            Some(Line::Back(after)) => info!(
                after_ms = after.as_millis(),
                leader = format_args!("{:x}", parts.view.leader().unwrap_or(0)),
                "quorum is back: writes go through again"
            ),
            None => {}
        }
    }
}

impl Parts {
    fn trouble(&self, lease: Duration) -> Option<Trouble> {
        let voters = self.voters();
        let own = self.identity.member;
        // A member that knows of no voters yet has nothing to report, and a single voter needs no others.
        if voters.is_empty() || voters == BTreeSet::from([own]) {
            return None;
        }
        let connected = self.network.connected(Duration::ZERO);
        let there = voters.iter().filter(|id| **id == own || connected.contains(id)).count();
        if there <= voters.len() / 2 {
            return Some(Trouble::Disconnected);
        }
        if self.lacks_answers(lease) {
            return Some(Trouble::Late);
        }
        self.view.leader().is_none().then_some(Trouble::Leaderless)
    }

    /// Whether this member leads, and the last answer of a quorum is too old for it to accept writes.
    fn lacks_answers(&self, lease: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.replication.is_some() && metrics.last_quorum_acked.is_none_or(|at| at.elapsed() > lease)
    }

    fn tell(&self, trouble: Trouble) {
        let voters = self.voters();
        let needed = voters.len() / 2 + 1;
        let states = self.states_of(&voters);
        match trouble {
            Trouble::Disconnected => warn!(
                voters = states,
                needed, "quorum is lost: writes and linearizable reads wait until enough voters can be reached"
            ),
            Trouble::Late => warn!(
                voters = states,
                needed,
                election_timeout_ms = self.election.as_millis(),
                "no write can commit: most voters answer this leader too late or not at all; if round trips are that \
                 long, raise --heartbeat-interval to one and --election-timeout to ten of them"
            ),
            Trouble::Leaderless => warn!(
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
        let answered = |id: &u64| metrics.heartbeat.as_ref()?.get(id).cloned().flatten();
        let members = self.store.members();
        let states = voters.iter().map(|id| {
            let name = members
                .iter()
                .find(|member| member.id == *id)
                .map(|member| &member.name[..]);
            let state = match (answered(id), self.ballots.answer_of(*id)) {
                _ if *id == own => "this member".to_owned(),
                _ if !connected.contains(id) => "no connection".to_owned(),
                (None, _) => "connected".to_owned(),
                (Some(at), _) if at.elapsed() > self.election => format!("silent for {} ms", at.elapsed().as_millis()),
                (Some(_), took) => format!("answers after {} ms", took.unwrap_or_default().as_millis()),
            };
            format!("{} ({id:x}): {state}", name.unwrap_or_default())
        });
        states.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOK: Duration = Duration::from_millis(250);

    async fn looks(findings: &mut Findings, found: Option<Trouble>, times: u32) -> Vec<Line> {
        let mut lines = Vec::new();
        for _ in 0..times {
            lines.extend(findings.note(found));
            tokio::time::sleep(LOOK).await;
        }
        lines
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_quorum_is_told_soon_again_and_when_it_is_back() {
        let mut findings = Findings::default();
        let lost = Some(Trouble::Disconnected);
        assert_eq!(looks(&mut findings, lost, 1).await, []);
        assert_eq!(
            looks(&mut findings, lost, 100).await,
            [Line::Trouble(Trouble::Disconnected)]
        );
        assert_eq!(
            looks(&mut findings, lost, 100).await,
            [Line::Trouble(Trouble::Disconnected)]
        );
        // The connections are there again, an election is under way.
        assert_eq!(looks(&mut findings, Some(Trouble::Leaderless), 4).await, []);
        assert_eq!(looks(&mut findings, None, 10).await, [Line::Back(LOOK * 208)]);
        assert_eq!(looks(&mut findings, None, 100).await, []);
    }

    #[tokio::test(start_paused = true)]
    async fn an_election_is_no_trouble() {
        let mut findings = Findings::default();
        for _ in 0..10 {
            assert_eq!(looks(&mut findings, Some(Trouble::Leaderless), 3 * LOOKS - 1).await, []);
            assert_eq!(looks(&mut findings, None, 3 * LOOKS).await, []);
        }
        let lines = looks(&mut findings, Some(Trouble::Leaderless), 3 * LOOKS).await;
        assert_eq!(lines, [Line::Trouble(Trouble::Leaderless)]);
    }
}
