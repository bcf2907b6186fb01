//! Sends openraft's requests to peers: openraft's network traits, implemented on [`Network`].

use super::append_window::{SentAppend, in_window};
use super::message::{self, Malformed};
use super::purge_holds::PurgeHolds;
use super::slow_followers::{MatchIndex, unless_lagging};
use super::{Backlog, Lane, Network, PeerError, Reason, Reply, Request, Response};
use crate::feature_levels::Levels;
use crate::log_store::LogStore;
use crate::priorities::Priorities;
use crate::snapshot::SnapshotData;
use crate::types::{Entry, TypeConfig, Vote, position};
use crate::vote_latencies::ElectionTimings;
use crate::write_throttle::WriteThrottle;
use futures_util::{Stream, StreamExt};
use openraft::alias::SnapshotOf;
use openraft::base::{BoxFuture, BoxStream};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, EmptyNode, EntryPayload, OptionalSend};
use std::future::{Future, ready};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// The appends in flight to one follower have at most the size of this many reads of the log.
const WINDOW_READS: usize = 16;

/// Pause after a failed request. It is short, so that a peer that comes back gets its entries soon.
const BACKOFF: Duration = Duration::from_millis(50);

/// Creates a client for each peer. All clients share the links.
pub struct Peers {
    pub network: Arc<dyn Network>,
    pub holds: PurgeHolds,
    pub(crate) priorities: Arc<Priorities>,
    pub(crate) timings: Arc<ElectionTimings>,
    pub(crate) log: LogStore,
    pub(crate) levels: Arc<Levels>,
    pub(crate) throttle: Arc<WriteThrottle>,
}

/// The client for one peer.
pub struct Peer {
    network: Arc<dyn Network>,
    holds: PurgeHolds,
    priorities: Arc<Priorities>,
    timings: Arc<ElectionTimings>,
    log: LogStore,
    levels: Arc<Levels>,
    throttle: Arc<WriteThrottle>,
    target: u64,
    /// The lane for appends. Within a replication stream, an append without entries reports a commit. It stays on the
    /// lane of the stream, because it must not overtake entries that the follower needs first.
    lane: Lane,
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        self.client(target, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &EmptyNode) -> Peer {
        self.client(target, Lane::Control)
    }
}

impl Peers {
    fn client(&self, target: u64, lane: Lane) -> Peer {
        Peer {
            network: self.network.clone(),
            holds: self.holds.clone(),
            priorities: self.priorities.clone(),
            timings: self.timings.clone(),
            log: self.log.clone(),
            levels: self.levels.clone(),
            throttle: self.throttle.clone(),
            target,
            lane,
        }
    }
}

impl Peer {
    async fn call<T>(
        &self,
        request: Request,
        read: impl FnOnce(Response) -> Option<Result<T, Malformed>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        let response = self.network.call(self.target, Lane::Control, request);
        read_response(receive(self.target, response).await, read)
    }

    /// [`Peer::call`] for the requests of a candidate. Measures how long the voter takes.
    async fn request_vote(
        &self,
        request: Request,
        read: impl FnOnce(Response) -> Option<Result<VoteResponse<TypeConfig>, Malformed>>,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let begun = Instant::now();
        let response = receive(self.target, self.network.call(self.target, Lane::Control, request)).await;
        if let Err(error) = &response
            && self.timings.mark_unreachable(self.target)
        {
            info!(voter = format_args!("{:x}", self.target), %error, "could not ask a voter for its vote");
        }
        let response = read_response(response, read)?;
        self.timings.record_latency(self.target, begun.elapsed());
        Ok(response)
    }

    fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> (SentRange, Reply) {
        let sent = SentRange::of(&request);
        let request = Request::Append(message::put_append(request));
        (sent, self.network.call(self.target, self.lane, request))
    }

    /// Whether the follower is known to have all entries of a request, so that they need not be sent.
    ///
    /// A new leader finds the last entry that it shares with a follower by binary search, from the beginning of the
    /// log. On a slow link that takes up to a second. But followers that have voted for it have reported their last
    /// entry with the vote, and a vote is durable only together with everything before it in the log.
    fn follower_has(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let last = request.entries.last().map(|entry| entry.log_id.index);
        let term = request.vote.leader_id.term;
        last.is_some_and(|last| self.lane == Lane::Log && self.timings.knows_log(self.target, term, last))
    }
}

/// The log positions that an append request covers.
struct SentRange {
    prev: Option<crate::types::LogId>,
    last: Option<crate::types::LogId>,
}

impl SentRange {
    fn of(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        Self {
            prev: request.prev_log_id,
            last: request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id),
        }
    }
}

fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

async fn receive(target: u64, reply: Reply) -> Result<Response, PeerError> {
    reply.await.unwrap_or(Err(PeerError::Lost { to: target }))
}

fn read_response<T>(
    response: Result<Response, PeerError>,
    read: impl FnOnce(Response) -> Option<Result<T, Malformed>>,
) -> Result<T, RPCError<TypeConfig>> {
    match read(response.map_err(rpc_error)?) {
        Some(Ok(read)) => Ok(read),
        Some(Err(malformed)) => Err(network_error(&malformed)),
        None => Err(network_error(&Malformed::Missing("the response to this request"))),
    }
}

async fn read_append(target: u64, reply: Reply) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
    let read = |response| match response {
        Response::Append(response) => Some(message::get_append_response(response)),
        _ => None,
    };
    read_response(receive(target, reply).await, read)
}

