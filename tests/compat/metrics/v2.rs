//! The metrics of the v2 API, against etcd 3.4.

use quorate_kit::http::{self, Exchange};

use super::{Comparison, LIMIT, Role};

const FORM: [(&str, &str); 1] = [("Content-Type", "application/x-www-form-urlencoded")];

/// Method, what follows `/v2/keys`, and the status of the response.
type Call = (&'static str, &'static str, u16);

const KEYS: &[Call] = &[
    ("PUT", "/d/a?value=1", 201),
    ("PUT", "/d/a?value=2", 200),
    ("PUT", "/d/a?value=3&prevExist=true", 200),
    ("PUT", "/d/a?value=4&prevValue=3", 200),
    ("PUT", "/d/a?value=5&prevValue=3", 412),
    ("PUT", "/d/a?value=6&prevExist=false", 412),
    ("PUT", "/d/a?ttl=600&refresh=true", 200),
    ("PUT", "/d/b?value=1&prevExist=true", 404),
    ("PUT", "/d/b?value=1&prevExist=false", 201),
    ("PUT", "/d?value=1", 403),
    ("POST", "/d?value=1", 201),
    ("GET", "/d/a", 200),
    ("GET", "/d/a?quorum=true", 200),
    ("GET", "/d?recursive=true", 200),
    ("GET", "/missing", 404),
    ("GET", "/missing?quorum=true", 404),
    ("GET", "/missing?recursive=true", 404),
    ("GET", "/d?wait=true&waitIndex=1&recursive=true", 200),
    ("DELETE", "/d/a?prevValue=other", 412),
    ("DELETE", "/d/a?prevValue=4", 200),
    ("DELETE", "/d/a", 404),
    ("DELETE", "/d?recursive=true", 200),
    // Invalid requests are in no metric.
    ("PUT", "/a?ttl=x", 400),
    ("GET", "/a?recursive=x", 400),
    ("PATCH", "/a", 405),
];

#[test]
fn v2_metrics_count_what_etcds_count() {
    let Some(servers) = crate::v2::servers() else { return };
    let mut both = Comparison::start(&servers, &["--enable-v2"], &["etcd_http_", "etcd_debugging_store_"]);
    both.allow("v2");
    for role in [Role::Follower, Role::Leader] {
        send(&both, role, KEYS);
        for node in both.nodes(role) {
            let mut head = Exchange::begin(node.address(), b"HEAD /v2/keys/ HTTP/1.1\r\nHost: a\r\n\r\n");
            assert_eq!(head.head().0, 200);
        }
        both.check(&format!("requests for keys at the {role:?}"));
    }
    // etcd's count of plain reads is an exception, so ours is compared with the load: four `GET` and one `HEAD`.
    let ours = both.sides[0].values(Role::Follower);
    let is_gets =
        |family: &str, labels: &str| family == "etcd_debugging_store_reads_total" && labels == "action=\"get\"";
    let gets = ours.iter().find(|(series, _)| is_gets(&series.family, &series.labels));
    assert_eq!(gets.map(|(_, gets)| *gets), Some(5.0));

    let request = b"GET /v2/keys/t?wait=true&stream=true HTTP/1.1\r\nHost: a\r\n\r\n";
    let mut waits = both
        .nodes(Role::Follower)
        .map(|node| Exchange::begin(node.address(), request));
    for wait in &mut waits {
        wait.wait_up_to(LIMIT);
        assert_eq!(wait.head().0, 200);
    }
    both.check("a wait");
    send(&both, Role::Follower, &[("PUT", "/t?value=1&ttl=1", 201)]);
    for wait in &mut waits {
        assert!(wait.line().unwrap().contains(r#""action":"set""#));
        assert!(wait.line().unwrap().contains(r#""action":"expire""#));
    }
    both.check("an expiry");
    drop(waits);
    both.check("the end of a wait");

    both.allow("quorum reads");
    send(&both, Role::Follower, &[("GET", "/?quorum=true&recursive=true", 200)]);
    both.allow("below a key");
    send(
        &both,
        Role::Follower,
        &[("PUT", "/k?value=1", 201), ("PUT", "/k/a/b?value=1", 400)],
    );
    both.check("the requests that etcd counts several times");
}

fn send(both: &Comparison, role: Role, calls: &[Call]) {
    for node in both.nodes(role) {
        for (method, target, status) in calls {
            let response = http::request(node.address(), method, &format!("/v2/keys{target}"), &FORM, b"").unwrap();
            assert_eq!(response.status, *status, "{method} {target}: {}", response.text());
        }
    }
}
