//! The end of each certificate that a member depends on is announced.

use std::collections::BTreeSet;

use quorate_kit::prometheus::Prometheus;
use quorate_kit::tls::{Link, Material};
use quorate_kit::{Node, ports, requires};

use super::{Labels, alerts};
use crate::support::{self, TestNode};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Files {
    Client,
    Peer,
    PeerClient,
}

/// A member with three chains, in one of which a link ends tomorrow.
fn start(ending: Option<(Files, Link)>) -> TestNode {
    support::start_with(|mut config| {
        let [client, peer, peer_client] = [Files::Client, Files::Peer, Files::PeerClient].map(|files| {
            let link = ending.filter(|ending| ending.0 == files).map(|ending| ending.1);
            Material::with_chain(&config.dir.join(format!("{files:?}")), link)
        });
        // Peers must trust the CA of the certificate with which the member dials.
        let trusted = [&peer.ca, &peer_client.ca].map(|path| std::fs::read_to_string(path).unwrap());
        std::fs::write(&peer.ca, trusted.concat()).unwrap();
        config.metrics_port = Some(ports::free());
        config.tls = Some(client);
        config.peer_tls = Some(peer);
        config
            .flag(&format!(
                "--peer-client-cert-file={}",
                peer_client.server.cert.display()
            ))
            .flag(&format!("--peer-client-key-file={}", peer_client.server.key.display()))
            .flag("--peer-cert-allowed-cn=server")
    })
}

#[test]
fn each_link_of_each_chain_fires_the_alert_and_is_named_in_the_log() {
    requires!(program("prometheus"));
    let healthy = start(None);
    let mut ending = Vec::new();
    for files in [Files::Client, Files::Peer, Files::PeerClient] {
        for (link, name) in [
            (Link::Root, "root"),
            (Link::Intermediate, "intermediate"),
            (Link::Leaf, "server"),
        ] {
            let test = start(Some((files, link)));
            crate::auto::wait_for_log(&test.node, &format!(r#"\"{name}\" of the "#));
            ending.push(test);
        }
    }
    let address = |node: &Node| node.metrics_address().unwrap();
    let members = ending.iter().chain([&healthy]);
    let targets = Vec::from_iter(members.map(|test| Labels::Plain.target(0, address(&test.node))));
    let server = Prometheus::start(&targets, &alerts::hasty_rules());
    server.moment();
    let expected = BTreeSet::from_iter(ending.iter().map(|test| address(&test.node).to_string()));
    server.wait_for("the alerts", || {
        let fired = server.fired(r#"alertname="QuorateCertificateExpires""#);
        let found = BTreeSet::from_iter(fired.iter().map(|alert| alert.label("instance").to_owned()));
        (found == expected)
            .then_some(())
            .ok_or(format!("{found:?}, and not {expected:?}"))
    });
}
