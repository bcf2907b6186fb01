//! Admitted connections, the responses that wait in them, and their eviction.
//!
//! When memory is short, two kinds of connections are closed: those without an open request, and those whose client has
//! stopped reading a large response. Clients reconnect when they need to. If the client still uses its connection, only
//! the response that it does not read is ended.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_runtime::refusals::Refusals;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::overhead::Priority;
use super::{Admission, Cause, Charge, Refusal, is_due};

/// Estimated memory of a connection without its requests: its task, and the buffers of the HTTP library.
pub(super) const CONNECTION_BYTES: usize = 30 << 10;
/// The part of it that is the receive buffer.
const BUFFER_BYTES: usize = 8 << 10;
/// Estimated memory that the HTTP/2 library takes for one burst of calls, before admission sees any of them.
const BURST_BYTES: usize = 1 << 20;

/// How long a connection must be idle, or its client must read nothing, before it can be evicted.
const IDLE_MILLIS: u64 = 1000;
const STALLED_MILLIS: u64 = 2000;
/// How often a stalled response checks whether others need its memory.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The same as [`IDLE_MILLIS`] after a refusal. It is short, because new connections wait behind a crowd that is being refused.
const REFUSED_MILLIS: u64 = 100;
/// Time between two searches for connections to evict.
pub(super) const EVICTION_INTERVAL: Duration = Duration::from_millis(25);

/// Parts of responses below this size are not counted.
const SMALL_PART_BYTES: usize = 4 << 10;
/// Parts up to this size are never refused, so that a full member does not cut off long responses.
const ORDINARY_PART_BYTES: usize = 128 << 10;

pub struct Connection {
    pub(super) admission: Arc<Admission>,
    id: u64,
    pub(super) requests: AtomicUsize,
    pub(super) long_lived: AtomicUsize,
    /// Requests that wait for memory for their body.
    pub(super) waiting: AtomicUsize,
    /// Large parts of responses that the client has not read.
    unsent: AtomicUsize,
    /// Those of them that have their memory from [`Connection::reserve_response`].
    reserved: AtomicUsize,
    active_millis: AtomicU64,
    /// Whether its last request was refused for lack of memory.
    pub(super) is_refused: AtomicBool,
    charges: Mutex<Vec<Charge>>,
    eviction: Notify,
}

/// The connections that can be evicted.
#[derive(Default)]
pub(super) struct Registry {
    by_id: Mutex<HashMap<u64, Weak<Connection>>>,
    next_id: AtomicU64,
    next_idle_search_millis: AtomicU64,
    next_stall_search_millis: AtomicU64,
}

impl Admission {
    /// Waits until there is memory for the connection of a client.
    pub async fn connect(self: &Arc<Self>) -> Arc<Connection> {
        let connection = loop {
            if let Some(charge) = self.try_charge(CONNECTION_BYTES, Priority::Connection) {
                break self.connection(charge);
            }
            self.evict();
            sleep(EVICTION_INTERVAL).await;
        };
        let registered = Arc::downgrade(&connection);
        self.connections.by_id.lock().insert(connection.id, registered);
        connection
    }

    /// Admits a connection to the peer port. It never waits and is never evicted, because clients must not stop
    /// consensus.
    pub(crate) fn connect_peer(self: &Arc<Self>) -> Arc<Connection> {
        self.connection(self.overhead.force(CONNECTION_BYTES))
    }

    fn connection(self: &Arc<Self>, charge: Charge) -> Arc<Connection> {
        Arc::new(Connection {
            admission: Arc::clone(self),
            id: self.connections.next_id.fetch_add(1, Relaxed),
            requests: AtomicUsize::new(0),
            long_lived: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            unsent: AtomicUsize::new(0),
            reserved: AtomicUsize::new(0),
            active_millis: AtomicU64::new(self.now_millis()),
            is_refused: AtomicBool::new(false),
            charges: Mutex::new(vec![charge]),
            eviction: Notify::new(),
        })
    }

    /// Closes stalled connections, and those that have been idle for longest.
    pub(super) fn evict(&self) {
        self.evict_oldest(&self.connections.next_stall_search_millis, Connection::is_stalled);
        self.evict_oldest(&self.connections.next_idle_search_millis, Connection::is_idle);
    }

    /// Whether a connection or a request has found no memory in the last second.
    pub(super) fn is_short_of_memory(&self) -> bool {
        let searched = self.connections.next_idle_search_millis.load(Relaxed);
        searched > 0 && self.now_millis() < searched + 1000
    }

