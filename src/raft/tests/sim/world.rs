//! One simulation: its members, clients and faults, and the checks at the end.

use crate::clients::{Asked, Client};
use crate::late_writes::Calls;
use crate::leases::{Lease, SLACK};
use crate::machine::{Crash, ELECTION, Ending, Life, Machine, Pace, QUICK, Surroundings};
use crate::net::Net;
use crate::plan::Plan;
use crate::random::Dice;
use crate::recorder::Tap;
use crate::trace::Trace;
use crate::{faults, leases, multi_key, operator, v2_keys, watchers};
use parking_lot::Mutex;
use quorate_kit::check::{self, History, Watcher};
use quorate_raft::Node;
use quorate_store::command::Command;
use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::{Member, PutRequest};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// When the faults have ended, a write through any member must succeed within this many election timeouts.
const PROGRESS_ELECTIONS: u32 = 16;

pub struct World {
    pub plan: Plan,
    pub around: Arc<Surroundings>,
    pub machines: Mutex<BTreeMap<u64, Machine>>,
    pub clients: Dice,
    pub faults: Dice,
    pub history: Mutex<History>,
    pub calls: Calls,
    pub seen: Mutex<Vec<Seen>>,
    pub several: Mutex<Vec<multi_key::Done>>,
    pub watchers: Mutex<Vec<Watcher>>,
    pub leases: Mutex<Vec<Lease>>,
    /// Members whose removal was requested and not refused.
    pub removing: Mutex<BTreeSet<u64>>,
    over: AtomicBool,
    /// The revision that every watcher has to reach. 0: not known yet.
    last: AtomicI64,
    given_up: AtomicBool,
}

/// The revision of an answer, with the member that gave it.
pub struct Seen {
    pub member: u64,
    pub boot: u64,
    pub called: u64,
    pub returned: u64,
    pub revision: i64,
}

/// The result of a simulation.
#[derive(Default)]
pub struct Report {
    pub seed: u64,
    pub failure: Option<String>,
    pub last: Vec<String>,
    pub hash: u64,
    pub done: usize,
    pub unknown: usize,
    pub revisions: i64,
    pub terms: usize,
    pub snapshots: u64,
    pub defragmented: u64,
}

thread_local! {
    static PANICKED: RefCell<Option<String>> = const { RefCell::new(None) };
    static QUIET: RefCell<bool> = const { RefCell::new(false) };
}

/// Records panics. A task that panics is otherwise noticed only by the code that waits for it; in a simulation each
/// panic is a failure.
fn record_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if QUIET.with_borrow(|quiet| *quiet) {
                PANICKED.with_borrow_mut(|panicked| _ = panicked.get_or_insert(info.to_string()));
            } else {
                before(info);
            }
        }));
    });
}

/// Runs a simulation, and returns its first panic, if there was one.
pub fn with_panics<T>(run: impl FnOnce() -> T) -> (T, Option<String>) {
    record_panics();
    PANICKED.set(None);
    QUIET.set(true);
    let result = run();
    QUIET.set(false);
    (result, PANICKED.take().map(|panicked| format!("panicked: {panicked}")))
}

/// Runs the simulation of a seed, with its plan as changed by `change`.
pub fn run_changed(seed: u64, print: bool, change: impl FnOnce(&mut Plan)) -> Report {
    let (mut report, panicked) = with_panics(|| in_world(seed, print, change, World::live));
    report.seed = seed;
    report.failure = panicked.or(report.failure);
    report
}

/// Runs `live` in the simulated cluster of a seed, with its plan as changed by `change`.
pub fn in_world<T, L: Future<Output = T>>(
    seed: u64,
    print: bool,
    change: impl FnOnce(&mut Plan),
    live: impl FnOnce(Arc<World>) -> L,
) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        // From here on the paused clock stands at whole milliseconds.
        sleep(Duration::from_millis(1)).await;
        live(World::new(seed, print, change)).await
    })
}

pub fn run(seed: u64, print: bool) -> Report {
    run_changed(seed, print, |_| {})
}

