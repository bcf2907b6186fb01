//! One simulation: its members, clients and faults, and the checks at the end.

mod verify;

use crate::clients::Client;
use crate::late_writes::Calls;
use crate::leases::{Lease, SLACK};
use crate::machine::{Crash, DiskSpeed, ELECTION, Environment, ExitReason, FAST_DISK, Instance, Machine};
use crate::net::Net;
use crate::plan::{Course, Plan};
use crate::random::SeededRng;
use crate::recorder::Recorder;
use crate::trace::Trace;
use crate::{faults, growth, lasting, leases, multi_key, operator, schedule, v2_keys, watchers};
use parking_lot::Mutex;
use quorate_kit::check::{self, History, Watcher};
use quorate_raft::Node;
use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::Member;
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
    pub env: Arc<Environment>,
    pub machines: Mutex<BTreeMap<u64, Machine>>,
    pub clients: SeededRng,
    pub faults: SeededRng,
    pub history: Mutex<History>,
    pub calls: Calls,
    pub seen: Mutex<Vec<SeenRevision>>,
    pub multi_key: Mutex<Vec<multi_key::Completed>>,
    pub watchers: Mutex<Vec<Watcher>>,
    pub leases: Mutex<Vec<Lease>>,
    /// Members whose removal was requested and not refused.
    pub removing: Mutex<BTreeSet<u64>>,
    over: AtomicBool,
    /// The revision that every watcher has to reach. 0: not known yet.
    last: AtomicI64,
    given_up: AtomicBool,
}

/// The revision of a response, with the member that gave it.
pub struct SeenRevision {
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
    run_changed(seed, print, |plan| plan.draw_course(&SeededRng::new(!seed)))
}

