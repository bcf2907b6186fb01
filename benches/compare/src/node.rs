//! One member: its directory and addresses, its command line, start, stop and restart.

use std::ffi::OsString;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use http::HeaderValue;
use quorate_load::grpc::{Caller, Endpoint, Rpc};
use quorate_types::proto::etcdserverpb::{RangeRequest, RangeResponse, StatusRequest, StatusResponse};

use crate::delay_proxy::DelayProxy;
use crate::ports;
use crate::process::{Process, Signal};
use crate::program::Program;
use crate::sites::PeerPorts;
use crate::slow_disk::{SlowDisk, Wrapper};
use crate::tls::TlsMaterial;
use crate::volume::{OPERATIONS_PER_SEC, Volume};

/// How long a server may take to respond after its start. It reads a large file completely first.
const START_TIMEOUT: Duration = Duration::from_secs(1800);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of one readiness probe. Servers accept connections before they serve, so a probe may hang.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_PAUSE: Duration = Duration::from_millis(2);

/// Settings that are the same for all servers of a run.
#[derive(Clone, Default)]
pub struct ClusterSettings {
    /// TLS of the client ports, with client certificates.
    pub clients: Option<TlsMaterial>,
    /// TLS between members, mutual.
    pub peers: Option<TlsMaterial>,
    /// `None`: the server's default.
    pub election: Option<Duration>,
    /// The round trip between two members. `None`: that of the loopback interface.
    pub round_trip: Option<Duration>,
    /// The members are on [three sites](crate::sites), and the round trip is that between sites.
    pub sites: bool,
    /// Users have to log in.
    pub users: bool,
    /// What the members run under, so that their disks can be made slow.
    pub wrapper: Option<Wrapper>,
    /// Each member gets a [`Volume`] of this size.
    pub volume_bytes: Option<u64>,
    /// The volumes of new members have their limits from the start.
    pub are_volumes_limited: bool,
}

/// The directory and the addresses of a member.
pub struct NodeLayout {
    name: String,
    // Declared before `dir`, so that it is unmounted before that is deleted.
    volume: Option<Volume>,
    dir: tempfile::TempDir,
    client_addr: SocketAddr,
    peer_addr: SocketAddr,
    /// The delaying proxy that other members connect to, if a round trip is set.
    proxy: Option<DelayProxy>,
    /// The group of the member's process, if it is not ours.
    pub group: Option<usize>,
}

impl NodeLayout {
    /// Creates a directory under `parent` and chooses free ports.
    pub fn prepare(parent: &Path, name: String, settings: &ClusterSettings) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new()
            .prefix("node-")
            .tempdir_in(parent)
            .context("make a data directory")?;
        let peer_addr = ports::free()?;
        let proxy = settings
            .round_trip
            .map(|round_trip| DelayProxy::to(peer_addr, round_trip));
        let volume = settings.volume_bytes.map(|bytes| Volume::create(dir.path(), bytes));
        let volume = volume.transpose()?;
        if settings.are_volumes_limited {
            volume.iter().try_for_each(|volume| volume.limit(OPERATIONS_PER_SEC))?;
        }
        Ok(Self {
            name,
            volume,
            dir,
            client_addr: ports::free()?,
            peer_addr,
            proxy: proxy.transpose()?,
            group: None,
        })
    }

    fn data_dir(&self) -> PathBuf {
        let parent = self.volume.as_ref().map_or(self.dir.path(), |volume| &volume.path);
        parent.join("data")
    }

    pub fn peer_ports(&self) -> PeerPorts {
        PeerPorts {
            proxy: self.dialled().port(),
            own: self.peer_addr.port(),
        }
    }

    fn dialled(&self) -> SocketAddr {
        self.proxy.as_ref().map_or(self.peer_addr, |proxy| proxy.listen_addr)
    }

    /// The member's entry in `--initial-cluster`.
    pub fn initial_cluster_entry(&self, settings: &ClusterSettings) -> String {
        format!("{}={}", self.name, self.peer_url(settings))
    }

    /// The peer URL that other members connect to.
    pub fn peer_url(&self, settings: &ClusterSettings) -> String {
        format!("{}://{}", scheme(settings.peers.as_ref()), self.dialled())
    }
}

/// The cluster flags of a member. A restart uses the same ones.
#[derive(Clone)]
pub struct InitialCluster {
    /// `--initial-cluster`.
    pub members: String,
    /// The member joins an existing cluster.
    pub existing: bool,
}

