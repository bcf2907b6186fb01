//! Converts a member's data directory in place: from etcd's format to ours, and back.
//!
//! ```text
//! member/ (etcd) ──read──► converting/member/ ──swap──► member/ (ours), member.etcd/
//! member/ (ours) ──read──► converting/member/ ──swap──► member/ (etcd), member.quorate/
//! ```
//!
//! Until the [`swap`] begins, the old files are untouched and their program may start again. Afterwards it can't. So a
//! member votes in only one of the two clusters, and only one of them can have a quorum.
//!
//! * [`EtcdDirectory`] — the way here. The server decides with the other members when it is taken;
//! * [`plan`] — what the members decide; [`to_etcd()`] — the way back, from the data or from the [`original`];
//! * [`room`] — whether the data fit; [`layout`] — links and mount points;
//! * [`Trial`], [`WayBack`] — both directions while the member runs, for a rehearsal.

mod layout;
mod original;
mod plan;
pub mod room;
mod swap;
mod to_etcd;
mod trial;
mod v2_store;
mod way_back;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use quorate_etcdfile::Access;
use quorate_history::etcd;
use quorate_store::Applied;
use quorate_store::backend::disk::{FileLocation, Location};
use quorate_types::proto::etcdserverpb::Member;
use quorate_types::proto::quorate::ClusterInit;
use quorate_types::{ClusterId, MemberId};
use tracing::{info, warn};

pub use self::plan::Plan;
use self::room::{Demand, Limits, Room, Space};
use self::swap::{Direction, Swap};
pub use self::to_etcd::{Reverted, Way, Written, to_etcd};
pub use self::trial::{Trial, TrialResult};
pub use self::way_back::WayBack;
use crate::dir::Paths;
use crate::restore::{Checksums, NewStore, Source};
use crate::survey::{ListedMember, Survey};
use crate::{DataDir, History, InitialMembers, Record, new_history};

/// What a member's settings give to a conversion.
#[derive(Clone)]
pub struct Resources {
    pub limits: Limits,
    /// They keep the conversion within the memory limit.
    pub store: quorate_store::Options,
}

impl Resources {
    fn room(&self, paths: &Paths) -> Room {
        Room {
            limits: self.limits,
            space: Space::of(&paths.root, Some(&paths.wal)),
        }
    }
}

/// The directory of a stopped etcd member that this process has locked, and has found readable.
pub struct EtcdDirectory {
    paths: Paths,
    swap: Swap,
    resources: Resources,
    survey: Survey,
    checksums: Checksums,
    content: Content,
    /// etcd locks its database exclusively, so it can't start meanwhile.
    _database_lock: File,
}

enum Content {
    Read(Box<Source>),
    Converted(Box<Converted>),
    Failed,
}

/// The new store is ready.
struct Converted {
    staged: DataDir,
    members: Vec<ListedMember>,
    demand: Demand,
    file_bytes: u64,
}

impl EtcdDirectory {
    /// Whether the directory has data of etcd, or an exchange with them is unfinished.
    pub fn exists(root: &Path, wal_dir: Option<&Path>) -> bool {
        let paths = Paths::new(root, wal_dir);
        paths.holds_etcd() || Swap::is_unfinished(&paths)
    }

    /// `None` if the directory has no data of etcd. Cleans up after an interruption, and changes nothing else.
    pub fn open(root: &Path, wal_dir: Option<&Path>, resources: Resources) -> Result<Option<Self>> {
        if !Self::exists(root, wal_dir) {
            return Ok(None);
        }
        let paths = Paths::new(root, wal_dir);
        let mut swap = Swap::lock(&paths)?;
        swap.resume(&paths)?;
        if !paths.holds_etcd() {
            return Ok(None);
        }
        paths.check_owners()?;
        // An interrupted attempt may take the space that this one needs.
        swap.discard_staged()?;
        info!(path = %root.display(), "the data directory is etcd's; checking it");
        let mut source = Source::of_etcd(root, wal_dir, Access::Stopped)?;
        let (survey, checksums) = source.survey()?;
        let database_lock = File::open(paths.member.join("snap/db")).context("open etcd's database")?;
        database_lock.try_lock_shared().context("lock etcd's database")?;
        let room = resources.room(&paths);
        let needs = source.needs(resources.store.state_bytes, |needs| {
            room.shortages(needs.into()).is_empty()
        })?;
        let shortages = room.shortages(needs.into());
        ensure!(shortages.is_empty(), shortages.join("; "));
        Ok(Some(Self {
            survey,
            checksums,
            content: Content::Read(Box::new(source)),
            paths,
            swap,
            resources,
            _database_lock: database_lock,
        }))
    }

