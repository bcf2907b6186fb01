//! An admitted request: the memory that it takes while it is open, and whether its caller is known.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_runtime::refusals::Refusals;
use quorate_types::{Error, Status};
use tokio::time::Instant;

use super::connection::{CONNECTION_BYTES, EVICTION_INTERVAL};
use super::decoded_size::{self, ELEMENT_BYTES};
use super::overhead::Priority;
use super::{ANONYMOUS_BYTES_MAX, Admission, Budgets, Cause, Charge, Connection, Refusal};
use crate::rpc::Method;

/// Estimated memory of an open request without its headers and its body.
const REQUEST_BYTES: usize = 4 << 10;
/// The only request of a connection always gets this much, because the connection was admitted for it.
const GUARANTEED_BYTES: usize = 8 << 10;
/// A message up to this length is part of [`REQUEST_BYTES`], also when it is decoded.
const TINY_BYTES: usize = 64;
/// A message up to this length may be a slice of the receive buffer, for which no upload has reserved memory.
const FRAME_BYTES: usize = 16 << 10;

/// Estimated memory of a watcher without its keys.
const WATCHER_BYTES: usize = 512;
/// A stream may create watchers of this size between two checks of the process's memory.
const WATCHERS_STEP_BYTES: usize = 32 << 10;

/// How long the watch of a user waits for idle and stalled clients to lose their memory.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(3);

/// The request is open until the last clone is dropped.
#[derive(Clone)]
pub struct Ticket(Arc<Open>);

struct Open {
    connection: Arc<Connection>,
    /// Whether the connection had no other open request.
    is_first: bool,
    charge: Charge,
    authentication: OnceLock<Result<(), Status>>,
    long_lived: OnceLock<LongLived>,
    watcher_bytes: AtomicUsize,
}

/// Memory that a request may hold for as long as its client wants.
pub(super) struct LongLived {
    connection: Arc<Connection>,
    _charges: [Charge; 2],
}

impl Connection {
    /// Admits a request whose headers have arrived.
    pub fn admit(self: &Arc<Self>, header_bytes: usize) -> Result<Ticket, Refusal> {
        let is_first = self.requests.load(Relaxed) == 0;
        let charge = charge(&self.admission, is_first, REQUEST_BYTES + header_bytes)?;
        self.is_refused.store(false, Relaxed);
        self.requests.fetch_add(1, Relaxed);
        Ok(Ticket(Arc::new(Open {
            connection: Arc::clone(self),
            is_first,
            charge,
            authentication: OnceLock::new(),
            long_lived: OnceLock::new(),
            watcher_bytes: AtomicUsize::new(0),
        })))
    }
}

fn charge(admission: &Admission, is_first: bool, bytes: usize) -> Result<Charge, Refusal> {
    if is_first && bytes <= GUARANTEED_BYTES {
        Ok(admission.overhead.force(bytes))
    } else {
        admission.charge(bytes)
    }
}

impl Ticket {
    pub fn connection(&self) -> &Arc<Connection> {
        &self.0.connection
    }

    /// See [`super::Limits::elements_max`].
    pub fn elements_max(&self) -> usize {
        self.admission().elements_max.get()
    }

    /// See [`super::Limits::body_bytes`].
    pub fn body_bytes_max(&self) -> usize {
        2 * self.admission().authenticated.arrived.limit()
    }

    /// See [`super::Limits::process_bytes`].
    pub fn process_bytes(&self) -> usize {
        self.admission().overhead.process_bytes.get()
    }

    /// Whether a response may take this much more resident memory.
    pub fn process_has_room(&self, bytes: usize) -> bool {
        self.admission().overhead.process_has_room(bytes, Priority::Connection)
    }

    /// Where the listeners record what they refuse.
    pub fn refusals(&self) -> &Refusals {
        self.0.connection.refusals()
    }

    /// Records the result of the authentication. `Ok` also means that no login is needed. After an error the caller
    /// stays anonymous, and gets this error for a long body.
    pub fn authenticate(&self, result: Result<(), Status>) {
        // The first result stands.
        let _ = self.0.authentication.set(result);
    }

    pub fn is_anonymous(&self) -> bool {
        !matches!(self.0.authentication.get(), Some(Ok(())))
    }

    /// Whether the connection had other open requests when this one arrived.
    pub(crate) fn is_concurrent(&self) -> bool {
        !self.0.is_first
    }

    /// Admits a request that stays open for as long as its client wants, such as a watch. It holds `bytes` meanwhile.
    pub async fn keep_open(&self, bytes: usize) -> Result<(), Refusal> {
        self.keep_open_as(Priority::LongLived, bytes).await
    }

    /// [`Ticket::keep_open`] for a call of this method.
    pub(crate) async fn keep_call_open(&self, method: Method, bytes: usize) -> Result<(), Refusal> {
        let is_keepalive = method == Method::LeaseKeepAlive && !self.is_anonymous();
        let priority = if is_keepalive {
            Priority::Keepalive
        } else {
            Priority::LongLived
        };
        self.keep_open_as(priority, bytes).await
    }

