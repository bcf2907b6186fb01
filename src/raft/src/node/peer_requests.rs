//! Handles peers' requests.

use super::leases::LeaseQuery;
use super::resync::{Resync, ResyncTransfer};
use super::{Node, Shared, feature_level};
use crate::divergence::{AppendError, OwnLog};
use crate::peer::message::{self, Malformed};
use crate::peer::{PROTOCOL, Reason, Request, Response};
use crate::snapshot::{meta_of, received_snapshot};
use crate::types::{LogId, TypeConfig, Vote, position};
use openraft::raft::AppendEntriesRequest;
use openraft::vote::leader_id_std::LeaderId;
use quorate_history::Proof;
use quorate_history::log::is_committed_by;
use quorate_store::command::CURRENT_LEVEL;
use quorate_store::planted;
use quorate_store::{Incoming, Received};
use quorate_types::proto::quorate::peer::{self as pb, forward_response::ForwardStatus, in_sync_response};
use quorate_types::{ClusterId, MemberId};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The response to a refused request: a reason and a text.
pub type Refusal = pb::Refused;

pub(crate) fn refusal(reason: Reason, text: impl Into<String>) -> Refusal {
    pb::Refused {
        reason: reason as i32,
        text: text.into(),
    }
}

fn malformed(error: &Malformed) -> Refusal {
    refusal(Reason::Malformed, error.to_string())
}

/// Handles peers' requests. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    shared: Arc<Shared>,
}

impl Node {
    /// The handler of peers' requests.
    pub fn service(&self) -> Service {
        let shared = self.shared.clone();
        Service { shared }
    }
}

impl Service {
    /// The response to a hello that was admitted.
    pub fn welcome(&self) -> Response {
        Response::Welcome(pb::Welcome {
            protocol: PROTOCOL,
            incarnation: self.shared.identity.incarnation,
            now: Some(self.shared.clocks.now()),
            level: CURRENT_LEVEL,
        })
    }

    /// Whether the sender of this hello may talk to this member. Checked first on every link, and again for every
    /// request, because members can be removed meanwhile.
    pub fn admit(&self, hello: &pb::Hello) -> Result<(), Refusal> {
        self.check_sender(hello, false)
    }

    /// `is_request`: the sender has continued after the welcome, so its data directory counts from now on. A hello
    /// alone may come from a member of an earlier cluster with the same ids, which would lock its successor out.
    fn check_sender(&self, hello: &pb::Hello, is_request: bool) -> Result<(), Refusal> {
        let own = &self.shared.identity;
        if hello.protocol != PROTOCOL {
            let text = format!("speaks peer protocol {}, this member speaks {PROTOCOL}", hello.protocol);
            return Err(refusal(Reason::OtherProtocol, text));
        }
        if hello.cluster_id != own.cluster {
            let theirs = ClusterId(hello.cluster_id);
            let ours = ClusterId(own.cluster);
            let text = format!("is of cluster {theirs}, this member is of cluster {ours}");
            return Err(refusal(Reason::OtherCluster, text));
        }
        if hello.to != own.member {
            let meant = MemberId(hello.to);
            let found = MemberId(own.member);
            let text = format!("this is member {found} and not member {meant}: check the peer URL");
            return Err(refusal(Reason::WrongMember, text));
        }
        feature_level::check_peer(&self.shared.store, hello.from, hello.level)?;
        let from = MemberId(hello.from);
        let status = self.shared.store.member_status(from);
        // The incarnation in the members table, or else the first one that this member has seen.
        let known = || status.incarnation.or_else(|| self.shared.seen.get(hello.from));
        if status.is_removed {
            // A removed member may still be a raft voter. Accept its requests if its data was not wiped, because its
            // vote may be needed to commit its own removal.
            let is_leaving =
                known().is_none_or(|known| known == hello.incarnation) && self.shared.is_in_membership(hello.from);
            let is_leaving = is_leaving && !planted!(RemovedCutOff);
            if is_leaving {
                return Ok(());
            }
            return Err(refusal(
                Reason::Removed,
                format!("member {from} has been removed from the cluster"),
            ));
        }
        let is_known = status.is_member || own.known.contains(&hello.from);
        // Only the leader can tell that the sender is not a member. The members table of another member may be older
        // than the sender's membership, and the sender may be the leader or candidate from which it would learn of
        // that. etcd's members decide alike.
        if hello.from == own.member || !is_known && self.shared.leads() {
            return Err(refusal(
                Reason::UnknownMember,
                format!("member {from} is not known here"),
            ));
        }
        let known = known().unwrap_or(hello.incarnation);
        if is_request && is_known && status.incarnation.is_none() {
            self.shared.seen.note(hello.from, hello.incarnation);
        }
        let known = if planted!(WipedCounted) {
            hello.incarnation
        } else {
            known
        };
        if known == hello.incarnation {
            return Ok(());
        }
        let text = format!(
            "member {from} has another data directory and has lost what it had acknowledged: remove the member \
             and add it again"
        );
        Err(refusal(Reason::OtherIncarnation, text))
    }