impl World {
    fn new(seed: u64, print: bool, change: impl FnOnce(&mut Plan)) -> Arc<Self> {
        let root = Dice::new(seed);
        let mut plan = Plan::new(&root);
        change(&mut plan);
        plan.settle();
        let trace = Arc::new(Trace::new(print));
        trace.note(format_args!("{plan:?}"));
        let net = Net::new(
            Dice::new(root.seed()),
            trace.clone(),
            plan.duplicates,
            plan.snapshots_cut,
        );
        let around = Arc::new(Surroundings {
            net,
            tap: Arc::new(Tap::new(trace.clone())),
            trace,
            dice: Dice::new(root.seed()),
            leaders: Mutex::default(),
            ending: Notify::new(),
            defragmented: AtomicU64::new(0),
            // With slow links and disks, members use the server's default.
            election: if plan.slow.is_some() { 2 * ELECTION } else { ELECTION },
            snapshot_count: plan.snapshot_count,
            catchup_entries: plan.catchup_entries,
            life: Duration::from_millis(plan.life_ms),
        });
        let founders: BTreeSet<u64> = (1..=plan.members).collect();
        let machine = |id: &u64| {
            let machine = Machine::new(*id, around.dice.seed() | 1, founders.clone(), founders.clone());
            (*id, machine)
        };
        Arc::new(Self {
            machines: Mutex::new(founders.iter().map(machine).collect()),
            plan,
            clients: Dice::new(root.seed()),
            faults: Dice::new(root.seed()),
            around,
            history: Mutex::default(),
            calls: Calls::default(),
            seen: Mutex::default(),
            several: Mutex::default(),
            watchers: Mutex::default(),
            leases: Mutex::default(),
            removing: Mutex::default(),
            over: AtomicBool::new(false),
            last: AtomicI64::new(0),
            given_up: AtomicBool::new(false),
        })
    }

    async fn live(self: Arc<Self>) -> Report {
        let ended = tokio::spawn(self.clone().reap_exited());
        self.slow_down();
        let founders: Vec<u64> = self.machines.lock().keys().copied().collect();
        for id in founders {
            let world = self.clone();
            let late = self.faults.millis(0..200);
            tokio::spawn(async move {
                sleep(late).await;
                world.start(id);
            });
        }
        sleep(Duration::from_millis(800)).await;
        let mut users: Vec<JoinHandle<()>> = Vec::new();
        for number in 0..self.plan.clients {
            users.push(tokio::spawn(Client::new(number, self.clone()).run()));
        }
        for number in 0..self.plan.several {
            users.push(tokio::spawn(multi_key::run(self.clone(), number)));
        }
        for number in 0..self.plan.leases {
            users.push(tokio::spawn(leases::run(self.clone(), number + 1)));
        }
        for number in 0..self.plan.v2 {
            users.push(tokio::spawn(v2_keys::run(self.clone(), number)));
        }
        let mut watching: Vec<JoinHandle<()>> = Vec::new();
        for number in 0..self.plan.watchers {
            watching.push(tokio::spawn(watchers::run(self.clone(), number)));
        }
        let terms = self.around.leaders.lock().len();
        let trouble = self.trouble();
        sleep(Duration::from_millis(self.plan.trouble_ms)).await;
        trouble.iter().for_each(JoinHandle::abort);
        self.heal();
        let verdict = self.end(users, watching).await;
        let later = self.around.leaders.lock().len() - terms;
        if self.plan.quiet && later > 0 {
            let why = "leaders were deposed by members that had been cut off";
            self.around.trace.fail(format_args!("{why}, {later} times"));
        }
        if let Err(what) = verdict {
            self.around.trace.fail(what);
        }
        ended.abort();
        self.report()
    }

    /// Makes links and disks as slow as the plan says.
    pub fn slow_down(&self) {
        let Some(slow) = self.plan.slow else { return };
        self.around.net.set_far(slow.links);
        let machines = self.machines.lock();
        let last = machines.keys().next_back().copied();
        for machine in machines
            .values()
            .filter(|machine| !slow.one || Some(machine.id) == last)
        {
            machine.pace.send_replace(Pace {
                sync_ms: slow.syncs,
                ..QUICK
            });
        }
    }

