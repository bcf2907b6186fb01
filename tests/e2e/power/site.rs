//! A cluster with one disk for each member, and a spare disk for the files of `quoratectl`.

use std::path::{Path, PathBuf};
use std::process::Child;
use std::thread::sleep;
use std::time::Duration;

use quorate_kit::check::Violation;
use quorate_kit::cluster::LIMIT;
use quorate_kit::wait::until;
use quorate_kit::{Cluster, Node};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;

use super::disk::{Disk, Unsynced};
use super::ledger::Ledger;
use crate::support::binary;

/// About the time in which a start recovers the log and the store.
const START_MICROS: u64 = 100_000;

pub struct Site {
    /// The disks come first, because they must be unmounted before the cluster removes its directory.
    disks: Vec<Disk>,
    spare: Disk,
    pub cluster: Cluster,
    pub learner: Option<usize>,
    pub ledger: Ledger,
    pub random: StdRng,
    /// The number of cuts so far, including those that prepare another or hit a start.
    pub cuts: usize,
}

impl Site {
    /// Starts `voters` members with authentication, and a learner if there are several.
    pub fn start(voters: usize, seed: u64) -> Self {
        let options = Cluster::of(&binary()).members(voters).with_logins();
        let options = options.heartbeat_ms(50).election_ms(500);
        let short_log = options
            .flag("--snapshot-count=20")
            .flag("--snapshot-catchup-entries=10");
        let mut cluster = short_log.prepare();
        let mut disks: Vec<Disk> = (0..voters).map(|member| give_disk(&mut cluster, member)).collect();
        cluster.start_all();
        let learner = (voters > 1).then(|| cluster.add_learner());
        disks.extend(learner.map(|learner| give_disk(&mut cluster, learner)));
        cluster.start_all();
        cluster.enable_auth();
        Self {
            disks,
            spare: Disk::mount(cluster.dir().join("spare")),
            ledger: Ledger::fill(cluster.client()),
            cluster,
            learner,
            random: StdRng::seed_from_u64(seed),
            cuts: 0,
        }
    }

    pub fn spare(&self) -> &Path {
        self.spare.path()
    }

    pub fn data_dir(&self, member: usize) -> PathBuf {
        self.disks[member].path().join("data")
    }

    pub fn voters(&self) -> Vec<usize> {
        let mut members = self.cluster.members();
        members.retain(|member| Some(*member) != self.learner);
        members
    }

    pub fn any_voter(&mut self) -> usize {
        *self.voters().choose(&mut self.random).unwrap()
    }

    /// The members that lose power together with `member`. Mostly that is all, because then no other has a copy.
    pub fn victims(&mut self, member: usize) -> Vec<usize> {
        let mut members = self.cluster.members();
        if self.random.random_bool(0.4) {
            members.retain(|other| *other == member || self.random.random_bool(0.3));
        }
        members
    }

    /// Cuts the power of `members`, and mounts their disks again. [`Self::recover`] starts them.
    pub fn cut(&mut self, members: &[usize]) {
        self.switch_off(members);
        self.switch_on(members);
    }

    /// Like [`Self::cut`], and also cuts the spare disk, to which `command` writes.
    pub fn cut_with_command(&mut self, members: &[usize], command: &mut Child) {
        command.kill().unwrap();
        self.spare.cut(unsynced(&mut self.random));
        self.switch_off(members);
        command.wait().unwrap();
        self.spare.remount();
        self.switch_on(members);
    }

    /// Starts `node`, whose data is on the spare disk, and cuts that disk during the start.
    pub fn cut_start_of(&mut self, node: &mut Node) {
        node.relaunch();
        self.sleep_into_start();
        node.signal(Signal::KILL);
        self.spare.cut(unsynced(&mut self.random));
        self.cuts += 1;
        node.kill();
        self.spare.remount();
    }

    fn switch_off(&mut self, members: &[usize]) {
        // The processes die first, because a real cut lets them neither see an error nor acknowledge anything. The cut
        // does not wait for their end, so that it can hit a running sync.
        for member in members {
            self.cluster[*member].assert_alive();
            self.cluster[*member].signal(Signal::KILL);
        }
        for member in members {
            self.disks[*member].cut(unsynced(&mut self.random));
        }
        self.cuts += 1;
    }

    fn switch_on(&mut self, members: &[usize]) {
        for member in members {
            self.cluster[*member].kill();
            self.disks[*member].remount();
        }
    }

    /// Starts the members that have lost power. Sometimes they lose it again while they recover.
    pub fn recover(&mut self) -> Result<(), Violation> {
        let running = self.cluster.running();
        let mut stopped = self.cluster.members();
        stopped.retain(|member| !running.contains(member));
        self.relaunch(&stopped);
        if !stopped.is_empty() && self.random.random_bool(0.25) {
            self.sleep_into_start();
            for member in &stopped {
                has_not_ended(&mut self.cluster[*member])?;
            }
            self.cut(&stopped);
            self.relaunch(&stopped);
        }
        for member in stopped {
            wait_ready(&mut self.cluster[member])?;
        }
        self.cluster.wait_leader();
        Ok(())
    }

    pub fn wait_equal(&mut self) {
        if let Some(learner) = self.learner {
            self.cluster.wait_equal_with_learner(learner);
        } else {
            self.cluster.wait_equal();
        }
    }

    fn relaunch(&mut self, members: &[usize]) {
        members.iter().for_each(|member| self.cluster[*member].relaunch());
    }

    fn sleep_into_start(&mut self) {
        sleep(Duration::from_micros(self.random.random_range(0..START_MICROS)));
    }
}

/// Like [`Node::wait_ready`], but a refusal to start is a result of the search.
pub fn wait_ready(node: &mut Node) -> Result<(), Violation> {
    until("a member to serve or to end", LIMIT, || {
        (node.poll().is_some() || node.log().contains("ready to serve client requests")).then_some(())
    });
    has_not_ended(node)?;
    node.wait_ready();
    Ok(())
}

fn has_not_ended(node: &mut Node) -> Result<(), Violation> {
    match node.poll() {
        Some(status) => Err(Violation(format!(
            "a member does not start ({status}): {}",
            node.tail()
        ))),
        None => Ok(()),
    }
}

pub fn give_disk(cluster: &mut Cluster, member: usize) -> Disk {
    let disk = Disk::mount(cluster.dir().join(format!("disk{member}")));
    let flag = format!("--data-dir={}/data", disk.path().display());
    cluster[member].config.extra.push(flag);
    disk
}

pub fn unsynced(random: &mut StdRng) -> Unsynced {
    if random.random() {
        Unsynced::Lost
    } else {
        Unsynced::Torn(random.random())
    }
}
