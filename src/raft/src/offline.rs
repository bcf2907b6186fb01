//! Applies the rest of a log to its store without running raft, for tools that read a stopped member.

use std::io;

use openraft::EntryPayload;
use quorate_store::{Applied, Applier, Store};
use quorate_wal::{LogPos, Wal};

use crate::batch;
use crate::state_machine::encode_stored;
use crate::types::{StoredMembership, log_id};

/// Log bytes that are read at a time.
const READ_BYTES: usize = 4 << 20;

/// The last entry that a member has. After a snapshot install it may be in the store only.
pub fn last_entry(wal: &Wal, store: &Store) -> LogPos {
    let (purged, last) = wal.state();
    let Applied { index, term } = store.durable().last;
    last.or(purged)
        .filter(|last| last.index >= index)
        .unwrap_or(LogPos { term, index })
}

/// Applies every entry that the store does not have. The last of them may not have been acknowledged; a member that goes
/// on alone keeps them, too. The effects are those of [`StateMachine`](crate::state_machine::StateMachine).
pub fn replay(wal: &Wal, applier: &mut Applier) -> io::Result<()> {
    let Some(last) = wal.state().1 else { return Ok(()) };
    let mut outcomes = Vec::new();
    let mut next = applier.applied().map_or(1, |applied| applied.index + 1);
    while next <= last.index {
        let entries = wal.read(next..last.index + 1, READ_BYTES).map_err(io::Error::other)?;
        if entries.is_empty() {
            return Err(io::Error::other(format!("the log has no entry {next}")));
        }
        for entry in entries {
            let at = Applied {
                index: entry.pos.index,
                term: entry.pos.term,
            };
            next = at.index + 1;
            match batch::decode(entry.payload).map_err(io::Error::other)? {
                EntryPayload::Normal(batch) => {
                    let stamp = batch.stamp();
                    if batch.needs_time() && stamp.is_none_or(|stamp| stamp.term != at.term) {
                        applier.apply_empty(at, None).map_err(io::Error::other)?;
                        continue;
                    }
                    let commands = batch.commands().map_err(io::Error::other)?;
                    let time = stamp.map(|stamp| stamp.time);
                    outcomes.clear();
                    let applied = applier.apply_at(time, at, batch.origin(), false, commands, &mut outcomes);
                    applied.map_err(io::Error::other)?;
                }
                EntryPayload::Membership(membership) => {
                    let stored = StoredMembership::new(Some(log_id(at.term, at.index - 1)), membership);
                    let stored = Some(encode_stored(&stored));
                    applier.apply_empty(at, stored).map_err(io::Error::other)?;
                }
                EntryPayload::Blank => applier.apply_empty(at, None).map_err(io::Error::other)?,
            }
        }
    }
    Ok(())
}
