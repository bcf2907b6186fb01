//! Ends streams whose clients prefer an error to waiting without a leader. A member whose disk hangs ends them too,
//! because it soon applies nothing more. Their clients then move to another member.
//!
//! Other streams stay. A quiet watch would resume at a revision that is compacted by then, and some clients resume none.

use crate::member::Member;
use quorate_edge::rpc::Caller;
use quorate_types::{Error, Status};
use std::time::Duration;

/// The leader counts as lost when it is missing for this many election timeouts in a row.
const LEADER_LOST_ELECTIONS: u32 = 3;

/// Waits until the leader is lost, and returns the error for the client.
pub async fn lost(member: &Member, caller: Caller<'_>) -> Status {
    if !caller.requires_leader() {
        return std::future::pending().await;
    }
    let is_cut_off =
        || member.node.leader().is_none() || member.node.hang().is_some() || member.node.outage().is_some();
    missing(is_cut_off, member.limits.election_timeout).await;
    Error::NoLeader.into()
}

async fn missing(is_missing: impl Fn() -> bool, election: Duration) {
    let mut rounds = 0;
    while rounds < LEADER_LOST_ELECTIONS {
        tokio::time::sleep(election).await;
        rounds = if is_missing() { rounds + 1 } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn a_leader_is_lost_after_three_looks_in_a_row() {
        let looks = Cell::new(0);
        // Missing twice, present once, and then missing for ever.
        let poll = || {
            looks.set(looks.get() + 1);
            looks.get() != 3
        };
        missing(poll, Duration::from_millis(1)).await;
        assert_eq!(looks.get(), 6);
    }
}
