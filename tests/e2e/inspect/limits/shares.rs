//! What a tenant gets of a member's file and memory, whatever its own limits are.

use prost::Message;
use quorate_types::proto::etcdserverpb::LeaseGrantRequest;

use super::*;
use crate::support::noise;

#[test]
fn a_write_counts_against_the_share_after_its_caller_has_given_up() {
    let mut cluster = Cluster::of(&binary())
        .members(2)
        .election_ms(5000)
        .flag("--quota-backend-bytes=8Mi")
        .start();
    let leader = cluster.wait_leader();
    ctl(&cluster[leader], "limit prefix /a/ --bytes=1Mi");
    cluster[1 - leader].pause();
    let impatient = cluster.client_of(&[leader]).within(Duration::from_millis(100));
    wait_for(async move {
        for _ in 0..12 {
            impatient.put("/a/1", noise(1_000_000)).await.unwrap_err();
        }
    });
    cluster[1 - leader].resume();
    let (status, other) = Gateway::of(&cluster[leader]).put("/other", "1");
    assert_eq!(status, 200, "{other}");
    // The share has room for one pending write of that size.
    assert!(number(&other["header"]["revision"]) <= 3, "{other}");
}

#[test]
fn watches_without_a_limit_leave_memory_to_other_users() {
    let test = start_with(|config| config.flag("--bcrypt-cost=4").flag("--memory-limit=64MiB"));
    ctl(&test.node, "limit user shop --rate=1000");
    enable_auth(&test.node);
    let [shop, root] = ["shop", "root"].map(|user| client::Client::new(&test.node, user, client::Protocol::Grpc));
    let mut open = Vec::new();
    let refusal = (0..500).find_map(|_| shop.watch("/shop/a").map(|watch| open.push(watch)).err());
    let refusal = refusal.expect("no watch was refused");
    assert!(refusal.contains("share of the member's memory"), "{refusal}");
    assert!(open.len() >= 10, "{}", open.len());
    root.watch("/shop/a").unwrap();
}

#[test]
fn leases_without_a_limit_leave_memory_to_deletions_and_other_users() {
    let flags = ["--bcrypt-cost=4", "--memory-limit=40MiB", "--prefix-quotas=/a/=20M"];
    let test = start_with(|config| flags.iter().fold(config, |config, flag| config.flag(flag)));
    ctl(&test.node, "limit user shop --watchers=1");
    enable_auth(&test.node);
    let [shop, root] = ["shop", "root"].map(|user| Gateway::of(&test.node).log_in(user));
    let is_written = |folder: &usize| {
        let puts = (0..128).map(|key| put_op(&format!("/a/{folder}/{key:010}"), 0));
        root.call("kv/txn", json!({ "success": Vec::from_iter(puts) })).0 == 200
    };
    let folders = (0..).take_while(is_written).count();

    let rpc = test.node.rpc().with_token(shop.token.as_ref().unwrap());
    let (batches, refusal) = wait_for(async move {
        let request = LeaseGrantRequest { id: 0, ttl: 3600 }.encode_to_vec();
        let grant = |_| rpc.unary_bytes("/etcdserverpb.Lease/LeaseGrant", request.clone().into());
        for batch in 0..1000 {
            if let Err(refusal) = futures_util::future::try_join_all((0..50).map(grant)).await {
                return (batch, refusal.message().to_owned());
            }
        }
        panic!("no lease was refused");
    });
    assert!(refusal.contains("leases take its whole share"), "{refusal}");
    assert!(batches >= 20, "{batches}");
    for folder in 0..folders {
        let deletion = delete_op(&format!("/a/{folder}/"), &format!("/a/{folder}0"));
        root.ok("kv/txn", json!({ "success": [deletion] }));
    }
    root.ok("lease/grant", json!({ "TTL": 600 }));
    assert_eq!(root.put("/without-quota", [7; 10_000]).0, 200);
}

/// Overwrites and deletions free nothing before the next compaction.
#[test]
fn a_prefix_that_is_filled_halved_and_deleted_leaves_room_to_the_others() {
    for (flag, key_bytes, value_bytes) in [
        ("--quota-backend-bytes=24Mi", 10, 2050),
        ("--quota-backend-bytes=24Mi", 1000, 0),
        ("--memory-limit=40MiB", 10, 0),
    ] {
        let test = start_with(|config| {
            config
                .flag(flag)
                .flag("--prefix-quotas=/a/=20M,/b/=1M")
                .flag(support::KEEP_HISTORY)
        });
        let gateway = Gateway::of(&test.node);
        let is_written = |folder: usize, value_bytes| {
            let puts = (0..128).map(|key| put_op(&format!("/a/{folder}/{key:0key_bytes$}"), value_bytes));
            let (status, response) = gateway.call("kv/txn", json!({ "success": Vec::from_iter(puts) }));
            assert!(status == 200 || response["message"] == NO_SPACE, "{response}");
            status == 200
        };
        let mut compacted = 0;
        let mut assert_room = |key| {
            // Makes the backend commit, and removes nothing.
            compacted += 1;
            gateway.ok("kv/compaction", json!({ "revision": compacted, "physical": true }));
            assert_eq!(gateway.put(key, [7; 10_000]).0, 200, "{flag} {key_bytes} {key}");
        };
        let folders = (0..).take_while(|folder| is_written(*folder, value_bytes)).count();
        assert!(folders > 20, "{flag} {key_bytes}: {folders}");
        assert_room("/b/after-filling");
        if value_bytes > 0 {
            assert!((0..folders).take_while(|folder| is_written(*folder, 900)).count() > 0);
        }
        for folder in 0..folders {
            let deletion = delete_op(&format!("/a/{folder}/"), &format!("/a/{folder}0"));
            gateway.ok("kv/txn", json!({ "success": [deletion] }));
        }
        assert_room("/without-quota");
        assert_room("/b/after-deleting");
    }
}

#[test]
fn a_tenant_keeps_room_that_its_neighbour_cannot_take() {
    let flags = [
        "--quota-backend-bytes=64Mi",
        "--prefix-quotas=/busy/=1Mi,/calm/=20Mi",
        support::KEEP_HISTORY,
    ];
    let test = start_with(|config| flags.iter().fold(config, |config, flag| config.flag(flag)));
    let rpc = test.node.rpc();
    let put = |key: &'static str, bytes| {
        let rpc = rpc.clone();
        wait_for(async move { support::put(&rpc, key, noise(bytes)).await })
    };
    (0..25).for_each(|_| drop(put("/calm/a", 1_000_000).unwrap()));
    // The member updates the kept room once a second. A query for it would update it too, and hide a missing timer.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!((0..64).any(|_| put("/busy/a", 1_000_000).is_err()));
    (0..20).for_each(|_| drop(put("/calm/b", 1000).unwrap()));
    // The room is no second share.
    assert!((0..3).any(|_| put("/calm/a", 1_000_000).is_err()));
}
