//! Maps log positions to appended bytes, so that a purge can keep a given size of the log.

use std::collections::VecDeque;

/// Bytes between two marks.
const MARK_BYTES: u64 = 1 << 20;

/// Maximum number of marks.
const MARKS_MAX: usize = 4096;

/// Marks a position about every [`MARK_BYTES`] of the log, as far as this process has appended it.
#[derive(Default)]
pub struct ByteMarks {
    /// Position, and payload bytes appended before it; both increase.
    marks: VecDeque<(u64, u64)>,
}

impl ByteMarks {
    pub fn record(&mut self, first: u64, before: u64) {
        // Drop the marks of truncated entries, which an earlier leader had appended here.
        while self.marks.back().is_some_and(|(position, _)| *position >= first) {
            self.marks.pop_back();
        }
        if self.marks.back().is_none_or(|(_, bytes)| before >= bytes + MARK_BYTES) {
            self.marks.push_back((first, before));
        }
        if self.marks.len() > MARKS_MAX {
            self.marks.pop_front();
        }
    }

    pub fn behind(&self, bytes: u64) -> u64 {
        let next = self.marks.partition_point(|(_, before)| *before <= bytes);
        next.checked_sub(1).map_or(0, |at| self.marks[at].0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_behind_a_position_are_known_to_the_mark() {
        let mut marks = ByteMarks::default();
        for position in 1..=100 {
            marks.record(position, (position - 1) * (MARK_BYTES / 2));
        }
        assert_eq!(marks.behind(0), 1);
        assert_eq!(marks.behind(MARK_BYTES * 10), 21);
        assert_eq!(marks.behind(MARK_BYTES * 10 + 1), 21);
        assert_eq!(marks.behind(u64::MAX), 99);
        marks.record(50, MARK_BYTES * 60);
        assert_eq!(marks.behind(u64::MAX), 50, "truncated entries are forgotten");
        assert_eq!(ByteMarks::default().behind(5), 0);
    }
}
