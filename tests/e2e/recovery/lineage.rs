//! Members with equal ids and different histories refuse each other, and none of them ends or loses its data.

use quorate_kit::requires;

use super::site::{OTHER_LINEAGE, Site};

/// The second round restores the same snapshot again, so that only the lineage tells the clusters apart.
#[test]
fn an_old_member_does_not_disturb_a_restored_cluster() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    let snapshot = site.snapshot(0);
    let saved = site.keys.clone();
    for _ in 0..2 {
        let before = site.report(0);
        site.stop(&[0, 1, 2]);
        site.restore(&[0, 1], &snapshot);
        site.keys = saved.clone();
        site.launch(&[2]);
        site.start(&[0, 1]);
        site.wait_log(2, OTHER_LINEAGE);
        site.check(&[0, 1]);
        assert_eq!(site.report(0)["clusterId"], before["clusterId"]);
        assert_ne!(site.report(0)["lineage"], before["lineage"]);
        assert!(site.report(2)["reasons"].to_string().contains(OTHER_LINEAGE));
        site.stop(&[2]);
        site.restore(&[2], &snapshot);
        site.start(&[2]);
        site.check(&[0, 1, 2]);
    }
}

#[test]
fn a_founder_with_another_snapshot_or_with_none_does_not_serve() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    let older = site.snapshot(0);
    site.write(0);
    let newer = site.snapshot(0);
    site.nodes.kill_all();
    site.restore(&[0, 1], &newer);
    site.restore(&[2], &older);
    site.start(&[0, 1]);
    for _ in 0..2 {
        site.launch(&[2]);
        site.wait_log(2, "not restored from the same snapshot");
        site.check(&[0, 1]);
        assert_eq!(site.report(2)["state"], "starts");
        site.stop(&[2]);
        site.nodes[2].wipe();
    }
}

#[test]
fn two_clusters_of_the_same_flags_stay_apart() {
    requires!(Etcd34);
    let mut site = Site::new(3, "new");
    site.nodes.kill_all();
    (0..2).for_each(|member| site.nodes[member].wipe());
    site.keys.clear();
    site.start(&[0, 1]);
    site.launch(&[2]);
    site.wait_log(2, OTHER_LINEAGE);
    site.check(&[0, 1]);
    assert_eq!(site.report(2)["state"], "starts");
}

#[test]
fn a_restored_member_keeps_its_data_although_the_old_cluster_has_removed_its_id() {
    requires!(Etcd34);
    let mut site = Site::new(3, "auto");
    let snapshot = site.snapshot(0);
    site.stop(&[0]);
    site.nodes.remove(0);
    site.restore(&[0], &snapshot);
    site.launch(&[0]);
    site.wait_log(0, OTHER_LINEAGE);
    site.stop(&[1, 2]);
    site.restore(&[1], &snapshot);
    site.start(&[1]);
    site.check(&[0, 1]);
}
