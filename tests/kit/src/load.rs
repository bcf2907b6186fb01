//! Runs many clients on a few keys, records all their operations, and checks the history at the end.
//!
//! ```no_run
//! # use quorate_kit::{Binary, Cluster, Load};
//! let mut cluster = Cluster::of(&Binary::oracle()).members(3).start();
//! let load = Load::on(&cluster).clients(12).watchers(3).start();
//! load.wait_acknowledged(200);
//! let leader = cluster.wait_leader();
//! cluster[leader].kill();
//! load.wait_acknowledged(200);
//! cluster[leader].restart();
//! load.finish().check();
//! ```
//!
//! The clients put, get, compare-and-swap and delete keys under a prefix that no other load uses. Each client has one
//! request in flight at a time, and uses a single member unless it retries, so that every member serves some clients.
//! A *reference watcher* gets every change of these keys. [`crate::check`] compares its events with the responses that
//! the clients got, and with the events of the other watchers. [`Load::kubernetes`] adds kube-apiserver's traffic.

mod kubernetes;
mod requests;
mod watching;
mod worker;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::RangeRequest;
use tokio::task::JoinHandle;

use crate::check::{self, History, Keys, Op, Outcome, Request, Truth, Violation, Watcher};
use crate::client::{Client, User};
use crate::node::Config;
use crate::tls::{ClientFiles, Material};
use crate::wait::{until, until_async};
use crate::{Cluster, Rpc, background};

use kubernetes::ApiServer;
pub use kubernetes::Traffic;
pub use watching::Watching;
use worker::Worker;

/// The keys of all loads begin with this.
pub(crate) const PREFIX: &str = "load/";
/// The user of loads on a cluster with authentication.
pub(crate) const USER: User = User {
    name: "load",
    password: "load-password",
};

/// The environment variable with the seed of loads for which the test sets none.
const SEED: &str = "QUORATE_SEED";
/// How long a healthy cluster may take to respond to the first and last requests, and to send lagging watchers all
/// events.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// An address that no longer exists refuses no connection, so clients soon try another member.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause after a failed request, so that a client of a dead member does not retry in a busy loop.
const AFTER_FAILURE: Duration = Duration::from_millis(20);

/// Where clients find one member.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub url: String,
    /// The clients' certificates, if the member uses TLS.
    pub tls: Option<ClientFiles>,
}

/// The options of a load.
#[derive(Clone, Debug)]
pub struct Load {
    members: Vec<Endpoint>,
    clients: usize,
    keys: usize,
    watchers: usize,
    think: Duration,
    timeout: Duration,
    retries: bool,
    kubernetes: bool,
    logs_in_again: bool,
    /// Root's token, if the cluster has authentication.
    root_token: Option<String>,
    /// The token of [`USER`], once the load has logged in.
    token: Option<String>,
    seed: u64,
    /// The directory for the history, which is written if the check fails.
    dir: PathBuf,
}

/// A load that runs. It stops when this is dropped. [`Self::finish`] stops it and returns what it recorded.
#[derive(Debug)]
pub struct Running {
    load: Load,
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
    /// The endpoints of each client and watcher, so that [`Self::follow`] can replace them.
    member_clients: Vec<MemberClient>,
    reference: Watching,
    watchers: Vec<Watching>,
    api_server: Option<ApiServer>,
}

/// A client, and which members it uses: only the one with number `first`, or all of them, starting with `first`.
#[derive(Debug)]
struct MemberClient {
    client: Client,
    first: usize,
    all: bool,
}

#[derive(Debug)]
struct Shared {
    prefix: String,
    began: Instant,
    stop: AtomicBool,
    acknowledged: AtomicU64,
    /// The highest revision whose compaction may have been requested during this load.
    compacting: AtomicI64,
    recorded: Mutex<Recorded>,
}

#[derive(Debug, Default)]
struct Recorded {
    ops: Vec<Op>,
    errors: Vec<String>,
    traffic: Traffic,
    /// Responses that a client found wrong by itself.
    violations: Vec<Violation>,
}

