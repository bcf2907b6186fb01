//! Metrics of the traffic with other members: bytes, lost messages, round trips, snapshots and late heartbeats.
//!
//! ```text
//!   Links ──┐                                          ┌─ one Peer for each member, with handles on its metrics
//!   serve ──┴─► Peers::peer, once for each connection ─┤
//!                                                      └─ bytes are added once per turn, not once per message
//! ```
//!
//! Labels are the ids of members that were admitted here or are in the members table, in hex as in etcd. A connection
//! that was not admitted has the id 0. As in etcd, the metrics of removed members stay.

use super::replication::{Appends, FollowerStats};
use parking_lot::Mutex;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use quorate_runtime::metrics::{Registry, buckets};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tracing::warn;

/// The label of a peer that did not name its id, or was not admitted under it.
const UNKNOWN_PEER: &str = "0";

/// etcd's label for a peer that sends a snapshot without being admitted.
const UNKNOWN_SENDER: &str = "UNKNOWN_SNAPSHOT_SENDER";

/// As in etcd, a heartbeat is late when more than this many intervals have passed since the last one.
const LATE_INTERVALS: u32 = 2;

/// The metrics of all peers, with each peer's handles.
pub struct Peers {
    families: Arc<Families>,
    known: Mutex<BTreeMap<u64, Arc<Peer>>>,
    /// Log entries sent to followers, and received from leaders.
    pub sent: Appends,
    pub received: Appends,
}

struct Families {
    late_after: Duration,
    active: IntGaugeVec,
    disconnected: IntCounterVec,
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    sent_failures: IntCounterVec,
    received_failures: IntCounterVec,
    round_trip: HistogramVec,
    sends: Transfers,
    receives: Transfers,
    late_heartbeats: IntCounter,
    applying: IntGauge,
    /// Time to read the backend and send it to a peer or a client.
    streamed: Histogram,
    /// Time to write a received snapshot to the disk.
    saved: Histogram,
    /// The part of `saved` that makes the file durable.
    synced: Histogram,
}

/// Metrics of snapshots in one direction.
struct Transfers {
    inflight: IntGaugeVec,
    done: IntCounterVec,
    failed: IntCounterVec,
    took: HistogramVec,
}

impl Transfers {
    fn new(registry: &Registry, direction: &str, label: &str) -> prometheus::Result<Self> {
        let name = |what: &str| format!("etcd_network_snapshot_{direction}_{what}");
        Ok(Self {
            inflight: registry.gauge_vec(
                &name("inflights_total"),
                &format!("Snapshot transfers in progress: {direction}."),
                &[label],
            )?,
            done: registry.counter_vec(
                &name("success"),
                &format!("Snapshot transfers that succeeded: {direction}."),
                &[label],
            )?,
            failed: registry.counter_vec(
                &name("failures"),
                &format!("Snapshot transfers that failed: {direction}."),
                &[label],
            )?,
            took: registry.histogram_vec(
                &name("total_duration_seconds"),
                &format!("Time that a successful snapshot transfer took: {direction}."),
                &[label],
                &buckets::SNAPSHOT_SECONDS,
            )?,
        })
    }
}

