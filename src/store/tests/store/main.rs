//! Tests of the store through its public API, on real files and on disks in memory that fail on demand.

#![allow(clippy::unwrap_used)]

mod apply;
mod backend;
mod backend_corruption;
mod backend_crash;
mod backend_model;
mod compaction;
mod defragment;
mod disk_faults;
mod forecast;
mod formats;
mod hash_kv;
mod kit;
mod leases;
mod members;
mod model;
mod ranges;
mod readers;
mod scrub;
mod snapshot;
mod snapshot_crash;
mod stepped;
mod trim;
mod txn;
