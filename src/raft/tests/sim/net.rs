//! Simulates the network between members in memory, with all faults that a real one may have.
//!
//! It keeps the promises of the real network layer, and no more. A lane is a connection. It begins with the real
//! handshake, and requests arrive in their order. When a connection breaks, callers that wait get
//! `Lost`, although their request may have been executed or may still be. While there is no connection, calls fail as
//! certainly not sent.
//! ```text
//!  Network::call ─► lane (task of the asking process) ══ pipe: delayed, held up, cut ══► serve (task of the asked one)
//!                        ◄══════════════════════ pipe ══════════════════════════
//! ```
//!
//! Each direction between two members can be slow or cut separately. As in TCP, data sent into a cut waits until the
//! cut ends or the connection is closed. [`holds`] does the same for single lanes and messages.

mod holds;
mod lane;
mod pipe;
mod serve;
mod snapshot;

use crate::machine::Crash;
use crate::random::SeededRng;
use crate::trace::Trace;
pub use holds::{Channel, Direction, Event, LANES, Parties};
use lane::{CallQueue, Lane};
use parking_lot::Mutex;
use quorate_raft::handshake::Handshake;
use quorate_raft::node::peer_requests::Service;
use quorate_raft::peer::clocks::Clocks;
use quorate_raft::peer::exits::PeerExits;
use quorate_raft::peer::{self, Backlog, BoxFuture, Network, PeerError, Reply, Request, Snapshot};
use quorate_raft::runtime::{Process, watch};
use quorate_raft::types::Vote;
use quorate_types::proto::quorate::peer::{Forward, Hello};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// A peer that does not respond for this long counts as disconnected: two election timeouts, but at least a second.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// TCP's shortest retransmission timeout on Linux.
const RETRANSMISSION_MS: u64 = 200;

/// All links of a simulation.
pub struct Net {
    state: Mutex<State>,
    holds: Mutex<holds::Holds>,
    /// Changes when a direction is cut or restored.
    changed: watch::Sender<u64>,
    pub random: SeededRng,
    pub trace: Arc<Trace>,
    /// Percentage of forwarded batches that arrive a second time, later.
    pub duplicates: u64,
    /// Percentage of snapshots that are cut off half way.
    pub snapshots_cut: u64,
    /// Numbers of received requests of these kinds.
    pub appends: AtomicU64,
    pub read_indexes: AtomicU64,
}

#[derive(Default)]
struct State {
    members: BTreeMap<u64, Endpoint>,
    /// Members whose machines have lost power. Unlike a machine whose process has ended, they refuse no connection.
    powered_off: BTreeSet<u64>,
    /// State of each direction, by sender and receiver.
    ways: BTreeMap<(u64, u64), Route>,
    resets: BTreeMap<(u64, u64), Vec<Arc<Notify>>>,
    snapshots: u64,
    /// Delay of each direction between any two members, until the faults end.
    far_ms: u64,
    /// This member keeps its links, but gets no appends.
    without_appends: Option<u64>,
}

#[derive(Clone, Copy, Default)]
struct Route {
    cut: Option<Instant>,
    /// New connections are refused.
    rejects: bool,
    /// Additional delay, at most this many milliseconds.
    slow_ms: u64,
    /// The share of the messages that wait for a retransmission.
    loss_percent: u64,
    /// As with a wrong MTU.
    loses_large_packets: bool,
    /// It has lost one.
    has_stalled: bool,
}

/// A member that accepts connections.
#[derive(Clone)]
struct Endpoint {
    process: Process,
    service: Service,
    handshake: Arc<Handshake>,
}