/// How a node is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Terminate,
    Kill,
}

/// A started member. Dropping it kills its process and deletes its data.
pub struct Node {
    program: Program,
    settings: ClusterSettings,
    initial_cluster: InitialCluster,
    // `process` is declared before `layout`, so that it exits before its directory is deleted.
    process: Process,
    layout: NodeLayout,
    /// See [`Endpoint::token`].
    pub token: Option<HeaderValue>,
}

impl Node {
    /// Starts the process. It does not serve yet; see [`Self::wait_until_serving`].
    pub fn spawn(
        program: &Program,
        settings: &ClusterSettings,
        layout: NodeLayout,
        initial_cluster: InitialCluster,
    ) -> anyhow::Result<Self> {
        let process = Process::spawn(
            &command(program, settings, &layout, &initial_cluster),
            &layout.dir.path().join(LOG),
        )?;
        Ok(Self {
            program: program.clone(),
            settings: settings.clone(),
            initial_cluster,
            process,
            layout,
            token: None,
        })
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub fn endpoint(&self) -> Endpoint {
        Endpoint {
            addr: self.layout.client_addr,
            name: self.layout.client_addr.ip().into(),
            tls: self.settings.clients.as_ref().map(|tls| Arc::clone(&tls.client)),
            token: self.token.clone(),
        }
    }

    /// The member's entry in `--initial-cluster`.
    pub fn initial_cluster_entry(&self) -> String {
        self.layout.initial_cluster_entry(&self.settings)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.layout.data_dir()
    }

    pub fn volume(&self) -> anyhow::Result<&Volume> {
        self.layout.volume.as_ref().context("this member has no volume")
    }

    /// Delays each sync of this member from now on. This needs [`ClusterSettings::wrapper`].
    pub fn slow_disk(&self) -> anyhow::Result<SlowDisk> {
        ensure!(
            self.settings.wrapper.is_some(),
            "this member's disk cannot be made slow"
        );
        SlowDisk::begin(self.layout.dir.path())
    }

    /// Stops the process and returns how long that took.
    pub async fn stop(&mut self, how: Stop) -> anyhow::Result<Duration> {
        let began = Instant::now();
        self.signal(how)?;
        self.wait_for_exit().await?;
        Ok(began.elapsed())
    }

    pub fn signal(&self, how: Stop) -> anyhow::Result<()> {
        self.process.signal(match how {
            Stop::Terminate => Signal::TERM,
            Stop::Kill => Signal::KILL,
        })
    }

    pub fn pause(&self) -> anyhow::Result<()> {
        self.process.signal(Signal::STOP)
    }

    pub fn resume(&self) -> anyhow::Result<()> {
        self.process.signal(Signal::CONT)
    }

    pub async fn wait_for_exit(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        while self.process.exited()?.is_none() {
            ensure!(
                began.elapsed() < STOP_TIMEOUT,
                "{} of {} did not stop within {STOP_TIMEOUT:?}",
                self.layout.name,
                self.program.label
            );
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Restarts the stopped member on its data, with the same command line.
    pub fn respawn(&mut self) -> anyhow::Result<()> {
        let command = command(&self.program, &self.settings, &self.layout, &self.initial_cluster);
        self.process = Process::spawn(&command, &self.layout.dir.path().join(LOG))?;
        Ok(())
    }

    /// Evicts the stopped server's files from the page cache, so that the next start reads them from disk.
    pub fn drop_page_cache(&self) -> anyhow::Result<()> {
        evict(self.data_dir())
    }

    /// Like [`Self::drop_page_cache`], while the clients of this thread go on.
    pub async fn evict_in_background(&self) -> anyhow::Result<()> {
        let dir = self.data_dir();
        tokio::task::spawn_blocking(move || evict(dir)).await?
    }

    /// Fails with the end of the log if the process has exited by itself.
    pub fn check_alive(&mut self) -> anyhow::Result<()> {
        match self.process.exited()? {
            None => Ok(()),
            Some(status) => bail!(
                "{} of {} ended with {status}; its log ends:\n{}",
                self.layout.name,
                self.program.label,
                self.log_tail()
            ),
        }
    }

    /// Waits until a linearizable read succeeds, and finds `key` if one is given.
    pub async fn wait_until_serving(&mut self, key: Option<&[u8]>) -> anyhow::Result<()> {
        let began = Instant::now();
        let endpoint = self.endpoint();
        loop {
            self.check_alive()?;
            let last = match tokio::time::timeout(PROBE_TIMEOUT, probe(&endpoint, key)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => anyhow!("no response within {PROBE_TIMEOUT:?}"),
            };
            ensure!(
                began.elapsed() < START_TIMEOUT,
                "{} of {} does not serve after {START_TIMEOUT:?} ({last:#}); its log ends:\n{}",
                self.layout.name,
                self.program.label,
                self.log_tail()
            );
            tokio::time::sleep(PROBE_PAUSE).await;
        }
    }

    /// The member's status, which it also returns without a leader.
    pub async fn status(&self) -> anyhow::Result<StatusResponse> {
        let call = async {
            let mut caller = Caller::connect(&self.endpoint()).await?;
            caller.unary(Rpc::Status, &StatusRequest::default()).await
        };
        tokio::time::timeout(PROBE_TIMEOUT, call)
            .await
            .map_err(|_| anyhow!("no status within {PROBE_TIMEOUT:?}"))?
    }

    /// The revision that this member itself has applied.
    pub async fn own_revision(&self) -> anyhow::Result<i64> {
        let request = RangeRequest {
            key: "none".into(),
            serializable: true,
            ..Default::default()
        };
        let call = async {
            let mut caller = Caller::connect(&self.endpoint()).await?;
            caller.unary::<RangeResponse>(Rpc::Range, &request).await
        };
        let response = tokio::time::timeout(PROBE_TIMEOUT, call)
            .await
            .map_err(|_| anyhow!("no response within {PROBE_TIMEOUT:?}"))??;
        Ok(response.header.context("a response without a header")?.revision)
    }

    fn log_tail(&self) -> String {
        let log = fs::read(self.layout.dir.path().join(LOG)).unwrap_or_default();
        String::from_utf8_lossy(&log[log.len().saturating_sub(2000)..]).into_owned()
    }
}

const LOG: &str = "log";

fn evict(dir: PathBuf) -> anyhow::Result<()> {
    let mut dirs = vec![dir];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).with_context(|| format!("read {}", dir.display()))? {
            let path = entry.context("read a data directory")?.path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.is_file() {
                let file = File::open(&path).with_context(|| format!("open {}", path.display()))?;
                file.sync_all().context("sync before eviction")?; // dirty pages can't be dropped
                quorate_os::fs::evict_from_cache(&file).context("evict a file")?;
            }
        }
    }
    Ok(())
}

async fn probe(endpoint: &Endpoint, key: Option<&[u8]>) -> anyhow::Result<()> {
    let request = RangeRequest::single(key.unwrap_or(b"none").to_vec());
    let response: RangeResponse = Caller::connect(endpoint).await?.unary(Rpc::Range, &request).await?;
    ensure!(
        key.is_none() || response.kvs.len() == 1,
        "a key that was acknowledged is missing after the restart"
    );
    Ok(())
}

fn scheme(tls: Option<&TlsMaterial>) -> &'static str {
    if tls.is_some() { "https" } else { "http" }
}

