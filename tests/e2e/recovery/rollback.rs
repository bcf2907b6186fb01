//! A member on an older copy of its disk does not serve.

use quorate_kit::requires;
use quorate_kit::wait::until;

use super::site::{OTHER_LINEAGE, Site, WAIT_TIMEOUT};
use crate::cluster::snapshots::write_until_purged;

#[test]
fn a_forgotten_start_ends_the_member_until_it_is_forced() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    site.check(&[0]);
    site.stop(&[0]);
    let copy = site.copy_disk(0);
    site.start(&[0]);
    site.stop(&[0, 1, 2]);
    site.roll_back(0, &copy);
    site.start(&[1, 2]);
    for force in [false, true] {
        site.set_force(0, force);
        site.launch(&[0]);
        site.assert_ends_as_rolled_back(0);
    }
    // The verdict stands without witnesses.
    site.stop(&[1, 2]);
    site.set_force(0, false);
    site.launch(&[0]);
    site.assert_ends_as_rolled_back(0);
    for force in [true, false] {
        site.set_force(0, force);
        site.start(&[0]);
        site.check(&[0]);
        site.stop(&[0]);
    }
}

#[test]
fn forgotten_entries_make_an_auto_member_wait_for_its_replacement() {
    requires!(Etcd34);
    let mut site = Site::new(3, "auto");
    let leader = site.nodes.wait_leader();
    let follower = (leader + 1) % 3;
    site.nodes[follower].pause();
    let copy = site.copy_disk(follower);
    site.nodes[follower].resume();
    site.check(&[0, 1, 2]);
    site.nodes[follower].kill();
    site.roll_back(follower, &copy);
    site.launch(&[follower]);
    let reaches = |site: &Site, state| {
        until(state, WAIT_TIMEOUT, || {
            (site.report(follower)["state"] == state).then_some(())
        })
    };
    reaches(&site, "damaged");
    let report = site.report(follower);
    assert!(report["reasons"].to_string().contains("rolled back"), "{report}");
    site.nodes[leader]
        .etcdctl()
        .ok(&["member", "remove", report["memberId"].as_str().unwrap()]);
    reaches(&site, "waits");
    site.check(&[leader]);
}

#[test]
fn a_majority_that_serves_from_old_copies_and_its_witness_stay_apart() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    site.stop(&[0, 1, 2]);
    let copies = [0, 1].map(|member| site.copy_disk(member));
    let saved = site.keys.clone();
    site.start(&[0, 1, 2]);
    site.check(&[2]);
    site.stop(&[0, 1, 2]);
    (0..2).for_each(|member| site.roll_back(member, &copies[member]));
    site.keys = saved;
    site.start(&[0, 1]);
    site.launch(&[2]);
    site.assert_ends_as_diverged(2);
    site.launch(&[2]);
    site.wait_log(2, OTHER_LINEAGE);
    site.stop(&[0, 1]);
    site.start(&[0, 1]);
    site.check(&[0, 1]);
    assert_eq!(site.report(2)["state"], "starts");
}

/// The witness has proposed nothing since the copies, and the contradicting entries are purged. Only the epochs tell.
#[test]
fn a_witness_that_returns_after_a_purge_keeps_the_writes_that_the_others_have_lost() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    site.check(&[0, 1, 2]);
    let copies = [0, 1].map(|member| site.copy_running(member));
    for _ in 0..10 {
        site.write(0);
    }
    site.nodes.wait_equal();
    site.stop(&[2]);
    for (member, copy) in copies.iter().enumerate() {
        site.nodes[member].kill();
        site.roll_back(member, copy);
        let short_log = ["--snapshot-count=50", "--snapshot-catchup-entries=10"];
        site.nodes[member].config.extra.extend(short_log.map(String::from));
    }
    site.start(&[0, 1]);
    write_until_purged(&site.nodes, 0);
    site.launch(&[2]);
    site.assert_ends_as_diverged(2);

    site.stop(&[0, 1]);
    site.set_force(2, true);
    site.start(&[2]);
    site.check(&[2]);
}
