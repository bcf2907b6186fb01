//! Copies of all members' disks are put back. They are of different moments, as volume snapshots always are.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_kit::requires;

use super::site::{FORCE, OTHER_LINEAGE, Site, WAIT_TIMEOUT};
use crate::cluster::snapshots::write_until_purged;

const ALL: [usize; 3] = [0, 1, 2];

fn put_back(site: &mut Site, copies: &[PathBuf; 3]) {
    site.nodes.kill_all();
    ALL.iter().for_each(|member| site.roll_back(*member, &copies[*member]));
}

fn elect_next(site: &mut Site) {
    let leader = site.nodes.wait_leader();
    let id = site.report((leader + 1) % 3)["memberId"].as_str().unwrap().to_owned();
    let term = |site: &mut Site| site.nodes.status(leader).unwrap().raft_term;
    let before = term(site);
    // The copies can stall the disk for longer than an election timeout. Any member may win then.
    site.nodes[leader].etcdctl().call(&["move-leader", &id]);
    assert!(term(site) > before);
}

/// Members 0 and 1 serve from their copies before member 2 starts, whose copy has more writes. `elections`: how many
/// elections lie between the copies. With one, the two older members use its term again. Also returns the keys
/// that member 2 has.
fn the_newest_copy_starts_last(elections: usize, writes_before_it: usize) -> (Site, BTreeMap<String, String>) {
    let mut site = Site::new(3, "new");
    site.check(&ALL);
    let kept = site.keys.clone();
    let older = [0, 1].map(|member| site.copy_running(member));
    (0..elections).for_each(|_| elect_next(&mut site));
    // Only through member 2, because a write through another member would be evidence of its rollback.
    (0..4).for_each(|_| site.write(2));
    site.stop(&[2]);
    let [first, second] = older;
    let newest = site.copy_disk(2);
    put_back(&mut site, &[first, second, newest]);
    let of_newest = std::mem::replace(&mut site.keys, kept);
    site.start(&[0, 1]);
    (0..writes_before_it).for_each(|_| site.write(0));
    site.launch(&[2]);
    site.assert_ends_as_diverged(2);
    site.check(&[0, 1]);
    // The verdict outlasts a restart.
    site.launch(&[2]);
    site.wait_log(2, OTHER_LINEAGE);
    site.stop(&[2]);
    (site, of_newest)
}

#[test]
fn a_member_with_more_writes_than_its_leader_stops_and_can_be_replaced() {
    requires!(Etcd34);
    let (mut site, _) = the_newest_copy_starts_last(0, 0);
    site.replace(2, 0);
    site.check(&ALL);
}

#[test]
fn a_member_whose_term_was_used_again_stops_and_can_continue_alone() {
    requires!(Etcd34);
    let (mut site, of_newest) = the_newest_copy_starts_last(1, 10);
    site.stop(&[0, 1]);
    site.keys = of_newest;
    site.set_force(2, true);
    site.start(&[2]);
    site.check(&[2]);
}

/// The newest copy has purged the entries at which the others could contradict it. With the later term it would win an
/// election, and its snapshot would replace the writes that they have acknowledged meanwhile.
#[test]
fn a_newest_copy_with_a_purged_log_does_not_overwrite_the_majority() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    site.stop(&[2]);
    let short_log = ["--snapshot-count=20", "--snapshot-catchup-entries=5"];
    site.nodes[2].config.extra.extend(short_log.map(str::to_owned));
    site.start(&[2]);
    site.check(&ALL);
    let kept = site.keys.clone();
    let [first, second] = [0, 1].map(|member| site.copy_running(member));
    (0..4).for_each(|_| elect_next(&mut site));
    write_until_purged(&site.nodes, 2);
    site.stop(&[2]);
    let newest = site.copy_disk(2);
    put_back(&mut site, &[first, second, newest]);
    site.keys = kept;
    site.start(&[0, 1]);
    site.check(&[0, 1]);
    site.launch(&[2]);
    site.assert_ends_as_diverged(2);
    site.check(&[0, 1]);
}

/// The old copy is a quorum by its own member list, and so are the two newer ones.
#[test]
fn a_copy_from_before_the_cluster_grew_does_not_serve_beside_the_others() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    for member in [2, 1] {
        site.remove(member, 0);
    }
    site.check(&[0]);
    let alone = site.copy_running(0);
    for member in [1, 2] {
        site.replace(member, 0);
    }
    site.check(&ALL);
    let [second, third] = [1, 2].map(|member| site.copy_running(member));
    put_back(&mut site, &[alone, second, third]);
    site.start(&[0]);
    site.start(&[1, 2]);
    for start in 0..2 {
        let node = &mut site.nodes[0];
        assert_eq!(node.wait_exit(WAIT_TIMEOUT).code(), Some(1), "{}", node.tail());
        assert!(node.log().contains("was rolled back to an older copy"), "start {start}");
        site.launch(&[0]);
    }
    site.check(&[1, 2]);
}

#[test]
fn cold_copies_taken_in_turn_come_back_with_the_command_that_the_error_names() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    let copies = ALL.map(|member| {
        site.stop(&[member]);
        let copy = site.copy_disk(member);
        site.start(&[member]);
        copy
    });
    put_back(&mut site, &copies);
    // The newest copy runs first, so that it is there to witness the starts that the others have forgotten.
    site.launch(&[2]);
    for member in [0, 1] {
        site.launch(&[member]);
        site.assert_ends_as_rolled_back(member);
        let advice = format!("start one member with {FORCE}: the one that did not stop with this error");
        assert!(site.nodes[member].log().contains(&advice));
    }
    site.stop(&[2]);
    site.set_force(2, true);
    site.start(&[2]);
    site.check(&[2]);
}
