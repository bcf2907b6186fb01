//! Works on the data directory of a stopped member: says whether it is whole, mends what can be mended, and gives free
//! space back to the disk.
//!
//! * [`examine`] changes nothing: the store is opened on an [`Overlay`], which keeps writes in memory;
//! * [`mend`] changes only what a [`Fault`] names.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use quorate_raft::log_store::begin_after;
use quorate_store::{Applier, HashKv, Store};
use quorate_types::MemberId;
use quorate_wal::check::{Report, check, cut};
use quorate_wal::{LogPos, RealDisk, SegmentId, Wal};

use crate::{Contents, DataDir, Record, inspect};

use crate::overlay::Overlay;

/// Where the files of a member are.
#[derive(Clone, Debug)]
pub struct Place {
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
}

/// What the data directory has, and what is wrong with it.
#[derive(Debug, Default)]
pub struct Examined {
    /// What it is, and what it says.
    pub facts: Vec<(&'static str, String)>,
    pub faults: Vec<Fault>,
}

#[derive(Debug)]
pub struct Fault {
    pub what: String,
    /// What [`mend`] would do, or what the operator can do.
    pub remedy: String,
    pub mend: Option<Mend>,
}

/// A change that lets the member start again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mend {
    /// Make the file with the number of starts again. Loses nothing.
    Boot,
    /// Remove the note that a read has found damage. Loses nothing.
    Unchecked,
    /// Put the store aside, because the log has everything. Loses nothing.
    StoreFromLog,
    /// End the log before the damage. Loses the writes after it.
    CutLog { segment: SegmentId, offset: u64 },
    /// Begin the log anew after what the store has. Loses the writes that only the log had.
    NewLog { applied: LogPos, member: MemberId },
}

impl Mend {
    /// Whether acknowledged writes may be lost.
    pub fn loses_writes(&self) -> bool {
        matches!(self, Self::CutLog { .. } | Self::NewLog { .. })
    }
}

const FROM_PEERS: &str =
    "the other members have the data: remove this member, empty its data directory, and add it again";
const FROM_BACKUP: &str = "restore a snapshot: `quoratectl snapshot restore`";

fn refuse_running(place: &Place) -> anyhow::Result<()> {
    let data_dir = place.data_dir.display();
    match DataDir::is_in_use(&place.data_dir) {
        true => bail!("a member is running with {data_dir}: stop it first"),
        false => Ok(()),
    }
}

/// What the check of the store has found.
struct Checked {
    applied: LogPos,
    /// `None` if there is no store.
    members: Option<usize>,
}

