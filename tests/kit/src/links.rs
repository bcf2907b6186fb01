//! The network between the members of a cluster, one pair and one direction at a time.
//!
//! ```text
//!   member 0 ──dials──▶ link port of 1 ┐             ┌─▶ peer port of 1 ── member 1
//!                                      ├─ this module ┤
//!   member 2 ──dials──▶ link port of 1 ┘             └─▶ peer port of 1
//! ```
//!
//! Each member has a proxy in front of its peer port and advertises the proxy's port. All other members dial that one
//! port, so the proxy looks up once per connection which process opened it ([`owner`]).
//!
//! A fault applies to an *ordered* pair of members, on connections that either of them dialled. A cut from 0 to 1 stops
//! the requests on connections that 0 dialled, and the responses on connections that 1 dialled. The proxy forwards
//! bytes without reading them, so it works with TLS as well. Only bit flips change bytes.
//!
//! A cut delays bytes and loses none, as TCP does: the proxy sends them when the link heals, if both ends still hold
//! the connection open. While a link is cut, a new connection hangs, and the close of an old one is not passed on.
//! Connections from processes that are not members, such as the test itself, are never disturbed.

mod owner;
mod pump;

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::node::RunningPid;
use crate::{background, ports};
use owner::Owner;
use pump::End;

/// While a new connection waits for its link to heal, the proxy checks this often whether the dialler has closed it.
const HANG_UP_POLL: Duration = Duration::from_millis(200);

/// The two ends of [`Links::to_distant`].
const SERVER: usize = 0;
const CLIENTS: usize = 1;

/// The faults on the way from one member to another. By default there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fault {
    /// No bytes pass. Connections stay open.
    pub cut: bool,
    /// The proxy closes existing connections, and new ones as soon as it accepts them.
    pub refuse: bool,
    pub delay: Duration,
    /// The upper bound of an additional random delay. Bytes stay in order.
    pub jitter: Duration,
    /// A rate limit for all connections of the pair together.
    pub bytes_per_s: Option<u32>,
    /// On average one of so many reads from the socket has a random bit flipped.
    pub flips_one_in: Option<u32>,
    /// As with a wrong MTU, a connection stalls for good at a packet with more bytes of data.
    pub segment_bytes_max: Option<usize>,
}

/// All proxies of a cluster. They stop when this is dropped.
#[derive(Debug)]
pub struct Links {
    shared: Arc<Shared>,
    proxies: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    pairs: Mutex<HashMap<(usize, usize), Arc<Pair>>>,
    members: Mutex<HashMap<usize, RunningPid>>,
    /// Set by [`Links::to_distant`]. Every dialler then counts as [`CLIENTS`].
    round_trip: Option<Duration>,
}

/// One direction between two members.
#[derive(Debug)]
struct Pair {
    /// The settings for connections that the sender dialled, and for those that the receiver dialled.
    lines: [watch::Sender<LinkSettings>; 2],
    carried: AtomicU64,
    /// With a rate limit: the time until which the bytes admitted so far use up the rate.
    passed: Mutex<Instant>,
}

/// Which end dialled the connection.
#[derive(Clone, Copy, Debug)]
enum Dialled {
    BySender,
    ByReceiver,
}

#[derive(Clone, Copy, Debug, Default)]
struct LinkSettings {
    fault: Fault,
    /// Counts resets. A connection is closed when this is no longer the number that it started with.
    resets: u64,
}

impl Default for Links {
    fn default() -> Self {
        Self::new()
    }
}

impl Links {
    pub fn new() -> Self {
        Self {
            shared: Arc::default(),
            proxies: Vec::new(),
        }
    }

    /// Starts a proxy that puts any server at a distance from all its clients. Returns the port that they must dial.
    pub fn to_distant(target: u16, round_trip: Duration) -> (Self, u16) {
        let mut links = Self::new();
        links.shared = Arc::new(Shared {
            round_trip: Some(round_trip),
            ..Shared::default()
        });
        links.delay(CLIENTS, SERVER, round_trip / 2, Duration::ZERO);
        links.delay(SERVER, CLIENTS, round_trip / 2, Duration::ZERO);
        let port = links.put_before(SERVER, target, RunningPid::default());
        (links, port)
    }