impl Net {
    pub fn new(random: SeededRng, trace: Arc<Trace>, duplicates: u64, snapshots_cut: u64) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            holds: Mutex::default(),
            changed: watch::Sender::new(0),
            random,
            trace,
            duplicates,
            snapshots_cut,
            appends: AtomicU64::new(0),
            read_indexes: AtomicU64::new(0),
        })
    }

    pub fn attach(&self, member: u64, process: Process, service: Service, handshake: Arc<Handshake>) {
        let mut state = self.state.lock();
        state.members.insert(
            member,
            Endpoint {
                process,
                service,
                handshake,
            },
        );
        state.powered_off.remove(&member);
    }

    pub fn detach(&self, member: u64, how: Crash) {
        let mut state = self.state.lock();
        state.members.remove(&member);
        if matches!(how, Crash::Power) {
            state.powered_off.insert(member);
        }
    }

    /// Breaks the connections from one member to another and refuses new ones, or accepts them again.
    pub fn reject(&self, from: u64, to: u64, rejects: bool) {
        self.state.lock().ways.entry((from, to)).or_default().rejects = rejects;
        if rejects {
            self.reset(from, to);
        }
    }

    fn refuses(&self, from: u64, to: u64) -> bool {
        let rejects = self.route(from, to).rejects;
        let state = self.state.lock();
        rejects || !state.members.contains_key(&to) && !state.powered_off.contains(&to)
    }

    /// Cuts one direction, or restores it.
    pub fn cut(&self, from: u64, to: u64, cut: bool) {
        {
            let mut state = self.state.lock();
            let route = state.ways.entry((from, to)).or_default();
            if cut {
                route.cut.get_or_insert_with(Instant::now);
            } else {
                route.cut = None;
            }
        }
        self.changed.send_modify(|count| *count += 1);
    }

    pub fn slow(&self, from: u64, to: u64, slow_ms: u64) {
        self.state.lock().ways.entry((from, to)).or_default().slow_ms = slow_ms;
    }

    pub fn lose_packets(&self, from: u64, to: u64, loss_percent: u64) {
        self.state.lock().ways.entry((from, to)).or_default().loss_percent = loss_percent;
    }

    pub fn lose_large_packets(&self, from: u64, to: u64) {
        self.state
            .lock()
            .ways
            .entry((from, to))
            .or_default()
            .loses_large_packets = true;
    }

    fn loses_large_packet(&self, channel: Channel) -> bool {
        let mut state = self.state.lock();
        state.ways.get_mut(&(channel.from, channel.to)).is_some_and(|route| {
            route.has_stalled |= route.loses_large_packets;
            route.loses_large_packets
        })
    }

    pub fn lose_appends_to(&self, member: Option<u64>) {
        self.state.lock().without_appends = member;
    }

    pub fn set_far(&self, far_ms: u64) {
        self.state.lock().far_ms = far_ms;
    }

    /// Breaks the connections from one member to another.
    pub fn reset(&self, from: u64, to: u64) {
        let resets = self.state.lock().resets.get(&(from, to)).cloned().unwrap_or_default();
        resets.iter().for_each(|reset| reset.notify_waiters());
    }

    pub fn heal(&self) {
        {
            let mut state = self.state.lock();
            state.ways.clear();
            state.far_ms = 0;
        }
        self.release_all();
    }

    /// Number of installed snapshots.
    pub fn snapshots(&self) -> u64 {
        self.state.lock().snapshots
    }

    fn count(&self, request: &Request) {
        let counter = match request {
            Request::Append(_) => &self.appends,
            Request::ReadIndex(_) => &self.read_indexes,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    fn endpoint(&self, member: u64) -> Option<Endpoint> {
        self.state.lock().members.get(&member).cloned()
    }

    fn route(&self, from: u64, to: u64) -> Route {
        self.state.lock().ways.get(&(from, to)).copied().unwrap_or_default()
    }

    fn passes(&self, from: u64, to: u64) -> bool {
        self.route(from, to).cut.is_none()
    }

    fn latency(&self, from: u64, to: u64) -> Duration {
        let route = self.route(from, to);
        let far = self.state.lock().far_ms;
        let is_lost = route.loss_percent > 0 && self.random.chance(route.loss_percent);
        let retransmission = if is_lost { RETRANSMISSION_MS } else { 0 };
        Duration::from_millis(far + retransmission) + self.random.millis(0..3 + route.slow_ms)
    }

    fn resets(&self, from: u64, to: u64) -> Arc<Notify> {
        let reset = Arc::new(Notify::new());
        let mut state = self.state.lock();
        let resets = state.resets.entry((from, to)).or_default();
        // A connection that still waits for its reset holds a reference.
        resets.retain(|reset| Arc::strong_count(reset) > 1);
        resets.push(reset.clone());
        reset
    }

    /// Delivers a forwarded batch again some time later, perhaps to another member. This happens when a sender loses
    /// its connection and sends the batch to the next leader, while the first message is still on its way.
    fn maybe_duplicate(self: &Arc<Self>, hello: &Hello, forward: &Forward) {
        if !self.random.chance(self.duplicates) {
            return;
        }
        let others: Vec<u64> = self.state.lock().members.keys().copied().collect();
        let later = self.random.millis(0..2000);
        let Some(to) = self.random.pick(&others).copied() else {
            return;
        };
        let net = self.clone();
        let forward = forward.clone();
        let hello = Hello { to, ..*hello };
        tokio::spawn(async move {
            sleep(later).await;
            let Some(Endpoint { process, service, .. }) = net.endpoint(to).filter(|_| to != hello.from) else {
                return;
            };
            net.trace.mark(&[7, hello.from, to]);
            process.spawn(async move { drop(service.handle(&hello, Request::Forward(forward)).await) });
        });
    }
}

/// Returns the members to connect to: those of the members table (or of the initial list), and leaving members that
/// raft still counts.
pub type AddressBook = Arc<dyn Fn(&BTreeSet<u64>) -> BTreeSet<u64> + Send + Sync>;

/// The links of one member, for one run of its process.
pub struct Links {
    pub net: Arc<Net>,
    pub process: Process,
    /// The hello to send. Its `to` is set for each peer.
    pub hello: Hello,
    pub book: AddressBook,
    pub handshake: Arc<Handshake>,
    pub clocks: Arc<Clocks>,
    pub exits: PeerExits,
    pub peers: Mutex<BTreeMap<u64, Peer>>,
}

pub struct Peer {
    control: Arc<CallQueue>,
    log: Arc<CallQueue>,
    up_since: Arc<Mutex<Option<Instant>>>,
    lanes: [JoinHandle<()>; 2],
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.lanes.iter().for_each(JoinHandle::abort);
    }
}

