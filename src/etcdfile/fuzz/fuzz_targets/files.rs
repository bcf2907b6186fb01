//! Reads any bytes as each kind of file that an etcd member has. The first byte says which one.

#![no_main]

use std::path::PathBuf;

use libfuzzer_sys::fuzz_target;
use quorate_etcdfile::snapshot::Status;
use quorate_etcdfile::v2::RaftSnapshot;
use quorate_etcdfile::wal::Log;

fuzz_target!(|input: &[u8]| {
    let Some((kind, bytes)) = input.split_first() else { return };
    // Shared memory, because the disk would be the limit.
    let dir = PathBuf::from(format!("/dev/shm/quorate-fuzz-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("make the folder");
    let write = |name: &str| {
        let path = dir.join(name);
        std::fs::write(&path, bytes).expect("write the file");
        path
    };
    match kind % 3 {
        0 => drop(Status::read(&write("db"))),
        1 => {
            write("0000000000000000-0000000000000000.wal");
            if let Ok(log) = Log::open(&dir) {
                log.entries(0).into_iter().flatten().for_each(drop);
            }
        }
        _ => {
            write("0000000000000000-0000000000000000.snap");
            drop(RaftSnapshot::read(&dir, &Default::default()));
        }
    }
});
