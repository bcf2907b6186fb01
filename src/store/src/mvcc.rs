//! All versions of all keys. The index knows the versions of each key; the values are stored elsewhere, by revision.
//!
//! * [`index`] — ordered in-memory map from key to versions; [`version`] — the metadata of each version; [`leaf`] — how
//!   it packs the keys; [`index_builder`] — how it is rebuilt at a start, from each `sorted_run` of rows;
//! * [`compaction`] — which versions a compaction keeps;
//! * [`range_scan`] — selects and orders the pairs that a range returns;
//! * [`pair`] — encoding of a key-value pair; [`compare`] — compares of transactions;
//! * [`value_cache`] — cache of values; [`open_reads`] — revisions that compaction must keep because they are being
//!   read.

mod compaction;
pub(crate) mod compare;
pub mod index;
pub(crate) mod index_builder;
mod leaf;
pub(crate) mod open_reads;
pub(crate) mod pair;
pub(crate) mod range_scan;
mod sorted_run;
pub mod tally;
pub(crate) mod value_cache;
pub mod version;

/// Keys that a thread visits before it releases the index lock.
pub(crate) const SLICE_KEYS: usize = 1000;
