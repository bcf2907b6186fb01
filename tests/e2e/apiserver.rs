//! Starts and calls a real kube-apiserver.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Kills the process when it is dropped.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub fn start_apiserver(program: &Path, dir: &Path, port: u16, flags: &[String]) -> Process {
    let pair = rcgen::KeyPair::generate().unwrap();
    fs::write(dir.join("private.pem"), pair.serialize_pem()).unwrap();
    fs::write(dir.join("public.pem"), pair.public_key_pem()).unwrap();
    fs::write(dir.join("tokens"), "test,admin,admin,system:masters\n").unwrap();
    let log = File::create(dir.join("apiserver.log")).unwrap();
    let mut command = Command::new(program);
    command
        .current_dir(dir)
        .args(flags)
        .arg(format!("--secure-port={port}"))
        .args([
            "--bind-address=127.0.0.1",
            "--cert-dir=certificates",
            "--service-account-key-file=public.pem",
            "--service-account-signing-key-file=private.pem",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--token-auth-file=tokens",
        ]);
    Process(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
}

pub fn curl(port: u16, path: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--insecure", "--fail", "--no-buffer", "--noproxy", "*"]);
    curl.args([
        "--header",
        "Authorization: Bearer test",
        "--header",
        "Content-Type: application/json",
    ]);
    curl.arg(format!("https://127.0.0.1:{port}{path}"));
    curl
}