impl World {
    fn new(seed: u64, print: bool, change: impl FnOnce(&mut Plan)) -> Arc<Self> {
        let root = SeededRng::new(seed);
        let mut plan = Plan::new(&root);
        change(&mut plan);
        plan.settle();
        let trace = Arc::new(Trace::new(print));
        trace.note(format_args!("{plan:?}"));
        let net = Net::new(
            SeededRng::new(root.seed()),
            trace.clone(),
            plan.duplicates,
            plan.snapshots_cut,
        );
        let env = Arc::new(Environment {
            net,
            recorder: Arc::new(Recorder::new(trace.clone())),
            trace,
            random: SeededRng::new(root.seed()),
            leaders: Mutex::default(),
            ending: Notify::new(),
            defragmented: AtomicU64::new(0),
            // With slow links and disks, members use the server's default.
            election: if plan.slow.is_some() { 2 * ELECTION } else { ELECTION },
            snapshot_count: plan.snapshot_count,
            catchup_entries: plan.catchup_entries,
            proposal_ttl: Duration::from_millis(plan.life_ms),
            unsynced_bytes: plan.unsynced_bytes,
            apply_window: plan.apply_window,
        });
        let founders: BTreeSet<u64> = (1..=plan.members).collect();
        let machine = |id: &u64| {
            let mut machine = Machine::new(*id, env.random.seed() | 1, founders.clone(), founders.clone());
            if let Some(priority) = plan.priorities.get(*id as usize - 1) {
                machine.priority = *priority;
            }
            (*id, machine)
        };
        Arc::new(Self {
            machines: Mutex::new(founders.iter().map(machine).collect()),
            plan,
            clients: SeededRng::new(root.seed()),
            faults: SeededRng::new(root.seed()),
            env,
            history: Mutex::default(),
            calls: Calls::default(),
            seen: Mutex::default(),
            multi_key: Mutex::default(),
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
        for number in 0..self.plan.multi_key {
            users.push(tokio::spawn(multi_key::run(self.clone(), number)));
        }
        for number in 0..self.plan.leases {
            users.push(tokio::spawn(leases::run(self.clone(), number + 1)));
        }
        for number in 0..self.plan.v2 {
            users.push(tokio::spawn(v2_keys::run(self.clone(), number)));
        }
        if self.plan.schedules {
            users.push(tokio::spawn(schedule::query_deposed_leaders(self.clone())));
        }
        let mut watching: Vec<JoinHandle<()>> = Vec::new();
        for number in 0..self.plan.watchers {
            watching.push(tokio::spawn(watchers::run(self.clone(), number)));
        }
        let terms = self.env.leaders.lock().len();
        if let Err(what) = self.take_course().await {
            self.env.trace.fail(what);
        }
        self.heal();
        let verdict = self.end(users, watching).await;
        let later = self.env.leaders.lock().len() - terms;
        if self.plan.quiet && later > 0 {
            let why = "leaders were deposed by members that had been cut off";
            self.env.trace.fail(format_args!("{why}, {later} times"));
        }
        if let Err(what) = verdict {
            self.env.trace.fail(what);
        }
        ended.abort();
        self.report()
    }

    /// Makes links and disks as slow as the plan says.
    pub fn slow_down(&self) {
        let Some(slow) = self.plan.slow else { return };
        self.env.net.set_far(slow.links);
        let machines = self.machines.lock();
        let last = machines.keys().next_back().copied();
        for machine in machines
            .values()
            .filter(|machine| !slow.one || Some(machine.id) == last)
        {
            machine.disk_speed.send_replace(DiskSpeed {
                sync_ms: slow.syncs,
                ..FAST_DISK
            });
        }
    }

    async fn take_course(self: &Arc<Self>) -> Result<(), String> {
        match self.plan.course {
            Course::PassingFaults => {
                let trouble = self.inject_faults();
                sleep(Duration::from_millis(self.plan.faults_ms)).await;
                trouble.iter().for_each(JoinHandle::abort);
                Ok(())
            }
            Course::LastingFaults => lasting::run(self).await,
            Course::Growth => {
                growth::run(self).await?;
                lasting::run(self).await
            }
        }
    }

    /// Starts the faults, and the operator's work.
    fn inject_faults(self: &Arc<Self>) -> Vec<JoinHandle<()>> {
        let plan = &self.plan;
        let mut trouble = vec![tokio::spawn(faults::run(self.clone()))];
        if plan.schedules {
            trouble.push(tokio::spawn(schedule::run(self.clone())));
        }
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

    pub fn report(&self) -> Report {
        let machines = &mut *self.machines.lock();
        for machine in machines.values_mut() {
            machine.crash(&self.env, Crash::Kill);
        }
        let trace = &self.env.trace;
        let history = self.history.lock();
        let unknown = |op: &&check::Op| op.outcome == check::Outcome::Unknown;
        let unknown = history.ops.iter().filter(unknown).count();
        Report {
            failure: trace.failure(),
            last: trace.last(),
            hash: trace.hash(),
            done: history.ops.len() - unknown,
            unknown,
            revisions: self.env.recorder.newest(),
            terms: self.env.leaders.lock().len(),
            snapshots: self.env.net.snapshots(),
            defragmented: self.env.defragmented.load(Ordering::Relaxed),
            ..Report::default()
        }
    }

    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    /// The members table of the member that has applied most.
    pub fn table(&self) -> Option<Vec<Member>> {
        let machines = self.machines.lock();
        let lives = machines.values().filter_map(|machine| machine.instance.as_ref());
        let newest = lives.max_by_key(|instance| instance.store.applied_index())?;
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
            .filter(|machine| machine.id != member && !machine.retired);
        others.all(|machine| {
            let store = machine.instance.as_ref().map(|instance| &instance.store);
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

    pub fn serving(&self, member: u64) -> Option<(Arc<Instance>, Arc<Node>)> {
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
            && machine.instance.is_none()
            && !machine.retired
        {
            // A joining member is started with a list of the present members.
            if let Some(table) = table.filter(|_| machine.boot == 0 && machine.founders.is_empty()) {
                machine.known.extend(table.iter().map(|member| member.id));
            }
            machine.start(&self.env);
        }
    }

    pub fn crash(&self, member: u64, how: Crash) {
        if let Some(machine) = self.machines.lock().get_mut(&member) {
            machine.crash(&self.env, how);
        }
    }

    /// Ends the processes that want to exit.
    pub async fn reap_exited(self: Arc<Self>) {
        loop {
            self.env.ending.notified().await;
            for machine in self.machines.lock().values_mut() {
                let Some(ending) = machine
                    .instance
                    .as_ref()
                    .and_then(|instance| instance.ending.lock().clone())
                else {
                    continue;
                };
                let expected = match &ending {
                    ExitReason::Fatal(_) => machine.failing,
                    ExitReason::RolledBack(_) | ExitReason::Diverged(_) => false,
                    ExitReason::Removed => self.removing.lock().contains(&machine.id),
                    ExitReason::Refused(_) => machine.wiped || self.removing.lock().contains(&machine.id),
                };
                if !expected {
                    self.env.trace.fail(format_args!("{} ended: {ending:?}", machine.id));
                }
                let how = if machine.failing { Crash::Power } else { Crash::Kill };
                let again = machine.failing;
                machine.retired |= !again;
                machine.crash(&self.env, how);
                if again {
                    let world = self.clone();
                    let id = machine.id;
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
        self.env.trace.note("all faults end");
        self.env.net.heal();
        let all: Vec<u64> = {
            let machines = self.machines.lock();
            for machine in machines.values() {
                machine.disk_speed.send_replace(FAST_DISK);
                machine.log.fail_sync(u64::MAX / 2);
                if let Some(instance) = &machine.instance {
                    instance.process.resume();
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
            .filter(|machine| !machine.retired && !machine.wiped && !removing.contains(&machine.id));
        whole.map(|machine| machine.id).collect()
    }

    async fn end(self: &Arc<Self>, users: Vec<JoinHandle<()>>, watching: Vec<JoinHandle<()>>) -> Result<(), String> {
        self.progress().await?;
        self.over.store(true, Ordering::Relaxed);
        for user in users {
            user.await.map_err(|error| error.to_string())?;
        }
        let ttl = self.leases.lock().iter().map(|lease| lease.ttl).max();
        let expiry = ttl.map_or(Duration::ZERO, |ttl| ttl + SLACK);
        let leader = self.leader();
        sleep(expiry).await;
        if !self.plan.priorities.is_empty() && self.leader() != leader {
            // Leadership has returned to a higher priority, and a new leader gives each lease its TTL anew.
            sleep(expiry).await;
        }
        self.settle().await?;
        self.last.store(self.env.recorder.newest(), Ordering::Relaxed);
        let world = self.clone();
        let time_limit = tokio::spawn(async move {
            sleep(ELECTION * PROGRESS_ELECTIONS).await;
            world.given_up.store(true, Ordering::Relaxed);
        });
        for watcher in watching {
            watcher.await.map_err(|error| error.to_string())?;
        }
        time_limit.abort();
        let begun = Instant::now();
        while let Err(what) = self.verify_members() {
            // A removed member learns of its removal when it contacts a peer.
            if begun.elapsed() > ELECTION * PROGRESS_ELECTIONS {
                return Err(what);
            }
            sleep(Duration::from_millis(100)).await;
        }
        self.verify_leases()?;
        self.verify()
    }
}
