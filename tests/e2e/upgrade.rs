//! A rolling upgrade from a real binary of the last release, and the rollback, under load.

use quorate_kit::tools::{self, require};
use quorate_kit::{Cluster, Load, Node, cluster, http, wait};

use crate::concurrency;
use crate::store_format::prepare_downgrade;
use crate::support::binary;

fn v2(node: &Node, method: &str, target: &str) -> http::Response {
    http::request(node.address(), method, &format!("/v2/keys{target}"), &[], b"").unwrap()
}

#[test]
fn a_rolling_upgrade_and_its_rollback_lose_nothing() {
    let Some(old) = require(tools::LastRelease) else { return };
    let _permit = concurrency::shared();
    let mut cluster = Cluster::of(&old).members(3).start();
    let load = Load::on(&cluster)
        .kubernetes()
        .clients(4)
        .watchers(2)
        .retrying()
        .start();
    let mut keys = 0;
    for (release, is_downgrade) in [(binary(), false), (old, true)] {
        if is_downgrade {
            prepare_downgrade(&mut cluster);
        }
        for member in 0..3 {
            load.wait_acknowledged(50);
            wait::until("a v2 write", cluster::LIMIT, || {
                (v2(&cluster[member], "PUT", &format!("/steps/{keys}?value=done")).status < 300).then_some(())
            });
            keys += 1;
            cluster[member].terminate();
            load.wait_acknowledged(50);
            cluster[member].config.binary = release.clone();
            cluster[member].restart();
            cluster.wait_leader();
            let listing = v2(&cluster[member], "GET", "/steps?quorum=true").text();
            assert_eq!(listing.matches("done").count(), keys, "{listing}");
        }
    }
    load.finish().check();
    cluster.wait_equal();
}