    /// Starts a proxy in front of `member`, which listens on port `target`. Returns the port that `member` must
    /// advertise.
    pub fn put_before(&mut self, member: usize, target: u16, process: RunningPid) -> u16 {
        let port = ports::free();
        self.put_before_at(member, target, process, port);
        port
    }

    /// Like [`Self::put_before`], but the proxy listens on the given `port`.
    pub fn put_before_at(&mut self, member: usize, target: u16, process: RunningPid, port: u16) {
        lock(&self.shared.members).insert(member, process);
        let shared = self.shared.clone();
        let listener = background::wait_for(async move { TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await });
        let listener = listener.unwrap_or_else(|error| panic!("listen on link port {port}: {error}"));
        let proxy = shared.clone().serve(listener, port, member, target);
        self.proxies.push(background::handle().spawn(proxy));
    }

    /// Changes the faults from `from` to `to`. `change` gets the current ones.
    pub fn set(&self, from: usize, to: usize, change: impl Fn(&mut Fault)) {
        self.shared.pair(from, to).modify(|line| change(&mut line.fault));
    }

    pub fn fault(&self, from: usize, to: usize) -> Fault {
        self.shared.pair(from, to).line(Dialled::BySender).borrow().fault
    }

    /// Stops everything that `from` sends to `to`. The opposite direction is unchanged.
    pub fn cut(&self, from: usize, to: usize) {
        self.set(from, to, |fault| fault.cut = true);
    }

    /// Cuts both directions between two members.
    pub fn cut_between(&self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Cuts both directions between each of `these` and each of `those`.
    pub fn partition(&self, these: &[usize], those: &[usize]) {
        for (one, other) in these
            .iter()
            .flat_map(|one| those.iter().map(move |other| (*one, *other)))
        {
            self.cut_between(one, other);
        }
    }

    /// Cuts both directions between `member` and all others.
    pub fn isolate(&self, member: usize) {
        self.partition(&[member], &self.others(member));
    }

    /// Stops everything that `member` sends. It still receives from all others.
    pub fn mute(&self, member: usize) {
        for other in self.others(member) {
            self.cut(member, other);
        }
    }

    /// Stops everything that others send to `member`. They still receive from it.
    pub fn deafen(&self, member: usize) {
        for other in self.others(member) {
            self.cut(other, member);
        }
    }

    /// Cuts both directions of all connections that others dialled to `member`, as if a firewall blocked its peer port.
    /// Connections that `member` dials still work.
    pub fn shut(&self, member: usize) {
        for other in self.others(member) {
            let cut = |from, to, dialled| {
                let pair = self.shared.pair(from, to);
                pair.line(dialled).send_modify(|line| line.fault.cut = true);
            };
            cut(other, member, Dialled::BySender);
            cut(member, other, Dialled::ByReceiver);
        }
    }

    /// Ends a cut from `from` to `to` only for the responses, on connections that `to` dialled.
    pub fn pass_responses(&self, from: usize, to: usize) {
        let pair = self.shared.pair(from, to);
        pair.line(Dialled::ByReceiver)
            .send_modify(|line| line.fault.cut = false);
    }

    /// Closes all current connections between two members. New ones work.
    pub fn reset(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.shared.pair(from, to).modify(|line| line.resets += 1);
        }
    }

    /// Closes all connections between two members, and every new one, until the link is healed.
    pub fn refuse(&self, one: usize, other: usize) {
        self.set(one, other, |fault| fault.refuse = true);
        self.set(other, one, |fault| fault.refuse = true);
    }

    /// Delays bytes from `from` to `to` by `delay` and a random time of up to `jitter`.
    pub fn delay(&self, from: usize, to: usize, delay: Duration, jitter: Duration) {
        self.set(from, to, |fault| {
            fault.delay = delay;
            fault.jitter = jitter;
        });
    }