    async fn keep_open_as(&self, priority: Priority, bytes: usize) -> Result<(), Refusal> {
        if !self.is_kept_open() {
            let timeout = if self.is_anonymous() {
                Duration::ZERO
            } else {
                EVICTION_TIMEOUT
            };
            let _ = self.0.long_lived.set(self.hold_within(priority, bytes, timeout).await?);
        }
        Ok(())
    }

    /// Charges memory that the request needs for a short time.
    pub fn charge(&self, bytes: usize) -> Result<Charge, Refusal> {
        charge(self.admission(), self.0.is_first, bytes)
    }

    /// Charges the memory that a protobuf message will take when it is decoded.
    pub fn charge_decoding(&self, method: Method, message: &Bytes) -> Result<Option<Charge>, Status> {
        if method == Method::Watch && decoded_size::creates_watcher(message) {
            self.add_watcher(message.len())?;
        }
        if message.len() <= TINY_BYTES {
            return Ok(None);
        }
        let elements = decoded_size::count_elements(method, message, self.elements_max());
        let elements = elements.ok_or(match method {
            Method::KvTxn => Error::TooManyOps,
            _ => Error::RequestTooLarge,
        })?;
        let bytes = elements * ELEMENT_BYTES + message.len().min(FRAME_BYTES);
        Ok((bytes > REQUEST_BYTES / 2).then(|| self.charge(bytes)).transpose()?)
    }

    /// Watchers end out of sight of the transport, so the memory of the process limits them instead of a charge.
    fn add_watcher(&self, message_bytes: usize) -> Result<(), Refusal> {
        let bytes = WATCHER_BYTES + message_bytes;
        let step = self.0.watcher_bytes.fetch_add(bytes, Relaxed) + bytes;
        if step < WATCHERS_STEP_BYTES {
            return Ok(());
        }
        self.0.watcher_bytes.store(0, Relaxed);
        if self.admission().overhead.process_has_room(step, Priority::Connection) {
            Ok(())
        } else {
            Err(self.admission().refuse(Cause::Requests))
        }
    }

    pub(super) fn admission(&self) -> &Admission {
        &self.0.connection.admission
    }

    pub(super) fn refuse(&self, cause: Cause) -> Refusal {
        self.0.connection.is_refused.store(true, Relaxed);
        self.admission().refuse(cause)
    }

    pub(super) fn budgets(&self) -> &Budgets {
        if self.is_anonymous() {
            &self.admission().anonymous
        } else {
            &self.admission().authenticated
        }
    }

    pub(super) fn is_kept_open(&self) -> bool {
        self.0.long_lived.get().is_some()
    }

    /// Refuses a body of this length if it needs a login.
    pub(super) fn check_length(&self, bytes: usize) -> Result<(), Refusal> {
        let limit = ANONYMOUS_BYTES_MAX;
        match self.0.authentication.get() {
            Some(Err(status)) if bytes > limit => Err(Refusal::Anonymous(status.clone())),
            None if bytes > limit => Err(Refusal::TooLarge { limit }),
            _ => Ok(()),
        }
    }

    /// Charges memory for a time that the client controls.
    pub(super) async fn hold(&self, bytes: usize) -> Result<LongLived, Refusal> {
        self.hold_within(Priority::LongLived, bytes, Duration::ZERO).await
    }

    async fn hold_within(&self, priority: Priority, bytes: usize, timeout: Duration) -> Result<LongLived, Refusal> {
        let admission = self.admission();
        // The request keeps its connection from being evicted, so both count as long-lived.
        let pinned = match (self.is_kept_open(), self.0.is_first) {
            (true, _) => 0,
            (false, true) => self.0.charge.bytes() + CONNECTION_BYTES,
            (false, false) => self.0.charge.bytes(),
        };
        let Some(share) = self.budgets().long_lived.try_charge(bytes + pinned) else {
            let cause = if self.is_anonymous() {
                Cause::Anonymous
            } else {
                Cause::Requests
            };
            return Err(self.refuse(cause));
        };
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(charge) = admission.try_charge(bytes, priority) {
                self.0.connection.long_lived.fetch_add(1, Relaxed);
                return Ok(LongLived {
                    connection: Arc::clone(&self.0.connection),
                    _charges: [share, charge],
                });
            }
            admission.evict();
            if Instant::now() >= deadline || !admission.has_short_lived_memory() {
                return Err(self.refuse(Cause::Requests));
            }
            Box::pin(tokio::time::sleep(EVICTION_INTERVAL)).await;
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if self.connection.requests.fetch_sub(1, Relaxed) == 1 {
            self.connection.touch();
        }
    }
}

impl Drop for LongLived {
    fn drop(&mut self) {
        self.connection.long_lived.fetch_sub(1, Relaxed);
    }
}
