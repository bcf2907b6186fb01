//! A real API server of Kubernetes, whose datastore is the node of this repository. It has no controllers and no
//! kubelet, so it checks and stores objects, and starts no pods.

use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_kit::tools::{self, require};
use quorate_kit::{Binary, Config, Node, ports, wait};
use serde_json::Value;

use crate::helm::{self, Object};
use crate::{certificate_job, docs, import, manifests, operator, subchart, upgrade};

/// One test, because the server takes some seconds to start.
#[test]
fn a_real_server_accepts_charts_and_samples() {
    let Some(server) = Server::start() else { return };
    certificate_job::secrets_are_created_kept_and_renewed(&server);
    certificate_job::the_job_of_the_manifests_owns_its_role_binding(&server);
    import::an_upgrade_takes_the_service_over(&server);
    upgrade::an_upgrade_keeps_what_the_cluster_has(&server);
    upgrade::earlier_releases_can_be_upgraded(&server);
    operator::clusters_survive_an_uninstallation(&server);
    docs::the_example_in_the_notes_is_valid(&server);
    upgrade::old_volumes_count_among_the_founders(&server);
    subchart::an_existing_release_keeps_its_names(&server);
    manifests::samples_are_valid(&server);
    upgrade::no_upgrade_restarts_a_pod_whose_claim_is_deleted(&server);
}

#[test]
fn a_server_that_replaces_unready_pods_at_once_leaves_rollouts_to_the_controller() {
    let Some(server) = Server::start_with(&["--feature-gates=MaxUnavailableStatefulSet=true"]) else {
        return;
    };
    upgrade::the_controller_takes_over_rollouts_that_could_spread(&server);
}

/// Ends the server when the pipe is closed, which the kernel does even if the test process is killed.
const KILL_WITH_PARENT: &str = r#""$@" & server=$!; read -r _; kill -9 "$server""#;

pub struct Server {
    shell: Child,
    url: String,
    _datastore: Node,
    dir: tempfile::TempDir,
}

impl Server {
    /// `None` if kube-apiserver or Helm is not installed.
    pub fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    fn start_with(flags: &[&str]) -> Option<Self> {
        let program = require(tools::KUBE_APISERVER)?;
        require(tools::HELM)?;
        let dir = tempfile::tempdir().unwrap();
        let datastore = Node::start(Config::new(
            Binary::under_test(env!("CARGO_BIN_EXE_quorate")),
            dir.path(),
        ));
        // For the tokens of service accounts.
        let [private, public] = ["private.pem", "public.pem"].map(|file| dir.path().join(file));
        let pair = rcgen::KeyPair::generate().unwrap();
        std::fs::write(&private, pair.serialize_pem()).unwrap();
        std::fs::write(&public, pair.public_key_pem()).unwrap();
        let tokens = dir.path().join("tokens");
        std::fs::write(&tokens, "test,admin,admin,system:masters\n").unwrap();
        let port = ports::free();
        let log = std::fs::File::create(dir.path().join("server.log")).unwrap();
        let shell = Command::new("/bin/sh")
            .args(["-c", KILL_WITH_PARENT, "sh"])
            .arg(program)
            .arg(format!("--etcd-servers=http://{}", datastore.address()))
            .arg(format!("--secure-port={port}"))
            .arg("--bind-address=127.0.0.1")
            .arg(format!("--cert-dir={}", dir.path().join("certificates").display()))
            .arg(format!("--service-account-key-file={}", public.display()))
            .arg(format!("--service-account-signing-key-file={}", private.display()))
            .arg("--service-account-issuer=https://kubernetes.default.svc")
            .arg("--service-cluster-ip-range=10.96.0.0/16")
            .arg(format!("--token-auth-file={}", tokens.display()))
            .arg("--authorization-mode=RBAC")
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let server = Self {
            shell,
            url: format!("https://127.0.0.1:{port}"),
            _datastore: datastore,
            dir,
        };
        server.write_kubeconfig();
        wait::until("an API server that is ready", Duration::from_secs(60), || {
            server.request("GET", "/readyz", None).ok()
        });
        Some(server)
    }

    pub fn port(&self) -> &str {
        self.url.rsplit(':').next().unwrap()
    }

