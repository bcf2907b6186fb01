//! Searches the orders in which messages can arrive. The seed decides each step of an episode:
//!
//! ```text
//!   wait for an event ─► strike one of its parties ─► wait for another event ─► release messages one by one ─► release all
//!                        hold its channels, pause     or for some time          from some of the held channels
//!                        it, crash it, hang its disk
//! ```
//!
//! Faults at random times rarely hit the few milliseconds in which a message is on its way, and never reorder the
//! messages of different channels by much. Meanwhile, [`query_deposed_leaders`] keeps clients at the members that are
//! most likely to respond wrongly.

use crate::clients::Client;
use crate::faults::set_disk_speed;
use crate::machine::{Crash, ELECTION, FAST_DISK, HANGING_DISK, Machine};
use crate::net::{Channel, Direction, Event, LANES, Parties};
use crate::world::World;
use bytes::Bytes;
use quorate_kit::check::Request;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Events of an append are listed more often, because most episodes should have a message in flight.
const STRIKE_EVENTS: [Event; 10] = [
    Event::AppendSent,
    Event::AppendSent,
    Event::AppendAcknowledged,
    Event::AppendAcknowledged,
    Event::AppendAcknowledged,
    Event::Committed,
    Event::VoteRequested,
    Event::VoteGranted,
    Event::SnapshotBegun,
    Event::SnapshotSent,
];

const RELEASE_EVENTS: [Event; 8] = [
    Event::VoteRequested,
    Event::VoteGranted,
    Event::FirstCommitOfTerm,
    Event::SnapshotSent,
    Event::DeposedLeaderQueried,
    Event::DeposedLeaderQueried,
    Event::DeposedLeaderQueried,
    Event::DeposedLeaderQueried,
];

#[derive(Clone, Copy, Debug)]
enum Strike {
    HoldAll,
    /// Holds the messages to the member, and a little later those from it.
    HoldIncomingFirst,
    HoldSome,
    Pause,
    Crash(Crash),
    HangDisk,
}

pub async fn run(world: Arc<World>) {
    tokio::join!(episodes(&world), strike_rare_events(&world));
}

async fn episodes(world: &Arc<World>) {
    let random = &world.faults;
    loop {
        sleep(random.millis(0..ELECTION.as_millis() as u64 / 2)).await;
        let event = *random.pick(&STRIKE_EVENTS).unwrap();
        let Some(parties) = wait_for(world, event, ELECTION / 4).await else {
            continue;
        };
        let member = if random.chance(80) {
            parties.caller
        } else {
            parties.peer
        };
        let held = strike(world, event, member).await;
        if held.is_empty() {
            continue;
        }
        let event = *random.pick(&RELEASE_EVENTS).unwrap();
        let limit = if random.chance(20) {
            random.millis(1..ELECTION.as_millis() as u64)
        } else {
            2 * ELECTION
        };
        wait_for(world, event, limit).await;
        release_one_by_one(world, member, held).await;
        world.env.trace.note("all messages are released");
        world.env.net.release_all();
    }
}

/// Votes and snapshots mostly happen as the result of an episode, so a second strike waits for them.
async fn strike_rare_events(world: &Arc<World>) {
    let random = &world.faults;
    let rare = [
        Event::VoteRequested,
        Event::VoteGranted,
        Event::FirstCommitOfTerm,
        Event::SnapshotBegun,
        Event::SnapshotSent,
    ];
    loop {
        sleep(random.millis(0..10 * ELECTION.as_millis() as u64)).await;
        let event = *random.pick(&rare).unwrap();
        if let Some(parties) = wait_for(world, event, 4 * ELECTION).await {
            let member = if random.chance(50) {
                parties.caller
            } else {
                parties.peer
            };
            strike(world, event, member).await;
        }
    }
}

async fn wait_for(world: &World, event: Event, limit: Duration) -> Option<Parties> {
    timeout(limit, world.env.net.next_event(event)).await.ok()?.ok()
}

