//! The parameters of a simulation, drawn from its seed: how many members and clients it has, and which faults. Each run
//! has only some kinds of faults, so that none hides the effects of the others.

use crate::random::SeededRng;

#[derive(Debug)]
pub struct Plan {
    pub course: Course,
    pub members: u64,
    pub clients: usize,
    pub keys: u64,
    /// Clients whose requests cover several keys at once.
    pub multi_key: usize,
    /// Clients of the v2 keys.
    pub v2: usize,
    /// Longest pause between two requests of a client.
    pub think_ms: u64,
    /// A command may take effect for this long after it was queued.
    pub life_ms: u64,
    pub faults_ms: u64,
    pub snapshot_count: u64,
    pub catchup_entries: u64,
    /// Percentage of forwarded batches that arrive twice, and of snapshots that are cut off.
    pub duplicates: u64,
    pub snapshots_cut: u64,
    /// Longest pause between two faults.
    pub rest_ms: u64,
    pub watchers: usize,
    pub leases: i64,
    /// Most renewals of one lease.
    pub renewals: u64,
    pub compacts: bool,
    pub transfers: bool,
    pub reconfigures: bool,
    pub loses_disk: bool,
    /// The only fault is that members that don't lead are cut off for a while. No leader may lose its leadership by
    /// that.
    pub quiet: bool,
    pub faults: Faults,
    /// Messages are held and released one by one, and faults strike at protocol events.
    pub schedules: bool,
    /// Links and disks are slow until the faults end.
    pub slow: Option<Slow>,
    /// Those of the first members. The others have the default.
    pub priorities: Vec<u32>,
    /// The most that a leader may have appended and not synced.
    pub unsynced_bytes: usize,
    /// The most entries that a follower queues for apply.
    pub apply_window: u64,
}

/// What happens while the clients run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Course {
    /// Faults come and go, and an operator is at work.
    PassingFaults,
    /// A few faults begin together and last. A connected majority must serve meanwhile.
    LastingFaults,
    /// One member grows to three, and then meets lasting faults.
    Growth,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Slow {
    /// One-way delay in milliseconds.
    pub links: u64,
    /// Longest sync in milliseconds.
    pub syncs: u64,
    /// Only the last member's disk is slow, and cannot keep up with the writes of the others.
    pub one: bool,
}

#[derive(Debug, Default)]
pub struct Faults {
    pub pauses: bool,
    pub kills: bool,
    pub power: bool,
    pub blackouts: bool,
    pub cuts: bool,
    pub one_way: bool,
    pub resets: bool,
    /// A firewall resets the connections of a member that runs, and refuses new ones.
    pub rejects: bool,
    pub slow_links: bool,
    pub slow_disks: bool,
    pub hangs: bool,
    pub slow_apply: bool,
    pub fails: bool,
    pub drift: bool,
}

impl Plan {
    pub fn new(random: &SeededRng) -> Self {
        let members = match random.below(20) {
            0 => 1,
            1 => 2,
            2..4 => 4,
            4..7 => 5,
            _ => 3,
        };
        let some = |percent| random.chance(percent);
        let reconfigures = some(30);
        let mut plan = Self {
            course: Course::PassingFaults,
            quiet: some(4),
            watchers: random.below(4) as usize,
            leases: random.below(3) as i64,
            renewals: 6,
            compacts: some(50),
            transfers: some(30),
            reconfigures,
            loses_disk: !reconfigures && members > 2 && some(30),
            members,
            clients: 2 + random.below(4) as usize,
            keys: 1 + random.below(4),
            multi_key: random.below(3) as usize,
            v2: if some(25) { 3 } else { 0 },
            slow: some(12).then(|| Slow {
                links: random.below(201),
                syncs: random.below(1001),
                one: some(33),
            }),
            priorities: if some(35) { vec![0, 2, 3] } else { Vec::new() },
            unsynced_bytes: if some(30) { 1 << 10 } else { 1 << 20 },
            apply_window: if some(50) { 32 } else { 4096 },
            schedules: some(40),
            life_ms: 3000,
            think_ms: 10 << random.below(4),
            faults_ms: 3000 + random.below(5000),
            snapshot_count: 10 + random.below(60),
            catchup_entries: random.below(20),
            duplicates: if some(50) { 30 } else { 0 },
            snapshots_cut: if some(50) { 40 } else { 0 },
            rest_ms: 100 << random.below(4),
            faults: Faults {
                pauses: some(50),
                kills: some(50),
                power: some(60),
                blackouts: some(30),
                cuts: some(60),
                one_way: some(50),
                resets: some(50),
                rejects: some(40),
                slow_links: some(30),
                slow_disks: some(30),
                hangs: some(30),
                slow_apply: some(30),
                fails: some(20),
                drift: some(50),
            },
        };
        if plan.schedules && some(50) {
            // Only scheduled faults. Few clients make a run cheap, so it can have many episodes.
            plan.faults = Faults::default();
            plan.clients = plan.clients.min(2);
            plan.watchers = plan.watchers.min(1);
            plan.multi_key = 0;
            plan.v2 = 0;
            plan.faults_ms *= 3;
        }
        plan
    }

    /// Gives some plans of the search another course than passing faults.
    pub fn draw_course(&mut self, random: &SeededRng) {
        self.course = match random.below(20) {
            0 => Course::Growth,
            1..5 => Course::LastingFaults,
            _ => Course::PassingFaults,
        };
        if self.course == Course::LastingFaults {
            self.members = 3 + random.below(3);
        }
    }

    /// Leaves out all faults, and gives the members the server's limits.
    pub fn calm(&mut self) {
        self.quiet = false;
        self.slow = None;
        self.schedules = false;
        self.faults = Faults::default();
        self.duplicates = 0;
        self.snapshots_cut = 0;
        self.snapshot_count = 10_000;
        self.catchup_entries = 5_000;
        self.unsynced_bytes = 1 << 20;
    }

    /// Adjusts values that depend on others.
    pub fn settle(&mut self) {
        if self.course != Course::PassingFaults {
            self.calm();
            // These runs are long, and have further clients at every member.
            self.think_ms = self.think_ms.max(40);
            self.multi_key = 0;
            self.v2 = 0;
        }
        if self.course == Course::Growth {
            self.members = 1;
        }
        if self.slow.is_some() {
            // The checks of how late a lease may expire assume quick elections.
            self.leases = 0;
            // The server's default.
            self.life_ms = 7000;
        }
        if !self.quiet {
            return;
        }
        self.members = 3 + 2 * (self.members / 5);
        self.schedules = false;
        self.priorities.clear();
        self.transfers = false;
        self.reconfigures = false;
        self.loses_disk = false;
        self.slow = None;
    }
}
