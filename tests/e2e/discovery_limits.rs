//! Limits on what anonymous callers can store in the discovery service, and read from it.

use quorate_kit::Node;
use quorate_kit::http::{Response, request};

use crate::support::{self, TestNode};

fn send(node: &Node, method: &str, target: &str) -> Response {
    request(node.address(), method, target, &[], b"").unwrap()
}

/// A service and the path of a token for three members.
fn service() -> (TestNode, String) {
    let own = support::start_with(|config| config.flag("--serve-discovery"));
    let token = send(&own.node, "GET", "/new?size=3")
        .text()
        .replace(&own.node.config.client_url(), "");
    (own, token)
}

#[test]
fn entries_are_limited_in_size_and_number_by_any_route() {
    let (own, token) = service();
    let address = own.node.address();
    let put = |target: String| request(address, "PUT", &target, &[], b"").unwrap();
    let routes = [token.clone(), format!("/v2/keys/_etcd/registry{token}")];
    for route in &routes {
        let refused = put(format!("{route}/a?value={}", "x".repeat(17_000)));
        assert!(refused.status == 400 && refused.text().contains("16384 bytes"));
    }
    assert_eq!(put(format!("{token}/ff?value=1")).status, 201);
    for directory in ["/_quorate", ""] {
        let accepted = std::thread::scope(|scope| {
            let targets = (0..40).map(|id| format!("{}{directory}/{id}?value=1", routes[id % 2]));
            let writers: Vec<_> = targets.map(|target| scope.spawn(|| put(target).status)).collect();
            writers
                .into_iter()
                .map(|writer| writer.join().unwrap())
                .filter(|status| *status == 201)
                .count()
        });
        assert!((16..=19).contains(&accepted), "{accepted}");
    }
    assert!(put(format!("{token}/fe?value=1")).text().contains("too many entries"));
    assert_eq!(put(format!("{token}/ff?value={}", "x".repeat(99))).status, 200);
}

#[test]
fn tokens_cannot_be_listed() {
    let (own, token) = service();
    assert_eq!(send(&own.node, "PUT", "/v2/keys/other?value=1").status, 201);
    for directory in ["/", "/_etcd", "/_etcd/registry", "/%5Fetcd/registry/"] {
        for query in ["recursive=true", "recursive=true&wait=true&waitIndex=1"] {
            let response = send(&own.node, "GET", &format!("/v2/keys{directory}?{query}"));
            assert_eq!(response.status, if directory == "/" { 200 } else { 401 });
            assert!(!response.text().contains(&token), "{directory}?{query}");
        }
    }
}

#[test]
fn a_token_url_may_end_with_a_slash() {
    let (own, token) = service();
    assert_eq!(send(&own.node, "PUT", &format!("{token}/1?value=member")).status, 201);
    assert!(send(&own.node, "GET", &format!("{token}/")).text().contains("member"));
}