impl Links {
    fn hello(&self, to: u64) -> Hello {
        Hello { to, ..self.hello }
    }

    fn peer(&self, to: u64) -> Peer {
        let up_since = Arc::<Mutex<Option<Instant>>>::default();
        let lane = |number: u64, up_since: Arc<Mutex<Option<Instant>>>| {
            let call_queue = Arc::<CallQueue>::default();
            let lane = Lane {
                net: self.net.clone(),
                number,
                hello: self.hello(to),
                handshake: self.handshake.clone(),
                call_queue: call_queue.clone(),
                up_since,
                clocks: self.clocks.clone(),
                exits: self.exits.clone(),
            };
            (call_queue, self.process.spawn(lane.run()))
        };
        let (control, control_task) = lane(0, up_since.clone());
        let (log, log_task) = lane(1, Arc::default());
        Peer {
            control,
            log,
            up_since,
            lanes: [control_task, log_task],
        }
    }
}

impl Network for Links {
    fn call(&self, to: u64, lane: peer::Lane, request: Request) -> Reply {
        let (reply, response) = oneshot::channel();
        if matches!(request, Request::Append(_)) && self.net.state.lock().without_appends == Some(to) {
            let _ = reply.send(Err(PeerError::Lost { to }));
            return response;
        }
        let peers = self.peers.lock();
        match peers.get(&to) {
            Some(peer) => match lane {
                peer::Lane::Control => peer.control.call(to, request, reply),
                peer::Lane::Log => peer.log.call(to, request, reply),
            },
            None => {
                let reason = "its address is not known".to_owned();
                let _ = reply.send(Err(PeerError::Unreachable { to, reason }));
            }
        }
        response
    }

    fn snapshot(
        &self,
        to: u64,
        vote: Vote,
        snapshot: Snapshot,
        _backlog: Backlog,
    ) -> BoxFuture<Result<Vote, PeerError>> {
        // As in the server, because a snapshot's connection has no handshake.
        if !self.connected(Duration::ZERO).contains(&to) {
            return Box::pin(std::future::ready(Err(lane::unreachable(to))));
        }
        Box::pin(snapshot::send(self.net.clone(), self.hello(to), vote, snapshot))
    }

    fn connected(&self, since: Duration) -> BTreeSet<u64> {
        let up = |(id, peer): (&u64, &Peer)| {
            let up_since = *peer.up_since.lock();
            up_since.is_some_and(|at| at.elapsed() >= since).then_some(*id)
        };
        self.peers.lock().iter().filter_map(up).collect()
    }

    fn members_changed(&self, counted: &BTreeSet<u64>) {
        let mut wanted = (self.book)(counted);
        wanted.remove(&self.hello.from);
        let mut peers = self.peers.lock();
        peers.retain(|id, _| wanted.contains(id));
        for id in wanted {
            peers.entry(id).or_insert_with(|| self.peer(id));
        }
    }
}