    /// Starts the faults, and the operator's work.
    fn trouble(self: &Arc<Self>) -> Vec<JoinHandle<()>> {
        let plan = &self.plan;
        let mut trouble = vec![tokio::spawn(faults::run(self.clone()))];
        if plan.compacts {
            trouble.push(tokio::spawn(operator::compact(self.clone())));
        }
        if plan.transfers {
            trouble.push(tokio::spawn(operator::transfer(self.clone())));
        }
        if plan.reconfigures {
            trouble.push(tokio::spawn(operator::reconfigure(self.clone())));
        }
        if plan.loses_disk {
            trouble.push(tokio::spawn(operator::lose_disk(self.clone())));
        }
        trouble
    }

    fn report(&self) -> Report {
        let machines = &mut *self.machines.lock();
        for machine in machines.values_mut() {
            machine.crash(&self.around, Crash::Kill);
        }
        let trace = &self.around.trace;
        let history = self.history.lock();
        let unknown = |op: &&check::Op| op.outcome == check::Outcome::Unknown;
        let unknown = history.ops.iter().filter(unknown).count();
        Report {
            failure: trace.failure(),
            last: trace.last(),
            hash: trace.hash(),
            done: history.ops.len() - unknown,
            unknown,
            revisions: self.around.tap.newest(),
            terms: self.around.leaders.lock().len(),
            snapshots: self.around.net.snapshots(),
            defragmented: self.around.defragmented.load(Ordering::Relaxed),
            ..Report::default()
        }
    }

    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    /// The members table of the member that has applied most.
    pub fn table(&self) -> Option<Vec<Member>> {
        let machines = self.machines.lock();
        let lives = machines.values().filter_map(|machine| machine.life.as_ref());
        let newest = lives.max_by_key(|life| life.store.applied_index())?;
        newest.store.cluster_id()?;
        Some(newest.store.members())
    }

    pub fn leader(&self) -> Option<u64> {
        let machines = self.machines.lock();
        let serving = machines.values().filter_map(Machine::serving);
        let leads = |(_, node): &(_, Arc<Node>)| node.leader() == Some(node.member());
        serving
            .filter(leads)
            .max_by_key(|(_, node)| node.term())
            .map(|(_, node)| node.member())
    }

    /// Number of members that take `leader` for the leader.
    pub fn followed(&self, leader: u64) -> usize {
        let machines = self.machines.lock();
        let serving = machines.values().filter_map(Machine::serving);
        serving.filter(|(_, node)| node.leader() == Some(leader)).count()
    }

    /// True if all other members know the incarnation of the data directory of `member`.
    pub fn all_know(&self, member: u64) -> bool {
        let machines = self.machines.lock();
        let mut others = machines
            .values()
            .filter(|machine| machine.id != member && !machine.gone);
        others.all(|machine| {
            let store = machine.life.as_ref().map(|life| &life.store);
            store.is_some_and(|store| store.incarnation(MemberId(member)).is_some())
        })
    }

    /// The revision that every watcher has to reach, if it is known.
    pub fn final_revision(&self) -> Option<i64> {
        Some(self.last.load(Ordering::Relaxed)).filter(|last| *last > 0)
    }

    pub fn is_given_up(&self) -> bool {
        self.given_up.load(Ordering::Relaxed)
    }

    pub fn serving(&self, member: u64) -> Option<(Arc<Life>, Arc<Node>)> {
        self.machines.lock().get(&member)?.serving()
    }

    pub fn some_member(&self) -> u64 {
        let ids: Vec<u64> = self.machines.lock().keys().copied().collect();
        self.clients.pick(&ids).copied().unwrap_or(1)
    }

    pub fn start(&self, member: u64) {
        let table = self.table();
        let mut machines = self.machines.lock();
        if let Some(machine) = machines.get_mut(&member)
            && machine.life.is_none()
            && !machine.gone
        {
            // A joining member is started with a list of the present members.
            if let Some(table) = table.filter(|_| machine.boot == 0 && machine.founders.is_empty()) {
                machine.known.extend(table.iter().map(|member| member.id));
            }
            machine.start(&self.around);
        }
    }

    pub fn crash(&self, member: u64, how: Crash) {
        if let Some(machine) = self.machines.lock().get_mut(&member) {
            machine.crash(&self.around, how);
        }
    }

