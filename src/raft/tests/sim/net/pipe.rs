//! One direction of a connection.

use super::{Channel, Net, PEER_TIMEOUT};
use quorate_raft::runtime::watch;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const PACKET_BYTES: usize = 1400;

pub fn pipe<T>(net: &Arc<Net>, channel: Channel) -> (Sender<T>, Receiver<T>) {
    let (tx, rx) = mpsc::unbounded_channel();
    let cut = Arc::<AtomicBool>::default();
    let sender = Sender {
        net: net.clone(),
        channel,
        tx,
        last: Instant::now(),
        has_small_packets: net.route(channel.from, channel.to).has_stalled,
        cut: cut.clone(),
    };
    let receiver = Receiver {
        net: net.clone(),
        channel,
        rx,
        front: None,
        cut,
        changed: net.changed.subscribe(),
    };
    (sender, receiver)
}

pub struct Sender<T> {
    net: Arc<Net>,
    channel: Channel,
    tx: mpsc::UnboundedSender<(Instant, Option<T>)>,
    last: Instant,
    has_small_packets: bool,
    cut: Arc<AtomicBool>,
}

impl<T> Sender<T> {
    pub fn send(&mut self, what: T) {
        // Messages keep their order, so this one must not arrive before the last one.
        self.last = self
            .last
            .max(Instant::now() + self.net.latency(self.channel.from, self.channel.to));
        let _ = self.tx.send((self.last, Some(what)));
    }

    /// A message that is too large for the route blocks the later ones, until the connection times out. Later
    /// connections have smaller packets, as in the server.
    pub fn send_sized(&mut self, bytes: usize, what: T) {
        if bytes <= PACKET_BYTES || self.has_small_packets || !self.net.loses_large_packet(self.channel) {
            return self.send(what);
        }
        self.last = self.last.max(Instant::now() + PEER_TIMEOUT);
        let _ = self.tx.send((self.last, None));
    }

    /// Discards all messages that are still on their way.
    pub fn cut(&self) {
        self.cut.store(true, Ordering::Relaxed);
    }
}

pub struct Receiver<T> {
    net: Arc<Net>,
    channel: Channel,
    rx: mpsc::UnboundedReceiver<(Instant, Option<T>)>,
    front: Option<(Instant, Option<T>)>,
    cut: Arc<AtomicBool>,
    changed: watch::Receiver<u64>,
}

impl<T> Receiver<T> {
    /// The next message to arrive. `None`: the sender is dropped and everything has arrived, or the rest was discarded.
    /// May be dropped and called again.
    pub async fn next(&mut self) -> Option<T> {
        if self.front.is_none() {
            self.front = self.rx.recv().await;
        }
        loop {
            while !self.net.passes(self.channel.from, self.channel.to) {
                // The network outlives this receiver, so the channel cannot close.
                let _ = self.changed.changed().await;
            }
            let Some((at, _)) = &self.front else { return None };
            if self.cut.load(Ordering::Relaxed) {
                return None;
            }
            if *at > Instant::now() {
                sleep_until(*at).await;
            } else if self.net.pass_hold(self.channel) {
                return self.front.take().and_then(|(_, what)| what);
            } else {
                let _ = self.changed.changed().await;
            }
        }
    }
}