impl Peers {
    /// `heartbeat` is the interval at which a leader sends heartbeats.
    pub fn new(registry: &Registry, heartbeat: Duration) -> prometheus::Result<Self> {
        let both = ["Local", "Remote"];
        let counter = |name, help, label| registry.counter_vec(name, help, &[label]);
        let families = Families {
            late_after: heartbeat * LATE_INTERVALS,
            active: registry.gauge_vec(
                "etcd_network_active_peers",
                "1 while the link to the peer is up.",
                &both,
            )?,
            disconnected: registry.counter_vec(
                "etcd_network_disconnected_peers_total",
                "Times that the link to the peer was lost.",
                &both,
            )?,
            sent_bytes: counter("etcd_network_peer_sent_bytes_total", "Bytes sent to the peer.", "To")?,
            received_bytes: counter(
                "etcd_network_peer_received_bytes_total",
                "Bytes received from the peer.",
                "From",
            )?,
            sent_failures: counter(
                "etcd_network_peer_sent_failures_total",
                "Messages that could not be sent to the peer, or were lost with the link.",
                "To",
            )?,
            received_failures: counter(
                "etcd_network_peer_received_failures_total",
                "Receptions from the peer that broke off or could not be read.",
                "From",
            )?,
            round_trip: registry.histogram_vec(
                "etcd_network_peer_round_trip_time_seconds",
                "Time from a ping to the peer's response.",
                &["To"],
                &buckets::ROUND_TRIP_SECONDS,
            )?,
            sends: Transfers::new(registry, "send", "To")?,
            receives: Transfers::new(registry, "receive", "From")?,
            late_heartbeats: registry.counter(
                "etcd_server_heartbeat_send_failures_total",
                "Leader heartbeats that were sent late.",
            )?,
            applying: registry.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "1 while a received snapshot is being installed.",
            )?,
            streamed: registry.histogram(
                "etcd_disk_backend_snapshot_duration_seconds",
                "Time that sending a snapshot took.",
                &buckets::STREAM_SECONDS,
            )?,
            saved: registry.histogram(
                "etcd_snap_db_save_total_duration_seconds",
                "Saving a received snapshot.",
                &buckets::SNAPSHOT_SECONDS,
            )?,
            synced: registry.histogram(
                "etcd_snap_db_fsync_duration_seconds",
                "Sync of a received snapshot.",
                &buckets::REQUEST_SECONDS,
            )?,
        };
        Ok(Self {
            families: Arc::new(families),
            known: Mutex::default(),
            sent: Appends::default(),
            received: Appends::default(),
        })
    }

    /// Returns the metrics of a peer. Only call this for members, because the metrics are never removed.
    pub fn peer(&self, id: u64) -> Arc<Peer> {
        let mut known = self.known.lock();
        let new = || Arc::new(Peer::new(self.families.clone(), id));
        known.entry(id).or_insert_with(new).clone()
    }

    /// The histogram of sent snapshots. As in etcd, those for clients count in it too.
    pub fn snapshot_duration(&self) -> Histogram {
        self.families.streamed.clone()
    }

    /// Counts a malformed message from a connection that was not admitted.
    pub fn receive_failed(&self) {
        self.families.received_failures.with_label_values(&[UNKNOWN_PEER]).inc();
    }

    /// Counts a snapshot from a connection that was not admitted.
    pub fn snapshot_refused(&self) {
        self.families.receives.failed.with_label_values(&[UNKNOWN_SENDER]).inc();
    }
}

/// The metrics of one peer.
pub struct Peer {
    families: Arc<Families>,
    id: String,
    sent_bytes: IntCounter,
    received_bytes: IntCounter,
    /// Created at the first response, so that the metric is absent before.
    round_trip: OnceLock<Histogram>,
    pub stats: FollowerStats,
    /// The last heartbeat sent to this peer.
    heartbeat: Mutex<Option<Heartbeat>>,
}

struct Heartbeat {
    /// Term of the leader that sent it.
    term: u64,
    /// When the peer responded. The next heartbeat is due only after that.
    acknowledged: Option<Instant>,
}

impl Peer {
    fn new(families: Arc<Families>, id: u64) -> Self {
        let id = format!("{id:x}");
        Self {
            sent_bytes: families.sent_bytes.with_label_values(&[&id[..]]),
            received_bytes: families.received_bytes.with_label_values(&[&id[..]]),
            round_trip: OnceLock::new(),
            stats: FollowerStats::default(),
            heartbeat: Mutex::default(),
            families,
            id,
        }
    }

    pub fn sent(&self, bytes: usize) {
        self.sent_bytes.inc_by(bytes as u64);
    }

    pub fn received(&self, bytes: usize) {
        self.received_bytes.inc_by(bytes as u64);
    }

    /// Counts messages that were not sent, or may have been lost.
    pub fn send_failed(&self, messages: usize) {
        if messages > 0 {
            self.stats.failed(messages);
            let family = &self.families.sent_failures;
            family.with_label_values(&[&self.id[..]]).inc_by(messages as u64);
        }
    }

    pub fn receive_failed(&self) {
        self.families.received_failures.with_label_values(&[&self.id[..]]).inc();
    }

    /// Records the time from a ping to its response.
    pub fn round_trip(&self, took: Duration) {
        self.stats.took(took);
        let new = || self.families.round_trip.with_label_values(&[&self.id[..]]);
        self.round_trip.get_or_init(new).observe(took.as_secs_f64());
    }

    /// Records that the leader of `term` sends a heartbeat, and logs a late one. The first heartbeat of a term is never
    /// late. Only the time since the peer responded to the last one counts, so a slow peer does not make the leader
    /// late.
    pub fn heartbeat(&self, term: u64, now: Instant) {
        let before = self.heartbeat.lock().replace(Heartbeat {
            term,
            acknowledged: None,
        });
        let Some(at) = before
            .filter(|before| before.term == term)
            .and_then(|before| before.acknowledged)
        else {
            return;
        };
        let expected = self.families.late_after;
        if let Some(exceeded) = now
            .duration_since(at)
            .checked_sub(expected)
            .filter(|late| !late.is_zero())
        {
            self.families.late_heartbeats.inc();
            warn!(
                to = self.id,
                "heartbeat-interval" = ?(expected / LATE_INTERVALS),
                "expected-duration" = ?expected,
                "exceeded-duration" = ?exceeded,
                "leader failed to send out heartbeat on time; its machine has too little processor time or a slow disk"
            );
        }
    }