    /// Ends the processes that want to exit.
    async fn reap_exited(self: Arc<Self>) {
        loop {
            self.around.ending.notified().await;
            for machine in self.machines.lock().values_mut() {
                let Some(ending) = machine.life.as_ref().and_then(|life| life.ending.lock().clone()) else {
                    continue;
                };
                let expected = match &ending {
                    Ending::Fatal(_) => machine.failing,
                    Ending::Removed => self.removing.lock().contains(&machine.id),
                    Ending::Refused(_) => machine.wiped || self.removing.lock().contains(&machine.id),
                };
                if !expected {
                    self.around.trace.fail(format_args!("{} ended: {ending:?}", machine.id));
                }
                let how = if machine.failing { Crash::Power } else { Crash::Kill };
                let again = machine.failing;
                machine.gone |= !again;
                machine.crash(&self.around, how);
                if again {
                    let (world, id) = (self.clone(), machine.id);
                    tokio::spawn(async move {
                        sleep(Duration::from_millis(300)).await;
                        world.start(id);
                    });
                }
            }
        }
    }

    /// Ends all faults, and starts all members that may run.
    fn heal(&self) {
        self.around.trace.note("all faults end");
        self.around.net.heal();
        let all: Vec<u64> = {
            let machines = self.machines.lock();
            for machine in machines.values() {
                machine.pace.send_replace(QUICK);
                machine.log.fail_sync(u64::MAX / 2);
                if let Some(life) = &machine.life {
                    life.process.go_on();
                }
            }
            machines.keys().copied().collect()
        };
        all.into_iter().for_each(|id| self.start(id));
    }

    /// Members that are not removed and still have their data.
    pub fn whole(&self) -> Vec<u64> {
        let machines = self.machines.lock();
        // A member whose removal was requested may exit at any time.
        let removing = self.removing.lock();
        let whole = machines
            .values()
            .filter(|machine| !machine.gone && !machine.wiped && !removing.contains(&machine.id));
        whole.map(|machine| machine.id).collect()
    }

    async fn end(self: &Arc<Self>, users: Vec<JoinHandle<()>>, watching: Vec<JoinHandle<()>>) -> Result<(), String> {
        self.progress().await?;
        self.over.store(true, Ordering::Relaxed);
        for user in users {
            user.await.map_err(|error| error.to_string())?;
        }
        let ttl = self.leases.lock().iter().map(|lease| lease.ttl).max();
        sleep(ttl.map_or(Duration::ZERO, |ttl| ttl + SLACK)).await;
        self.settle().await?;
        self.last.store(self.around.tap.newest(), Ordering::Relaxed);
        let world = self.clone();
        let patience = tokio::spawn(async move {
            sleep(ELECTION * PROGRESS_ELECTIONS).await;
            world.given_up.store(true, Ordering::Relaxed);
        });
        for watcher in watching {
            watcher.await.map_err(|error| error.to_string())?;
        }
        patience.abort();
        let begun = Instant::now();
        while let Err(what) = self.judge_members() {
            // A removed member learns of its removal when it contacts a peer.
            if begun.elapsed() > ELECTION * PROGRESS_ELECTIONS {
                return Err(what);
            }
            sleep(Duration::from_millis(100)).await;
        }
        self.judge_leases()?;
        self.judge()
    }

    /// Checks that removed members and members without their data have exited, and that all others run.
    fn judge_members(&self) -> Result<(), String> {
        let table = self.table().ok_or("there is no members table")?;
        let machines = self.machines.lock();
        // A member that was away for long may know only members that no longer run. No peer can tell it that it was
        // removed.
        let may_hear = |machine: &Machine| {
            let told = machine.life.iter().flat_map(|life| life.store.members());
            let mut known = told.map(|member| member.id).chain(machine.known.iter().copied());
            known.any(|id| {
                let is_there = machines.get(&id).is_some_and(|other| other.life.is_some());
                is_there && table.iter().any(|member| member.id == id)
            })
        };
        for machine in machines.values() {
            let is_member = table.iter().any(|member| member.id == machine.id);
            if is_member && !machine.wiped && machine.life.is_none() {
                return Err(format!("{} is a member but does not run", machine.id));
            }
            let must_end = machine.wiped || !is_member && may_hear(machine);
            if must_end && machine.life.is_some() {
                return Err(format!("{} is not a member and still runs", machine.id));
            }
        }
        Ok(())
    }

