//! One task per listener, which accepts connections and starts a task for each.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_runtime::pause_detection;
use quorate_runtime::tls::ServerTls;
use quorate_types::Backoff;
use quorate_types::refusal::Limit;
use tokio::time::timeout;
use tracing::warn;

use super::connection_limit::{Slot, Slots};
use super::limits::{HalfOpen, ListenLimits};
use super::peer_slots::{PeerSlot, PeerSlots};
use super::stale_connections::Cohort;
use super::{Binding, PortKind, Service, connection};
use crate::admission::{Admission, Connection};
use crate::rpc::Api;
use crate::stop::{Signal, Stop};

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(5), Duration::from_secs(1));
/// How often an error that lasts is logged.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A connection that waits for a slot counts as refused once in this time, so that the alert lasts as long as the wait.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// State that all connections of a listener share.
pub(super) struct Listener<A> {
    pub(super) plaintext: bool,
    pub(super) tls: Option<Arc<ServerTls>>,
    pub(super) limits: ListenLimits,
    pub(super) half_open: Arc<HalfOpen>,
    pub(super) slots: Arc<Slots>,
    pub(super) peer_slots: Arc<PeerSlots>,
    pub(super) admission: Arc<Admission>,
    pub(super) stop: Stop,
    pub(super) service: Service<A>,
}

/// The memory and the descriptor of a connection.
pub(super) struct Admitted {
    pub(super) connection: Arc<Connection>,
    _slot: Option<Slot>,
    pub(super) peer_slot: Option<PeerSlot>,
}

impl Admitted {
    /// Returns when the connection must make room for others.
    pub(super) async fn evicted(&self) {
        match &self.peer_slot {
            Some(slot) => slot.claim.displaced().await,
            None => self.connection.evicted().await,
        }
    }
}

impl<A> Listener<A> {
    async fn admit(&self, address: Option<IpAddr>) -> Option<Admitted> {
        Some(match self.service.port_kind {
            PortKind::Peer => Admitted {
                connection: self.admission.connect_peer(),
                _slot: None,
                peer_slot: Some(self.peer_slots.enter(address).await),
            },
            PortKind::Client | PortKind::Metrics => Admitted {
                connection: self.admission.connect().await,
                _slot: Some(self.take_slot(address).await?),
                peer_slot: None,
            },
        })
    }

    /// Waits while all slots are taken. `None` if this address already has as many as it may.
    async fn take_slot(&self, address: Option<IpAddr>) -> Option<Slot> {
        let record = |limit, cause| {
            let subject = address.map(|address| address.to_string()).unwrap_or_default();
            self.limits.admission.refusals.record(limit, &subject, cause);
        };
        let mut entering = pin!(self.slots.enter(address));
        loop {
            match timeout(WAIT_INTERVAL, &mut entering).await {
                Ok(Some(slot)) => return Some(slot),
                Ok(None) => {
                    record(Limit::Connections, "its connections leave no room for others");
                    return None;
                }
                Err(_) => {
                    self.admission.record_crowd(WAIT_INTERVAL);
                    record(
                        Limit::AllConnections,
                        "the limit on open files or on memory allows no more",
                    );
                }
            }
        }
    }
}

/// Accepts connections until `close`. After an error it tries again, because an error of a single connection does not
/// matter, and a lack of descriptors ends when connections end.
pub(super) async fn run<A: Api>(binding: Binding, listener: Arc<Listener<A>>, close: Signal) {
    let mut backoff = BACKOFF;
    let mut reported = None;
    let serves_clients = listener.service.port_kind == PortKind::Client;
    let mut cohort = Cohort::new(
        listener.limits.pauses.clone().filter(|_| serves_clients),
        &listener.stop,
    );
    loop {
        let accepted = tokio::select! {
            biased;
            () = close.cancelled() => return,
            () = cohort.follow_pauses(&binding) => continue,
            accepted = binding.accept() => accepted,
        };
        match accepted {
            Ok((socket, address)) => {
                backoff.reset();
                cohort.count_accepted();
                // At most one accepted connection waits here. The others wait in the kernel's queue.
                let admitted = tokio::select! {
                    biased;
                    () = close.cancelled() => return,
                    admitted = listener.admit(address.map(|address| address.ip())) => admitted,
                };
                let Some(admitted) = admitted else { continue };
                let listener = Arc::clone(&listener);
                let stop = cohort.stop.child();
                cohort
                    .stop
                    .tasks
                    .spawn(pause_detection::scope(cohort.epoch.clone(), async move {
                        connection::run(&listener, socket, address, &admitted, &stop).await;
                    }));
            }
            Err(error) if is_of_one_connection(&error) => {}
            // The peer port runs on the runtime of consensus, which stops before the port is closed.
            Err(error) if tokio::runtime::is_rt_shutdown_err(&error) => return,
            Err(error) => {
                listener.limits.admission.refusals.count(Limit::AllConnections);
                if is_due(&mut reported) {
                    warn!(%error, address = binding.address(), "accept failed; retrying");
                }
                tokio::select! {
                    () = close.cancelled() => return,
                    () = tokio::time::sleep(backoff.next_delay()) => {}
                }
            }
        }
    }
}

/// Whether it is time to log a lasting condition again.
fn is_due(reported: &mut Option<Instant>) -> bool {
    let due = reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
    if due {
        *reported = Some(Instant::now());
    }
    due
}

/// Whether the error concerns only one connection, which ended before it was accepted.
fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
    )
}
