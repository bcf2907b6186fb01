//! A second kube-apiserver, which keeps its objects in a cluster of the chart.

use std::fs::File;
use std::process::{Child, Command, Stdio};

use quorate_kit::load::Endpoint;

use crate::kubectl::{attempt, wait_for};
use crate::release::{Release, TIMEOUT};
use crate::settings::Settings;

/// The first API server has the same address and another port.
const ADDRESS: &str = "10.245.0.1";
const PORT: u16 = 7443;

/// The process exits with its owner.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill(); // fails only if it has exited
        let _ = self.0.wait();
    }
}

pub fn apiserver(settings: &Settings) -> String {
    let release = Release::install(settings, "apiserver", &[]);
    release.wait_members(3, TIMEOUT);
    let _server = start(settings, &release.endpoints().unwrap());
    let server = format!("--server=https://{ADDRESS}:{PORT}");
    let call = |args: &[&str]| attempt("kubectl", &[&[server.as_str()], args].concat(), "");
    let (_, ready) = wait_for("the second API server", TIMEOUT, || call(&["get", "--raw", "/readyz"]));
    call(&["create", "namespace", "second"]).unwrap();
    let stored = release.read("/registry/namespaces/second");
    assert!(stored.is_some(), "the API server keeps its objects elsewhere");
    format!("ready after {:.1} s", ready.as_secs_f32())
}

fn start(settings: &Settings, endpoints: &[Endpoint]) -> Server {
    let urls: Vec<&str> = endpoints.iter().map(|endpoint| endpoint.url.as_str()).collect();
    let tls = endpoints[0].tls.as_ref().unwrap();
    let log = File::create(settings.dir.join("log/second-apiserver.log")).unwrap();
    let mut command = Command::new("kube-apiserver");
    command
        .current_dir(settings.dir.join("pki"))
        .arg(format!("--advertise-address={ADDRESS}"))
        .arg(format!("--secure-port={PORT}"))
        .arg(format!("--etcd-servers={}", urls.join(",")))
        .arg(format!("--etcd-cafile={}", tls.ca.display()))
        .arg(format!("--etcd-certfile={}", tls.client.cert.display()))
        .arg(format!("--etcd-keyfile={}", tls.client.key.display()))
        .args(["--service-cluster-ip-range=10.97.0.0/16", "--authorization-mode=RBAC"])
        .args(["--tls-cert-file=apiserver.crt", "--tls-private-key-file=apiserver.key"])
        .args([
            "--token-auth-file=tokens.csv",
            "--service-account-issuer=https://second",
        ])
        .args(["--service-account-key-file=service-accounts.key"])
        .args(["--service-account-signing-key-file=service-accounts.key"])
        .stdout(Stdio::null())
        .stderr(log);
    Server(command.spawn().unwrap())
}