/// Reads all data of a member. An error means that it can't be judged; damage is a [`Fault`].
pub fn examine(place: &Place) -> anyhow::Result<Examined> {
    refuse_running(place)?;
    let Place { data_dir, wal_dir } = place;
    let (store, wal) = DataDir::files(data_dir, wal_dir.as_deref());
    let mut found = Examined::default();
    match inspect(data_dir, wal_dir.as_deref()) {
        Ok(Contents::Empty) => bail!("{} has no data of a member", data_dir.display()),
        Ok(_) => {}
        Err(error) if error.is_damage() => {
            let remedy = format!("{FROM_PEERS}. If there are none, {FROM_BACKUP}");
            found.fault(error.to_string(), remedy, None);
        }
        Err(error) => return Err(error.into()),
    }
    let record = DataDir::identity(data_dir);
    if let Some(record) = &record {
        found.facts.push(("member", record.member.to_string()));
        found.facts.push(("cluster", record.cluster.to_string()));
        if !DataDir::has_boot(data_dir) {
            let what = "member/boot, the number of starts, is missing or damaged".to_owned();
            found.fault(what, "make it again".to_owned(), Some(Mend::Boot));
        }
    }
    let checked = check_store(&store, &mut found);
    let founders = || record.as_ref().map(|record| record.origin.members().len());
    let members = checked.as_ref().ok().and_then(|checked| checked.members);
    let is_alone = members.or_else(founders) == Some(1);
    let applied = checked.as_ref().ok().map(|checked| checked.applied);
    let log = check(&RealDisk, &wal, None);
    if let Err(why) = checked {
        let is_whole = matches!(&log, Ok(Some(log)) if log.purged.is_none());
        let (remedy, mend) = match (is_whole, is_alone) {
            (true, _) => (
                "the log has all writes since the beginning: put the store aside, and the next start makes it again",
                Some(Mend::StoreFromLog),
            ),
            (false, true) => (FROM_BACKUP, None),
            (false, false) => (FROM_PEERS, None),
        };
        found.fault(format!("{}: {why}", store.display()), remedy.to_owned(), mend);
    }
    match log {
        Ok(Some(log)) => judge_log(&log, applied, record.as_ref(), is_alone, &mut found),
        Ok(None) => {}
        Err(quorate_wal::Error::Damage { segment, offset, what }) => {
            let what = format!(
                "{}: segment {segment} is damaged at offset {offset}: {what}",
                wal.display()
            );
            let (remedy, mend) = match is_alone {
                true => (
                    "end the log there. The writes after that place are lost, if the store does not have them",
                    Some(Mend::CutLog { segment, offset }),
                ),
                false => (FROM_PEERS, None),
            };
            found.fault(what, remedy.to_owned(), mend);
        }
        Err(error) => return Err(anyhow::Error::from(error).context(format!("read the log in {}", wal.display()))),
    }
    if found.faults.is_empty() && DataDir::is_unchecked(data_dir) {
        let what = "an earlier read has found damage, and this check finds none".to_owned();
        found.fault(what, "forget it".to_owned(), Some(Mend::Unchecked));
    }
    Ok(found)
}

/// Reads the whole store, and returns why it can't be used.
fn check_store(path: &Path, found: &mut Examined) -> Result<Checked, String> {
    if !path.exists() {
        // A member that ended before its first commit has none.
        return Ok(Checked {
            applied: LogPos { term: 0, index: 0 },
            members: None,
        });
    }
    let (store, applier) = open_over(path, true).map_err(|error| format!("{error:#}"))?;
    let last = store.durable().last;
    found.facts.push(("revision", store.revision().0.to_string()));
    found.facts.push(("keys", store.live_keys().to_string()));
    found
        .facts
        .push(("v2 index", store.v2(|tree| tree.index()).to_string()));
    found.facts.push(("store bytes", store.sizes().total_bytes.to_string()));
    found.facts.push(("last applied entry", last.index.to_string()));
    let members = store.members();
    let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
    found.facts.push(("members", names.join(", ")));
    drop(applier);
    Ok(Checked {
        applied: LogPos {
            term: last.term,
            index: last.index,
        },
        members: Some(members.len().max(1)),
    })
}

fn judge_log(log: &Report, applied: Option<LogPos>, record: Option<&Record>, is_alone: bool, found: &mut Examined) {
    let last = log.last.map_or(0, |last| last.index);
    let stop = if log.clean_stop {
        "in order"
    } else {
        "without an end, by a crash or a kill"
    };
    found.facts.push(("last entry of the log", last.to_string()));
    found.facts.push(("last stop", stop.to_owned()));
    if let Some(torn) = &log.torn {
        let at = format!("at segment {}, offset {}", torn.segment, torn.offset);
        found.facts.push(("unfinished write, which the next start removes", at));
    }
    let Some(applied) = applied else { return };
    let is_short = last < applied.index;
    let has_gap = log.purged.is_some_and(|purged| purged.index > applied.index);
    if !is_short && !has_gap {
        return;
    }
    let what = match is_short {
        true => format!(
            "the log ends at entry {last}, and the store has already applied {}",
            applied.index
        ),
        false => format!("the store ends at entry {}, and the log begins later", applied.index),
    };
    let (remedy, mend) = match (is_alone, record) {
        // The rest of the log is of no use without the store that has its beginning.
        (true, _) if applied.index == 0 => (FROM_BACKUP, None),
        (true, Some(record)) => (
            "begin the log anew after what the store has",
            Some(Mend::NewLog {
                applied,
                member: record.member,
            }),
        ),
        _ => (FROM_PEERS, None),
    };
    found.fault(what, remedy.to_owned(), mend);
}

