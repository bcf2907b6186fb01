//! The state that all incoming peer connections share, and the check of a peer's hello.

use super::frames::{FRAME_BYTES, STREAM_WINDOW};
use super::incoming_streams::IncomingStreams;
use super::reverse_streams::Offers;
use super::snapshot_slot::SnapshotSlot;
use quorate_raft::handshake::{Handshake, Route, UncheckedLineage};
use quorate_raft::node::peer_requests::Service;
use quorate_raft::peer::{Reason, Response};
use quorate_telemetry::latency::conditions::Conditions;
use quorate_telemetry::metrics::peers::Peers;
use quorate_types::proto::quorate::peer as pb;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Serves the peer ports. It refuses requests until consensus runs.
#[derive(Clone)]
pub struct PeerPort {
    running: Arc<OnceLock<(Service, Arc<Handshake>)>>,
    has_data: Arc<AtomicBool>,
    pub(super) metrics: Arc<Peers>,
    pub(super) conditions: Arc<Conditions>,
    pub(super) receiving: Arc<SnapshotSlot>,
    pub(super) offers: Arc<Offers>,
    pub(super) streams: Arc<IncomingStreams>,
}

impl PeerPort {
    pub fn new(metrics: Arc<Peers>, conditions: Arc<Conditions>) -> Self {
        Self {
            running: Arc::default(),
            has_data: Arc::default(),
            metrics,
            conditions,
            receiving: Arc::default(),
            offers: Arc::default(),
            streams: Arc::default(),
        }
    }

    /// From now on peers learn that this member is opening its data, so that none forces a new cluster meanwhile.
    pub fn opening(&self) {
        self.has_data.store(true, Ordering::Relaxed);
    }

    pub fn ready(&self, service: Service, handshake: Arc<Handshake>) {
        let _ = self.running.set((service, handshake));
    }

    /// A snapshot keeps its window full for as long as it lasts, so a small member offers a smaller one.
    pub(super) fn stream_window(&self) -> u32 {
        let limit = self.running.get().map(|(_, handshake)| &handshake.memory_limit_bytes);
        match limit.map_or(0, |bytes| bytes.load(Ordering::Relaxed)) {
            0 => STREAM_WINDOW,
            bytes => (bytes / 64).clamp(4 * u64::from(FRAME_BYTES), STREAM_WINDOW.into()) as u32,
        }
    }

    /// Returns the welcome for a peer that may open a link.
    pub(super) fn admit(
        &self,
        hello: &pb::Hello,
        state: Option<&pb::MemberState>,
        route: Route,
    ) -> Result<Response, pb::Refused> {
        let (service, handshake) = self.running()?;
        handshake.admit(service, hello, state, route)
    }

    pub(super) fn check_request(&self, peer: u64, unchecked: &mut UncheckedLineage) -> Result<(), pb::Refused> {
        let (_, handshake) = self.running()?;
        handshake.check_request(peer, unchecked)
    }

    /// Wraps a response to a peer, with this member's state where the protocol has it.
    pub(super) fn response(&self, peer: u64, number: u64, body: Response) -> pb::Response {
        let state = match self.running.get() {
            Some((_, handshake)) => handshake.state_with(peer, &body),
            None => Some(Box::new(pb::MemberState {
                opening: self.has_data.load(Ordering::Relaxed),
                ..Default::default()
            })),
        };
        // The leader may have to explain a write before its next ping.
        let has_delays = matches!(body, Response::Pong(_)) || self.conditions.disk.was_last_sync_slow();
        let delays = has_delays.then(|| Box::new(self.conditions.delays()));
        let body = Some(body);
        pb::Response {
            number,
            body,
            state,
            delays,
        }
    }

    pub(super) fn service(&self) -> Result<&Service, pb::Refused> {
        Ok(&self.running()?.0)
    }

    fn running(&self) -> Result<&(Service, Arc<Handshake>), pb::Refused> {
        self.running.get().ok_or_else(|| pb::Refused {
            reason: Reason::NotReady as i32,
            text: "this member is not ready yet".to_owned(),
        })
    }
}
