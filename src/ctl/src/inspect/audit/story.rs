//! Puts the lines of a key in order, and says what follows from them and what does not.
//!
//! Revisions decide the order of changes. Clocks only place what is no change: attempts, starts, and reports of lost lines.

use std::cmp::Reverse;

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use super::evidence::{Evidence, History};
use super::line::{Action, Line, Match, Outcome};

/// A loss or an open attempt may concern the time after a change even if its member's clock puts it this much earlier.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_secs(60);
/// The same for a loss on the member that has logged the change. The line of a change can follow that of a later one.
const ORDER_TOLERANCE: SignedDuration = SignedDuration::from_secs(5);

#[derive(Default, Serialize)]
pub struct Story {
    pub api: &'static str,
    pub lineage: Option<String>,
    pub events: Vec<Row>,
    pub answer: String,
    /// Why the answer may be wrong or incomplete.
    pub unknown: Vec<String>,
}

#[derive(Serialize)]
pub struct Row {
    pub time: Option<String>,
    pub revision: Option<u64>,
    pub text: String,
}

impl Story {
    /// One for each lineage of each API that has the key, or of both APIs if neither has it.
    pub fn all(evidence: &Evidence) -> Vec<Self> {
        let apis = [false, true].map(|is_v2| {
            let histories = evidence.histories(is_v2);
            let has_key = histories.iter().any(|(_, history)| !history.lines.is_empty());
            (is_v2, has_key, histories)
        });
        let is_found = apis.iter().any(|(_, has_key, _)| *has_key);
        let mut stories = Vec::new();
        for (is_v2, _, histories) in apis.into_iter().filter(|(_, has_key, _)| *has_key || !is_found) {
            for (lineage, history) in histories {
                let story = Narrator::new(evidence, &history, is_v2).tell();
                stories.push(Self { lineage, ..story });
            }
        }
        stories
    }
}

struct Narrator<'a> {
    evidence: &'a Evidence,
    history: &'a History,
    story: Story,
    /// The story is told up to this revision.
    revision: u64,
    /// Whether the key existed then; `None` if the logs can't tell.
    exists: Option<bool>,
    /// The last certain change.
    changed: Option<&'a Line>,
}

impl<'a> Narrator<'a> {
    fn new(evidence: &'a Evidence, history: &'a History, is_v2: bool) -> Self {
        let story = Story {
            api: if is_v2 { "v2" } else { "v3" },
            answer: "these logs have no change of the key".to_owned(),
            ..Story::default()
        };
        Self {
            evidence,
            history,
            story,
            // That of an empty store.
            revision: if is_v2 { 0 } else { 1 },
            exists: Some(false),
            changed: None,
        }
    }

    fn tell(mut self) -> Story {
        let lines = self.history.lines.iter();
        let (mut changes, mut others): (Vec<_>, Vec<_>) = lines.partition(|line| line.outcome() == Outcome::Done);
        // Of the copies of an expiry, the first has its real time.
        changes.sort_by_cached_key(|line| (line.revision, line.is_applied(), line.starting, line.time()));
        changes.dedup_by(|line, kept| line.revision == kept.revision && line.is_applied() && !kept.is_applied());
        changes.dedup_by_key(|line| (line.revision, line.action()));
        others.extend(&self.evidence.losses);
        others.sort_by_cached_key(|line| line.time());
        let mut waiting = others.iter().peekable();
        for change in changes {
            while let Some(other) = waiting.next_if(|other| other.time() < change.time()) {
                self.row(other, None, self.describe_other(other));
            }
            self.change(change);
        }
        for other in waiting {
            self.row(other, None, self.describe_other(other));
        }
        self.advance(self.history.last);
        for other in others {
            if (other.lost_changes() > 0 || other.outcome() == Outcome::Open) && !self.is_superseded(other) {
                self.story.unknown.push(self.describe_other(other));
            }
        }
        if self
            .evidence
            .before_damage
            .iter()
            .any(|line| !self.has_revision_after(line))
        {
            self.story
                .unknown
                .push("whether a damaged line has a later change".to_owned());
        }
        if let Some(revision) = self.history.reused {
            self.story.unknown.push(format!(
                "two different changes have revision {revision}, as after a return to an older disk"
            ));
        }
        let rollback = self.history.starts.iter().rev().find_map(|start| self.rollback(start));
        self.story.unknown.extend(rollback);
        self.story.answer = format!("Up to revision {}, {}.", self.history.last, self.story.answer);
        self.story
    }

    /// Whether the last change is later than a loss or an attempt.
    fn is_superseded(&self, other: &Line) -> bool {
        self.changed.is_some_and(|change| {
            let is_own_loss = other.lost_changes() > 0 && !other.server.is_empty() && other.server == change.server;
            let tolerance = if is_own_loss { ORDER_TOLERANCE } else { CLOCK_TOLERANCE };
            !change.starting && is_later(change.time(), other.time(), tolerance)
        })
    }

    /// Whether a change that was lost right after this line would show as a missing revision.
    fn has_revision_after(&self, line: &Line) -> bool {
        let mut latest = self.history.latest.iter();
        latest.any(|(server, time)| is_later(time.parse().ok(), line.time(), skew(server, &line.server)))
    }

    /// Describes a start at which the cluster had lost revisions.
    fn rollback(&self, start: &Line) -> Option<String> {
        let revision = start.revision.unwrap_or(0);
        let earlier = self
            .history
            .highest
            .iter()
            .filter_map(|(server, (highest, Reverse(time)))| {
                is_later(start.time(), time.parse().ok(), skew(server, &start.server)).then_some(*highest)
            });
        let reached = earlier.max().filter(|reached| *reached > revision)?;
        Some(format!(
            "{} started at {} with revision {revision} although the cluster had reached {reached}, as after a return to an \
             older disk",
            start.server, start.ts
        ))
    }