/// The command line, which differs between servers only in `extra_args`.
fn command(
    program: &Program,
    settings: &ClusterSettings,
    layout: &NodeLayout,
    initial_cluster: &InitialCluster,
) -> Vec<OsString> {
    let client = layout.client_addr;
    let peer = layout.peer_url(settings);
    let scheme = scheme(settings.clients.as_ref());
    let mut words: Vec<OsString> = Vec::new();
    if let Some(group) = layout.group {
        // A change of the group would clear the signal that ends the member when we are killed.
        let group = format!("--regid={group}");
        words.extend(["setpriv", &group, "--keep-groups", "--pdeathsig=keep", "--"].map(OsString::from));
    }
    words.extend(layout.volume.iter().flat_map(Volume::words));
    if let Some(wrapper) = &settings.wrapper {
        words.extend(wrapper.words(layout.dir.path()));
    }
    words.extend([program.path.clone().into(), format!("--name={}", layout.name).into()]);
    words.push(with_path("--data-dir=", &layout.data_dir()));
    for flag in [
        format!("--listen-client-urls={scheme}://{client}"),
        format!("--advertise-client-urls={scheme}://{client}"),
        format!(
            "--listen-peer-urls={}://{}",
            self::scheme(settings.peers.as_ref()),
            layout.peer_addr
        ),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster={}", initial_cluster.members),
        format!("--quota-backend-bytes={}", 128_u64 << 30),
    ] {
        words.push(flag.into());
    }
    if initial_cluster.existing {
        words.push("--initial-cluster-state=existing".into());
    }
    if let Some(election) = settings.election {
        words.push(format!("--election-timeout={}", election.as_millis()).into());
        words.push(format!("--heartbeat-interval={}", (election.as_millis() / 10).max(1)).into());
    }
    if let Some(tls) = &settings.clients {
        words.push("--client-cert-auth".into());
        words.push(with_path("--cert-file=", &tls.cert_file));
        words.push(with_path("--key-file=", &tls.key_file));
        words.push(with_path("--trusted-ca-file=", &tls.ca_file));
    }
    if let Some(tls) = &settings.peers {
        words.push("--peer-client-cert-auth".into());
        words.push(with_path("--peer-cert-file=", &tls.cert_file));
        words.push(with_path("--peer-key-file=", &tls.key_file));
        words.push(with_path("--peer-trusted-ca-file=", &tls.ca_file));
    }
    words.extend(program.extra_args.iter().map(Into::into));
    words
}

