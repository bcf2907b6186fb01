//! The controller's dashboard, in a real Prometheus that scrapes the controller's metrics.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use quorate_kit::prometheus::{Dashboard, Expected, Prometheus, Rates, Target, now};
use quorate_kit::requires;
use quorate_runtime::metrics::{CONTENT_TYPE, Registry};
use serde_json::json;

use crate::fake_api::seconds_ago;
use crate::{Fixture, controller_with, pass};

const DASHBOARD: &str = include_str!("../../../../charts/quorate-operator/files/dashboard.json");
const CLUSTER: &str = "prod/kv";
const DAY_SECS: f64 = 86_400.0;

/// Serves the metrics from a thread, because the controller's own runtime stands still while the test queries.
fn serve(registry: Arc<Registry>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let page = registry.scrape();
            // Prometheus may have given up on this scrape.
            let _ = write!(stream, "HTTP/1.0 200 OK\r\nContent-Type: {CONTENT_TYPE}\r\n\r\n{page}");
        }
    });
    address
}

#[tokio::test(start_paused = true)]
async fn the_dashboard_shows_a_cluster_that_serves_and_then_loses_its_quorum() {
    requires!(program("prometheus"), Procfs);
    let registry = Arc::new(Registry::new());
    let address = serve(registry.clone());
    let server = Prometheus::start(&[Target::new(address, "controller").in_pod("system", "a")], &[]);
    let fixture = Fixture::new();
    fixture.create_cluster(json!({ "replicas": 3, "tls": { "lifetime": "30d" } }));
    let _controller = controller_with(&fixture.api, &fixture.pods, "a", registry);
    fixture.settles(3).await;
    fixture.create(
        "QuorateBackup",
        "quoratebackups",
        "b",
        json!({ "store": { "claim": "b" } }),
    );
    fixture.api.edit("quoratebackups", "b", "test", |backup| {
        backup["status"]["lastRestorableTime"] = seconds_ago(7200).into();
    });
    pass(20).await;
    let since = server.moment();
    // One member more is an action, and takes at least one round.
    fixture.create_cluster(json!({ "replicas": 4, "tls": { "lifetime": "30d" } }));
    fixture.settles(4).await;
    pass(20).await;

    let dashboard = Dashboard::new(DASHBOARD, &[("job", "controller")]);
    let replica = format!("a {address}");
    let serving = [
        Expected::level("Active replicas").is("replicas", 1),
        Expected::level("Clusters").is("count", 1),
        Expected::level("Unavailable").is("count", 0),
        // Its backup is overdue.
        Expected::level("Degraded").is("count", 1),
        Expected::level("Stalled").is("count", 0),
        Expected::level("Failing backups").is("count", 1),
        Expected::level("Ready").is(CLUSTER, 0),
        Expected::level("Members serving").is(CLUSTER, 4),
        Expected::level("Members missing").is(CLUSTER, 0),
        Expected::level("Time until a certificate expires").within(CLUSTER, 29.0 * DAY_SECS..=31.0 * DAY_SECS),
        Expected::level("Age of the last restorable moment").within("prod/b", 7200.0..=7800.0),
        Expected::counted("Reconciliations per second").within("done", 1.0..=fixture.api.calls().len() as f64),
        Expected::level("Actions since the start")
            .is("add-member done", 1)
            .others(1.0..=4.0),
        Expected::level("Resident memory").within(&replica, 1e6..=1e10),
        Expected::counted("CPU").within(&replica, 0.0..=1e4),
    ];
    dashboard.assert_covered_by(&serving);
    let at = server.moment();
    if let Err(differences) = dashboard.compare(&server, &serving, Rates::GrowthSince(since), at) {
        panic!("{differences}");
    }
    assert_eq!(Vec::from_iter(dashboard.choices(&server, "job", at)), ["controller"]);
    assert_eq!(Vec::from_iter(dashboard.choices(&server, "namespace", at)), ["prod"]);

    for pod in ["kv-1", "kv-2", "kv-3"] {
        fixture.pods.wipe(pod);
    }
    pass(600).await;
    let without_quorum = [
        Expected::level("Unavailable").is("count", 1),
        Expected::level("Degraded").is("count", 1),
        Expected::level("Stalled").is("count", u8::from(fixture.condition("Stalled")["status"] == "True")),
        Expected::level("Ready").is(CLUSTER, 0),
        Expected::level("Members missing").is(CLUSTER, 3),
    ];
    let rates = Rates::GrowthSince(since);
    server.wait_for("the panels", || {
        dashboard.compare(&server, &without_quorum, rates, now())
    });

    let unscraped = Dashboard::new(DASHBOARD, &[("job", "gone")]);
    let unknown = [
        Expected::level("Active replicas").is("replicas", 0),
        Expected::level("Unavailable"),
    ];
    assert_eq!(unscraped.compare(&server, &unknown, rates, now()), Ok(()));
}
