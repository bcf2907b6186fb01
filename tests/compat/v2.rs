//! Compares the v2 API with that of etcd 3.4: status, headers and body of every response, and what clients hear that
//! wait.
//!
//! Both servers are brought to the same index first, so that indexes are compared as they are. Times, and raft's index
//! and term, are left out.
//!
//! - [`generate`]: creates random sequences of requests from a seed
//! - [`scripted`]: requests for edge cases, and the tours of well-known tutorials
//! - [`connection`]: a connection that shows responses byte for byte
//! - [`users`]: users and roles
//! - [`programs`]: Debian's `etcdctl` with `ETCDCTL_API=2`
//! - [`clients`]: other programs of Debian that use this API
//! - [`replayed`]: the requests of programs that Debian does not have

mod clients;
mod connection;
mod generate;
mod programs;
mod replayed;
mod scripted;
mod users;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_kit::tools::{self, require};
use quorate_kit::{Config, Node};

use self::connection::{Connection, Response, Wait};
use self::generate::Step;
use crate::pair::Binaries;

const SEED: u64 = 0x0002_5eed;
const SEQUENCES: usize = 300;
const OPERATIONS: usize = 100;
/// Pairs of servers that run at the same time.
const PAIRS: usize = 3;
/// How long an event may take to its waiter.
const LIMIT: Duration = Duration::from_secs(5);

/// One request, as both servers get it.
#[derive(Clone, Debug)]
pub struct Call {
    pub method: &'static str,
    /// Path and query.
    pub target: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
}

impl Call {
    pub fn new(method: &'static str, target: impl Into<String>) -> Self {
        Self {
            method,
            target: target.into(),
            headers: Vec::new(),
            body: Vec::new(),
        }
    }

    pub fn form(mut self, body: impl Into<Vec<u8>>) -> Self {
        let kind = "application/x-www-form-urlencoded".to_owned();
        self.headers.push(("Content-Type", kind));
        self.body = body.into();
        self
    }
}

/// A server with the clients that wait there.
pub struct Side {
    pub node: Node,
    connection: Connection,
    waits: Vec<Wait>,
    _dir: tempfile::TempDir,
}

impl Side {
    fn start(binary: &quorate_kit::Binary) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(binary.clone(), dir.path());
        if binary.is_34() {
            config = config.flag("--enable-v2");
        }
        let node = Node::start(config);
        Self {
            connection: Connection::open(node.address()),
            node,
            waits: Vec::new(),
            _dir: dir,
        }
    }

    fn query(&mut self, query: &Call) -> Response {
        self.connection.query(query)
    }

    fn index(&mut self) -> u64 {
        let response = self.query(&Call::new("GET", "/v2/keys"));
        response.header("x-etcd-index").unwrap().parse().unwrap()
    }
}

/// Quorate and etcd, at the same index.
pub struct Sides {
    pub ours: Side,
    pub etcd: Side,
}

impl Sides {
    pub fn start(servers: &Binaries) -> Self {
        let mut two = Self {
            ours: Side::start(&servers.ours),
            etcd: Side::start(&servers.oracle),
        };
        two.align();
        two
    }

    fn align(&mut self) {
        let aligns = Call::new("PUT", "/v2/keys/aligned").form("value=1");
        let ours = self.ours.index();
        let etcd = self.etcd.index();
        (ours..etcd).for_each(|_| drop(self.ours.query(&aligns)));
        (etcd..ours).for_each(|_| drop(self.etcd.query(&aligns)));
        for side in [&mut self.ours, &mut self.etcd] {
            side.query(&aligns);
            side.query(&Call::new("DELETE", "/v2/keys/aligned"));
        }
        assert_eq!(self.ours.index(), self.etcd.index());
    }

    /// Sends a request to both servers and compares the responses.
    pub fn query(&mut self, query: &Call) -> Result<Response, String> {
        let ours = self.ours.query(query);
        let etcd = self.etcd.query(query);
        if ours.shown() == etcd.shown() {
            Ok(ours)
        } else {
            Err(format!("{query:?}\n  ours {}\n  etcd {}", ours.shown(), etcd.shown()))
        }
    }