    /// Delays bytes between all members, in each direction.
    pub fn delay_all(&self, delay: Duration, jitter: Duration) {
        self.each_pair(|from, to| self.delay(from, to, delay, jitter));
    }

    pub fn throttle(&self, from: usize, to: usize, bytes_per_s: u32) {
        assert_ne!(bytes_per_s, 0, "the rate must not be 0: use `cut` instead");
        self.set(from, to, |fault| fault.bytes_per_s = Some(bytes_per_s));
    }

    /// Flips a random bit in one of `one_in` reads, between all members.
    pub fn flip_all(&self, one_in: u32) {
        self.each_pair(|from, to| self.set(from, to, |fault| fault.flips_one_in = Some(one_in)));
    }

    /// Ends every fault from `from` to `to`.
    pub fn heal(&self, from: usize, to: usize) {
        self.set(from, to, |fault| *fault = Fault::default());
    }

    /// Ends every fault.
    pub fn heal_all(&self) {
        self.each_pair(|from, to| self.heal(from, to));
    }

    /// The number of bytes that the proxies have passed on from `from` to `to` so far.
    pub fn carried_bytes(&self, from: usize, to: usize) -> u64 {
        self.shared.pair(from, to).carried.load(Ordering::Relaxed)
    }

    fn others(&self, member: usize) -> Vec<usize> {
        let members = lock(&self.shared.members);
        members.keys().copied().filter(|other| *other != member).collect()
    }

    fn each_pair(&self, each: impl Fn(usize, usize)) {
        let members: Vec<usize> = lock(&self.shared.members).keys().copied().collect();
        for from in &members {
            for to in members.iter().filter(|to| *to != from) {
                each(*from, *to);
            }
        }
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        for proxy in &self.proxies {
            proxy.abort(); // also closes its connections, because the task owns them
        }
    }
}

impl Shared {
    fn pair(&self, from: usize, to: usize) -> Arc<Pair> {
        lock(&self.pairs).entry((from, to)).or_default().clone()
    }

    async fn serve(self: Arc<Self>, listener: TcpListener, port: u16, member: usize, target: u16) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, dialler)) => {
                        connections.spawn(self.clone().carry(stream, dialler, port, member, target));
                    }
                    // The process is out of file descriptors, or the dialler has closed the connection already.
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn carry(self: Arc<Self>, stream: TcpStream, dialler: SocketAddr, port: u16, member: usize, target: u16) {
        let (forth, back) = match self.dialler(dialler, port).await {
            Some(Owner::Member(from)) => (self.pair(from, member), self.pair(member, from)),
            // A new pair that is not in `pairs`, so no fault can be set on it.
            Some(Owner::Other) => Default::default(),
            None => return reset(&stream),
        };
        let lines = [forth.line(Dialled::BySender), back.line(Dialled::ByReceiver)];
        let resets = lines.map(|line| line.borrow().resets);
        if !lets_through(lines[0].subscribe(), &stream).await {
            return reset(&stream);
        }
        let Ok(onward) = TcpStream::connect((Ipv4Addr::LOCALHOST, target)).await else {
            return reset(&stream); // the member does not listen
        };
        let _ = stream.set_nodelay(true);
        let _ = onward.set_nodelay(true);
        // The dialler announces it for both directions.
        let segment_bytes = SockRef::from(&stream)
            .tcp_mss()
            .map_or(usize::MAX, |bytes| bytes as usize);
        let (from_dialler, mut to_dialler) = stream.into_split();
        let (from_member, mut to_member) = onward.into_split();
        let there = pump::pump(
            &from_dialler,
            &mut to_member,
            &forth,
            lines[0].subscribe(),
            resets[0],
            segment_bytes,
        );
        let here = pump::pump(
            &from_member,
            &mut to_dialler,
            &back,
            lines[1].subscribe(),
            resets[1],
            segment_bytes,
        );
        if !both(there, here).await {
            reset(from_dialler.as_ref());
            reset(from_member.as_ref());
            // Dropping these halves would send FIN before the reset.
            to_dialler.forget();
            to_member.forget();
        }
    }

    /// The process that dialled, or `None` if its socket is closed already.
    async fn dialler(&self, dialler: SocketAddr, port: u16) -> Option<Owner> {
        if let Some(round_trip) = self.round_trip {
            // The handshake with this proxy took no time, so wait for the round trip that it would need.
            tokio::time::sleep(round_trip).await;
            return Some(Owner::Member(CLIENTS));
        }
        let members: Vec<(usize, i32)> = lock(&self.members)
            .iter()
            .filter_map(|(member, process)| process.get().map(|pid| (*member, pid)))
            .collect();
        let found = tokio::task::spawn_blocking(move || owner::of(dialler, port, &members));
        found.await.ok().flatten()
    }
}

