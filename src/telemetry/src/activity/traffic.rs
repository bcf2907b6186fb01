//! The requests of the last minute by prefix, user, address and key, and the slowest ones.
//!
//! Requests count in the tables of the current window. After ten seconds the window's busiest rows are kept, and new
//! tables begin. Windows begin at the same time of day on all members, so their counts can be added.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use foldhash::quality::RandomState;
use parking_lot::{Mutex, MutexGuard};
use quorate_types::key_range::folder_of;
use quorate_types::proto::inspectpb as pb;

pub use super::table::Counts;
use super::table::{NAME_BYTES_MAX, Row, Table};

const WINDOW: Duration = Duration::from_secs(10);
/// Besides the current one.
const WINDOWS_KEPT: u32 = 6;
pub const ROWS_MAX: usize = 200;
pub const SLOWEST_MAX: usize = 20;

/// A finished request, or a part of a long response.
pub struct Sample<'a> {
    pub key: Option<&'a [u8]>,
    /// A prefix of all its keys, if it concerns more than `key`.
    pub scope: Option<&'a [u8]>,
    pub is_v2: bool,
    pub user: &'a [u8],
    pub address: Option<SocketAddr>,
    pub counts: Counts,
}

pub struct Traffic {
    hasher: RandomState,
    started: Instant,
    state: Mutex<State>,
    /// The latency that a request must exceed to be among the slowest of the current window.
    slowest_floor_us: AtomicU64,
}

struct State {
    since_start: Counts,
    /// The end of the current window.
    end: Instant,
    current: Window<Table>,
    /// With their ends, the oldest first.
    past: VecDeque<(Instant, Arc<Window<Vec<Row>>>)>,
}

#[derive(Default)]
struct Window<T> {
    total: Counts,
    /// Prefixes, users, addresses and keys.
    tables: [T; 4],
    /// The slowest first.
    slowest: Vec<pb::SlowRequest>,
}

impl Traffic {
    pub(crate) fn new() -> Self {
        let started = Instant::now();
        let into_window = jiff::Timestamp::now()
            .as_millisecond()
            .rem_euclid(WINDOW.as_millis() as i64);
        Self {
            hasher: RandomState::default(),
            started,
            slowest_floor_us: AtomicU64::new(0),
            state: Mutex::new(State {
                since_start: Counts::default(),
                end: started + WINDOW - Duration::from_millis(into_window as u64),
                current: Window::default(),
                past: VecDeque::new(),
            }),
        }
    }

    pub fn record(&self, sample: &Sample<'_>, now: Instant) {
        let Sample { is_v2, counts, .. } = sample;
        let octets = sample.address.map(|address| match address.ip() {
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        });
        let names = [
            sample.scope.or(sample.key).map(|key| (prefix_of(key), *is_v2)),
            Some((sample.user, false)),
            Some((octets.as_ref().map_or(&[][..], |octets| octets), false)),
            // A part of a response is no request for its key.
            sample.key.filter(|_| counts.requests > 0).map(|key| (key, *is_v2)),
        ];
        // The bytes of other keys must not show in the row of this one.
        let of_key = match sample.scope {
            Some(_) => Counts {
                received_bytes: 0,
                sent_bytes: 0,
                ..*counts
            },
            None => *counts,
        };
        let hashes = names.map(|name| self.hasher.hash_one(name));
        let mut state = self.state_at(now);
        state.since_start.add(counts);
        let window = &mut state.current;
        window.total.add(counts);
        let rows = names.into_iter().zip(hashes).zip([counts, counts, counts, &of_key]);
        for (table, ((name, hash), counts)) in window.tables.iter_mut().zip(rows) {
            if let Some((name, is_v2)) = name {
                table.add(hash, name, is_v2, counts);
            }
        }
    }