    pub fn heartbeat_acknowledged(&self, now: Instant) {
        self.stats.succeeded();
        if let Some(heartbeat) = &mut *self.heartbeat.lock() {
            heartbeat.acknowledged.get_or_insert(now);
        }
    }

    /// Marks the link from this member, `local`, to the peer as up until the result is dropped.
    pub fn link_up(&self, local: u64) -> LinkUp {
        let local = format!("{local:x}");
        let labels = [&local[..], &self.id[..]];
        let active = self.families.active.with_label_values(&labels);
        active.set(1);
        LinkUp {
            active,
            disconnected: self.families.disconnected.clone(),
            local,
            remote: self.id.clone(),
        }
    }

    /// Records the start of sending a snapshot.
    pub fn sends_snapshot(self: &Arc<Self>) -> Transfer {
        Transfer::begin(self, |families| &families.sends)
    }

    /// Records the start of receiving a snapshot.
    pub fn receives_snapshot(self: &Arc<Self>) -> Transfer {
        Transfer::begin(self, |families| &families.receives)
    }

    /// Records the time to read and send the whole backend.
    pub fn streamed(&self, took: Duration) {
        self.families.streamed.observe(took.as_secs_f64());
    }

    /// Records the time to write a received snapshot to the disk, and that of its last sync.
    pub fn saved(&self, took: Duration, sync: Duration) {
        self.families.synced.observe(sync.as_secs_f64());
        self.families.saved.observe(took.as_secs_f64());
    }

    /// Records that a snapshot is being installed until the result is dropped.
    pub fn applies_snapshot(&self) -> Applying {
        self.families.applying.inc();
        Applying(self.families.applying.clone())
    }
}

/// A link that is up. Dropping this counts the loss of the link.
pub struct LinkUp {
    active: IntGauge,
    disconnected: IntCounterVec,
    local: String,
    remote: String,
}

impl Drop for LinkUp {
    fn drop(&mut self) {
        self.active.set(0);
        let labels = [&self.local[..], &self.remote[..]];
        self.disconnected.with_label_values(&labels).inc();
    }
}

/// A snapshot transfer. If it is dropped before [`Transfer::done`], it counts as failed.
pub struct Transfer {
    peer: Arc<Peer>,
    of: fn(&Families) -> &Transfers,
    begun: Instant,
    done: bool,
}

impl Transfer {
    fn begin(peer: &Arc<Peer>, of: fn(&Families) -> &Transfers) -> Self {
        of(&peer.families).inflight.with_label_values(&[&peer.id[..]]).inc();
        Self {
            peer: peer.clone(),
            of,
            begun: Instant::now(),
            done: false,
        }
    }

    /// The receiving peer has installed the snapshot.
    pub fn done(mut self) {
        self.done = true;
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let transfers = (self.of)(&self.peer.families);
        let label = [&self.peer.id[..]];
        transfers.inflight.with_label_values(&label).dec();
        if self.done {
            transfers.done.with_label_values(&label).inc();
            let took = transfers.took.with_label_values(&label);
            took.observe(self.begun.elapsed().as_secs_f64());
        } else {
            transfers.failed.with_label_values(&label).inc();
        }
    }
}

/// A snapshot that is being installed.
pub struct Applying(IntGauge);

impl Drop for Applying {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(100);

    fn peers() -> (Registry, Peers) {
        let registry = Registry::new();
        let peers = Peers::new(&registry, HEARTBEAT).unwrap();
        (registry, peers)
    }

    fn has(registry: &Registry, line: &str) -> bool {
        registry.scrape().lines().any(|have| have == line)
    }

    /// As in etcd, a peer's metric is absent before its first event.
    #[test]
    fn a_metric_is_absent_before_its_first_event() {
        let (registry, peers) = peers();
        peers.peer(0xab);
        let page = registry.scrape();
        let mut lines = page.lines().filter(|line| line.starts_with("etcd_network_"));
        assert_eq!(
            lines.next(),
            Some("etcd_network_peer_received_bytes_total{From=\"ab\"} 0")
        );
        assert_eq!(lines.next(), Some("etcd_network_peer_sent_bytes_total{To=\"ab\"} 0"));
        assert_eq!(lines.next(), None);
    }