fn network_error(error: &(impl std::error::Error + 'static)) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(error))
}

fn rpc_error(error: PeerError) -> RPCError<TypeConfig> {
    match error {
        PeerError::Lost { .. } => network_error(&error),
        // Makes openraft pause before the next attempt, because an immediate one would fail again.
        PeerError::Unreachable { .. } | PeerError::Refused { .. } => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let (_, reply) = self.append(rpc);
        read_append(self.target, reply).await
    }

    /// Sends requests as they come, without waiting for earlier responses. Responses are returned in the order of the
    /// requests.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let target = self.target;
        let is_log = self.lane == Lane::Log;
        let at = MatchIndex::unknown();
        let begun = at.clone();
        let purges = self.holds.purges();
        let timed = (self.lane == Lane::Control).then(|| self.timings.clone());
        let network = self.network.clone();
        let window_bytes = WINDOW_READS * self.log.read_bytes();
        let mut is_first = true;
        let sent = input
            .filter_map(move |request| {
                // An append without entries only reports a commit, and its response would tell nothing new. The first
                // request of a stream is different, because openraft may be probing the follower's log with it. If the
                // report is lost, the next append or heartbeat repeats it.
                let is_notice = !std::mem::take(&mut is_first) && is_log && request.entries.is_empty();
                if is_notice {
                    network.notify(target, Lane::Log, Request::Append(message::put_append(request)));
                    return ready(None);
                }
                ready(Some(request))
            })
            .map(move |request| {
                let bytes = request.entries.iter().map(payload_bytes).sum();
                // Send here, not when the future is first polled, to keep the order.
                let (sent, reply) = if self.follower_has(&request) {
                    (SentRange::of(&request), None)
                } else {
                    let (sent, reply) = self.append(request);
                    (sent, Some(reply))
                };
                begun.begin(sent.prev.map(|prev| prev.index));
                let timed = timed.clone().map(|timings| (timings, Instant::now()));
                let response = Box::pin(async move {
                    let Some(reply) = reply else {
                        return Ok(Ok(sent.last));
                    };
                    let response = read_append(target, reply).await?;
                    if let Some((timings, begun)) = timed {
                        timings.record_latency(target, begun.elapsed());
                    }
                    if response.is_conflict() && sent.prev.is_none() {
                        // An append from the beginning of the log has no previous entry that could conflict.
                        return Err(network_error(&Malformed::Missing("a position to conflict with")));
                    }
                    Ok(response.into_stream_result(sent.prev, sent.last))
                });
                SentAppend { bytes, response }
            });
        let responses = in_window(sent, window_bytes);
        let responses: BoxStream<'s, _> = if is_log {
            Box::pin(unless_lagging(responses, at, purges, target))
        } else {
            Box::pin(responses)
        };
        Box::pin(ready(Ok(responses)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let read = |response| match response {
            Response::Vote(response) => Some(message::get_vote_response(response)),
            _ => None,
        };
        let response = self
            .request_vote(Request::Vote(message::put_vote_request(&rpc)), read)
            .await?;
        if response.vote_granted
            && let Some(last) = response.last_log_id
            && self.log.contains(last)
        {
            self.timings
                .record_log(self.target, rpc.vote.leader_id.term, last.index);
        }
        Ok(response)
    }

    /// The trait's default grants every request, which would silently switch pre-vote off.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let read = |response| match response {
            Response::PreVote(response) => Some(message::get_vote_response(response)),
            _ => None,
        };
        if self.timings.has_voted_since_campaign() {
            let voted = AnyError::error("this member has voted meanwhile, and waits for the result of that election");
            return Err(RPCError::Network(NetworkError::new(&voted)));
        }
        let request = Request::PreVote(message::put_vote_request(&rpc));
        let response = self.request_vote(request, read).await?;
        if response.vote_granted && self.timings.should_yield(self.priorities.own_rank()) {
            let other = AnyError::error("this member has granted a pre-vote to another candidate and lets it go first");
            return Err(RPCError::Network(NetworkError::new(&other)));
        }
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if self.levels.is_too_old(self.target) {
            let old = AnyError::error("the member runs an older version, which can't apply what the snapshot has");
            return Err(StreamingError::Unreachable(Unreachable::new(&old)));
        }
        let _hold = self
            .holds
            .hold(snapshot.meta.last_log_id.map_or(0, |id| position(id.index)));
        let backlog = Backlog::begin(self.log.clone(), self.throttle.clone());
        let transfer = self.network.snapshot(self.target, vote, snapshot, backlog);
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = transfer => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error @ PeerError::Lost { .. }) => Err(StreamingError::Network(NetworkError::new(&error))),
                Err(error) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let read = |response| match response {
            Response::Transfer(response) => Some(Ok(response)),
            _ => None,
        };
        let response = self
            .call(Request::Transfer(message::put_transfer(&request)), read)
            .await?;
        if response.accepted {
            return Ok(Ok(()));
        }
        // openraft only logs the kind of rejection, so this error serves for all kinds.
        Err(RPCError::Network(NetworkError::new(&AnyError::error(response.reason))))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

/// Whether the peer will refuse every further attempt until an operator does something.
pub fn is_final(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Removed | Reason::OtherCluster | Reason::OtherIncarnation | Reason::OtherProtocol
    )
}
