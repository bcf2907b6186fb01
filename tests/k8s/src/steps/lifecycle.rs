//! Installations, upgrades and uninstallations of the chart.

use std::time::{Duration, Instant};

use quorate_kit::load::Endpoint;
use quorate_kit::tls::{ClientFiles, Material};
use quorate_kit::{Client, background};

use crate::kubectl::{attempt, wait_for};
use crate::release::{NAME, Release, TIMEOUT, finish};
use crate::settings::Settings;

pub fn install(settings: &Settings) -> String {
    let began = Instant::now();
    let release = Release::install(settings, "install", &[]);
    release.wait_members(3, TIMEOUT);
    let ready = began.elapsed();
    release.put("greeting", "hello");
    assert_eq!(release.read("greeting").as_deref(), Some("hello"));
    refuses_untrusted_clients(&release);
    release.exec("endpoint status").unwrap();
    format!("3 members after {:.1} s", ready.as_secs_f32())
}

/// Members refuse clients without TLS, and those with the certificate of another authority.
fn refuses_untrusted_clients(release: &Release) {
    let own = release.endpoints().unwrap().remove(0);
    let other = Material::create(&release.dir.join("stranger"));
    let untrusted = ClientFiles {
        client: other.client,
        ..own.tls.unwrap()
    };
    for (url, tls) in [
        (own.url.replace("https://", "http://"), None),
        (own.url, Some(untrusted)),
    ] {
        let endpoint = Endpoint { url, tls };
        let response = background::wait_for(async move {
            let client = Client::new(vec![endpoint.rpc()]).without_retries();
            client.get("greeting").await
        });
        assert!(response.is_err(), "a member has responded to a stranger: {response:?}");
    }
}

pub fn reinstall(settings: &Settings) -> String {
    let release = Release::install(settings, "reinstall", &[]);
    release.wait_members(3, TIMEOUT);
    release.put("kept", "over the uninstallation");
    let before = release.ids();

    let began = Instant::now();
    release.uninstall();
    let uninstalled = began.elapsed();
    let began = Instant::now();
    release.helm("install", &[]);
    release.wait_members(3, TIMEOUT);
    let back = began.elapsed();
    assert_eq!(release.read("kept").as_deref(), Some("over the uninstallation"));
    assert_eq!(release.ids(), before, "the members must be the same");
    format!(
        "uninstalled in {:.1} s, installed in {:.1} s",
        uninstalled.as_secs_f32(),
        back.as_secs_f32()
    )
}

pub fn upgrade(settings: &Settings) -> String {
    upgrade_with(settings, "upgrade", "RollingUpdate")
}

pub fn connections(settings: &Settings) -> String {
    let release = Release::install(settings, "connections", &[]);
    release.wait_healthy(3);
    let address = release.kubectl(&["get", "service/kv-client", "-o=jsonpath={.spec.clusterIP}"]);
    // Only the Nodes have the rules of kube-proxy.
    let probe = format!("exec 3<>/dev/tcp/{address}/2379");
    let connect = || {
        attempt(
            "ip",
            &["netns", "exec", "node1", "timeout", "5", "bash", "-c", &probe],
            "",
        )
    };
    wait_for("the Service", TIMEOUT, connect);
    let mut outcomes = Vec::new();
    std::thread::scope(|scope| {
        let upgrade = scope.spawn(|| release.try_helm("upgrade --wait --set=image.tag=next").unwrap());
        while !upgrade.is_finished() {
            outcomes.push(connect());
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    let failed: Vec<_> = outcomes.iter().filter(|outcome| outcome.is_err()).collect();
    assert!(failed.is_empty(), "{failed:?}");
    format!("all {} connections were accepted", outcomes.len())
}

pub fn ordered(settings: &Settings) -> String {
    upgrade_with(settings, "ordered", "OnDelete")
}

fn upgrade_with(settings: &Settings, namespace: &str, strategy: &str) -> String {
    let value = format!("updateStrategy={strategy}");
    let release = Release::install(settings, namespace, &[&value]);
    release.wait_members(3, TIMEOUT);
    release.scale(5);
    let members = release.ids();
    let before = release.wait_leader();
    let load = release.load();
    load.wait_acknowledged(100);
    let began = Instant::now();
    release
        .try_helm(&format!("upgrade --wait --set=image.tag=next,{value}"))
        .unwrap();
    if strategy == "RollingUpdate" {
        let set = release.get(&["statefulset", NAME]).unwrap();
        assert_eq!(set["status"]["updatedReplicas"], 5, "Helm has not waited");
    }
    release.wait_image("next");
    let time = began.elapsed();
    let set = release.get(&["statefulset", NAME]).unwrap();
    assert_eq!(
        set["spec"]["replicas"], 5,
        "helm upgrade has changed the number of replicas"
    );
    assert_eq!(release.ids(), members, "the members must be the same");
    // Each change of the leader starts a new term.
    let after = release.wait_leader();
    let changes = after.term - before.term;
    let measured = format!(
        "{:.1} s, changes of the leader: {changes}; {}",
        time.as_secs_f32(),
        finish(load)
    );
    // While the release exists, because a failure then prints the members' logs.
    assert!(strategy == "RollingUpdate" || changes <= 1, "{measured}");
    measured
}