fn with_path(flag: &str, path: &Path) -> OsString {
    let mut word = OsString::from(flag);
    word.push(path);
    word
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(settings: &ClusterSettings, existing: bool) -> Vec<String> {
        let program = Program {
            label: "x".into(),
            version: (0, 0),
            has_v2: false,
            path: "/bin/x".into(),
            extra_args: vec!["--extra=1".into()],
        };
        let parent = tempfile::tempdir().unwrap();
        let layout = NodeLayout::prepare(parent.path(), "m2".into(), settings).unwrap();
        let members = format!("m1=http://other,{}", layout.initial_cluster_entry(settings));
        let initial_cluster = InitialCluster { members, existing };
        let words = command(&program, settings, &layout, &initial_cluster);
        words.into_iter().map(|word| word.into_string().unwrap()).collect()
    }

    #[test]
    fn every_server_gets_the_flags_that_matter() {
        let words = words(&ClusterSettings::default(), false);
        let value = |flag: &str| words.iter().find_map(|word| word.strip_prefix(flag)).unwrap();
        assert_eq!(value("--quota-backend-bytes="), "137438953472");
        assert_eq!(value("--extra="), "1");
        assert_eq!(value("--name="), "m2");
        let peer = value("--listen-peer-urls=");
        assert_eq!(value("--initial-cluster="), format!("m1=http://other,m2={peer}"));
        for absent in ["fsync", "election", "state", "cert"] {
            assert!(!words.iter().any(|word| word.contains(absent)), "{absent}: {words:?}");
        }
    }

    #[tokio::test]
    async fn a_distant_member_is_dialled_through_a_proxy() {
        let settings = ClusterSettings {
            round_trip: Some(Duration::from_millis(100)),
            ..ClusterSettings::default()
        };
        let words = words(&settings, false);
        let value = |flag: &str| words.iter().find_map(|word| word.strip_prefix(flag)).unwrap();
        let dialled = value("--initial-advertise-peer-urls=");
        assert_ne!(value("--listen-peer-urls="), dialled);
        assert!(value("--initial-cluster=").ends_with(dialled));
    }

    #[test]
    fn a_joining_member_gets_the_state_existing() {
        assert!(words(&ClusterSettings::default(), true).contains(&"--initial-cluster-state=existing".into()));
    }

    #[test]
    fn peer_tls_is_mutual() {
        let dir = tempfile::tempdir().unwrap();
        let settings = ClusterSettings {
            peers: Some(crate::tls::generate(dir.path()).unwrap()),
            election: Some(Duration::from_millis(200)),
            ..ClusterSettings::default()
        };
        let words = words(&settings, false);
        let has = |part: &str| words.iter().any(|word| word.starts_with(part));
        assert!(has("--peer-client-cert-auth") && has("--peer-trusted-ca-file=") && has("--peer-cert-file="));
        assert!(has("--listen-peer-urls=https://") && has("--listen-client-urls=http://"));
        assert!(has("--election-timeout=200") && has("--heartbeat-interval=20"));
        assert!(!has("--client-cert-auth"));
    }
}