/// Everything that a load recorded.
#[derive(Debug)]
pub struct Record {
    pub history: History,
    /// The error of each operation that failed or whose outcome is unknown.
    pub errors: Vec<String>,
    pub watchers: Vec<Watcher>,
    pub traffic: Traffic,
    violations: Vec<Violation>,
    reference: Watcher,
    seed: u64,
    dir: PathBuf,
}

impl Endpoint {
    fn of(config: &Config) -> Self {
        Self {
            url: config.client_url(),
            tls: config.tls.as_ref().map(Material::client_files),
        }
    }

    /// A new connection.
    pub fn rpc(&self) -> Rpc {
        match &self.tls {
            Some(files) => Rpc::with_client_files(&self.url, files, CONNECT_TIMEOUT),
            None => Rpc::new(&self.url),
        }
    }
}

impl Load {
    /// A load on all members of `cluster`.
    pub fn on(cluster: &Cluster) -> Self {
        Self::through(cluster, &cluster.members())
    }

    /// A load on the given members only.
    pub fn through(cluster: &Cluster, members: &[usize]) -> Self {
        let members = members.iter().map(|member| Endpoint::of(&cluster[*member].config));
        Self {
            root_token: cluster.root_token().map(str::to_owned),
            ..Self::at(members.collect(), cluster.dir())
        }
    }

    /// A load on members that are no [`Cluster`] of the kit. If its check fails, the history is written to `dir`.
    pub fn at(members: Vec<Endpoint>, dir: &Path) -> Self {
        Self {
            members,
            clients: 12,
            keys: 5,
            watchers: 0,
            think: Duration::from_millis(4),
            timeout: Duration::from_secs(3),
            retries: false,
            kubernetes: false,
            logs_in_again: false,
            root_token: None,
            token: None,
            seed: std::env::var(SEED)
                .ok()
                .and_then(|seed| seed.parse().ok())
                .unwrap_or_else(rand::random),
            dir: dir.to_owned(),
        }
    }

    pub fn clients(mut self, clients: usize) -> Self {
        self.clients = clients;
        self
    }

    pub fn keys(mut self, keys: usize) -> Self {
        self.keys = keys;
        self
    }

    /// The number of watchers besides the reference watcher. Each starts at another member.
    pub fn watchers(mut self, watchers: usize) -> Self {
        self.watchers = watchers;
        self
    }

    /// How long each client waits between a response and the next request.
    pub fn thinking(mut self, think: Duration) -> Self {
        self.think = think;
        self
    }

    /// How long a client waits for a response. The outcome of a write is unknown after that.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Gives every client the endpoints of all members, and lets it retry as etcd's client does.
    pub fn retrying(mut self) -> Self {
        self.retries = true;
        self
    }

    /// Adds kube-apiserver's traffic: guarded deletes, paged lists that are followed by several watches on one stream,
    /// and compactions. Nothing else may need the cluster's history, not even another load.
    pub fn kubernetes(mut self) -> Self {
        self.kubernetes = true;
        self
    }

    /// Lets clients and watchers replace a token that a member refuses. Without this, tokens must outlive the faults.
    pub fn logging_in_again(mut self) -> Self {
        self.logs_in_again = true;
        self
    }

    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// # Panics
    /// When no member serves within 30 s.
    pub fn start(self) -> Running {
        background::wait_for(self.begin())
    }

