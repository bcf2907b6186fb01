//! One connection to each endpoint, used round-robin.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_runtime::tls::ClientTls;
use quorate_types::{Backoff, Url};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::Channel;

use crate::connection::{self, Target};
use crate::preface::Greeting;
use crate::status;

/// How long a dial may take, with the TLS handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after a failed dial. Each further failure makes it longer. The maximum is far below gRPC's two minutes,
/// because a backup or a standby protects no write until it has reconnected.
const REDIAL_FIRST: Duration = Duration::from_secs(1);
const REDIAL: Backoff = Backoff::growing(REDIAL_FIRST, Duration::from_secs(5), 1.6);

/// The state of the connection to one endpoint.
#[derive(Clone, Debug)]
enum Link {
    /// The first dial has not ended yet, or the connection was lost.
    Dialling,
    Open(PooledChannel),
    /// The last dial failed for this reason.
    Down(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionId {
    /// The endpoint's index.
    pub endpoint: usize,
    /// Which of the endpoint's connections this is.
    number: u64,
}

/// An open connection.
#[derive(Clone, Debug)]
pub struct PooledChannel {
    pub channel: Channel,
    pub id: ConnectionId,
    /// Held while a request logs in here, so that the others wait for its token instead of fetching their own.
    pub login: Arc<Mutex<()>>,
    opened_at: Instant,
    greeting: Greeting,
}

type Links = Arc<watch::Sender<Vec<Link>>>;

#[derive(Debug)]
pub struct Pool {
    urls: Vec<Url>,
    links: Links,
    round_robin: AtomicUsize,
    opened: Arc<AtomicU64>,
    /// One task per endpoint, which keeps its connection open. The tasks end with the pool.
    _tasks: JoinSet<()>,
}

impl Pool {
    /// Begins to connect to all endpoints. Needs a tokio runtime.
    pub fn new(urls: Vec<Url>, tls: Option<Arc<ClientTls>>, addresses: HashMap<String, IpAddr>) -> Self {
        let links = Arc::new(watch::Sender::new(vec![Link::Dialling; urls.len()]));
        let opened = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        for (at, url) in urls.iter().enumerate() {
            let address = addresses.get(&url.host).copied();
            let target = Target {
                url: url.clone(),
                address,
                tls: tls.clone(),
                has_alternatives: urls.len() > 1,
            };
            tasks.spawn(maintain_connection(at, target, links.clone(), opened.clone()));
        }
        Self {
            urls,
            links,
            round_robin: AtomicUsize::new(0),
            opened,
            _tasks: tasks,
        }
    }

    pub fn len(&self) -> usize {
        self.urls.len()
    }

    pub fn connections_opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }

    /// The next open connection. If there is none, waits for one as long as `connect_timeout`, and then says why each
    /// endpoint can't be reached.
    pub async fn next(&self, connect_timeout: Duration) -> Result<PooledChannel, Status> {
        let mut links = self.links.subscribe();
        let is_any_open = |links: &Vec<Link>| links.iter().any(|link| matches!(link, Link::Open(_)));
        match tokio::time::timeout(connect_timeout, links.wait_for(is_any_open)).await {
            Ok(Ok(links)) => {
                let channels = links.iter().filter_map(|link| match link {
                    Link::Open(pooled) => Some(pooled),
                    Link::Dialling | Link::Down(_) => None,
                });
                // A member that starts, or waits for its cluster, would hold the request until its timeout.
                let (serving, silent): (Vec<_>, Vec<_>) = channels.partition(|pooled| pooled.greeting.has_arrived());
                let open = if serving.is_empty() { silent } else { serving };
                Ok(open[self.round_robin.fetch_add(1, Ordering::Relaxed) % open.len()].clone())
            }
            Ok(Err(_)) | Err(_) => Err(self.unreachable()),
        }
    }

    /// Takes a connection out of use. Its task may not have noticed yet that it has ended.
    pub fn evict(&self, pooled: &PooledChannel) {
        self.links.send_if_modified(|links| {
            let link = &mut links[pooled.id.endpoint];
            let is_current = matches!(link, Link::Open(now) if now.id == pooled.id);
            if is_current {
                *link = Link::Dialling;
            }
            is_current
        });
    }

    /// Replaces the open connections. One that is new stays, because its successor would have to wait.
    pub fn reconnect(&self) {
        let links = self.links.borrow().clone();
        for link in links {
            if let Link::Open(pooled) = link
                && pooled.opened_at.elapsed() >= REDIAL_FIRST
            {
                self.evict(&pooled);
            }
        }
    }

    /// Waits until all connections are open.
    #[cfg(test)]
    pub async fn all_open(&self) {
        let mut links = self.links.subscribe();
        let are_open = |links: &Vec<Link>| links.iter().all(|link| matches!(link, Link::Open(_)));
        links.wait_for(are_open).await.unwrap();
    }

    /// The error for requests, if a dial has failed and none is open.
    pub fn failure(&self) -> Option<Status> {
        let any = |test: fn(&Link) -> bool| self.links.borrow().iter().any(test);
        let is_down = any(|link| matches!(link, Link::Down(_))) && !any(|link| matches!(link, Link::Open(_)));
        is_down.then(|| self.unreachable())
    }

    fn unreachable(&self) -> Status {
        let links = self.links.borrow();
        let reasons = self.urls.iter().zip(&*links).map(|(url, link)| match link {
            Link::Down(why) => format!("{url}: {why}"),
            Link::Dialling | Link::Open(_) => format!("{url}: no response yet"),
        });
        let reasons: Vec<_> = reasons.collect();
        status::unreachable(&reasons)
    }
}

/// Keeps a connection to one endpoint open.
async fn maintain_connection(at: usize, target: Target, links: Links, opened: Arc<AtomicU64>) {
    let set = |link| links.send_modify(|links| links[at] = link);
    let mut backoff = REDIAL;
    for number in 0.. {
        let began = Instant::now();
        match tokio::time::timeout(DIAL_TIMEOUT, connection::open(&target)).await {
            Ok(Ok((channel, greeting, closed))) => {
                let id = ConnectionId { endpoint: at, number };
                // Before a request can use the connection.
                opened.fetch_add(1, Ordering::Relaxed);
                set(Link::Open(PooledChannel {
                    channel,
                    id,
                    login: Arc::default(),
                    opened_at: Instant::now(),
                    greeting,
                }));
                // A connection that was taken out of use may stay open, for example under a watch.
                let mut links = links.subscribe();
                let is_lost = |links: &Vec<Link>| !matches!(&links[at], Link::Open(pooled) if pooled.id == id);
                tokio::select! {
                    _ = closed => {}
                    () = async { drop(links.wait_for(is_lost).await) } => {}
                }
                set(Link::Dialling);
                if began.elapsed() >= REDIAL_FIRST {
                    backoff.reset();
                    continue;
                }
                // A server that closes each connection at once must not be dialled in a tight loop.
            }
            Ok(Err(error)) => set(Link::Down(error.to_string())),
            Err(_) => set(Link::Down(format!("no connection within {DIAL_TIMEOUT:?}"))),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
