//! After a generated history, the import equals what etcd serves after a restart. With corrupt files it may also
//! refuse.
//!
//! `QUORATE_IMPORT_HISTORIES` is the number of histories for each version, and `QUORATE_SEED` the seed of the first
//! one.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_kit::tools::{self, require};
use quorate_kit::{Binary, Config, Node};
use rand::RngExt;

use super::import;
use super::requests::Requests;
use super::served::{restart, served};
use crate::support::{TestDir, binary};

/// Corrupt copies of each history.
const COPIES: usize = 3;

#[test]
fn histories_of_etcd_34_are_imported_as_it_replays_them() {
    let Some(etcd) = require(tools::Etcd34) else {
        return;
    };
    check_histories(&etcd);
}

#[test]
fn histories_of_etcd_37_are_imported_as_it_replays_them() {
    let Some(programs) = require(tools::Etcd37) else { return };
    check_histories(&programs.etcd);
}

fn check_histories(etcd: &Binary) {
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("QUORATE_SEED", 1);
    for seed in first..first + number("QUORATE_IMPORT_HISTORIES", 6) {
        println!("QUORATE_SEED={seed}");
        let dir = TestDir::new();
        let mut requests = Requests::new(seed);
        let mut old = make_history(etcd, dir.path(), &mut requests);
        let stopped = dir.path().join("stopped");
        copy(&old.config.data_dir(), &stopped);
        let intact = check_intact(&mut old);
        for _ in 0..COPIES {
            copy(&stopped, &old.config.data_dir());
            corrupt(&old.config.data_dir(), &mut requests);
            match imported(&old) {
                Ok(lines) if lines == intact => println!("outcome: nothing lost"),
                Ok(lines) => {
                    assert_same(&lines, &restarted(&mut old));
                    println!("outcome: the same loss as in etcd");
                }
                Err(refusal) => println!("outcome: refused: {refusal}"),
            }
        }
    }
}

/// Returns what etcd serves. Only a request on which etcd's patch releases disagree may need the advised restart.
fn check_intact(old: &mut Node) -> Vec<String> {
    let lines = imported(old).unwrap_or_else(|refusal| {
        assert!(
            refusal.contains("some releases") && refusal.contains("--snapshot-count=1"),
            "{refusal}"
        );
        println!("outcome: needs the advised restart");
        old.config.extra.push("--snapshot-count=1".to_owned());
        restart(old);
        old.terminate();
        old.config.extra.pop();
        imported(old).unwrap()
    });
    assert_same(&lines, &restarted(old));
    lines
}

fn make_history(etcd: &Binary, dir: &Path, requests: &mut Requests) -> Node {
    let takes_snapshots = requests.one_in(3);
    let mut old = Node::start(config(etcd, dir, takes_snapshots, requests));
    requests.set_up(&old);
    let database = old.config.data_dir().join("member/snap/db");
    let earlier = dir.join("earlier.db");
    (0..requests.pick(&[0, 10, 30])).for_each(|_| requests.send_one(&old));
    old.pause();
    fs::copy(&database, &earlier).unwrap();
    old.resume();
    (0..requests.pick(&[20, 60, 120])).for_each(|_| requests.send_one(&old));
    if requests.one_in(4) {
        old.terminate();
        return old;
    }
    old.kill();
    // As if the kill had come before the database's next commit, so that the log has much to replay.
    if !takes_snapshots && !requests.one_in(4) {
        fs::copy(&earlier, &database).unwrap();
    }
    old
}

fn config(etcd: &Binary, dir: &Path, takes_snapshots: bool, requests: &mut Requests) -> Config {
    let key = dir.join("jwt.key");
    fs::write(&key, "a key for tests").unwrap();
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let optional = [
        (etcd.is_34(), "--enable-v2"),
        (takes_snapshots, "--snapshot-count=40"),
        (requests.one_in(2), "--backend-batch-interval=1h"),
        (requests.one_in(6), "--quota-backend-bytes=40000"),
        (requests.one_in(2), &jwt),
    ];
    let chosen = optional
        .into_iter()
        .filter_map(|(is_chosen, flag)| is_chosen.then_some(flag));
    let always = [
        "--bcrypt-cost=4",
        "--heartbeat-interval=10",
        "--election-timeout=100",
        "--strict-reconfig-check=false",
    ];
    chosen.chain(always).fold(Config::new(etcd.clone(), dir), Config::flag)
}

/// The data of a member that was imported from `old`, or the refusal.
fn imported(old: &Node) -> Result<Vec<String>, String> {
    let dir = TestDir::new();
    let config = Config::new(binary(), dir.path());
    let (done, printed) = import(&old.config.data_dir(), &config, &[]);
    if !done {
        assert!(
            printed.starts_with("Error: ") && !config.data_dir().exists(),
            "{printed}"
        );
        return Err(printed);
    }
    Ok(served(&Node::start(config), old.config.binary.is_34()))
}

fn restarted(old: &mut Node) -> Vec<String> {
    restart(old);
    let lines = served(old, old.config.binary.is_34());
    old.kill();
    lines
}

fn assert_same(imported: &[String], etcd: &[String]) {
    for at in 0..imported.len().max(etcd.len()) {
        assert_eq!(
            imported.get(at),
            etcd.get(at),
            "the import (left) differs from etcd (right)"
        );
    }
}

fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    assert!(
        Command::new("cp")
            .args(["-a", "--sparse=always"])
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

/// The last file in a directory whose name ends like this.
pub fn newest(directory: &Path, ending: &str) -> Option<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.to_str().unwrap().ends_with(ending)).max()
}

/// Changes a bit, zeroes a sector or the end, truncates a file, or removes it.
fn corrupt(data_dir: &Path, requests: &mut Requests) {
    let log = newest(&data_dir.join("member/wal"), ".wal").unwrap();
    let ending = requests.pick(&[".wal", ".wal", ".snap", ".snap", "db"]);
    let path = newest(&data_dir.join("member/snap"), ending).unwrap_or(log);
    let file = fs::File::options().read(true).write(true).open(&path).unwrap();
    // The rest of a segment is preallocated.
    let mut bytes = vec![0; file.metadata().unwrap().len().min(1 << 20) as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let first = requests.pick(&[0, used.saturating_sub(600)]);
    let at = match ending {
        "db" => requests.pick(&places_in_database(&bytes)),
        _ => requests.random.random_range(first..used),
    };
    let sector = at / 512 * 512;
    let kind = requests.random.random_range(0..8);
    println!("corruption {kind} at byte {at} of {used} in {}", path.display());
    let done = match kind {
        0 => fs::remove_file(&path),
        1 => file.set_len(at as u64),
        2 => file.write_all_at(&[0; 512], sector as u64),
        3 => file.write_all_at(&vec![0; used - sector], sector as u64),
        _ => file.write_all_at(&[bytes[at] ^ 1 << requests.random.random_range(0..8)], at as u64),
    };
    done.unwrap();
}

/// The meta pages and the long values. A change elsewhere can hit root's password, and lock the test out of both
/// servers.
fn places_in_database(bytes: &[u8]) -> Vec<usize> {
    let meta = (0..8192).filter(|at| bytes[*at] != 0);
    let values = (0..bytes.len() - 64)
        .step_by(64)
        .filter(|at| bytes[*at..][..64].iter().all(u8::is_ascii_digit));
    meta.chain(values).collect()
}