    /// Tells a peer that this member is alive, and how it is doing.
    pub fn pong(&self, peer: u64) -> Response {
        Response::Pong(pb::Pong {
            now: Some(self.shared.clocks.now()),
            health: Some(Box::new(self.shared.health(peer))),
        })
    }

    /// Handles a request. An append enters openraft's queue when the future is first polled. So the caller must first
    /// poll the futures in the order of the requests.
    pub async fn handle(&self, from: &pb::Hello, request: Request) -> Response {
        self.respond(from, request, true).await
    }

    /// Like [`Service::handle`], for a request whose sender does not wait for the response.
    pub async fn handle_notice(&self, from: &pb::Hello, request: Request) -> Response {
        self.respond(from, request, false).await
    }

    async fn respond(&self, from: &pb::Hello, request: Request, is_awaited: bool) -> Response {
        let inside = self.shared.request_gate.try_read();
        // Check `stopping` as well: if a request in progress never ends, the stopping node gives up its write lock, and
        // consensus ends all the same.
        if inside.is_err() || self.shared.stopping.load(Ordering::Acquire) {
            return Response::Refused(refusal(Reason::NotReady, "this member is stopping"));
        }
        if let Err(refused) = self.check_sender(from, true) {
            return Response::Refused(refused);
        }
        // Not at the hello, because that may come from a copy of the member.
        self.shared.priorities.report(from.from, from.priority());
        match self.dispatch(from, request, is_awaited).await {
            Ok(response) => response,
            Err(refused) => Response::Refused(refused),
        }
    }