impl Pair {
    fn line(&self, dialled: Dialled) -> &watch::Sender<LinkSettings> {
        &self.lines[dialled as usize]
    }

    fn modify(&self, change: impl Fn(&mut LinkSettings)) {
        for line in &self.lines {
            line.send_modify(&change);
        }
    }

    /// Returns how many of `bytes` may pass now, or when to ask again.
    fn admit(&self, bytes: usize, rate: Option<u32>) -> Result<usize, Instant> {
        let Some(rate) = rate else { return Ok(bytes) };
        let now = Instant::now();
        let mut passed = lock(&self.passed);
        if *passed > now {
            return Err(*passed);
        }
        // Admits 10 ms of the rate at once: little enough for an even flow, enough to need few writes.
        let part = bytes.min((rate / 100).max(1) as usize);
        *passed = now + Duration::from_secs_f64(part as f64 / f64::from(rate));
        Ok(part)
    }
}

impl Default for Pair {
    fn default() -> Self {
        Self {
            lines: [(); 2].map(|()| watch::Sender::new(LinkSettings::default())),
            carried: AtomicU64::new(0),
            passed: Mutex::new(Instant::now()),
        }
    }
}

/// Waits until the link is not cut. Returns false if the connection must be closed instead, because the link refuses it
/// or the dialler has hung up.
async fn lets_through(mut line: watch::Receiver<LinkSettings>, stream: &TcpStream) -> bool {
    loop {
        let fault = line.borrow_and_update().fault;
        if fault.refuse {
            return false;
        }
        if !fault.cut {
            return true;
        }
        tokio::select! {
            changed = line.changed() => if changed.is_err() { return false },
            () = tokio::time::sleep(HANG_UP_POLL) => {
                let ready = stream.ready(Interest::READABLE).now_or_never();
                if ready.is_some_and(|ready| ready.map_or(true, |ready| ready.is_read_closed())) {
                    return false;
                }
            }
        }
    }
}

/// Runs both directions until each has ended by itself. Returns false as soon as one of them requires a reset of the
/// connection.
async fn both(there: impl Future<Output = End>, here: impl Future<Output = End>) -> bool {
    let mut there = std::pin::pin!(there);
    let mut here = std::pin::pin!(here);
    let mut there_open = true;
    let mut here_open = true;
    while there_open || here_open {
        let end = tokio::select! {
            end = &mut there, if there_open => { there_open = false; end }
            end = &mut here, if here_open => { here_open = false; end }
        };
        match end {
            // A failed write alone does not reset the connection. The opposite direction reads from that socket and
            // finds out how it ended, but passes that on only when its link is not cut.
            End::Finished | End::SinkFailed => {}
            End::SourceFailed | End::Reset => return false,
        }
    }
    true
}

/// Makes the connection end with RST instead of FIN when it is dropped.
fn reset(stream: &TcpStream) {
    let _: io::Result<()> = stream.set_zero_linger(); // on failure the connection ends with FIN, which is good enough
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
