//! Metrics that name the versions and the feature gates of this member.

use quorate_config::Gates;
use quorate_runtime::metrics::{GO_VERSION, Kind, Page, labels};
use quorate_types::version::{CLUSTER_VERSION, ETCD_VERSION, QUORATE_VERSION};

/// `cluster_version` is `None` until the member serves.
pub fn write(page: &mut Page, cluster_version: Option<&str>) {
    let mut one = |name: &'static str, help: &str, label: &str, value: &str| {
        page.family(name, help, Kind::Gauge)
            .sample(&labels(&[(label, value)]), 1.0);
    };
    one(
        "etcd_server_version",
        "The etcd version that is served.",
        "server_version",
        ETCD_VERSION,
    );
    one(
        "etcd_server_go_version",
        "For dashboards that expect it; this node is not written in Go.",
        "server_go_version",
        GO_VERSION,
    );
    one(
        "etcd_cluster_version",
        "The version that the members agreed on.",
        "cluster_version",
        cluster_version.unwrap_or(CLUSTER_VERSION),
    );
    one(
        "quorate_build_info",
        "Quorate's own version.",
        "version",
        QUORATE_VERSION,
    );
}

pub fn write_feature_gates(page: &mut Page, gates: &Gates) {
    let mut features = page.family(
        "etcd_server_feature_enabled",
        "1 for features that are switched on.",
        Kind::Gauge,
    );
    for (gate, on) in gates.all() {
        let labels = labels(&[("name", gate.name), ("stage", gate.stage)]);
        features.sample(&labels, f64::from(u8::from(on)));
    }
}