    async fn dispatch(&self, from: &pb::Hello, request: Request, is_awaited: bool) -> Result<Response, Refusal> {
        let raft = &self.shared.raft;
        let ended = |_| refusal(Reason::NotReady, "consensus has ended here");
        Ok(match request {
            Request::Hello(_) => return Err(refusal(Reason::Malformed, "a second hello")),
            Request::Ping(_) => self.pong(from.from),
            Request::Append(mut append) => {
                let preceding = std::mem::take(&mut append.preceding);
                let request = message::get_append(append).map_err(|error| malformed(&error))?;
                self.check_append(from, &request, &preceding)?;
                // Record the leader's message before openraft handles it. Otherwise `leader_tracking` could see the new
                // leader first, and take it for one that this member has had no contact with.
                self.shared
                    .record_leader_contact(request.vote.leader_id.term, from.from);
                let admitted = self.shared.admit_append(&request);
                let _admitted = admitted.ok_or_else(|| refusal(Reason::NotReady, "this member's disk is full"))?;
                let response = self.shared.append(request, is_awaited).await.map_err(ended)?;
                Response::Append(message::put_append_response(&response))
            }
            Request::Vote(request) => {
                let own = self.shared.log.vote().ok().flatten();
                let request = message::get_vote_request(request, own).map_err(|error| malformed(&error))?;
                check_candidate(from, &request.vote)?;
                self.shared.check_may_elect(request.last_log_id)?;
                let response = raft.vote(request).await.map_err(ended)?;
                Response::Vote(message::put_vote_response(&response))
            }
            Request::PreVote(request) => {
                let request = message::get_vote_request(request, None).map_err(|error| malformed(&error))?;
                check_candidate(from, &request.vote)?;
                self.shared.check_may_elect(request.last_log_id)?;
                let response = self.shared.pre_vote(from.from, request).await;
                let response = response.map_err(|_| refusal(Reason::NotReady, "consensus has ended here"))?;
                Response::PreVote(message::put_vote_response(&response))
            }
            Request::Transfer(request) => {
                let request = message::get_transfer(request).map_err(|error| malformed(&error))?;
                check_candidate(from, request.from_leader())?;
                self.shared.check_may_campaign()?;
                let response = raft
                    .handle_transfer_leader(request)
                    .await
                    .map_err(|_| refusal(Reason::NotReady, "consensus has ended here"))?;
                Response::Transfer(pb::TransferResponse {
                    accepted: response.is_ok(),
                    reason: response.err().map(|error| error.to_string()).unwrap_or_default(),
                })
            }
            Request::Forward(forward) => {
                let batch = message::get_forwarded(forward.batch).map_err(|error| malformed(&error))?;
                if batch.origin().member != from.from || batch.origin().boot != from.boot {
                    return Err(refusal(Reason::Malformed, "a batch of another origin"));
                }
                self.shared.wait_until_followed().await;
                let status = if self.shared.leads() {
                    let proposer = self.shared.proposer.clone();
                    proposer
                        .accept(raft.clone(), batch, forward.grows_store, forward.since)
                        .await
                } else {
                    ForwardStatus::NotLeader
                };
                Response::Forward(pb::ForwardResponse { status: status as i32 })
            }
            Request::Reach(probe) => {
                if probe.survey {
                    self.shared.survey.request();
                }
                Response::Reach(self.shared.health(from.from))
            }
            Request::Hash(query) => Response::Hash(self.shared.hash(query).await),
            Request::Inspect(query) => Response::Inspect(self.shared.inspect(query).await.into()),
            Request::Leave(_) => Response::Leave(self.shared.handle_stop_request(from.from)),
            Request::Copy(request) => Response::Copy(self.shared.send_copy(from.from, request)),
            Request::ReadIndex(query) => {
                self.shared.check_may_confirm()?;
                let index = if self.shared.leads() {
                    self.shared
                        .barrier
                        .index_for(raft, from.from, query.voted)
                        .await
                        .unwrap_or(0)
                } else {
                    0
                };
                let voted = self.shared.voted.term();
                Response::ReadIndex(pb::ReadIndexResponse { index, voted })
            }
            Request::LeaseRenew(request) => {
                let query = LeaseQuery::Renew;
                Response::Lease(self.shared.serve_lease_request(from.from, query, request).await)
            }
            Request::LeaseTimeToLive(request) => {
                let query = LeaseQuery::TimeToLive;
                Response::Lease(self.shared.serve_lease_request(from.from, query, request).await)
            }
            Request::InSync(query) => {
                let state = match self.shared.is_in_sync_here(query.id).await {
                    None => in_sync_response::State::NotLeader,
                    Some(true) => in_sync_response::State::Yes,
                    Some(false) => in_sync_response::State::No,
                };
                Response::InSync(pb::InSyncResponse { state: state as i32 })
            }
        })
    }