    /// Closes the stalled connections that hold what a response waits for. Returns whether there were any.
    fn evict_for_response(&self) -> bool {
        let may = |connection: &Connection, now| connection.is_stalled(now) && connection.is_in_the_way();
        self.evict_oldest(&self.connections.next_stall_search_millis, may)
    }

    /// Returns whether there were any.
    fn evict_oldest(&self, next_search: &AtomicU64, may: impl Fn(&Connection, u64) -> bool) -> bool {
        let now = self.now_millis();
        if !is_due(next_search, now, EVICTION_INTERVAL.as_millis() as u64) {
            return false;
        }
        // Filter after the lock is released, because the drop of a connection takes it.
        let mut found: Vec<_> = self
            .connections
            .by_id
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        // Many at a time, because a search visits all connections.
        let count = (found.len() / 16).max(16);
        found.retain(|connection| may(connection, now));
        found.sort_by_cached_key(|connection| connection.active_millis.load(Relaxed));
        for connection in found.iter().take(count) {
            connection.eviction.notify_one();
        }
        !found.is_empty()
    }

    /// Charges memory that a short request needs.
    pub(super) fn charge(&self, bytes: usize) -> Result<Charge, Refusal> {
        self.try_charge(bytes, Priority::Request).ok_or_else(|| {
            self.evict();
            self.refuse(Cause::Requests)
        })
    }
}

impl Connection {
    /// Returns when the connection is to be closed. Its task polls this after its socket and has the last word, because
    /// on a busy member a connection may only seem idle.
    pub(crate) async fn evicted(&self) {
        loop {
            self.eviction.notified().await;
            // Lets the runtime look for bytes that have arrived.
            tokio::task::yield_now().await;
            let now = self.admission.now_millis();
            if self.is_idle(now) || self.is_stalled(now) {
                self.admission.refuse(Cause::Evicted);
                return;
            }
        }
    }

    fn is_idle(&self, now_millis: u64) -> bool {
        let enough = if self.is_refused.load(Relaxed) {
            REFUSED_MILLIS
        } else {
            IDLE_MILLIS
        };
        self.requests.load(Relaxed) == 0 && self.active_millis.load(Relaxed) + enough <= now_millis
    }

    fn is_stalled(&self, now_millis: u64) -> bool {
        self.unsent.load(Relaxed) > 0 && self.active_millis.load(Relaxed) + STALLED_MILLIS <= now_millis
    }

    /// Whether responses wait for the memory that this connection holds.
    fn is_in_the_way(&self) -> bool {
        self.unsent.load(Relaxed) > 0 && self.admission.waiting_pieces.used() > 0
            || self.reserved.load(Relaxed) > 0 && self.admission.responses.account.has_waiters()
    }

    /// Waits until the client has `room` for more of one of its responses. `None`: that response has stalled and others
    /// need its memory, so it must end.
    pub(crate) async fn await_client<T>(&self, room: impl Future<Output = T>) -> Option<T> {
        let in_the_way = async {
            sleep(Duration::from_millis(STALLED_MILLIS)).await;
            while !self.is_in_the_way() {
                sleep(STALL_CHECK_INTERVAL).await;
            }
            self.admission.refuse(Cause::Evicted);
        };
        tokio::select! {
            biased;
            room = room => Some(room),
            () = in_the_way => None,
        }
    }

    /// Whether the client would get a slot for a new connection. If not, it keeps this one when it is turned away: the other
    /// members are probably as crowded, so it would be locked out of all.
    pub(crate) fn is_replaceable(&self) -> bool {
        self.admission.now_millis() >= self.admission.crowded_until_millis.load(Relaxed)
    }

    pub(crate) fn refusals(&self) -> &Refusals {
        &self.admission.refusal_log
    }

    pub(crate) fn touch(&self) {
        self.active_millis.store(self.admission.now_millis(), Relaxed);
    }

    /// Records that the client has read something.
    pub(crate) fn wrote(&self) {
        if self.unsent.load(Relaxed) > 0 {
            self.touch();
        }
    }

    pub(crate) fn has_long_lived_request(&self) -> bool {
        self.long_lived.load(Relaxed) > 0
    }

    /// Charges the receive buffer for the headers of a request. The charge stays, because such buffers do not shrink.
    pub(crate) fn buffer_headers(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes <= BUFFER_BYTES {
            return Ok(());
        }
        let mut charges = self.charges.lock();
        let charged: usize = charges.iter().map(Charge::bytes).sum();
        let needed = CONNECTION_BYTES + bytes.next_power_of_two();
        if needed > charged {
            charges.push(self.admission.charge(needed - charged)?);
        }
        Ok(())
    }

