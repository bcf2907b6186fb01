//! Counters by name in a fixed amount of memory.
//!
//! A name's hash selects a set of eight rows. A new name takes a free row of its set, or evicts the least busy one. So
//! busy names stay, and their counts are exact from their arrival on.

use quorate_types::proto::inspectpb as pb;

const SETS: usize = 64;
const WAYS: usize = 8;
pub const NAME_BYTES_MAX: usize = 200;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub requests: u64,
    pub writes: u64,
    pub errors: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub latency_us: u64,
    pub latency_max_us: u64,
}

impl Counts {
    pub fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.writes += other.writes;
        self.errors += other.errors;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.latency_us += other.latency_us;
        self.latency_max_us = self.latency_max_us.max(other.latency_max_us);
    }

    /// How busy a name is. 4 KiB count as much as a request, so that a few huge listings rank high, too.
    pub fn weight(&self) -> u64 {
        self.requests + ((self.received_bytes + self.sent_bytes) >> 12)
    }

    pub fn of(message: &pb::Traffic) -> Self {
        Self {
            requests: message.requests,
            writes: message.writes,
            errors: message.errors,
            received_bytes: message.received_bytes,
            sent_bytes: message.sent_bytes,
            latency_us: message.latency_us,
            latency_max_us: message.latency_max_us,
        }
    }

    pub fn message(&self, name: bytes::Bytes, is_v2: bool) -> pb::Traffic {
        pb::Traffic {
            name,
            is_v2,
            requests: self.requests,
            writes: self.writes,
            errors: self.errors,
            received_bytes: self.received_bytes,
            sent_bytes: self.sent_bytes,
            latency_us: self.latency_us,
            latency_max_us: self.latency_max_us,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Row {
    pub name: Vec<u8>,
    pub is_v2: bool,
    pub counts: Counts,
}

/// Hashes and weights lie apart from the rows, so that a search reads only two cache lines.
#[derive(Clone, Default)]
struct Set {
    /// 0: a free row.
    hashes: [u64; WAYS],
    weights: [u64; WAYS],
    rows: [Row; WAYS],
}

#[derive(Default)]
pub struct Table {
    /// Empty until the first request.
    sets: Vec<Set>,
}

impl Table {
    /// Names with the same `hash` count as one.
    pub fn add(&mut self, hash: u64, name: &[u8], is_v2: bool, counts: &Counts) {
        if self.sets.is_empty() {
            self.sets = vec![Set::default(); SETS];
        }
        let set = &mut self.sets[(hash >> 32) as usize % SETS];
        let hash = hash | 1;
        let way = set.hashes.iter().position(|known| *known == hash).unwrap_or_else(|| {
            let way = (0..WAYS).min_by_key(|way| set.weights[*way]).unwrap_or_default();
            let row = &mut set.rows[way];
            row.name.clear();
            row.name.extend_from_slice(&name[..name.len().min(NAME_BYTES_MAX)]);
            set.hashes[way] = hash;
            row.is_v2 = is_v2;
            row.counts = Counts::default();
            way
        });
        set.rows[way].counts.add(counts);
        // Above the weight of a free row.
        set.weights[way] = set.rows[way].counts.weight() + 1;
    }

    /// The `limit` busiest rows.
    pub fn busiest(&self, limit: usize) -> Vec<Row> {
        let used = self.sets.iter().flat_map(|set| set.rows.iter().zip(set.hashes));
        let mut rows: Vec<_> = used.filter(|(_, hash)| *hash != 0).map(|(row, _)| row).collect();
        rows.sort_unstable_by_key(|row| std::cmp::Reverse(row.counts.weight()));
        rows.into_iter().take(limit).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::hash::BuildHasher;

    use super::*;

    #[test]
    fn a_busy_name_that_comes_late_stays_among_any_number_of_others() {
        let mut table = Table::default();
        let hasher = foldhash::quality::FixedState::default();
        let one = Counts {
            requests: 1,
            ..Counts::default()
        };
        let mut add = |name: &[u8]| table.add(hasher.hash_one(name), name, false, &one);
        for number in 0..100_000u32 {
            add(&[&number.to_be_bytes()[..], &[0; 300]].concat());
            if number >= 50_000 && number % 10 == 0 {
                add(b"busy");
            }
        }
        let rows = table.busiest(usize::MAX);
        assert_eq!(rows.len(), SETS * WAYS);
        assert_eq!(rows[0].name, b"busy");
        assert!((4990..=5000).contains(&rows[0].counts.requests), "{:?}", rows[0]);
        assert!(rows.iter().all(|row| row.name.len() <= NAME_BYTES_MAX));
    }
}
