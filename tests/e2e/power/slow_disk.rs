//! Cuts while one voter's syncs are slow. strace delays them.

use std::ffi::OsString;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use quorate_kit::background::wait_for;
use quorate_kit::check::Violation;
use quorate_kit::client::Retry;
use quorate_kit::cluster::LIMIT;
use quorate_types::proto::etcdserverpb::MoveLeaderRequest;
use rand::RngExt;

use super::site::Site;

/// More log segments than a search uses.
const SEGMENTS: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Each sync takes 200 ms.
    Slow,
    /// Soon after the start, each sync of the log takes 3 s. The store's file is not delayed, so it could get ahead.
    LogHangs,
    /// A planted bug: the log's syncs do nothing, so the store does get ahead.
    CommitAheadOfLog,
}

/// Restarts a voter with the fault, perhaps makes it the leader, and cuts its power while it serves writes.
pub fn writes(site: &mut Site, fault: Fault) -> Result<(), Violation> {
    let member = site.any_voter();
    let log = site.data_dir(member).join("member/wal");
    let node = &mut site.cluster[member];
    node.terminate();
    node.config.wrapper = wrapper(fault, &log);
    node.restart();
    node.config.wrapper.clear();
    if site.random.random() {
        let leader = site.cluster.wait_leader();
        let target_id = site.cluster.member_id(member);
        let client = site.cluster.client_of(&[leader]).within(LIMIT);
        let path = "/etcdserverpb.Maintenance/MoveLeader";
        // It may fail if the disk hangs already, and then the member follows.
        let _ = wait_for(async move {
            client
                .call::<()>(path, &MoveLeaderRequest { target_id }, Retry::Never)
                .await
        });
    }
    // Long enough for the store to commit.
    sleep(Duration::from_millis(site.random.random_range(2000..4000)));
    let victims = site.victims(member);
    site.cut(&victims);
    site.recover()
}

fn wrapper(fault: Fault, log: &Path) -> Vec<OsString> {
    let injection = match fault {
        Fault::Slow => "delay_enter=200000",
        Fault::LogHangs => "delay_enter=3000000:when=40+",
        Fault::CommitAheadOfLog => "retval=0",
    };
    // With `-D` the program is the test's own child, so that a cut kills it and not strace.
    let line = format!("strace -D -f --seccomp-bpf -o /dev/null -e trace=fdatasync -e inject=fdatasync:{injection}");
    let mut words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
    if fault != Fault::Slow {
        for number in 1..=SEGMENTS {
            words.extend(["-P".into(), log.join(format!("{number:016x}.wal")).into()]);
        }
    }
    words
}