    /// Lets a client wait at both servers. Returns when both have taken the request.
    fn wait(&mut self, target: &str) -> Result<(), String> {
        let sides = [&mut self.ours, &mut self.etcd];
        let heads = sides.map(|side| {
            let wait = Wait::begin(side.node.address(), target);
            let head = wait.head();
            side.waits.push(wait);
            head
        });
        if heads[0] == heads[1] {
            Ok(())
        } else {
            Err(format!("GET {target}\n  ours {}\n  etcd {}", heads[0], heads[1]))
        }
    }

    /// Compares what the waiting clients have heard, and ends their connections.
    fn end_waits(&mut self) -> Result<(), String> {
        let began = Instant::now();
        loop {
            let mut received = [&mut self.ours, &mut self.etcd].map(|side| {
                let received = side.waits.iter_mut().map(Wait::received);
                received.collect::<Vec<_>>()
            });
            // etcd tells a client twice that waits for every event at a directory that is removed.
            received[1].iter_mut().for_each(Vec::dedup);
            let ended = received[0] == received[1];
            if !ended && began.elapsed() < LIMIT {
                std::thread::sleep(Duration::from_millis(2));
                continue;
            }
            let asked = std::mem::take(&mut self.ours.waits);
            self.etcd.waits.clear();
            if ended {
                return Ok(());
            }
            let both = received[0].iter().zip(&received[1]).zip(&asked);
            let differ: Vec<_> = both
                .filter(|((ours, etcd), _)| ours != etcd)
                .map(|((ours, etcd), wait)| format!("{}\n  ours {ours:#?}\n  etcd {etcd:#?}", wait.target()))
                .collect();
            return Err(differ.join("\n"));
        }
    }

    fn run(&mut self, steps: &mut dyn Iterator<Item = Step>) -> Result<(), String> {
        let setup = ["DELETE /v2/keys/t?recursive=true", "PUT /v2/keys/t?dir=true"];
        for setup in setup {
            let (method, target) = setup.split_once(' ').unwrap();
            self.query(&Call::new(method, target))?;
        }
        for step in steps {
            match step {
                Step::Call(query) => drop(self.query(&query)?),
                Step::Wait(target) => self.wait(&target)?,
            }
        }
        self.end_waits()
    }
}

/// The node and etcd 3.4, or `None` if the test is skipped.
pub fn servers() -> Option<Binaries> {
    let oracle = require(tools::Etcd34)?;
    Some(Binaries {
        ours: crate::ours(),
        oracle,
    })
}

#[test]
fn the_v2_api_responds_as_etcds() {
    let Some(servers) = servers() else {
        return;
    };
    let seed = crate::from_env("QUORATE_SEED", SEED);
    let sequences = crate::from_env("QUORATE_COMPAT_SEQUENCES", SEQUENCES).max(SEQUENCES);
    let began = Instant::now();
    let mut two = Sides::start(&servers);
    if let Err(differs) = scripted::agree(&mut two) {
        panic!("the servers disagree on a scripted request\n{differs}");
    }
    println!("scripted requests agree after {:?}", began.elapsed());
    let next = Arc::new(AtomicUsize::new(0));
    let work = || {
        let mut two = Sides::start(&servers);
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= sequences {
                return;
            }
            let seed = seed.wrapping_add(number as u64);
            let first = two.ours.index();
            if let Err(differs) = two.run(&mut generate::sequence(seed, OPERATIONS, first)) {
                next.store(sequences, Ordering::Relaxed);
                panic!("the servers disagree with QUORATE_SEED={seed}\n{differs}");
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..PAIRS {
            scope.spawn(work);
        }
    });
    println!(
        "{sequences} sequences of {OPERATIONS} agree after {:?}",
        began.elapsed()
    );
}

#[test]
fn etcdctl_prints_for_the_v2_api_what_it_prints_on_etcd() {
    if let Some(servers) = servers() {
        programs::agree(&mut Sides::start(&servers));
    }
}

#[test]
fn users_of_the_v2_api_have_the_permissions_that_etcd_gives_them() {
    if let Some(servers) = servers()
        && let Err(differs) = users::agree(&mut Sides::start(&servers))
    {
        panic!("the servers disagree about users\n{differs}");
    }
}

#[test]
fn programs_that_use_the_v2_api_get_etcds_responses() {
    if let Some(servers) = servers() {
        replayed::agree(&mut Sides::start(&servers));
    }
}