    async fn begin(mut self) -> Running {
        if self.root_token.is_some() {
            let anonymous = self.client(0);
            let token = until_async("a login", END_TIMEOUT, || async { anonymous.log_in(USER).await.ok() }).await;
            self.token = Some(token);
        }
        let unique = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_nanos());
        let prefix = format!("{PREFIX}{:x}-{unique:x}/", self.seed);
        let keys = Keys::prefix(prefix.clone());
        let all = self.client(0);
        let revision = until_async("a member to serve a read", END_TIMEOUT, || async {
            let range = RangeRequest {
                key: keys.first.clone(),
                ..RangeRequest::default()
            };
            all.range(&range).await.ok()?.header.map(|header| header.revision)
        })
        .await;
        let shared = Arc::new(Shared {
            prefix,
            began: Instant::now(),
            stop: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            compacting: AtomicI64::new(0),
            recorded: Mutex::default(),
        });
        let mut member_clients = Vec::new();
        let mut way = |first, all| {
            let client = if all {
                self.client(first)
            } else {
                self.client_at(first).without_retries()
            };
            let known = client.clone();
            member_clients.push(MemberClient {
                client: known,
                first,
                all,
            });
            client
        };
        let mut watch = |name: String, first| Watching::start(name, way(first, true), keys.clone(), revision + 1);
        let reference = watch("of everything".to_owned(), 0);
        let watchers: Vec<Watching> = (0..self.watchers)
            .map(|number| watch(format!("{number}"), number))
            .collect();
        let clients = (0..self.clients)
            .map(|number| {
                let client = way(number, self.retries).within(self.timeout);
                tokio::spawn(Worker::new(&self, number, client, shared.clone()).run())
            })
            .collect();
        let api_server = self.kubernetes.then(|| {
            let progress = watchers.iter().chain([&reference]).map(Watching::progress).collect();
            ApiServer::start(&self, &shared, progress, |first| way(first, true).within(self.timeout))
        });
        Running {
            load: self,
            shared,
            clients,
            member_clients,
            reference,
            watchers,
            api_server,
        }
    }

    /// A client of all members that starts with the one with number `first`.
    fn client(&self, first: usize) -> Client {
        let members = self.members.iter().cycle().skip(first % self.members.len());
        self.client_of(members.take(self.members.len()).map(Endpoint::rpc).collect())
    }

    fn client_at(&self, member: usize) -> Client {
        self.client_of(vec![self.members[member % self.members.len()].rpc()])
    }

    fn client_of(&self, endpoints: Vec<Rpc>) -> Client {
        let client = Client::new(endpoints).with_token(self.token.as_deref());
        if self.logs_in_again {
            client.logging_in_as(USER)
        } else {
            client
        }
    }
}

impl Running {
    /// The number of requests that were served successfully so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until `more` further requests are served successfully.
    pub fn wait_acknowledged(&self, more: u64) {
        let enough = self.acknowledged() + more;
        until(&format!("{more} more responses"), END_TIMEOUT, || {
            (self.acknowledged() >= enough).then_some(())
        });
    }

    /// Lets the test compact at `revision`: waits until the load's watchers have passed it.
    pub fn allow_compaction(&self, revision: i64) {
        self.shared.compacting.fetch_max(revision, Ordering::SeqCst);
        for watcher in self.watchers.iter().chain([&self.reference]) {
            watcher.wait_until(revision, END_TIMEOUT);
        }
    }

    /// Gives all clients and watchers the current members of `cluster`, after the test has added or removed some.
    pub fn follow(&mut self, cluster: &Cluster) {
        let members = cluster.members().into_iter();
        self.follow_to(members.map(|member| Endpoint::of(&cluster[member].config)).collect());
    }

    /// Gives all clients and watchers these members.
    pub fn follow_to(&mut self, members: Vec<Endpoint>) {
        self.load.members = members;
        let _runtime = background::handle().enter();
        for way in &self.member_clients {
            let members = &self.load.members;
            let from = members.iter().cycle().skip(way.first % members.len());
            let known = if way.all { members.len() } else { 1 };
            way.client.set_endpoints(from.take(known).map(Endpoint::rpc).collect());
        }
    }