    #[test]
    fn a_link_is_active_until_it_ends() {
        let (registry, peers) = peers();
        let active = |value| format!("etcd_network_active_peers{{Local=\"1\",Remote=\"ab\"}} {value}");
        let lost = |value| format!("etcd_network_disconnected_peers_total{{Local=\"1\",Remote=\"ab\"}} {value}");
        let up = peers.peer(0xab).link_up(1);
        assert!(has(&registry, &active(1)));
        assert!(!registry.scrape().contains("etcd_network_disconnected_peers_total{"));
        drop(up);
        assert!(has(&registry, &active(0)) && has(&registry, &lost(1)));
        drop(peers.peer(0xab).link_up(1));
        assert!(has(&registry, &active(0)) && has(&registry, &lost(2)));
    }

    #[test]
    fn one_peer_has_one_set_of_counters() {
        let (registry, peers) = peers();
        peers.peer(0xab).sent(3);
        peers.peer(0xab).sent(4);
        peers.peer(0xcd).received(5);
        peers.peer(0xab).send_failed(0);
        assert!(!registry.scrape().contains("etcd_network_peer_sent_failures_total"));
        peers.peer(0xab).send_failed(2);
        peers.peer(0xab).receive_failed();
        peers.receive_failed();
        for line in [
            "etcd_network_peer_sent_bytes_total{To=\"ab\"} 7",
            "etcd_network_peer_received_bytes_total{From=\"cd\"} 5",
            "etcd_network_peer_sent_failures_total{To=\"ab\"} 2",
            "etcd_network_peer_received_failures_total{From=\"ab\"} 1",
            "etcd_network_peer_received_failures_total{From=\"0\"} 1",
        ] {
            assert!(has(&registry, line), "{line}\n{}", registry.scrape());
        }
    }

    #[test]
    fn round_trips_are_counted_in_etcds_buckets() {
        let (registry, peers) = peers();
        peers.peer(0xab).round_trip(Duration::from_micros(150));
        let family = "etcd_network_peer_round_trip_time_seconds";
        for (bound, count) in [("0.0001", 0), ("0.0002", 1), ("3.2768", 1), ("+Inf", 1)] {
            let line = format!("{family}_bucket{{To=\"ab\",le=\"{bound}\"}} {count}");
            assert!(has(&registry, &line), "{line}\n{}", registry.scrape());
        }
    }

    #[test]
    fn a_transfer_comes_through_or_has_failed() {
        let (registry, peers) = peers();
        let to = peers.peer(0xab);
        let from = peers.peer(0xcd);
        let sent = to.sends_snapshot();
        let received = from.receives_snapshot();
        for line in [
            "etcd_network_snapshot_send_inflights_total{To=\"ab\"} 1",
            "etcd_network_snapshot_receive_inflights_total{From=\"cd\"} 1",
        ] {
            assert!(has(&registry, line), "{line}\n{}", registry.scrape());
        }
        sent.done();
        drop(received);
        peers.snapshot_refused();
        for line in [
            "etcd_network_snapshot_send_inflights_total{To=\"ab\"} 0",
            "etcd_network_snapshot_send_success{To=\"ab\"} 1",
            "etcd_network_snapshot_send_total_duration_seconds_count{To=\"ab\"} 1",
            "etcd_network_snapshot_receive_inflights_total{From=\"cd\"} 0",
            "etcd_network_snapshot_receive_failures{From=\"cd\"} 1",
            "etcd_network_snapshot_receive_failures{From=\"UNKNOWN_SNAPSHOT_SENDER\"} 1",
        ] {
            assert!(has(&registry, line), "{line}\n{}", registry.scrape());
        }
        let page = registry.scrape();
        assert!(!page.contains("etcd_network_snapshot_send_failures{"));
        assert!(!page.contains("etcd_network_snapshot_receive_success{"));
        assert!(!page.contains("etcd_network_snapshot_receive_total_duration_seconds_count{"));
    }

    #[test]
    fn a_heartbeat_after_more_than_two_intervals_is_late() {
        let (registry, peers) = peers();
        let one = peers.peer(1);
        let other = peers.peer(2);
        let start = Instant::now();
        let late = |count: u64| has(&registry, &format!("etcd_server_heartbeat_send_failures_total {count}"));
        one.heartbeat(7, start);
        other.heartbeat(7, start);
        one.heartbeat_acknowledged(start);
        other.heartbeat_acknowledged(start);
        one.heartbeat(7, start + HEARTBEAT * 2);
        assert!(late(0));
        other.heartbeat(7, start + HEARTBEAT * 3);
        assert!(late(1));
        // The peer responded late, so the leader's heartbeat was not late.
        one.heartbeat_acknowledged(start + HEARTBEAT * 9);
        one.heartbeat(7, start + HEARTBEAT * 10);
        one.heartbeat(7, start + HEARTBEAT * 20);
        assert!(late(1));
        // A member that leads again in a later term had no heartbeats to send in between.
        other.heartbeat_acknowledged(start + HEARTBEAT * 3);
        other.heartbeat(9, start + HEARTBEAT * 100);
        assert!(late(1));
    }
}