    /// Checks that every member accepts a write.
    async fn progress(self: &Arc<Self>) -> Result<(), String> {
        let healed = Instant::now();
        for member in self.whole() {
            loop {
                let put = Command::Put(PutRequest {
                    key: format!("progress/{member}").into(),
                    ..Default::default()
                });
                if let Asked::Done(Ok(_)) = self.command(member, ELECTION * PROGRESS_ELECTIONS, put).await {
                    break;
                }
                if healed.elapsed() > ELECTION * PROGRESS_ELECTIONS {
                    return Err(format!(
                        "no write through {member} within {:?} of healing",
                        healed.elapsed()
                    ));
                }
                sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }

    /// Waits until all members have the same state.
    async fn settle(self: &Arc<Self>) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            let pictures = self.pictures();
            let same = pictures.windows(2).all(|two| two[0].1 == two[1].1);
            if same && pictures.len() == self.whole().len() {
                return self.compactions_agree();
            }
            if begun.elapsed() > ELECTION * PROGRESS_ELECTIONS {
                return Err(format!("members still differ: {pictures:#?}"));
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// The leader raises an alarm if members remember different hashes of one compaction, so that must never happen.
    fn compactions_agree(&self) -> Result<(), String> {
        let mut known = BTreeMap::new();
        for member in self.whole() {
            let Some((_, node)) = self.serving(member) else {
                continue;
            };
            for hash in node.store().compaction_hashes() {
                let (first, found) = *known.entry((hash.at, hash.compacted)).or_insert((member, hash.hash));
                if found != hash.hash {
                    return Err(format!("members {first} and {member} have other hashes at {hash:?}"));
                }
            }
        }
        Ok(())
    }

    /// The state of each member, as text to compare.
    fn pictures(&self) -> Vec<(u64, String)> {
        let picture = |member: &u64| {
            let (_, node) = self.serving(*member)?;
            let store = node.store();
            let hash = store.hash_kv(0).ok()?;
            let leases = store.leases();
            let attached: Vec<_> = leases.iter().map(|lease| store.lease_keys(lease.id)).collect();
            let members = store.members();
            let v2 = store.v2(|keys| (keys.index(), keys.history().sum_at(keys.index()), keys.has_ends()));
            Some((*member, format!("{hash:?} {leases:?} {attached:?} {members:?} {v2:?}")))
        };
        self.whole().iter().filter_map(picture).collect()
    }

    fn judge(&self) -> Result<(), String> {
        let truth = self.around.tap.truth().map_err(|error| error.to_string())?;
        let history = self.history.lock();
        let watchers = self.watchers.lock();
        check::all(&history, Some(&truth), &watchers).map_err(|error| error.to_string())?;
        let several = self.several.lock();
        self.around
            .tap
            .with_all(|applied| multi_key::judge(&several, applied.iter()))?;
        self.around.tap.keys.judge()?;
        self.calls.judge(&self.around.tap, self.around.life)?;
        never_back(&mut self.seen.lock())
    }
}

/// Checks that a process never answers with an older revision than in an earlier answer.
fn never_back(seen: &mut [Seen]) -> Result<(), String> {
    seen.sort_by_key(|seen| (seen.member, seen.boot, seen.returned));
    for life in seen.chunk_by(|a, b| (a.member, a.boot) == (b.member, b.boot)) {
        let mut newest = Vec::with_capacity(life.len());
        let mut so_far = 0;
        for one in life {
            so_far = so_far.max(one.revision);
            newest.push(so_far);
        }
        for one in life {
            let before = life.partition_point(|other| other.returned < one.called);
            if let Some(before) = before.checked_sub(1)
                && newest[before] > one.revision
            {
                return Err(format!(
                    "{} answered with revision {} and later with {}",
                    one.member, newest[before], one.revision
                ));
            }
        }
    }
    Ok(())
}