    /// Refuses an append in the name of another leader, and one that this member must not add to its log.
    fn check_append(
        &self,
        from: &pb::Hello,
        request: &AppendEntriesRequest<TypeConfig>,
        preceding: &[pb::Fingerprint],
    ) -> Result<(), Refusal> {
        check_candidate(from, &request.vote)?;
        self.shared.check_may_follow(&request.vote)?;
        // The sender was deposed and does not know it yet. Its uncommitted entries may differ from those here, and
        // openraft's response tells it of the newer vote.
        if request.vote.leader_id.term < self.shared.voted.term() {
            return Ok(());
        }
        let proof = match self.shared.own_log().check_append(request, preceding) {
            Ok(()) => return Ok(()),
            Err(AppendError::Forked(proof)) => proof,
            Err(error @ AppendError::Unreadable(_)) => return Err(refusal(Reason::NotReady, error.to_string())),
        };
        let commits_it = |commit: LogId| {
            commit.leader_id.term == request.vote.leader_id.term && is_committed_by(proof, position(commit.index))
        };
        if request.leader_commit.is_some_and(commits_it) && self.shared.is_new_leader(&request.vote) {
            return Err(self.shared.report_divergence(proof));
        }
        Err(refusal(Reason::NotReady, proof.to_string()))
    }

    /// Checks the head of a snapshot that a peer wants to send.
    pub fn snapshot(&self, head: pb::SnapshotHead) -> Result<IncomingSnapshot, Refusal> {
        let hello = head
            .hello
            .ok_or(Malformed::Missing("hello"))
            .map_err(|error| malformed(&error))?;
        self.check_sender(&hello, true)?;
        let vote = message::get_vote(head.vote).map_err(|error| malformed(&error))?;
        let is_of_leader = vote.committed && vote.leader_id.voted_for == hello.from;
        if is_of_leader || !self.shared.resync_request.is_to(hello.from) {
            check_candidate(&hello, &vote)?;
            self.shared.check_may_follow(&vote)?;
            if !vote.committed {
                return Err(malformed(&Malformed::NotCommitted));
            }
        }
        let last = head
            .last
            .ok_or(Malformed::Missing("last"))
            .and_then(message::get_log_id);
        let last = last.map_err(|error| malformed(&error))?;
        let index = position(last.index);
        if last.leader_id.term > vote.leader_id.term {
            return Err(malformed(&Malformed::Future {
                index,
                term: last.leader_id.term,
                leader: vote.leader_id.term,
            }));
        }
        Ok(IncomingSnapshot {
            resync: self.shared.take_resync_request(hello.from, last),
            is_of_leader,
            shared: self.shared.clone(),
            vote,
            last,
        })
    }
}

impl Shared {
    pub(super) fn own_log(&self) -> OwnLog<'_> {
        OwnLog {
            wal: &self.wal,
            store: &self.store,
        }
    }

    /// Whether this member has no reason to trust its own log more than this leader. One message never stops a member
    /// that follows another leader, or that has committed this leader's entries since its start.
    fn is_new_leader(&self, vote: &Vote) -> bool {
        let LeaderId { term, voted_for } = vote.leader_id;
        let committed = self.own_log().committed();
        // After a rollback, the entries of this term may be those of another leader. The vote is read before the term,
        // so that an election in between counts as deposing this leader.
        let has_accepted = self.log.vote().is_ok_and(|saved| saved == Some(*vote));
        let is_deposed = term < self.voted.term();
        let follows_other = self.view.leader().is_some_and(|leader| leader != voted_for);
        let has_followed = has_accepted && committed.term == term && committed.index > self.committed_at_start;
        !(is_deposed || follows_other || has_followed)
    }

    /// Ends all linearizable reads, because the leader's positions mean nothing in this member's log.
    fn report_divergence(&self, proof: Proof) -> Refusal {
        self.barrier.close();
        (self.on_diverged)(proof);
        refusal(Reason::Malformed, proof.to_string())
    }
}

/// Checks that the sender is the leader or candidate that its vote names.
fn check_candidate(from: &pb::Hello, vote: &Vote) -> Result<(), Refusal> {
    if vote.leader_id.voted_for == from.from {
        return Ok(());
    }
    Err(refusal(Reason::Malformed, "the vote names another member"))
}

