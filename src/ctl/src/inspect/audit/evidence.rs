//! What is kept of the logs for one key. Lines may come in any order, and more than once.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use quorate_runtime::logging::audit::LOSS_MESSAGE;

use super::line::{Line, Outcome};
use super::revisions::{Causes, Revisions};

#[derive(Default)]
pub struct Evidence {
    pub key: Vec<u8>,
    pub servers: BTreeSet<String>,
    /// The reports of lost changes.
    pub losses: BTreeSet<Line>,
    /// The line before each damaged one; an empty line if there is none.
    pub before_damage: BTreeSet<Line>,
    /// The requests that have revoked a lease, or may have.
    pub revocations: BTreeMap<String, Vec<Revocation>>,
    /// By whether they are of the v2 API, and by their lineage.
    histories: BTreeMap<(bool, Option<String>), History>,
}

pub struct Revocation {
    /// `None` if the caller got no response.
    pub revision: Option<u64>,
    pub caller: String,
}

/// One sequence of revisions. The v2 API has its own, and a restored cluster uses revisions again.
#[derive(Clone, Default)]
pub struct History {
    /// Those that concern the key.
    pub lines: BTreeSet<Line>,
    /// The revisions whose change has a line.
    pub explained: Revisions,
    /// The revisions that were never used: those above the first of a pair, up to the second.
    pub skipped: BTreeSet<(u64, u64)>,
    /// The highest revision that two different changes have got.
    pub reused: Option<u64>,
    causes: Causes,
    /// When each member has last named its revision. These texts sort like their times.
    pub latest: BTreeMap<String, String>,
    /// The highest revision that each member has named, and when it first did.
    pub highest: BTreeMap<String, (u64, Reverse<String>)>,
    pub starts: BTreeSet<Line>,
    /// The highest revision in any line, also of a read.
    pub last: u64,
    /// Some moment at which the cluster had this history.
    time: Option<Timestamp>,
}

impl Evidence {
    pub fn new(key: &[u8]) -> Self {
        Self {
            key: key.to_vec(),
            ..Self::default()
        }
    }

    pub fn add(&mut self, line: &Line) {
        if line.msg == LOSS_MESSAGE && line.lost_changes() > 0 {
            self.losses.insert(line.clone());
            return;
        }
        if line.op.is_empty() || line.result.is_empty() {
            return;
        }
        if !line.server.is_empty() && !self.servers.contains(&line.server) {
            self.servers.insert(line.server.clone());
        }
        if line.op == "Lease.LeaseRevoke"
            && line.outcome() != Outcome::Refused
            && let Some(lease) = &line.lease
        {
            let revocation = Revocation {
                revision: line.revision,
                caller: line.caller(),
            };
            self.revocations.entry(lease.clone()).or_default().push(revocation);
        }
        // A start at the v2 index 0 has no revision.
        if line.revision.is_none() && line.action().is_none() && !line.is_start() {
            return;
        }
        let history = self.histories.entry((line.is_v2(), line.lineage.clone())).or_default();
        history.time = history.time.or_else(|| line.time());
        history.last = history.last.max(line.revision.unwrap_or(0));
        if let Some(revision) = line.revision {
            if line.skipped > 0 {
                history
                    .skipped
                    .insert((revision.saturating_sub(line.skipped), revision));
            }
            if !line.starting {
                raise(&mut history.latest, &line.server, line.ts.clone());
                raise(&mut history.highest, &line.server, (revision, Reverse(line.ts.clone())));
            }
        }
        if line.is_start() {
            history.starts.insert(line.clone());
        }
        if line.action().is_none() {
            return;
        }
        if let (Outcome::Done, Some(revision)) = (line.outcome(), line.revision) {
            if line.more == 0 {
                history.explained.insert(revision);
            }
            if line
                .cause()
                .is_some_and(|cause| !history.causes.insert(revision, cause))
            {
                history.reused = history.reused.max(Some(revision));
            }
        }
        if line.concerns(&self.key).is_some() {
            history.lines.insert(line.clone());
        }
    }

    /// The histories of one API with their lineages, the oldest first.
    pub fn histories(&self, is_v2: bool) -> Vec<(Option<String>, History)> {
        let of_api = self.histories.iter().filter(|((api, _), _)| *api == is_v2);
        let mut all = Vec::from_iter(of_api.map(|((_, lineage), history)| (lineage.clone(), history.clone())));
        // A damaged line may be the rest of the change before it.
        for line in self
            .before_damage
            .iter()
            .filter(|line| line.is_v2() == is_v2 && line.may_continue())
        {
            if let Some(revision) = line.revision
                && let Some((_, history)) = all.iter_mut().find(|(lineage, _)| *lineage == line.lineage)
            {
                history.explained.remove(revision);
            }
        }
        // Release 0.3 names no lineage, and neither does a member during its first start.
        if let [(None, unnamed), (Some(_), only)] = &mut all[..] {
            only.merge(std::mem::take(unnamed));
            all.remove(0);
        }
        // A v2 API that was never used has only the lines of starts, and needs no story.
        if all
            .iter()
            .all(|(_, history)| history.last == 0 && history.lines.is_empty())
        {
            all.clear();
        }
        all.sort_by_key(|(lineage, history)| (lineage.is_some(), history.time));
        all
    }
}

impl History {
    fn merge(&mut self, other: Self) {
        let Self {
            lines,
            explained,
            skipped,
            reused,
            // All lines are added by now.
            causes: _,
            latest,
            highest,
            starts,
            last,
            time,
        } = other;
        self.lines.extend(lines);
        self.explained.merge(&explained);
        self.skipped.extend(skipped);
        self.reused = self.reused.max(reused);
        for (server, time) in latest {
            raise(&mut self.latest, &server, time);
        }
        for (server, revision) in highest {
            raise(&mut self.highest, &server, revision);
        }
        self.starts.extend(starts);
        self.last = self.last.max(last);
        self.time = self.time.or(time);
    }
}

fn raise<T: Ord>(maxima: &mut BTreeMap<String, T>, server: &str, value: T) {
    if maxima.get(server) < Some(&value) {
        maxima.insert(server.to_owned(), value);
    }
}
