//! The parameters of a simulation, drawn from its seed: how many members and clients it has, and which faults. Each run
//! has only some kinds of faults, so that none hides the effects of the others.

use crate::random::SeededRng;

#[derive(Debug)]
pub struct Plan {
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
            multi_key: 0,
            v2: 0,
            slow: None,
            priorities: Vec::new(),
            unsynced_bytes: 1 << 20,
            schedules: false,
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
                rejects: false,
                slow_links: some(30),
                slow_disks: some(30),
                hangs: some(30),
                fails: some(20),
                drift: some(50),
            },
        };
        // Derived from other values and not drawn, because another draw would change the run of every seed.
        plan.multi_key = (plan.faults_ms % 3) as usize;
        plan.v2 = if plan.faults_ms % 4 == 1 { 3 } else { 0 };
        let drawn_ms = plan.faults_ms;
        plan.schedules = drawn_ms % 5 < 2;
        plan.faults.rejects = drawn_ms % 7 < 3;
        if drawn_ms % 11 < 4 {
            plan.priorities = vec![0, 2, 3];
        }
        if drawn_ms % 13 < 4 {
            plan.unsynced_bytes = 1 << 10;
        }
        if drawn_ms.is_multiple_of(5) {
            // Only scheduled faults. Few clients make a run cheap, so it can have many episodes.
            plan.faults = Faults::default();
            plan.clients = plan.clients.min(2);
            plan.watchers = plan.watchers.min(1);
            plan.multi_key = 0;
            plan.v2 = 0;
            plan.faults_ms *= 3;
        }
        let number = drawn_ms / 8;
        plan.slow = drawn_ms.is_multiple_of(8).then_some(Slow {
            links: number % 201,
            syncs: number * 7 % 1001,
            one: number.is_multiple_of(3),
        });
        plan.settle();
        plan
    }

    /// Adjusts values that depend on others.
    pub fn settle(&mut self) {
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
