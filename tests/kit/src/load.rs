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
//! the clients got, and with the events of the other watchers.

mod requests;
mod watching;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::RangeRequest;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;

use crate::check::{self, History, Keys, Kv, Op, Outcome, Request, Response, Truth, Watcher};
use crate::client::Client;
use crate::node::Config;
use crate::tls::{ClientFiles, Material};
use crate::wait::{until, until_async};
use crate::{Cluster, Rpc, background};

pub use watching::Watching;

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
    recorded: Mutex<Recorded>,
}

#[derive(Debug, Default)]
struct Recorded {
    ops: Vec<Op>,
    errors: Vec<String>,
}

/// Everything that a load recorded.
#[derive(Debug)]
pub struct Record {
    pub history: History,
    /// The error of each operation that failed or whose outcome is unknown.
    pub errors: Vec<String>,
    pub watchers: Vec<Watcher>,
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
        Self::at(members.collect(), cluster.dir())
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

    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// # Panics
    /// When no member serves within 30 s.
    pub fn start(self) -> Running {
        background::wait_for(self.begin())
    }

    async fn begin(self) -> Running {
        let unique = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_nanos());
        let prefix = format!("load/{:x}-{unique:x}/", self.seed);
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
            recorded: Mutex::default(),
        });
        let mut member_clients = Vec::new();
        let mut way = |first, all| {
            let client = match all {
                true => self.client(first),
                false => self.client_at(first).without_retries(),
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
        let watchers = (0..self.watchers)
            .map(|number| watch(format!("{number}"), number))
            .collect();
        let clients = (0..self.clients)
            .map(|number| {
                let worker = Worker {
                    number,
                    client: way(number, self.retries).within(self.timeout),
                    random: StdRng::seed_from_u64(self.seed.wrapping_add(number as u64)),
                    keys: self.keys,
                    think: self.think,
                    shared: shared.clone(),
                    known: vec![None; self.keys],
                    written: 0,
                };
                tokio::spawn(worker.run())
            })
            .collect();
        Running {
            load: self,
            shared,
            clients,
            member_clients,
            reference,
            watchers,
        }
    }

    /// A client of all members that starts with the one with number `first`.
    fn client(&self, first: usize) -> Client {
        let members = self.members.iter().cycle().skip(first % self.members.len());
        Client::new(members.take(self.members.len()).map(Endpoint::rpc).collect())
    }

    fn client_at(&self, member: usize) -> Client {
        Client::new(vec![self.members[member % self.members.len()].rpc()])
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
        self.shared.stop.store(true, Ordering::Relaxed);
        let clients = std::mem::take(&mut self.clients);
        background::wait_for(async move {
            for client in clients {
                client.await.unwrap();
            }
        });
        let number = self.load.clients;
        let mut last = Worker {
            number,
            client: {
                let _runtime = background::handle().enter();
                self.load.client(0)
            },
            random: StdRng::seed_from_u64(self.load.seed),
            keys: self.load.keys,
            think: Duration::ZERO,
            shared: self.shared.clone(),
            known: vec![None; self.load.keys],
            written: 0,
        };
        let end = background::wait_for(async move {
            for key in 0..last.keys {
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
        let truth = Truth::from_watcher(&self.reference);
        let verified = truth.and_then(|truth| check::all(&self.history, Some(&truth), &self.watchers));
        if let Err(violation) = verified {
            let path = self.dir.join("history.txt");
            let written = std::fs::write(&path, self.text());
            panic!(
                "{violation}\nseed {}, history in {}: {written:?}",
                self.seed,
                path.display()
            );
        }
        assert!(self.responded() > 0, "no request succeeded: {:?}", self.errors.first());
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
        for watcher in std::iter::once(&self.reference).chain(&self.watchers) {
            text += &format!("watcher {} from {}\n", watcher.name, watcher.from);
            for batch in &watcher.batches {
                text += &format!("@{} {:?}\n", batch.revision, batch.events);
            }
        }
        text
    }
}

/// One client.
struct Worker {
    number: usize,
    client: Client,
    random: StdRng,
    keys: usize,
    think: Duration,
    shared: Arc<Shared>,
    /// The modification revision of each key as this client last saw it.
    known: Vec<Option<i64>>,
    written: u64,
}

impl Worker {
    async fn run(mut self) {
        while !self.shared.stop.load(Ordering::Relaxed) {
            let key = self.random.random_range(0..self.keys);
            let request = match self.random.random_range(0..100) {
                0..35 => Request::Get { serializable: false },
                35..40 => Request::Get { serializable: true },
                40..70 => Request::Put(self.new_value()),
                70..92 => Request::Swap(self.known[key], self.new_value()),
                _ => Request::Delete,
            };
            let pause = match self.perform(key, request).await {
                Outcome::Done(..) => self.think,
                Outcome::Failed | Outcome::Unknown => self.think.max(AFTER_FAILURE),
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// A value that no other write of this load uses.
    fn new_value(&mut self) -> Bytes {
        self.written += 1;
        format!("{}-{}", self.number, self.written).into()
    }

    async fn perform(&mut self, number: usize, request: Request) -> Outcome {
        let key = Bytes::from(format!("{}{number}", self.shared.prefix));
        let called = self.shared.now();
        let done = requests::perform(&self.client, &key, &request).await;
        let returned = self.shared.now();
        let outcome = match &done {
            Ok((revision, response)) => {
                self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                self.known[number] = known(*revision, response);
                Outcome::Done(*revision, response.clone())
            }
            Err(status) if crate::client::certainly_not_applied(status) || matches!(request, Request::Get { .. }) => {
                Outcome::Failed
            }
            Err(_) => Outcome::Unknown,
        };
        let mut recorded = lock(&self.shared.recorded);
        let op = Op {
            client: self.number,
            key,
            called,
            returned,
            request,
            outcome: outcome.clone(),
        };
        if let Err(status) = done {
            recorded.errors.push(format!("{op:?}: {status:?}"));
        }
        recorded.ops.push(op);
        outcome
    }
}

/// The key's modification revision after this response, as far as the client knows.
fn known(revision: i64, response: &Response) -> Option<i64> {
    match response {
        Response::Got(found) | Response::NotSwapped(found) => found.as_ref().map(|kv: &Kv| kv.mod_revision),
        Response::Put(_) | Response::Swapped => Some(revision),
        Response::Deleted(_) | Response::NotDeleted => None,
    }
}

impl Shared {
    fn now(&self) -> check::Time {
        self.began.elapsed().as_nanos() as u64
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
