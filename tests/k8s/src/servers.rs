//! Servers beside the test cluster, which its pods reach at the control plane's address.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};

use crate::kubectl::{kubectl, wait_for};
use crate::release::TIMEOUT;
use crate::settings::Settings;

const S3: &str = "10.245.0.1:9000";
pub const ETCD_URL: &str = "http://10.245.0.1:12379";

static S3_SERVERS_STARTED: AtomicU32 = AtomicU32::new(0);

/// Killed when it is dropped.
pub struct Server {
    command: Command,
    process: Child,
    pub dir: PathBuf,
}

impl Server {
    /// `tool`: below target/tools, where `tests/setup` installs it.
    fn start(settings: &Settings, tool: &str, address: &str, prepare: impl FnOnce(&mut Command, &PathBuf)) -> Self {
        let dir = settings.dir.join(tool.rsplit('/').next().unwrap());
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).unwrap();
        let mut command = Command::new(tool_path(settings, tool));
        prepare(command.stdout(Stdio::null()).stderr(Stdio::null()), &dir);
        let process = command
            .spawn()
            .unwrap_or_else(|error| panic!("{tool}: {error}; run tests/setup"));
        let server = Self { command, process, dir };
        wait_for(tool, TIMEOUT, || {
            TcpStream::connect(address).map_err(|error| error.to_string())
        });
        server
    }

    pub fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    pub fn restart(&mut self) {
        self.process = self.command.spawn().unwrap();
    }

    pub fn change_s3_key(&mut self, key: &str) {
        self.kill();
        self.command.env("MINIO_ROOT_PASSWORD", key);
        self.restart();
    }

    /// MinIO with the bucket `backups`.
    pub fn s3(settings: &Settings) -> Self {
        S3_SERVERS_STARTED.fetch_add(1, Ordering::Relaxed);
        Self::start(settings, "conda/bin/minio", S3, |command, dir| {
            std::fs::create_dir(dir.join("backups")).unwrap();
            command.args(["server", "--quiet", "--address", S3]).arg(dir);
            command.env("MINIO_ROOT_USER", s3_user());
            command.env("MINIO_ROOT_PASSWORD", "correct-key");
            command.envs([
                ("MINIO_BROWSER", "off"),
                ("MINIO_UPDATE", "off"),
                ("HOME", dir.to_str().unwrap()),
            ]);
        })
    }

    /// Also installs its CRDs.
    pub fn cert_manager(settings: &Settings) -> Self {
        let dir = tool_path(settings, "cert-manager");
        kubectl(&["apply", "--server-side", "-f", dir.join("crds").to_str().unwrap()]);
        kubectl(&["wait", "crds", "--all", "--for=condition=Established"]);
        let log = std::fs::File::create(settings.dir.join("log/cert-manager.log")).unwrap();
        let mut command = Command::new(dir.join("cert-manager"));
        let process = command.stderr(log).spawn().unwrap();
        Self { command, process, dir }
    }

    pub fn etcd(settings: &Settings) -> Self {
        Self::start(settings, "etcd/etcd", &ETCD_URL["http://".len()..], |command, dir| {
            command
                .arg("--data-dir")
                .arg(dir)
                .arg("--listen-peer-urls=http://127.0.0.1:12380");
            command.args(["--listen-client-urls", ETCD_URL, "--advertise-client-urls", ETCD_URL]);
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

pub fn tool_path(settings: &Settings, tool: &str) -> PathBuf {
    settings.scripts.join("../../../target/tools").join(tool)
}

/// Each server has its own user, because a backup's pod of the step before can still be running, and would write to it.
fn s3_user() -> String {
    format!("tester-{}", S3_SERVERS_STARTED.load(Ordering::Relaxed))
}

/// The entries of a Secret for the latest [`Server::s3`].
pub fn s3_credentials(key: &str) -> Value {
    json!({
        "AWS_ENDPOINT": format!("http://{S3}"),
        "AWS_ALLOW_HTTP": "true",
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": s3_user(),
        "AWS_SECRET_ACCESS_KEY": key,
    })
}
