//! A cluster, its backup, and every state that the cluster has had.
//!
//! Invariants: a restored state is one that its lineage really had, and every moment reported as restorable restores.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use age::secrecy::ExposeSecret;
use quorate_stream::Reporter;
use quorate_types::proto::quorate::Row;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Disk, Keys, Model, ORIGIN, keys_of, true_time_ms};
use super::faulty_store::FaultyStore;
use crate::catalog::{Catalog, Depth};
use crate::encryption::{Identities, Recipients};
use crate::family::Family;
use crate::replay::{Replay, with_older_bases};
use crate::store::Store;
use crate::writer::{self, Options, branches};
use crate::{Error, Moment, Result, Target, prune, verify};

pub const HOUR: Duration = Duration::from_secs(3600);
/// An operator kills a command that takes longer.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(40);

thread_local! {
    /// Of the machine that runs the commands.
    pub static CLOCK_OFFSET_MS: Cell<i64> = const { Cell::new(0) };
}

pub struct Silent;

impl Reporter for Silent {
    fn note(&self, _: &str) {}
    fn progress(&self, _: &str, _: u64, _: u64) {}
}

pub struct World {
    pub runtime: Runtime,
    pub store: FaultyStore,
    pub cluster: Model,
    /// Public and secret keys. The writer uses the last one.
    keys: Vec<(String, String)>,
    /// The lineage, revision and keys of each state.
    states: RefCell<Vec<(String, i64, Keys)>>,
}

