//! What is kept of the logs for one key. Lines may come in any order, and more than once.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use quorate_runtime::logging::audit::LOSS_MESSAGE;

use super::line::{Line, Outcome};
use super::revisions::Revisions;

#[derive(Default)]
pub struct Evidence {
    pub key: Vec<u8>,
    pub servers: BTreeSet<String>,
    /// The reports of lost changes.
    pub losses: BTreeSet<Line>,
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

    pub fn add(&mut self, line: Line) {
        if line.msg == LOSS_MESSAGE && line.lost_changes() > 0 {
            self.losses.insert(line);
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
        if line.revision.is_none() && line.action().is_none() {
            return;
        }
        let history = self.histories.entry((line.is_v2(), line.lineage.clone())).or_default();
        history.time = history.time.or_else(|| line.time());
        history.last = history.last.max(line.revision.unwrap_or(0));
        if line.action().is_none() {
            return;
        }
        if let (Outcome::Done, Some(revision)) = (line.outcome(), line.revision) {
            history.explained.insert(revision);
        }
        if line.concerns(&self.key).is_some() {
            history.lines.insert(line);
        }
    }

    /// The histories of one API with their lineages, the oldest first.
    pub fn histories(&self, is_v2: bool) -> Vec<(Option<String>, History)> {
        let of_api = self.histories.iter().filter(|((api, _), _)| *api == is_v2);
        let mut all = Vec::from_iter(of_api.map(|((_, lineage), history)| (lineage.clone(), history.clone())));
        // Release 0.4 names no lineage, and neither does a member during its first start.
        if let [(None, unnamed), (Some(_), only)] = &mut all[..] {
            only.lines.append(&mut unnamed.lines);
            only.explained.merge(&unnamed.explained);
            only.last = only.last.max(unnamed.last);
            all.remove(0);
        }
        all.sort_by_key(|(lineage, history)| (lineage.is_some(), history.time));
        all
    }
}
