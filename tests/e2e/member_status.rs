//! `/quorate/member`: what a member says of itself, in each state of its process.

use quorate_kit::http::{get, request};
use quorate_kit::wait::until;
use quorate_kit::{Node, ports, requires};
use serde_json::Value;

use crate::auto::{Peers, WAIT_TIMEOUT, change, id_of, members, serve_together};
use crate::support::{TestDir, start_with};

const PATH: &str = "/quorate/member";

/// The member's status on its metrics port. `None` while its process starts again.
pub fn report(node: &Node) -> Option<Value> {
    let response = get(node.metrics_address().unwrap(), PATH).ok()?;
    assert_eq!(response.status, 200, "{response:?}");
    Some(serde_json::from_slice(&response.body).unwrap())
}

/// Waits until a member says something of itself.
pub fn wait_to_log(node: &Node, what: &str, is_said: impl Fn(&Value) -> bool) -> Value {
    let name = &node.config.name;
    until(&format!("{name} to say {what}"), WAIT_TIMEOUT, || {
        report(node).filter(|report| is_said(report))
    })
}

#[test]
fn a_serving_member_says_how_far_it_is() {
    requires!(Etcd34);
    let own = start_with(|mut config| {
        config.metrics_port = Some(ports::free());
        config
    });
    let put = own.node.etcdctl().json(&["put", "key", "value"]);
    let header = &put["header"];
    let hex = |id: &Value| format!("{:x}", id.as_u64().unwrap());
    for at in [own.node.address(), own.node.metrics_address().unwrap()] {
        let response = get(at, PATH).unwrap();
        assert_eq!(response.header("content-type"), Some("application/json"));
        let report: Value = serde_json::from_slice(&response.body).unwrap();
        assert_eq!(report["name"], "default");
        assert_eq!(report["state"], "serves");
        assert_eq!(report["memberId"], hex(&header["member_id"]));
        assert_eq!(report["clusterId"], hex(&header["cluster_id"]));
        assert_eq!(report["leader"], report["memberId"]);
        assert_eq!(report["isLearner"], false);
        assert_eq!(report["revision"], 2);
        assert_eq!(report["alarms"], serde_json::json!([]));
        assert_eq!(report["reasons"], serde_json::json!([]));
        assert_eq!(report["version"], env!("CARGO_PKG_VERSION"));
        assert_eq!(report.get("lostDisk"), None);
        let applied = &report["appliedIndex"];
        let committed = &report["committedIndex"];
        assert!(applied.as_u64().unwrap() > 1 && committed.as_u64() >= applied.as_u64());
        let head = request(at, "HEAD", PATH, &[], b"").unwrap();
        assert_eq!((head.status, head.body.len()), (200, 0));
        let refused = request(at, "POST", PATH, &[], b"{}").unwrap();
        assert_eq!((refused.status, refused.header("allow")), (405, Some("GET, HEAD")));
    }
}

/// A controller replaces the member because of this, so it must end when a quorum no longer says it.
#[test]
fn a_member_says_that_its_disk_was_lost_until_it_is_removed() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut nodes = members(&dir, 3, 3, Peers::Plain);
    nodes[0].relaunch();
    let alone = wait_to_log(&nodes[0], "that it waits", |report| report["state"] == "waits");
    assert!(
        alone["reasons"][0].as_str().unwrap().contains("does not respond"),
        "{alone}"
    );
    assert_eq!((alone.get("lostDisk"), alone.get("memberId")), (None, None));
    let at_client_port = get(nodes[0].address(), PATH).unwrap();
    assert!(
        at_client_port.text().contains(r#""state":"waits""#),
        "{at_client_port:?}"
    );
    nodes[1..].iter_mut().for_each(Node::relaunch);
    serve_together(&mut nodes, "first");

    nodes[2].kill();
    nodes[2].wipe();
    nodes[2].relaunch();
    let lost = wait_to_log(&nodes[2], "that its disk was lost", |report| report["lostDisk"] == true);
    assert_eq!(lost["state"], "waits");
    assert_eq!(get(nodes[2].address(), "/readyz").unwrap().status, 503);
    let all = format!(
        "--endpoints={},{}",
        nodes[2].config.client_url(),
        nodes[0].config.client_url()
    );
    let printed = crate::quoratectl::fails(&["status", &all]);
    assert!(
        printed.contains(" waits ") && printed.contains("it has a quorum"),
        "{printed}"
    );
    let id = id_of(&nodes[0], "m2");
    assert_eq!(lost["memberId"], id);
    assert_eq!(lost["clusterId"], report(&nodes[0]).unwrap()["clusterId"]);

    change(&nodes[0], &["member", "remove", &id]);
    let waits = wait_to_log(&nodes[2], "nothing of a lost disk", |report| {
        report.get("lostDisk").is_none()
    });
    assert_eq!((&waits["state"], waits.get("memberId")), (&"waits".into(), None));
    let url = format!("--peer-urls={}", nodes[2].config.peer_url());
    change(&nodes[0], &["member", "add", "m2", &url]);
    wait_to_log(&nodes[2], "that it serves", |report| report["state"] == "serves");
    serve_together(&mut nodes, "second");
}