impl World {
    pub fn new() -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        ORIGIN.set(Some(runtime.block_on(async { Instant::now() })));
        CLOCK_OFFSET_MS.set(0);
        let world = Self {
            runtime,
            store: FaultyStore::default(),
            cluster: Model::default(),
            keys: Vec::new(),
            states: RefCell::default(),
        };
        world.found(Disk::default());
        world
    }

    pub fn disk(&self) -> Disk {
        self.cluster.disk.borrow().clone()
    }

    /// Starts a new lineage with these data.
    pub fn found(&self, mut disk: Disk) {
        disk.lineage = self.states.borrow().len() as u64 + 1;
        disk.revision = disk.revision.max(1);
        disk.ancestry.ancestors.push(disk.as_ancestor());
        self.cluster.start_on(disk);
        self.record_state();
    }

    fn record_state(&self) {
        let disk = self.cluster.disk.borrow();
        self.states
            .borrow_mut()
            .push((disk.name(), disk.revision, keys_of(&disk.rows)));
    }

    /// No two writes have the same value.
    pub fn write(&self) {
        let number = self.states.borrow().len();
        let mut disk = self.cluster.disk.borrow_mut();
        disk.revision += 1;
        disk.index += 1;
        let row = Row {
            revision: disk.revision,
            key: format!("key{}", number % 17).into(),
            value: number.to_string().into(),
            version: i64::from(!number.is_multiple_of(5)),
            ..Row::default()
        };
        disk.rows.push(row);
        drop(disk);
        self.record_state();
    }

    pub fn wait(&self, duration: Duration) {
        self.runtime.block_on(async { sleep(duration).await });
    }

    #[expect(deprecated, reason = "post-quantum keys are slow without optimisation")]
    pub fn add_key(&mut self) {
        let key = age::x25519::Identity::generate();
        self.keys
            .push((key.to_public().to_string(), key.to_string().expose_secret().to_owned()));
    }

    pub fn is_encrypted(&self) -> bool {
        !self.keys.is_empty()
    }

    fn newest_identities(&self, count: usize) -> Identities {
        let mut identities = Identities::default();
        for (_, secret) in self.keys.iter().rev().take(count) {
            identities.add(secret, "key").unwrap();
        }
        identities
    }

    /// Of a single run.
    pub fn options(&self) -> Options {
        let public = Vec::from_iter(self.keys.last().map(|(public, _)| public.clone()));
        Options {
            interval: Duration::from_millis(500),
            base_interval: 6 * HOUR,
            retention: None,
            recipients: Recipients::parse(&public).unwrap(),
            once: true,
            new_base: false,
            per_lineage: false,
            replaces: None,
            clock: || true_time_ms() + CLOCK_OFFSET_MS.get(),
        }
    }

    pub fn location(&self) -> Store {
        Store::in_memory(Arc::new(self.store.clone()))
    }

    fn command<T>(&self, command: impl Future<Output = Result<T>>) -> Result<T> {
        let ended = self.runtime.block_on(async { timeout(COMMAND_TIMEOUT, command).await });
        ended.unwrap_or(Err(Error::local("killed")))
    }

    pub fn back_up(&self, options: &Options, stop: impl Future<Output = ()>) -> Result<Moment> {
        self.command(writer::run(
            &self.cluster,
            self.location(),
            options,
            Arc::default(),
            &Silent,
            stop,
        ))
    }

    pub fn family(&self, depth: Depth) -> Result<Family> {
        self.command(Family::read(self.location(), depth))
    }

    pub fn prune(&self, retention: Duration) -> Result<()> {
        let family = self.family(Depth::All)?;
        family.selected().try_for_each(|catalog| {
            self.command(async {
                prune::delete(catalog, &prune::find(catalog, family.end_ms(), retention).await?).await
            })
        })
    }

    pub fn restore(&self, catalog: &Catalog, target: Target) -> Result<Disk> {
        self.restore_with(catalog, target, &self.newest_identities(usize::MAX))
    }

    fn restore_with(&self, catalog: &Catalog, target: Target, identities: &Identities) -> Result<Disk> {
        with_older_bases(catalog, target, &Silent, || {
            let replay = Replay::open(&self.runtime, catalog, identities, &Silent, target)?;
            let mut disk = Disk {
                revision: replay.moment.revision,
                compacted: replay.moment.compacted,
                ..Disk::default()
            };
            let tables = replay.read(disk.compacted, &mut |row| {
                disk.rows.push(row);
                Ok(())
            })?;
            disk.ancestry = tables.ancestry.unwrap();
            let keys = keys_of(&disk.rows);
            let has_been = self.states.borrow().iter().any(|(name, revision, past)| {
                (*revision, past) == (disk.revision, &keys) && branches::is_of(&catalog.manifest, name)
            });
            assert!(has_been, "{target} is a state that never was");
            Ok(disk)
        })
    }

    /// The name of the backup that a writer has just continued.
    pub fn backup_name(&self) -> String {
        let (disk, family) = (self.disk(), self.family(Depth::Newest).unwrap());
        let (name, epoch) = (disk.name(), disk.ancestry.epochs.last().unwrap().id);
        let own = family.histories_of(&name).find(|catalog| catalog.end.epoch == epoch);
        own.map_or(disk.name(), Catalog::name)
    }

    /// After a writer has succeeded, the newest key alone restores the cluster's present state.
    pub fn assert_is_backed_up(&self, reported: Moment) {
        let present = self.disk();
        let family = self.family(Depth::Newest).unwrap().naming(&self.backup_name());
        let catalog = family.choose(Target::Latest, None).unwrap();
        let restored = self.restore_with(catalog, Target::Latest, &self.newest_identities(1));
        let restored = restored.expect("the writer's moment restores");
        if !catalog.manifest.clock_jumps.iter().any(|jump| jump.is_backward()) {
            self.restore(catalog, Target::Time(reported.time_ms))
                .expect("the writer's time restores");
        }
        assert_eq!([reported.revision, restored.revision], [present.revision; 2]);
        assert_eq!(
            keys_of(&restored.rows),
            keys_of(&present.rows),
            "the writer's moment is the present"
        );
    }

    /// The lineages and revisions that `verify` calls restorable.
    pub fn restorable(&self) -> Vec<(String, i64)> {
        let mut found = Vec::new();
        for catalog in self.family(Depth::All).unwrap().selected() {
            let _ = verify::verify(&self.runtime, catalog, None, &Silent);
            for range in self.command(catalog.ranges()).unwrap() {
                found.extend((range.from.revision..=range.to.revision).map(|revision| (catalog.name(), revision)));
            }
        }
        found
    }

    pub fn assert_restorable_restores(&self) {
        let family = self.family(Depth::Bases).unwrap();
        for (name, revision) in self.restorable() {
            let catalog = family.selected().find(|catalog| catalog.name() == name).unwrap();
            let disk = self
                .restore(catalog, Target::Revision(revision))
                .expect("a reported moment restores");
            assert_eq!(disk.revision, revision);
        }
    }
}