impl Examined {
    fn fault(&mut self, what: String, remedy: String, mend: Option<Mend>) {
        self.faults.push(Fault { what, remedy, mend });
    }
}

/// Makes one change. Returns what was done.
pub fn mend(place: &Place, mend: &Mend) -> anyhow::Result<String> {
    refuse_running(place)?;
    let Place { data_dir, wal_dir } = place;
    // A supervisor may start the member again at any moment. Then that waits.
    let _lock = DataDir::lock(data_dir)?;
    let (store, wal) = DataDir::files(data_dir, wal_dir.as_deref());
    match mend {
        Mend::Boot => {
            DataDir::make_boot_again(data_dir)?;
            Ok("made member/boot again".to_owned())
        }
        Mend::Unchecked => {
            DataDir::mark_checked(data_dir)?;
            Ok("the next start does not check again".to_owned())
        }
        Mend::StoreFromLog => {
            let aside = store.with_file_name("damaged.redb");
            fs::rename(&store, &aside).with_context(|| format!("rename {}", store.display()))?;
            Ok(format!("moved the store to {}", aside.display()))
        }
        Mend::CutLog { segment, offset } => {
            cut(&wal, *segment, *offset).with_context(|| format!("end the log in {}", wal.display()))?;
            Ok(format!("ended the log at segment {segment}, offset {offset}"))
        }
        Mend::NewLog { applied, member } => {
            let record = DataDir::identity(data_dir).context("read the identity")?;
            let mut options = quorate_wal::Options::new(&wal);
            options.owner = record.incarnation;
            let (log, _) = Wal::open(options, Arc::new(RealDisk)).context("open the log")?;
            begin_after(&log, member.0, *applied).context("begin the log anew")?;
            log.close()?;
            Ok(format!("the log begins after entry {}", applied.index))
        }
    }
}

/// Opens a store without changing its file.
fn open_over(path: &Path, check_all: bool) -> anyhow::Result<(Store, Applier)> {
    let mut options = quorate_store::Options {
        background_compaction: false,
        ..Default::default()
    };
    options.backend.check_all = check_all;
    options.backend.reserve_bytes = 0;
    let place = Box::new(Overlay::open(path)?);
    // The text of the error has its causes.
    Store::open_in(place, options, Box::new(())).map_err(|error| anyhow!("{error}"))
}

/// The hash of all keys up to a revision, or of all there are, as the members compute it. Includes what the store has, but
/// not the rest of the log.
pub fn hash(place: &Place, revision: i64) -> anyhow::Result<HashKv> {
    refuse_running(place)?;
    let (path, _) = DataDir::files(&place.data_dir, place.wal_dir.as_deref());
    let (store, _applier) = open_over(&path, false)?;
    Ok(store.hash_now(revision)?)
}

/// Gives the free space of the store back to the disk. Returns its size before and after.
pub fn defragment(place: &Place) -> anyhow::Result<(u64, u64)> {
    refuse_running(place)?;
    let Place { data_dir, wal_dir } = place;
    if inspect(data_dir, wal_dir.as_deref())? == Contents::Empty {
        bail!("{} has no data of a member", data_dir.display());
    }
    let locked = DataDir::open(data_dir, wal_dir.as_deref())?;
    let path = locked.store();
    let (store, applier) = Store::open(&path, quorate_store::Options::default(), Box::new(()))
        .with_context(|| format!("open {}", path.display()))?;
    let before = store.sizes().total_bytes;
    store.defragment()?;
    let after = store.sizes().total_bytes;
    applier.close()?;
    Ok((before, after))
}