    fn state_at(&self, now: Instant) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        if now >= state.end {
            state.advance(now);
            self.slowest_floor_us.store(0, Ordering::Relaxed);
        }
        state
    }

    pub fn is_among_slowest(&self, latency_us: u64) -> bool {
        latency_us > self.slowest_floor_us.load(Ordering::Relaxed)
    }

    pub fn add_slow(&self, slow: pb::SlowRequest) {
        let mut state = self.state_at(Instant::now());
        let slowest = &mut state.current.slowest;
        let at = slowest.partition_point(|other| other.latency_us >= slow.latency_us);
        slowest.insert(at, slow);
        slowest.truncate(SLOWEST_MAX);
        if let Some(last) = slowest.get(SLOWEST_MAX - 1) {
            self.slowest_floor_us.store(last.latency_us, Ordering::Relaxed);
        }
    }

    pub fn since_start(&self) -> pb::Traffic {
        self.state.lock().since_start.message(Bytes::new(), false)
    }

    /// `user`: only the slow requests of this user.
    pub fn report(&self, user: Option<&Bytes>, now: Instant) -> pb::ActivityResponse {
        let (end, windows) = {
            let state = self.state_at(now);
            let past = state.past.iter().map(|(_, window)| window.clone());
            (state.end, Vec::from_iter(past.chain([state.current.busiest().into()])))
        };
        let covered = (WINDOW * (WINDOWS_KEPT + 1)).saturating_sub(end - now);
        let mut total = Counts::default();
        windows.iter().for_each(|window| total.add(&window.total));
        let [prefixes, users, mut clients, keys] = std::array::from_fn(|table| {
            let rows = windows.iter().flat_map(|window| &window.tables[table]);
            sum(
                rows.map(|row| row.counts.message(row.name.clone().into(), row.is_v2)),
                ROWS_MAX,
            )
        });
        for client in &mut clients {
            let address = <[u8; 16]>::try_from(&client.name[..]).map(|octets| Ipv6Addr::from(octets).to_canonical());
            client.name = address.map(|address| address.to_string()).unwrap_or_default().into();
        }
        let slowest = windows.iter().flat_map(|window| &window.slowest);
        let mut slowest = Vec::from_iter(
            slowest
                .filter(|slow| user.is_none_or(|user| *user == slow.user))
                .cloned(),
        );
        slowest.sort_by_key(|slow| Reverse(slow.latency_us));
        slowest.truncate(SLOWEST_MAX);
        pb::ActivityResponse {
            window_ms: covered.min(now - self.started).as_millis() as u64,
            total: Some(total.message(Bytes::new(), false)),
            prefixes,
            users,
            clients,
            keys,
            slowest,
            ..Default::default()
        }
    }
}

/// Adds the rows of each name, and returns the `limit` busiest.
pub fn sum(rows: impl IntoIterator<Item = pb::Traffic>, limit: usize) -> Vec<pb::Traffic> {
    let mut sums = BTreeMap::<_, Counts>::new();
    for row in rows {
        sums.entry((row.name.clone(), row.is_v2))
            .or_default()
            .add(&Counts::of(&row));
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, counts)| Reverse(counts.weight()));
    let busiest = sums.into_iter().take(limit);
    busiest
        .map(|((name, is_v2), counts)| counts.message(name, is_v2))
        .collect()
}

/// The first two levels of a key, such as `/registry/pods/`.
pub fn prefix_of(key: &[u8]) -> &[u8] {
    let key = &key[..key.len().min(NAME_BYTES_MAX)];
    let first = folder_of(key, 0).unwrap_or_default();
    folder_of(key, first.len()).unwrap_or(first)
}

impl State {
    fn advance(&mut self, now: Instant) {
        let finished = std::mem::take(&mut self.current).busiest();
        self.past.push_back((self.end, finished.into()));
        self.end += WINDOW * ((now - self.end).as_secs() / WINDOW.as_secs() + 1) as u32;
        self.past.retain(|(end, _)| self.end - *end <= WINDOW * WINDOWS_KEPT);
    }
}

impl Window<Table> {
    fn busiest(&self) -> Window<Vec<Row>> {
        Window {
            total: self.total,
            tables: self.tables.each_ref().map(|table| table.busiest(ROWS_MAX)),
            slowest: self.slowest.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_two_levels() {
        for (key, prefix) in [
            ("/registry/pods/default/a", "/registry/pods/"),
            ("/registry/pods/", "/registry/pods/"),
            ("app/key", "app/"),
            ("/key", ""),
            ("//a//b/c", "//a//b/"),
        ] {
            assert_eq!(prefix_of(key.as_bytes()), prefix.as_bytes());
        }
    }

    #[test]
    fn a_request_counts_for_at_least_a_minute_and_at_most_70_seconds() {
        let traffic = Traffic::new();
        let at = |secs| traffic.started + Duration::from_secs(secs);
        let sample = Sample {
            key: Some(b"a/b"),
            scope: None,
            is_v2: false,
            user: b"alice",
            address: Some(([10, 0, 0, 1], 1).into()),
            counts: Counts {
                requests: 1,
                latency_us: 5,
                ..Counts::default()
            },
        };
        let requests = |secs| traffic.report(None, at(secs)).users.first().map(|user| user.requests);
        traffic.record(&sample, at(0));
        traffic.record(&sample, at(30));
        assert_eq!(requests(59), Some(2));
        traffic.add_slow(pb::SlowRequest {
            user: "alice".into(),
            ..Default::default()
        });
        assert_eq!(traffic.report(Some(&"alice".into()), at(59)).slowest.len(), 1);
        let report = traffic.report(Some(&"bob".into()), at(59));
        assert_eq!(
            (&report.clients[0].name[..], report.slowest.len()),
            (&b"10.0.0.1"[..], 0)
        );
        assert_eq!(requests(70), Some(1));
        assert_eq!(requests(1000), None);
        assert_eq!(traffic.since_start().requests, 2);
    }
}