    /// Stops all clients, reads every key once more, and waits until the watchers have got all events. The cluster must
    /// be healthy again.
    pub fn finish(mut self) -> Record {
        if let Some(api_server) = self.api_server.take() {
            api_server.finish();
        }
        self.shared.stop.store(true, Ordering::Relaxed);
        let clients = std::mem::take(&mut self.clients);
        background::wait_for(async move {
            for client in clients {
                client.await.unwrap();
            }
        });
        let client = {
            let _runtime = background::handle().enter();
            self.load.client(0)
        };
        let mut last = Worker::new(&self.load, self.load.clients, client, self.shared.clone());
        let keys = self.load.keys;
        let end = background::wait_for(async move {
            for key in 0..keys {
                last.perform(key, Request::Get { serializable: false }).await;
            }
            // One last write. Once a watcher has its event, it has all earlier events too.
            let deadline = Instant::now() + END_TIMEOUT;
            loop {
                let value = last.new_value();
                if let Outcome::Done(revision, _) = last.perform(0, Request::Put(value)).await {
                    return revision;
                }
                assert!(
                    Instant::now() < deadline,
                    "the last write of the load was not acknowledged within {END_TIMEOUT:?}"
                );
            }
        });
        let reference = self.reference.wait_until(end, END_TIMEOUT);
        let watchers = self
            .watchers
            .iter()
            .map(|watcher| watcher.wait_until(end, END_TIMEOUT))
            .collect();
        let recorded = std::mem::take(&mut *lock(&self.shared.recorded));
        Record {
            history: History { ops: recorded.ops },
            errors: recorded.errors,
            traffic: recorded.traffic,
            violations: recorded.violations,
            watchers,
            reference,
            seed: self.load.seed,
            dir: self.load.dir.clone(),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        for client in &self.clients {
            client.abort();
        }
    }
}

impl Record {
    /// # Panics
    /// When the history is not possible with a correct store. It is then written to the cluster's directory.
    pub fn check(&self) {
        if let Err(violation) = self.verify() {
            panic!("{violation}");
        }
        assert!(self.responded() > 0, "no request succeeded: {:?}", self.errors.first());
    }

    /// Like [`Self::check`], but returns the violation.
    pub fn verify(&self) -> Result<(), Violation> {
        self.find_violation().map_err(|violation| {
            let path = self.dir.join("history.txt");
            let written = std::fs::write(&path, self.text());
            let seed = self.seed;
            Violation(format!(
                "{violation}\nseed {seed}, history in {}: {written:?}",
                path.display()
            ))
        })
    }

    fn find_violation(&self) -> Result<(), Violation> {
        let truth = Truth::from_watcher(&self.reference)?;
        check::all(&self.history, Some(&truth), &self.watchers)?;
        for list in &self.traffic.lists {
            check::list::check(list, &self.history, &truth)?;
        }
        for watcher in &self.traffic.watchers {
            check::watch::check(watcher, &truth)?;
        }
        self.violations.first().cloned().map_or(Ok(()), Err)
    }

    pub fn responded(&self) -> usize {
        let responded = |op: &&Op| matches!(op.outcome, Outcome::Done(..));
        self.history.ops.iter().filter(responded).count()
    }

    /// The number of operations that certainly changed nothing.
    pub fn failed(&self) -> usize {
        self.history
            .ops
            .iter()
            .filter(|op| op.outcome == Outcome::Failed)
            .count()
    }

    /// The number of writes that may or may not have been applied.
    pub fn unknown(&self) -> usize {
        self.history
            .ops
            .iter()
            .filter(|op| op.outcome == Outcome::Unknown)
            .count()
    }

    /// The longest time in which no change was acknowledged.
    pub fn longest_pause(&self) -> Duration {
        let changes = self.history.ops.iter().filter(|op| op.changed_at().is_some());
        let mut returns: Vec<u64> = changes.map(|op| op.returned).collect();
        returns.sort_unstable();
        let pauses = returns.windows(2).map(|pair| pair[1] - pair[0]);
        Duration::from_nanos(pauses.max().unwrap_or(0))
    }

    /// The record as text: one operation per line in the order of the calls, then the responses to each watcher.
    fn text(&self) -> String {
        let mut ops: Vec<&Op> = self.history.ops.iter().collect();
        ops.sort_by_key(|op| op.called);
        let mut text: String = ops.into_iter().map(|op| format!("{op:?}\n")).collect();
        let others = self.watchers.iter().chain(&self.traffic.watchers);
        for watcher in std::iter::once(&self.reference).chain(others) {
            text += &format!("watcher {} from {}\n", watcher.name, watcher.from);
            for batch in &watcher.batches {
                text += &format!("@{} {:?}\n", batch.revision, batch.events);
            }
        }
        text
    }
}

impl Shared {
    fn key(&self, number: usize) -> Bytes {
        format!("{}{number}", self.prefix).into()
    }

    fn violated(&self, what: String) {
        lock(&self.recorded).violations.push(Violation(what));
    }

    fn now(&self) -> check::Time {
        self.began.elapsed().as_nanos() as u64
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