    /// Refuses a connection that opens over a thousand calls at once while the process is full. Refusing each call is
    /// not enough, because the HTTP/2 library keeps memory for refused calls, too.
    pub(crate) fn check_burst(&self) -> Result<(), Refusal> {
        if self.admission.overhead.process_has_room(BURST_BYTES, Priority::Request) {
            Ok(())
        } else {
            Err(self.admission.refuse(Cause::Evicted))
        }
    }

    /// Counts a part of a response that already exists, until the client has read it.
    pub(crate) fn track_response(self: &Arc<Self>, part: Bytes) -> Result<Bytes, Refusal> {
        // A shared part is an event for many clients, or was counted when it was produced.
        if part.len() < SMALL_PART_BYTES || !part.is_unique() {
            return Ok(part);
        }
        let charge = match part.len() {
            ordinary @ ..=ORDINARY_PART_BYTES => self.admission.overhead.force(ordinary),
            large if !self.admission.has_short_lived_memory() => self.admission.overhead.force(large),
            large => self.admission.charge(large)?,
        };
        Ok(self.unsent(part, charge))
    }

    /// Waits for memory for a part of a response. Evicts the clients that hold it and do not read.
    pub async fn reserve_response(self: &Arc<Self>, bytes: usize) -> ResponseMemory {
        let responses = &self.admission.responses;
        let mut acquire = pin!(responses.acquire(bytes));
        loop {
            if let Ok(permit) = timeout(Duration::from_millis(STALLED_MILLIS / 4), &mut acquire).await {
                let connection = Arc::clone(self);
                return ResponseMemory {
                    connection,
                    _permit: permit,
                };
            }
            if self.admission.evict_for_response() {
                responses.report_stall();
            }
        }
    }

    /// Produces a piece of a long response once there is memory for it, and counts it until the client has read it.
    ///
    /// A crowd gets its requests admitted before any piece exists. So pieces beyond their share wait for room in the
    /// process, and evict the clients that hold theirs and do not read. `waits` is called again and again meanwhile.
    pub async fn produce_piece<E>(
        self: &Arc<Self>,
        produce: impl Future<Output = Result<Bytes, E>>,
        waits: impl Fn(),
    ) -> Result<Bytes, E> {
        let admission = &self.admission;
        let mut waiting = None;
        let _estimates = loop {
            let accounts = [&admission.pieces, &admission.future_pieces];
            let charges = accounts.map(|account| account.force(ORDINARY_PART_BYTES));
            let future_bytes = admission.future_pieces.used();
            if admission.pieces.used() <= admission.pieces.limit().max(ORDINARY_PART_BYTES)
                || admission.overhead.has_room_for_pieces(future_bytes)
            {
                break charges;
            }
            drop(charges);
            waiting.get_or_insert_with(|| admission.waiting_pieces.force(ORDINARY_PART_BYTES));
            waits();
            admission.evict_for_response();
            sleep(EVICTION_INTERVAL).await;
        };
        drop(waiting);
        let piece = produce.await?;
        let memory = admission.pieces.force(piece.len());
        Ok(self.unsent(piece, memory))
    }

    fn unsent(self: &Arc<Self>, part: Bytes, memory: impl Send + 'static) -> Bytes {
        self.touch();
        self.unsent.fetch_add(1, Relaxed);
        Bytes::from_owner(Unsent {
            part,
            connection: Arc::clone(self),
            _memory: memory,
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.admission.connections.by_id.lock().remove(&self.id);
    }
}

/// Memory for a part of a response.
pub struct ResponseMemory {
    connection: Arc<Connection>,
    _permit: Charge,
}

impl ResponseMemory {
    /// The returned bytes hold the memory until they are written.
    pub fn attach(self, part: Vec<u8>) -> Bytes {
        self.connection.reserved.fetch_add(1, Relaxed);
        let connection = Arc::clone(&self.connection);
        connection.unsent(part.into(), Attached(self))
    }
}

struct Attached(ResponseMemory);

impl Drop for Attached {
    fn drop(&mut self) {
        self.0.connection.reserved.fetch_sub(1, Relaxed);
    }
}

struct Unsent<M> {
    part: Bytes,
    connection: Arc<Connection>,
    _memory: M,
}

impl<M> AsRef<[u8]> for Unsent<M> {
    fn as_ref(&self) -> &[u8] {
        &self.part
    }
}

impl<M> Drop for Unsent<M> {
    fn drop(&mut self) {
        self.connection.unsent.fetch_sub(1, Relaxed);
    }
}
