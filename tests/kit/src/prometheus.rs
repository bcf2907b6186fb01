//! A real Prometheus server that scrapes every second, and the [`Dashboard`]s that query it.
//!
//! A scrape may time out on a busy machine. So a test either waits for a result, or queries at a [`Prometheus::moment`].

mod dashboard;
mod rules;

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{http, ports, reaper, tools};

pub use dashboard::{Dashboard, Expected, Rates};
pub use rules::shortened;

/// Prometheus takes five to ten seconds to find its targets.
const LIMIT: Duration = Duration::from_secs(90);
/// Nothing changes between two scrapes, and queries cost CPU time.
const POLL: Duration = Duration::from_millis(200);

/// An address with `/metrics`, and the labels that service discovery would give it.
#[derive(Clone, Debug)]
pub struct Target {
    address: SocketAddr,
    labels: BTreeMap<&'static str, String>,
}

impl Target {
    pub fn new(address: SocketAddr, job: &str) -> Self {
        let labels = BTreeMap::from([("job", job.to_owned())]);
        Self { address, labels }
    }

    pub fn in_pod(mut self, namespace: &str, pod: &str) -> Self {
        self.labels.insert("namespace", namespace.to_owned());
        self.labels.insert("pod", pod.to_owned());
        self
    }
}

/// One series of the result of a query.
#[derive(Clone, Debug)]
pub struct Sample {
    pub labels: BTreeMap<String, String>,
    pub value: f64,
}

impl Sample {
    /// A missing label is empty, as in PromQL.
    pub fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }
}

/// The present Unix time in seconds, with Prometheus's precision.
pub fn now() -> f64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as f64 / 1000.0
}

/// The server is killed when this is dropped.
#[derive(Debug)]
pub struct Prometheus {
    child: Child,
    address: SocketAddr,
    targets: usize,
    dir: TempDir,
}

impl Prometheus {
    /// Starts a server with these groups of rules. The test must begin with `requires!(program("prometheus"))`.
    pub fn start(targets: &[Target], groups: &[Value]) -> Self {
        let discovered = |target: &Target| json!({ "targets": [target.address.to_string()], "labels": target.labels });
        let discovered: Vec<_> = targets.iter().map(discovered).collect();
        let job = json!({ "job_name": "all", "honor_labels": true, "static_configs": discovered });
        let mut server = Self::with_jobs(&tools::required(tools::program("prometheus")), &[job], groups);
        server.targets = targets.len();
        server
    }

    /// Starts `program` with these scrape configurations. Such a server has no [`Self::moment`].
    pub fn with_jobs(program: &Path, jobs: &[Value], groups: &[Value]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": ["rules.json"],
            "scrape_configs": jobs,
        });
        for (file, content) in [("config.json", config), ("rules.json", json!({ "groups": groups }))] {
            std::fs::write(dir.path().join(file), content.to_string()).unwrap();
        }
        let address = SocketAddr::from(([127, 0, 0, 1], ports::free()));
        let child = Command::new(program)
            .args(["--config.file=config.json", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(&dir)
            .stderr(File::create(dir.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        reaper::runs(child.id().cast_signed());
        let server = Self {
            child,
            address,
            targets: 0,
            dir,
        };
        server.wait_for("Prometheus to start", || match http::get(address, "/-/ready") {
            Ok(response) if response.status == 200 => Ok(()),
            _ => Err(std::fs::read_to_string(server.dir.path().join("log")).unwrap()),
        });
        server
    }

    /// Calls `check` until it returns a value. If that takes too long, the failure shows the last error.
    #[track_caller]
    pub fn wait_for<T>(&self, what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
        let deadline = Instant::now() + LIMIT;
        loop {
            match check() {
                Ok(value) => return value,
                Err(error) => assert!(Instant::now() < deadline, "timed out waiting for {what}: {error}"),
            }
            std::thread::sleep(POLL);
        }
    }

    /// The `data` of a response of the HTTP API, such as `rules`.
    pub fn api(&self, path: &str) -> Value {
        data(&http::get(self.address, &format!("/api/v1/{path}")).unwrap(), path)
    }

    /// # Panics
    /// When the expression is invalid, or can't be evaluated.
    pub fn query(&self, expression: &str, at: f64) -> Vec<Sample> {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let form = format!("time={at:.3}&query={encoded}");
        let headers = [("Content-Type", "application/x-www-form-urlencoded")];
        let response = http::request(self.address, "POST", "/api/v1/query", &headers, form.as_bytes()).unwrap();
        let sample = |series: &Value| Sample {
            labels: serde_json::from_value(series["metric"].clone()).unwrap(),
            value: series["value"][1].as_str().unwrap().parse().unwrap(),
        };
        let data = data(&response, expression);
        data["result"].as_array().unwrap().iter().map(sample).collect()
    }

    /// The alerts with these labels that have fired at any time. `labels` is a selector such as `alertname="A"`.
    pub fn fired(&self, labels: &str) -> Vec<Sample> {
        let alerts = format!(r#"max_over_time(ALERTS{{alertstate="firing",{labels}}}[1h])"#);
        self.query(&alerts, now())
    }

    /// Returns a time at which the last scrape of each target has begun after this call, and has succeeded. Queries at
    /// that time always give the same result.
    pub fn moment(&self) -> f64 {
        let scraped_since = |since: f64, at: f64| {
            let found = self.query(&format!("timestamp(up) > {since:.3} and up == 1"), at);
            if found.len() == self.targets {
                return Ok(at);
            }
            Err(format!("only these were scraped: {found:?}"))
        };
        let called = now();
        self.wait_for("a moment without a failed scrape", || {
            let at = scraped_since(called, now())?;
            // A scrape that is under way will be dated to its start.
            self.wait_for("the next scrapes", || scraped_since(at, now()));
            scraped_since(called, at)
        })
    }
}

fn data(response: &http::Response, request: &str) -> Value {
    assert_eq!(response.status, 200, "{request}: {}", response.text());
    serde_json::from_slice::<Value>(&response.body).unwrap()["data"].take()
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        reaper::ended(self.child.id().cast_signed());
    }
}