    /// The certificates that a client must trust, as PEM.
    pub fn ca(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("certificates/apiserver.crt")).unwrap()
    }

    fn write_kubeconfig(&self) {
        let config = serde_json::json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{ "name": "c", "cluster": { "server": self.url, "insecure-skip-tls-verify": true } }],
            "users": [{ "name": "u", "user": { "token": "test" } }],
            "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "u" } }],
            "current-context": "c",
        });
        std::fs::write(self.kubeconfig(), config.to_string()).unwrap();
    }

    fn kubeconfig(&self) -> std::path::PathBuf {
        self.dir.path().join("kubeconfig")
    }

    /// Returns the server's response; `Err` if it refuses the request.
    pub fn request(&self, method: &str, path: &str, body: Option<&Value>) -> Result<String, String> {
        let kind = match method {
            "PATCH" => "application/merge-patch+json",
            _ => "application/json",
        };
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--show-error",
            "--insecure",
            "--fail-with-body",
            "--request",
            method,
        ])
        .args(["--header", "Authorization: Bearer test"])
        .args(["--header", &format!("Content-Type: {kind}")])
        .args(["--data-binary", "@-", &format!("{}{path}", self.url)])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
        let mut curl = curl.spawn().unwrap();
        let body = body.map(Value::to_string).unwrap_or_default();
        curl.stdin.take().unwrap().write_all(body.as_bytes()).unwrap();
        let output = curl.wait_with_output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        if output.status.success() {
            Ok(text)
        } else {
            Err(text + &String::from_utf8_lossy(&output.stderr))
        }
    }

    pub fn get(&self, path: &str) -> Object {
        let response = self
            .request("GET", path, None)
            .unwrap_or_else(|error| panic!("{path}: {error}"));
        Object(serde_json::from_str(&response).unwrap())
    }

    /// Creates an object in the namespace `prod`. `kind` is the plural with its API. Unknown fields are errors.
    pub fn create(&self, kind: &str, object: &Object) -> Result<(), String> {
        let path = format!("/apis/{}?fieldValidation=Strict", namespaced(kind));
        self.request("POST", &path, Some(&object.0)).map(drop)
    }

    /// Changes some fields. `manager` is who does it.
    pub fn patch(&self, path: &str, manager: &str, change: &Value) {
        let path = format!("{path}?fieldManager={manager}");
        self.request("PATCH", &path, Some(change)).unwrap();
    }

    /// Installs or upgrades a release in the namespace `prod`. Jobs are left out, because nothing would run them.
    pub fn helm(&self, action: &str, release: &str, chart: &Path, values: &[&str]) -> Result<(), String> {
        let (action, flag) = action.split_once(' ').unwrap_or((action, "--reset-values"));
        let mut helm = self.release(action, release);
        match action {
            "install" => helm.arg("--create-namespace"),
            // Otherwise an upgrade without values keeps those of the last one.
            _ => helm.arg(flag),
        };
        helm::set(helm.arg(chart), values);
        finish(&mut helm)
    }

    pub fn notes(&self, release: &str) -> String {
        let mut helm = helm::command().unwrap();
        helm.env("KUBECONFIG", self.kubeconfig())
            .args(["get", "notes", release, "--namespace=prod"]);
        String::from_utf8(helm.output().unwrap().stdout).unwrap()
    }

    pub fn rollback(&self, release: &str, revision: &str) {
        finish(self.release("rollback", release).arg(revision)).unwrap();
    }

    pub fn uninstall(&self, release: &str) {
        finish(&mut self.release("uninstall", release)).unwrap();
    }

    fn release(&self, action: &str, release: &str) -> Command {
        let mut helm = helm::command().unwrap();
        helm.env("KUBECONFIG", self.kubeconfig());
        helm.args([action, release, "--namespace=prod", "--no-hooks"]);
        helm
    }
}

/// `apps/v1/statefulsets` in the namespace `prod`.
pub fn namespaced(kind: &str) -> String {
    let (api, plural) = kind.rsplit_once('/').unwrap();
    format!("{api}/namespaces/prod/{plural}")
}

fn finish(helm: &mut Command) -> Result<(), String> {
    let output = helm.output().unwrap();
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.shell.stdin.take());
        let _ = self.shell.wait();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.dir.path().join("server.log")).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            eprintln!(
                "the end of the API server's log:\n{}",
                lines[lines.len().saturating_sub(20)..].join("\n")
            );
        }
    }
}