    pub fn survey(&self) -> &Survey {
        &self.survey
    }

    /// What the members that have reported these checksums compare with theirs.
    pub fn checksums(&self, reported: &[&etcd::Content]) -> etcd::Content {
        self.checksums.content(reported)
    }

    /// Counts the space of the converted data as free.
    pub fn room(&self) -> Room {
        let mut room = self.resources.room(&self.paths);
        let taken = self.converted().map_or(0, |converted| converted.file_bytes);
        room.space.free = room.space.free.map(|free| free + taken);
        room
    }

    /// `None` before [`Self::convert`].
    pub fn demand(&self) -> Option<Demand> {
        self.converted().map(|converted| converted.demand)
    }

    fn converted(&self) -> Option<&Converted> {
        match &self.content {
            Content::Converted(converted) => Some(converted),
            Content::Read(_) | Content::Failed => None,
        }
    }

    /// Whether [`Self::convert`] has run for these members.
    pub fn is_converted_for(&self, members: &[ListedMember]) -> bool {
        self.converted().is_some_and(|converted| converted.members == members)
    }

    /// Writes the store of the new cluster beside etcd's files, which stay usable.
    pub fn convert(&mut self, members: &[ListedMember]) -> Result<()> {
        let mut source = match std::mem::replace(&mut self.content, Content::Failed) {
            Content::Read(source) => *source,
            Content::Converted(_) | Content::Failed => {
                Source::of_etcd(&self.paths.root, Some(&self.paths.wal), Access::Stopped)?
            }
        };
        source.warnings().iter().for_each(|text| warn!("{text}"));
        let staged = self.stage()?;
        let location = Box::new(FileLocation::new(&staged.store()));
        let new = fill(&mut source, location, &self.resources, &self.survey, members)?;
        let revision = new.store.revision().0;
        let demand = new.needs().into();
        let file_bytes = new.store.sizes().total_bytes;
        new.close()?;
        info!(revision, bytes = file_bytes, "converted etcd's data");
        self.content = Content::Converted(Box::new(Converted {
            staged,
            members: members.to_vec(),
            demand,
            file_bytes,
        }));
        Ok(())
    }

    fn stage(&self) -> Result<DataDir> {
        self.swap.discard_staged()?;
        Ok(DataDir::open(self.swap.staging(), None)?)
    }

    /// Puts etcd's files aside, and makes this a member of the cluster of `plan`. Its founder has the converted data, and
    /// the others get them from it.
    pub fn switch(mut self, plan: &Plan) -> Result<()> {
        let members = plan.members.iter().map(Member::from).collect();
        let content = std::mem::replace(&mut self.content, Content::Failed);
        let (staged, origin) = if plan.founder == self.survey.member {
            match content {
                Content::Converted(converted) if converted.members == plan.members => {
                    (converted.staged, InitialMembers::Founded(members))
                }
                _ => bail!("the data are not converted yet"),
            }
        } else {
            drop(content);
            (self.stage()?, InitialMembers::Joined(members))
        };
        plan.write(staged.root())?;
        // etcd's own tool has restored a snapshot here, so clients may have seen later revisions.
        if self.survey.restored.is_some() {
            new_history::mark(staged.root(), self.survey.state.revision)?;
        }
        staged.complete(&Record {
            cluster: ClusterId(self.survey.cluster),
            member: MemberId(self.survey.member),
            incarnation: rand::random(),
            log_made: false,
            origin,
            founded_with: BTreeMap::new(),
            history: History {
                base: Some(plan.id),
                ..History::default()
            },
        })?;
        drop(staged);
        if self.paths.member.is_symlink() {
            warn!("etcd's member/ was a link, and the new one is not: to keep it on another disk, use --data-dir");
        }
        let kept = self.swap.commit(Direction::ToQuorate)?;
        info!(original = %kept.display(), "this member has switched to Quorate; etcd's files are kept, and can be deleted later");
        Ok(())
    }
}

/// Writes the founder's store.
fn fill(
    source: &mut Source,
    location: Box<dyn Location>,
    resources: &Resources,
    survey: &Survey,
    members: &[ListedMember],
) -> Result<NewStore> {
    let cluster = ClusterInit {
        cluster_id: survey.cluster,
        members: members.iter().map(Member::from).collect(),
        incarnations: Vec::new(),
    };
    // The log continues after etcd's. If it began again, an old copy of a member would claim to have the entries of a
    // cluster that has gone back to etcd.
    let first = Applied {
        index: survey.state.last_index + 1,
        term: 0,
    };
    quorate_store::without_yielding(|| source.fill(location, resources.store.clone(), cluster, first))
}
