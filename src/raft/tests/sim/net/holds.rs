//! Lets a test decide when each message arrives: it holds single directions of single lanes, releases their messages one
//! by one, and learns of protocol events at the moment when they happen.

use super::Net;
use quorate_raft::peer::{Request, Response};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The numbers of the lanes: control, log and snapshots.
pub const LANES: [u64; 3] = [0, 1, SNAPSHOT_LANE];
pub const SNAPSHOT_LANE: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    Requests,
    Responses,
}

/// One direction of one lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel {
    pub from: u64,
    pub to: u64,
    pub lane: u64,
    pub direction: Direction,
}

impl Channel {
    /// The requests and the responses of a lane.
    pub fn pair(caller: u64, peer: u64, lane: u64) -> [Self; 2] {
        let channel = |from, to, direction| Self {
            from,
            to,
            lane,
            direction,
        };
        [
            channel(caller, peer, Direction::Requests),
            channel(peer, caller, Direction::Responses),
        ]
    }
}

/// Each of these happens when a message is sent, before it arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    AppendSent,
    AppendAcknowledged,
    VoteRequested,
    VoteGranted,
    /// A leader reports the commit of an entry for the first time.
    Committed,
    /// The same, for its first commit in its term.
    FirstCommitOfTerm,
    SnapshotBegun,
    SnapshotSent,
    /// A client sends a read to a leader that has a successor. The successor counts as the caller.
    DeposedLeaderQueried,
}

/// The members between which an event has happened. The caller is the leader or the candidate.
#[derive(Clone, Copy, Debug)]
pub struct Parties {
    pub caller: u64,
    pub peer: u64,
}

/// The state of a held channel.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gate {
    Closed,
    /// Closed, and a message has arrived at it.
    Blocking,
    OpenForOne,
}

#[derive(Default)]
pub(super) struct Holds {
    held: BTreeMap<Channel, Gate>,
    waiters: Vec<(Event, oneshot::Sender<Parties>)>,
    /// Term and index of the last commit that was reported.
    committed: (u64, u64),
}

impl Net {
    pub fn hold(&self, channel: Channel) {
        self.holds.lock().held.entry(channel).or_insert(Gate::Closed);
    }

    /// Whether a message waits at a held channel.
    pub fn is_blocking(&self, channel: Channel) -> bool {
        self.holds.lock().held.get(&channel) == Some(&Gate::Blocking)
    }

    /// Lets one message pass a held channel.
    pub fn release_one(&self, channel: Channel) {
        if let Some(gate) = self.holds.lock().held.get_mut(&channel) {
            *gate = Gate::OpenForOne;
        }
        self.changed.send_modify(|count| *count += 1);
    }

    pub fn release_all(&self) {
        self.holds.lock().held.clear();
        self.changed.send_modify(|count| *count += 1);
    }

    /// Returns the parties of the next event of this kind.
    pub fn next_event(&self, event: Event) -> oneshot::Receiver<Parties> {
        let (sender, receiver) = oneshot::channel();
        self.holds.lock().waiters.push((event, sender));
        receiver
    }

    /// Whether a message may pass now. If so, it counts as passed.
    pub(super) fn pass_hold(&self, channel: Channel) -> bool {
        let mut holds = self.holds.lock();
        let Some(gate) = holds.held.get_mut(&channel) else {
            return true;
        };
        let passes = *gate == Gate::OpenForOne;
        *gate = if passes { Gate::Closed } else { Gate::Blocking };
        passes
    }

    pub fn report(&self, event: Event, parties: Parties) {
        let waiters = &mut self.holds.lock().waiters;
        for (_, waiter) in waiters.extract_if(.., |(awaited, _)| *awaited == event) {
            let _ = waiter.send(parties);
        }
    }

    pub(super) fn report_request(&self, request: &Request, parties: Parties) {
        let append = match request {
            Request::Vote(_) => return self.report(Event::VoteRequested, parties),
            Request::Append(append) => append,
            _ => return,
        };
        if !append.entries.is_empty() {
            self.report(Event::AppendSent, parties);
        }
        let commit = append.commit.map_or((0, 0), |id| (id.term, id.index));
        let before = self.holds.lock().committed;
        if commit > before {
            self.holds.lock().committed = commit;
            self.report(Event::Committed, parties);
        }
        if commit.0 > before.0 {
            self.report(Event::FirstCommitOfTerm, parties);
        }
    }

    /// `had_entries`: the response is to an append with entries.
    pub(super) fn report_response(&self, response: &Response, had_entries: bool, parties: Parties) {
        match response {
            Response::Append(_) if had_entries => self.report(Event::AppendAcknowledged, parties),
            Response::Vote(vote) if vote.granted => self.report(Event::VoteGranted, parties),
            _ => {}
        }
    }
}