/// Returns the channels that it holds. They stay held until an episode ends; other faults end by themselves.
async fn strike(world: &Arc<World>, event: Event, member: u64) -> Vec<Channel> {
    let random = &world.faults;
    let strike = match random.below(20) {
        0..5 => Strike::HoldAll,
        5..12 => Strike::HoldIncomingFirst,
        12..15 => Strike::HoldSome,
        15 => Strike::Pause,
        16 => Strike::Crash(Crash::Kill),
        17 => Strike::Crash(Crash::Power),
        _ => Strike::HangDisk,
    };
    world.env.trace.note(format_args!("at {event:?}: {strike:?} {member}"));
    let long = random.millis(1..3 * ELECTION.as_millis() as u64);
    let mut held = channels_of(world, member);
    match strike {
        Strike::HoldAll => {}
        Strike::HoldIncomingFirst => {
            let incoming = held.iter().filter(|channel| channel.to == member);
            incoming.for_each(|channel| world.env.net.hold(*channel));
            sleep(random.millis(1..150)).await;
        }
        Strike::HoldSome => held.retain(|_| random.chance(50)),
        Strike::Pause => {
            held.clear();
            if let Some((instance, _)) = world.serving(member) {
                instance.process.stop();
                after(long, move || instance.process.resume());
            }
        }
        Strike::Crash(how) => {
            // The messages that it has sent may arrive after its next start.
            held.retain(|channel| channel.from == member && random.chance(50));
            world.crash(member, how);
            let world = world.clone();
            after(long, move || world.start(member));
        }
        Strike::HangDisk => {
            held.retain(|_| random.chance(20));
            set_disk_speed(world, member, HANGING_DISK);
            let world = world.clone();
            after(long, move || set_disk_speed(&world, member, FAST_DISK));
        }
    }
    held.iter().for_each(|channel| world.env.net.hold(*channel));
    held
}

fn after(delay: Duration, action: impl FnOnce() + Send + 'static) {
    tokio::spawn(async move {
        sleep(delay).await;
        action();
    });
}

fn channels_of(world: &World, member: u64) -> Vec<Channel> {
    let mut channels = Vec::new();
    for other in world.machines.lock().keys().filter(|other| **other != member) {
        for lane in LANES {
            channels.extend(Channel::pair(member, *other, lane));
            channels.extend(Channel::pair(*other, member, lane));
        }
    }
    channels
}

/// Releases messages of some kinds of channels, such as the responses to `member` on the log lane. The other kinds stay
/// held, because a single message of a newer leader would tell `member` everything.
async fn release_one_by_one(world: &World, member: u64, mut held: Vec<Channel>) {
    let random = &world.faults;
    let kind = |channel: &Channel| (channel.lane, channel.direction, channel.to == member);
    let mut kinds: Vec<(u64, Direction, bool)> = held.iter().map(kind).collect();
    kinds.sort_unstable();
    kinds.dedup();
    kinds.retain(|(_, direction, _)| random.chance(if *direction == Direction::Responses { 70 } else { 15 }));
    held.retain(|channel| kinds.contains(&kind(channel)));
    let longest_pause = 8 << random.below(4);
    for _ in 0..1 + random.below(30) {
        sleep(random.millis(0..longest_pause)).await;
        let mut blocking = held.clone();
        blocking.retain(|channel| world.env.net.is_blocking(*channel));
        if let Some(channel) = random.pick(&blocking) {
            world.env.net.release_one(*channel);
        }
    }
}

/// While a member believes that it leads and a later leader exists, writes through the later one and then reads through
/// the deposed one.
pub async fn query_deposed_leaders(world: Arc<World>) {
    // The numbers below belong to the other clients.
    let mut number = 100;
    let mut writer = Client::new(number, world.clone());
    let mut reads = Vec::new();
    while !world.is_over() {
        sleep(world.clients.millis(2..12)).await;
        let leaders = self_declared_leaders(&world);
        let Some((newest, deposed @ [_, ..])) = leaders.split_last() else {
            continue;
        };
        let key = Bytes::from(format!("k/{}", world.clients.below(world.plan.keys)));
        let put = Request::Put(writer.value());
        writer.record(*newest, key.clone(), put).await;
        for member in deposed.iter().copied() {
            number += 1;
            let reader = Client::new(number, world.clone());
            let key = key.clone();
            let get = Request::Get { serializable: false };
            reads.push(tokio::spawn(async move { reader.record(member, key, get).await }));
            let parties = Parties {
                caller: *newest,
                peer: member,
            };
            world.env.net.report(Event::DeposedLeaderQueried, parties);
        }
        sleep(world.clients.millis(20..200)).await;
    }
    for read in reads {
        read.await.unwrap();
    }
}

/// The members that believe that they lead, by ascending term.
fn self_declared_leaders(world: &World) -> Vec<u64> {
    let machines = world.machines.lock();
    let nodes = machines.values().filter_map(Machine::serving).map(|(_, node)| node);
    let mut leaders: Vec<_> = nodes.filter(|node| node.leader() == Some(node.member())).collect();
    leaders.sort_by_key(|node| node.term());
    leaders.iter().map(|node| node.member()).collect()
}
