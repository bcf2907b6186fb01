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
//! * [`layout`] — links and mount points.

mod layout;
mod original;
mod plan;
mod swap;
mod to_etcd;
mod v2_store;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use quorate_history::etcd;
use quorate_store::Applied;
use quorate_types::proto::etcdserverpb::Member;
use quorate_types::proto::quorate::ClusterInit;
use quorate_types::{ClusterId, MemberId};
use tracing::{info, warn};

pub use self::plan::Plan;
use self::swap::{Direction, Swap};
pub use self::to_etcd::{Reverted, Way, Written, to_etcd};
use crate::dir::Paths;
use crate::restore::{KeyChecksums, Source};
use crate::survey::{ListedMember, Survey};
use crate::{DataDir, History, InitialMembers, Record};

/// Beside the data, a member accepts writes only with the reserve of its store and two segments of its log, of 64 MiB each.
const SPARE_BYTES: u64 = 200 << 20;

/// The directory of a stopped etcd member that this process has locked, and has found readable.
pub struct EtcdDirectory {
    paths: Paths,
    swap: Swap,
    survey: Survey,
    table_checksums: etcd::Content,
    key_checksums: KeyChecksums,
    content: Content,
    /// etcd locks its database exclusively, so it can't start meanwhile.
    _database_lock: File,
}

enum Content {
    Read(Box<Source>),
    /// The new store is ready, with these members.
    Converted(DataDir, Vec<ListedMember>),
    Failed,
}

impl EtcdDirectory {
    /// `None` if the directory has no data of etcd. Cleans up after an interruption, and changes nothing else.
    pub fn open(root: &Path, wal_dir: Option<&Path>) -> Result<Option<Self>> {
        let paths = Paths::new(root, wal_dir);
        if !paths.holds_etcd() && !Swap::is_unfinished(&paths) {
            return Ok(None);
        }
        let swap = Swap::lock(&paths)?;
        swap.finish()?;
        if !paths.holds_etcd() {
            return Ok(None);
        }
        paths.check_owners()?;
        // An interrupted attempt may take the space that this one needs.
        swap.discard_staged()?;
        info!(path = %root.display(), "the data directory is etcd's; checking it");
        let mut source = Source::of_etcd(root, wal_dir)?;
        let (survey, table_checksums, key_checksums) = source.survey()?;
        let database_lock = File::open(paths.member.join("snap/db")).context("open etcd's database")?;
        database_lock.try_lock_shared().context("lock etcd's database")?;
        check_space(root, source.bytes_needed() + SPARE_BYTES)?;
        Ok(Some(Self {
            survey,
            table_checksums,
            key_checksums,
            content: Content::Read(Box::new(source)),
            paths,
            swap,
            _database_lock: database_lock,
        }))
    }

    pub fn survey(&self) -> &Survey {
        &self.survey
    }

    /// What the other members compare with their data, if they are at these revisions.
    pub fn checksums(&self, revisions: impl IntoIterator<Item = i64>) -> etcd::Content {
        let at = |revision| (revision, self.key_checksums.at(revision));
        etcd::Content {
            keys: revisions.into_iter().map(at).collect(),
            ..self.table_checksums
        }
    }

    /// Whether [`Self::convert`] has run for these members.
    pub fn is_converted_for(&self, members: &[ListedMember]) -> bool {
        matches!(&self.content, Content::Converted(_, converted) if converted == members)
    }

    /// Writes the store of the new cluster beside etcd's files, which stay usable.
    pub fn convert(&mut self, members: &[ListedMember]) -> Result<()> {
        let source = match std::mem::replace(&mut self.content, Content::Failed) {
            Content::Read(source) => *source,
            Content::Converted(..) | Content::Failed => Source::of_etcd(&self.paths.root, Some(&self.paths.wal))?,
        };
        source.warnings().iter().for_each(|text| warn!("{text}"));
        let staged = self.stage()?;
        let cluster = ClusterInit {
            cluster_id: self.survey.cluster,
            members: members.iter().map(Member::from).collect(),
            incarnations: Vec::new(),
        };
        // The log continues after etcd's. If it began again, an old copy of a member would claim to have the entries of
        // a cluster that has gone back to etcd.
        let first = Applied {
            index: self.survey.state.last_index + 1,
            term: 0,
        };
        let filled = source.fill(&staged.store(), cluster, first)?;
        info!(revision = filled.revision, "converted etcd's data");
        self.content = Content::Converted(staged, members.to_vec());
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
                Content::Converted(staged, converted) if converted == plan.members => {
                    (staged, InitialMembers::Founded(members))
                }
                _ => bail!("the data are not converted yet"),
            }
        } else {
            drop(content);
            (self.stage()?, InitialMembers::Joined(members))
        };
        staged.count_boot(false)?;
        staged.keep_etcd_out()?;
        plan.write(staged.root())?;
        staged.write_record(&Record {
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
        if self.paths.wal.starts_with(&self.paths.member) && self.paths.wal.is_symlink() {
            warn!("etcd's log was behind a link, and the new one is not: to keep it on another disk, use --wal-dir");
        }
        let kept = self.swap.commit(Direction::ToQuorate)?;
        info!(original = %kept.display(), "this member has switched to Quorate; etcd's files are kept, and can be deleted later");
        Ok(())
    }
}

fn check_space(root: &Path, needed: u64) -> Result<()> {
    // If the file system does not report its space, only the writes can tell.
    let available = quorate_os::fs::free_bytes(root).unwrap_or(u64::MAX);
    ensure!(
        available >= needed,
        "the conversion needs {} MiB beside the old files, and {} has {} MiB: free space, or compact and defragment first",
        needed.div_ceil(1 << 20),
        root.display(),
        available >> 20
    );
    Ok(())
}
