//! Imports that cannot keep the revisions.

use quorate_client::StatusExt;
use quorate_kit::{Binary, Node, requires, wait};
use quorate_types::Error;

use super::history::{Db, delete};
use super::{TIMEOUT, Tool, assert_has, config, fails, ok, start, url};
use crate::support::TestDir;

#[test]
fn a_prefix_keeps_its_order_and_leases_and_watchers_are_told() {
    requires!(Etcd37);
    let dir = TestDir::new();
    let old_node = Node::start(config(&dir, Binary::oracle()));
    let new_node = start(&dir);
    let old = Db::of(&old_node);
    let new = Db::of(&new_node);
    new.put("/own", "1", 0);
    let holder = old.grant(600);
    let waiter = old.grant(600);
    for (key, lease) in [
        ("/app/z", 0),
        ("/app/lock/holder", holder),
        ("/app/lock/a-waiter", waiter),
        ("/app/b", 0),
    ] {
        old.put(key, "1", lease);
    }
    old.put("/app/z", "changed", 0);
    let line = format!(
        "import --from={} --endpoints={} --prefix=/app/ --stop-writes",
        url(&old_node),
        url(&new_node)
    );
    let mut import = Tool::spawn(dir.path(), &format!("{line} --follow"));
    import.wait_for("following");
    let last = old.put("/app/ending", "1", old.grant(2));
    assert_has(
        &import.stop(),
        &[
            "keys are equal",
            "not exact, because a prefix is given",
            "marked its history as compacted",
        ],
    );
    assert!(old.try_send(delete("/app/z", "")).unwrap_err().is(Error::Corrupt));
    assert!(new.events(last + 1, last + 1).unwrap_err().is(Error::Compacted));

    let mut keys = wait::until("the short lease to expire", TIMEOUT, || {
        Some(new.keys(0)).filter(|keys| keys.len() == 5)
    });
    keys.sort_by_key(|kv| kv.create_revision);
    let order: Vec<_> = keys
        .iter()
        .map(|kv| (std::str::from_utf8(&kv.key).unwrap(), kv.lease))
        .collect();
    assert_eq!(
        order,
        [
            ("/own", 0),
            ("/app/z", 0),
            ("/app/lock/holder", holder),
            ("/app/lock/a-waiter", waiter),
            ("/app/b", 0)
        ]
    );
    assert!(
        keys[1].create_revision > last && keys.is_sorted_by(|one, next| one.create_revision < next.create_revision)
    );

    let line = line.replace("--prefix=/app/", "--prefix=/app/lock/");
    let state = new.state();
    for flags in ["", "--replace"] {
        assert_has(&ok(&dir, &format!("{line} {flags}")), &["nothing was copied"]);
    }
    assert_eq!(new.state(), state);

    new.put("/app/lock/after-the-cutover", "1", 0);
    assert_has(&fails(&dir, &format!("{line} --replace")), &["nothing was changed"]);
    new.send(delete("/app/lock/after-the-cutover", ""));

    ok(&dir, &format!("alarm disarm --endpoints={}", url(&old_node)));
    old.put("/app/lock/holder", "1", 0);
    ok(&dir, &format!("{line} --replace"));
    assert!(
        new.keys(0).iter().all(|kv| kv.lease != holder),
        "the value is the same, but the lease is not"
    );
}