    /// Reports the revisions up to `last` that have no line.
    fn advance(&mut self, last: u64) {
        let missing = self
            .history
            .explained
            .missing_outside(&self.history.skipped, self.revision, last);
        if missing > 0 {
            let text = format!(
                "the logs lack {missing} of the revisions {} to {last}",
                self.revision + 1
            );
            self.story
                .unknown
                .push(format!("{text}, which may have changed the key"));
            self.story.events.push(Row {
                time: None,
                revision: None,
                text,
            });
            self.exists = None;
        }
        self.revision = self.revision.max(last);
    }

    fn change(&mut self, line: &'a Line) {
        let (Some(revision), Some(action), Some(found)) =
            (line.revision, line.action(), line.concerns(&self.evidence.key))
        else {
            return;
        };
        self.advance(revision);
        let condition = match (found, self.exists) {
            (Match::Inside, Some(false)) if !line.is_v2() => return,
            // A v2 directory has no line of its own if a write below it has created it.
            (Match::Inside, Some(false)) if self.changed.is_some() => return,
            (Match::Inside, None | Some(false)) => Some("if it existed"),
            (Match::Cut, _) => Some("if the line means this key, of which it has only the start"),
            (Match::Exact, _) | (Match::Inside, Some(true)) => None,
        };
        if condition.is_none() {
            self.story.unknown.clear();
            self.changed = Some(line);
        }
        let mut text = match (action, &line.lease) {
            _ if line.is_applied() => self.unanswered(line, revision),
            (Action::Write, None) => format!("written by {}", line.caller()),
            (Action::Write, Some(lease)) => format!("written with lease {lease} by {}", line.caller()),
            (Action::Delete, _) if found == Match::Inside => {
                format!("deleted with {} by {}", line.range(), line.caller())
            }
            (Action::Delete, _) => format!("deleted by {}", line.caller()),
            (Action::Expire, Some(lease)) => format!("deleted because lease {lease} expired"),
            (Action::Expire, None) => "deleted because its TTL, or that of its directory, expired".to_owned(),
            (Action::Revoke, lease) => self.revocation(lease.as_deref().unwrap_or_default(), revision),
        };
        if let Some(condition) = condition {
            text = format!("{text}, {condition}");
            self.story
                .unknown
                .push(format!("whether revision {revision} has changed the key"));
        }
        self.exists = (found != Match::Cut).then_some(action == Action::Write);
        self.story.answer = format!("the key was last {text}");
        if line.starting {
            text += " (logged at a later start)";
        }
        self.row(line, Some(revision), text);
    }

    /// Describes a change that no response names. A request whose line is missing may have made it, too.
    fn unanswered(&mut self, change: &Line, revision: u64) -> String {
        let verb = if change.action() == Some(Action::Write) {
            "written"
        } else {
            "deleted"
        };
        self.story
            .unknown
            .push(format!("who has {verb} the key at revision {revision}"));
        let fits = |line: &&Line| line.outcome() == Outcome::Open && line.action() == change.action();
        let distance = |line: &&Line| Some(line.time()?.duration_since(change.time()?).abs());
        match self.history.lines.iter().filter(fits).min_by_key(distance) {
            Some(request) => format!("{verb}, perhaps by {}", request.caller()),
            None => verb.to_owned(),
        }
    }

    fn revocation(&mut self, lease: &str, revision: u64) -> String {
        let requests = self.evidence.revocations.get(lease).map_or(&[][..], Vec::as_slice);
        let at = |revision| requests.iter().find(|request| request.revision == revision);
        let text = format!("deleted because lease {lease} was revoked");
        if let Some(request) = at(Some(revision)) {
            return format!("{text} by {}", request.caller);
        }
        self.story.unknown.push(format!("who has revoked lease {lease}"));
        match at(None) {
            Some(request) => format!("{text}, perhaps by {}", request.caller),
            None => text,
        }
    }

    /// Describes an attempt, or a report of lost lines.
    fn describe_other(&self, line: &Line) -> String {
        let attempt = match line.action() {
            None => {
                let server = if line.server.is_empty() {
                    "a member"
                } else {
                    &line.server
                };
                return format!("{server} has lost lines of changes ({})", line.lost_changes());
            }
            Some(Action::Write) => "a write".to_owned(),
            Some(_) if line.concerns(&self.evidence.key) == Some(Match::Inside) => {
                format!("a deletion of {}", line.range())
            }
            Some(_) => "a deletion".to_owned(),
        };
        let end = if line.outcome() == Outcome::Open {
            "may have been applied"
        } else {
            "was refused"
        };
        format!(
            "{attempt} by {} {end}: {}",
            line.caller(),
            line.error.as_ref().unwrap_or(&line.result)
        )
    }

    fn row(&mut self, line: &Line, revision: Option<u64>, text: String) {
        let time = line.time().map(|time| format!("{time:.0}"));
        self.story.events.push(Row { time, revision, text });
    }
}

/// How far the clocks of two members may differ.
fn skew(server: &str, other: &str) -> SignedDuration {
    if server == other {
        SignedDuration::ZERO
    } else {
        CLOCK_TOLERANCE
    }
}

fn is_later(time: Option<Timestamp>, other: Option<Timestamp>, tolerance: SignedDuration) -> bool {
    time.zip(other)
        .is_some_and(|(time, other)| time.duration_since(other) > tolerance)
}
