//! Helpers that the tests of this suite share.

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use quorate_kit::{Binary, Config, Node, Rpc};
use quorate_types::proto::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use tonic::Status;

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Without this flag, old revisions give way before a member refuses a write.
pub const KEEP_HISTORY: &str = "--auto-compaction-retention=0";

/// A node and its directory. The fields are dropped in this order, so the node stops before its files are deleted.
pub struct TestNode {
    pub node: Node,
    pub dir: TestDir,
}

/// A temporary directory for one test.
pub struct TestDir {
    dir: TempDir,
}

impl TestDir {
    pub fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
        }
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

pub fn binary() -> Binary {
    Binary::under_test(env!("CARGO_BIN_EXE_quorate"))
}

/// The config of a single member in a new temporary directory.
pub fn config() -> (Config, TestDir) {
    let dir = TestDir::new();
    (Config::new(binary(), dir.path()), dir)
}

pub fn start() -> TestNode {
    start_with(|config| config)
}

pub fn start_with(adjust: impl FnOnce(Config) -> Config) -> TestNode {
    let (config, dir) = config();
    TestNode {
        node: Node::start(adjust(config)),
        dir,
    }
}

/// The flag's name for `binary`: etcd 3.4 has it with the prefix `experimental-`.
pub fn experimental(binary: &Binary, flag: &str) -> String {
    if binary.is_34() {
        format!("--experimental-{flag}")
    } else {
        format!("--{flag}")
    }
}

pub async fn put(rpc: &Rpc, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Result<PutResponse, Status> {
    let request = PutRequest {
        key: key.into().into(),
        value: value.into().into(),
        ..PutRequest::default()
    };
    rpc.unary(PUT, &request).await
}

/// Letters that the store can't compress, for a test that fills a quota or a disk.
pub fn noise(len: usize) -> String {
    /// LZ4 finds no repetition that lies further back than 64 KiB.
    static PERIOD: LazyLock<String> = LazyLock::new(|| {
        let mut rng = StdRng::seed_from_u64(1);
        (0..70_000).map(|_| rng.random_range('a'..='z')).collect()
    });
    let mut noise = PERIOD.repeat(len / PERIOD.len());
    noise.push_str(&PERIOD[..len % PERIOD.len()]);
    noise
}

/// Puts a key and returns the revision of the write.
pub async fn put_at(rpc: &Rpc, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> i64 {
    put(rpc, key, value).await.unwrap().header.unwrap().revision
}

pub async fn get(rpc: &Rpc, key: impl Into<Vec<u8>>) -> Result<RangeResponse, Status> {
    rpc.unary(
        RANGE,
        &RangeRequest {
            key: key.into().into(),
            ..RangeRequest::default()
        },
    )
    .await
}

/// A request for all keys that begin with `prefix`, which must not end in 0xFF.
pub fn prefix(prefix: &str) -> RangeRequest {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    RangeRequest {
        key: prefix.as_bytes().to_vec().into(),
        range_end: end.into(),
        ..RangeRequest::default()
    }
}

/// Asserts that the node responds to a write and a linearizable read on a new connection.
pub async fn assert_serves(node: &mut Node) {
    node.assert_alive();
    let rpc = node.rpc();
    let asked = async {
        put(&rpc, "still/here", "yes").await.unwrap();
        let got = get(&rpc, "still/here").await.unwrap();
        assert_eq!(got.kvs.len(), 1);
    };
    tokio::time::timeout(Duration::from_secs(5), asked)
        .await
        .expect("the node serves within 5 s");
}

/// The percentile `percent` of `samples`.
pub fn percentile(samples: &mut [Duration], percent: usize) -> Duration {
    assert!(!samples.is_empty(), "nothing was measured");
    samples.sort();
    samples[(samples.len() * percent / 100).min(samples.len() - 1)]
}

/// The value of a metric without labels.
pub fn metric(node: &Node, name: &str) -> f64 {
    let text = quorate_kit::http::get(node.address(), "/metrics").unwrap().text();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(name).and_then(|rest| rest.strip_prefix(' ')))
        .unwrap_or_else(|| panic!("the metrics page has no {name}"));
    line.parse().unwrap()
}

/// The number in the environment variable `name`, or `default`.
pub fn from_env<T: std::str::FromStr>(name: &str, default: T) -> T {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")),
        Err(_) => default,
    }
}

/// How many files this process may open, after it has raised its limit as far as it may.
pub fn raise_file_limit() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    let limit = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => maximum,
        Err(_) => current,
    };
    limit.map_or(usize::MAX, |limit| limit as usize)
}
