//! Secrets that cert-manager issues.

use serde_json::json;

use crate::fake_api::Fault;
use crate::{Fixture, controller};

/// The controller reads the clients' Secret several times in a round, and cert-manager can create it between any two.
#[tokio::test(start_paused = true)]
async fn the_clients_secret_gets_the_endpoints_whenever_it_is_issued() {
    let (source, _controller) = Fixture::serving(1).await;
    for reads_before_issue in 0..8 {
        let fixture = Fixture::new();
        for name in ["kv-server", "kv-peer", "kv-client"] {
            let mut secret = source.api.get("secrets", name).unwrap();
            secret["data"].as_object_mut().unwrap().remove("endpoints");
            secret["metadata"]["annotations"] = json!({ "cert-manager.io/certificate-name": name });
            secret["metadata"]["ownerReferences"] = json!([]);
            fixture.api.put("", "secrets", "cert-manager", secret);
        }
        let mut reads = 0;
        fixture.api.faults(move |call| {
            if call.verb != "get" || call.resource != "secrets" || call.name != "kv-client" {
                return None;
            }
            reads += 1;
            (reads <= reads_before_issue).then_some(Fault::Refused(404))
        });
        fixture.create_cluster(json!({ "tls": { "mode": "CertManager" } }));
        let _controller = controller(&fixture.api, &fixture.pods, "a");
        fixture.settles(3).await;

        let secret = fixture.api.get("secrets", "kv-client").unwrap();
        assert!(
            secret["data"]["endpoints"].is_string(),
            "issued after {reads_before_issue} reads"
        );
    }
}
