//! Makes one member the only voter of its cluster, for a cluster that has lost its majority for good.

use super::{encode_vote, to_pos};
use crate::batch;
use crate::types::{Membership, Vote, log_id};
use openraft::EntryPayload;
use openraft::vote::leader_id_std::LeaderId;
use quorate_wal::{LogPos, Wal};
use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc;

/// Appends a membership with only this member. Raft uses the newest membership in the log, so the member then elects
/// itself, and commits everything that its log has. No entry is discarded, because each may have been acknowledged.
///
/// `applied`: the last entry in the store, which the log may lack after a snapshot. Returns the last entry of the log
/// before. Blocks.
pub fn force_sole_voter(wal: &Wal, member: u64, applied: LogPos) -> io::Result<LogPos> {
    let (purged, last) = wal.state();
    let mut last = last.or(purged).unwrap_or(LogPos { term: 0, index: 0 });
    if last.index < applied.index {
        finish(|done| wal.reset(applied, done))?;
        last = applied;
    }
    let membership = Membership::new_with_defaults(vec![BTreeSet::from([member])], []);
    let entry = quorate_wal::Entry {
        pos: to_pos(log_id(last.term, last.index)),
        payload: batch::encode(&EntryPayload::Membership(membership)),
    };
    finish(|done| wal.append_reserved(vec![entry], done))?;
    Ok(last)
}

/// Fills a new log for a member that is the only voter. `entries` follow `applied`, the last entry in the store. The
/// vote has the last term, because no entry may have a lower term than the one before it. Blocks.
pub fn begin_after(wal: &Wal, member: u64, applied: LogPos, entries: &[quorate_wal::Entry]) -> io::Result<()> {
    if applied.index > 0 {
        finish(|done| wal.reset(applied, done))?;
    }
    for some in entries.chunks(64) {
        finish(|done| wal.append(some.to_vec(), done))?;
    }
    vote_for_self(wal, member, entries.last().map_or(applied.term, |last| last.pos.term))
}

/// Saves a vote in a log that has none, so that the member's first election is of a later term. Blocks.
pub fn vote_for_self(wal: &Wal, member: u64, term: u64) -> io::Result<()> {
    let leader_id = LeaderId {
        term,
        voted_for: member,
    };
    let vote = Vote {
        leader_id,
        committed: false,
    };
    finish(|done| wal.save_vote(encode_vote(&vote), done))
}

fn finish(call: impl FnOnce(quorate_wal::Done)) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    call(Box::new(move |result| drop(sender.send(result))));
    match receiver.recv() {
        Ok(result) => result.map_err(io::Error::other),
        Err(_) => Err(io::Error::other("the log was closed before it could sync")),
    }
}
