//! Moves a cluster past the numbers of a history that it has lost. [`numbers`] chooses the new one.
//!
//! ```text
//! raise the term ─► election ─► one entry: raise the revision and the v2 index, and compact
//! ```
//!
//! The term comes first, so a member that has applied the entry also has the new term. The entry has only commands that
//! release 0.5.0 knows, so a cluster can still go back to that release.

use super::Node;
use crate::handle::read_state;
use crate::proposer::ProposeError;
use crate::types::{TypeConfig, Vote, log_id};
use openraft::RaftState;
use openraft::raft::VoteRequest;
use quorate_history::numbers;
use quorate_store::command::{Command, MIN_LEVEL, Outcome, Principal};
use quorate_store::tables::v2::Tree;
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::AlarmType;
use quorate_types::proto::quorate::replicate::Step;
use quorate_types::proto::quorate::{AlarmSet, Bump, Replicate};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::info;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// No member has this id.
const NOBODY: u64 = 0;

/// The store refuses a higher revision, and peers refuse a term that is much higher.
const NUMBER_MAX: i64 = i64::MAX / 4;

impl Node {
    /// Returns when the cluster has jumped past `last`, the revision of the data with which it began. A member calls
    /// this before it serves, and it waits without limit for a leader.
    ///
    /// The members' clocks differ, so only the leader proposes the jump. But a leader of release 0.5.0 serves without
    /// one, which `peer_serves` reveals.
    pub async fn begin_history(
        &self,
        last: i64,
        now_ms: impl Fn() -> i64,
        peer_serves: impl Fn() -> bool,
    ) -> Result<(), Error> {
        // A new number in each attempt would need a new term each time.
        let mut number = None;
        loop {
            let attempt = async {
                let is_overdue = peer_serves();
                self.barrier().pass().await.map_err(|_| ProposeError::Stopped)?;
                let store = self.store();
                // Nothing else compacts before a member serves.
                if store.compacted().min(store.revision().0) > last {
                    return Ok(Some(Ok(())));
                }
                if !self.shared.leads() && !is_overdue {
                    return Ok(None);
                }
                let number = *number.get_or_insert_with(|| self.next_number(now_ms()));
                if self.term() < number.unsigned_abs() {
                    return self.raise_term(number).await.map(|()| None);
                }
                self.jump_at_start(number).await.map(Some)
            };
            match timeout(self.shared.clocks.proposal_ttl(), attempt).await {
                Ok(Ok(Some(result))) => return result,
                Ok(Err(ProposeError::Stopped)) => return Err(Error::Stopped),
                Ok(Err(ProposeError::NoSpace)) => return Err(Error::NoSpace),
                Ok(Ok(None) | Err(ProposeError::Unknown | ProposeError::TooManyRequests)) | Err(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn jump_at_start(&self, number: i64) -> Result<Result<(), Error>, ProposeError> {
        if !self.reach_level(MIN_LEVEL, |_| None).await? {
            return Ok(Err(Error::NotCapable));
        }
        // A standby goes on with the numbers of its source.
        let copied = self.store().standby().filter(|standby| !standby.is_promoted);
        let copied = copied.and_then(|standby| standby.source).unwrap_or_default();
        let bump = bump_command(number, !copied.has_v3, !copied.has_v2);
        Ok(self.jump(&Principal::Member, None, &bump).await?.result.map(drop))
    }

    /// The number for a history that begins with this member's data at the Unix time `now_ms`.
    pub fn next_number(&self, now_ms: i64) -> i64 {
        let v2_index = i64::try_from(self.store().v2(Tree::index)).unwrap_or(i64::MAX);
        numbers::first_after(self.store().revision().0.max(v2_index), now_ms).min(NUMBER_MAX)
    }

    /// Returns when this member knows a leader of at least this term. The caller sets the time limit.
    pub async fn raise_term(&self, number: i64) -> Result<(), ProposeError> {
        let term = number.unsigned_abs();
        let raft = &self.shared.raft;
        loop {
            let vote = read_state(raft, |state: &RaftState<TypeConfig>| *state.vote_ref()).await;
            let vote = vote.map_err(|_| ProposeError::Stopped)?;
            if vote.leader_id.term >= term {
                break;
            }
            // openraft can't set its term, but it takes that of a candidate. A vote for nobody counts in no election.
            let request = VoteRequest {
                vote: Vote::new(term, NOBODY),
                last_log_id: Some(log_id(term, 0)),
                leadership_transfer_from: Some(vote),
            };
            if raft
                .vote(request)
                .await
                .map_err(|_| ProposeError::Stopped)?
                .vote_granted
            {
                self.shared.campaign(false).await.map_err(|_| ProposeError::Stopped)?;
            }
        }
        let mut leadership = self.leadership();
        let elected = leadership.wait_for(|now| now.term >= term && now.leader.is_some());
        elected.await.map_err(|_| ProposeError::Stopped)
    }

    /// Commits a [`bump_command`]. `first` goes into the same entry, so that no client can write between the two.
    /// Returns the first refusal, if there is one. The caller sets the time limit.
    pub async fn jump(
        &self,
        principal: &Principal,
        first: Option<Command>,
        bump: &Command,
    ) -> Result<Outcome, ProposeError> {
        // The alarm CORRUPT would refuse the bump. Nobody sees that it is off within an entry.
        let mut alarms = self.store().alarms();
        alarms.retain(|alarm| alarm.alarm() == AlarmType::Corrupt);
        let set_alarms = |active| {
            alarms.iter().map(move |alarm| {
                Command::AlarmSet(AlarmSet {
                    member_id: alarm.member_id,
                    alarm: alarm.alarm,
                    active,
                    is_automatic: None,
                })
            })
        };
        let mut commands = Vec::from_iter(first);
        commands.extend(set_alarms(false).chain([bump.clone()]).chain(set_alarms(true)));
        let mut last = Err(ProposeError::Unknown);
        for outcome in self.proposer().propose_together(principal, &commands)? {
            let outcome = outcome.await.unwrap_or(Err(ProposeError::Stopped))?;
            if outcome.result.is_err() {
                return Ok(outcome);
            }
            last = Ok(outcome);
        }
        info!(
            revision = self.store().revision().0,
            term = self.term(),
            "began a new history; clients that resume from the old one have to read their keys again"
        );
        last
    }
}

/// Raises the revision, the v2 index or both to `number`, and drops their history.
pub fn bump_command(number: i64, raises_revision: bool, raises_v2_index: bool) -> Command {
    let bump = Bump {
        revision: if raises_revision { number } else { 0 },
        v2_index: if raises_v2_index { number.unsigned_abs() } else { 0 },
    };
    Command::Replicate(Replicate {
        writer: 0,
        step: Some(Step::Bump(bump)),
    })
}