/// A snapshot that a peer wants to send. Receiving it writes and syncs files, so call [`IncomingSnapshot::begin`], and
/// push and finish the data, off the async threads.
pub struct IncomingSnapshot {
    shared: Arc<Shared>,
    vote: Vote,
    last: LogId,
    /// Set if this member has requested it.
    resync: Option<ResyncTransfer>,
    /// Only a requested snapshot comes from another member.
    is_of_leader: bool,
}

impl IncomingSnapshot {
    /// The term of the leader that sends it.
    pub fn term(&self) -> u64 {
        self.vote.leader_id.term
    }

    /// Starts to receive the data. `None`: another snapshot is being received, or a defragmentation has to end first.
    pub fn begin(&self) -> Result<Option<Incoming>, Refusal> {
        match self.shared.store.receive() {
            Ok(incoming) => Ok(Some(incoming)),
            Err(quorate_store::Error::Receiving | quorate_store::Error::Defragmenting) => Ok(None),
            Err(error) => Err(refusal(
                Reason::NotReady,
                format!("this member can't receive a snapshot: {error}"),
            )),
        }
    }

    /// Installs the received snapshot, and returns this member's vote for the sender.
    pub async fn install(mut self, received: Received) -> Result<pb::Vote, Refusal> {
        let resync = self.resync.take();
        if let Some(resync) = resync {
            return self.deliver_resync(resync, received).await;
        }
        self.install_in_place(received).await
    }

    /// Gives the snapshot to the caller that has requested it. openraft would ignore it, because it believes that this
    /// member has the same data already. Only a snapshot that is newer than this member's log is for openraft.
    async fn deliver_resync(self, resync: ResyncTransfer, received: Received) -> Result<pb::Vote, Refusal> {
        let applied = received.applied();
        if (applied.index, applied.term) == (position(self.last.index), self.last.leader_id.term)
            && self.shared.log_continues(self.last)
        {
            let vote = message::put_vote(&self.vote);
            resync.complete(Resync::Ready(Box::new(received)));
            return Ok(vote);
        }
        let store = self.shared.store.clone();
        let vote = self.install_in_place(received).await?;
        // openraft ignores a snapshot if the log has got as far meanwhile. The transfer then fails, and is repeated.
        if store.installed() == Some(applied) {
            resync.complete(Resync::Installed);
        }
        Ok(vote)
    }

    async fn install_in_place(self, received: Received) -> Result<pb::Vote, Refusal> {
        if !self.is_of_leader {
            return Err(refusal(
                Reason::NotReady,
                "this member's log does not continue the copy",
            ));
        }
        let comparison = self.shared.own_log().check_snapshot(&received, &self.vote, self.last);
        let unreadable = |error| refusal(Reason::Malformed, format!("the snapshot can't be read: {error}"));
        let meta = meta_of(Some(received.applied()), received.raft_membership()).map_err(unreadable)?;
        if meta.last_log_id != Some(self.last) {
            return Err(refusal(Reason::Malformed, "the snapshot does not match its head"));
        }
        // A snapshot has only committed entries, so a proof needs no commit of the leader.
        let refuse = |proof: Proof| {
            if self.shared.is_new_leader(&self.vote) {
                self.shared.report_divergence(proof)
            } else {
                refusal(Reason::NotReady, proof.to_string())
            }
        };
        comparison.map_err(refuse)?;
        let protected = super::own_writes::protect(&self.shared, received).await;
        let protected = protected.map_err(|error| refusal(Reason::NotReady, error.to_string()))?;
        let snapshot = received_snapshot(protected.map_err(refuse)?).map_err(unreadable)?;
        match self.shared.raft.install_full_snapshot(self.vote, snapshot).await {
            Ok(response) => Ok(message::put_vote(&response.vote)),
            Err(_) => Err(refusal(Reason::NotReady, "consensus has ended here")),
        }
    }
}
