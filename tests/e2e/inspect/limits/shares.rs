//! What a tenant gets of a member's file and memory, whatever its own limits are.

use super::*;

#[test]
fn a_write_counts_against_the_share_after_its_caller_has_given_up() {
    let _permit = concurrency::shared();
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
            impatient.put("/a/1", vec![7; 1_000_000]).await.unwrap_err();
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
