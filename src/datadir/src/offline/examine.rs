//! Finds the faults of a data directory with the checks of [`crate::open`], and a remedy for each.

use std::collections::BTreeSet;

use quorate_store::backend::ValueScrub;
use quorate_store::{Applier, Store};
use quorate_types::proto::quorate::peer::TokenSigners;
use quorate_wal::RealDisk;
use quorate_wal::check::{self, Report};

use super::sole_member::{self, SoleMember, Unproven};
use super::{Fault, Findings, Fix, Location, open_on_overlay, own_files};
use crate::dir::{Paths, QUARANTINED, REMOVED, small_file};
use crate::open::{check_gap, check_store, check_store_exists, required_entry, stand_in};
use crate::overlay::Overlay;
use crate::owner::{Owner, files_of_root};
use crate::{DataDir, Error, OpenError, PlaceFile, Record, convert, new_history, peers, token_signers};

const RESTORE_ADVICE: &str = "if other members have the data, remove this member, empty its data directory, and add it \
                              again. Otherwise restore a snapshot: `quoratectl snapshot restore`";

const COPY_ADVICE: &str = "start the member. It keeps its log and its vote, and takes a copy from a peer";

const LOST_VALUES_ADVICE: &str = "the member starts, and serves all other values. Put or delete the keys whose current \
                                  value is lost, and compact the history. Or restore a snapshot: `quoratectl snapshot \
                                  restore`";

/// A part of the directory, or a description of its corruption.
type Checked<T> = Result<T, String>;

/// Reads all data of a member. Corruption is a [`Fault`]. An error means that the data may be intact, but can't be
/// read.
pub fn examine(location: &Location) -> anyhow::Result<Findings> {
    examine_paths(&location.stopped()?)
}

pub(super) fn examine_paths(paths: &Paths) -> anyhow::Result<Findings> {
    let mut found = Findings::default();
    found.check_owner(paths)?;
    if let Err(error) = paths.refuse_unfinished_repair() {
        found.fault(error, "finish it", Some(Fix::FinishNewLog));
        return Ok(found);
    }
    let identity = read_identity(paths)?;
    if let Ok(record) = &identity {
        found.check_small_files(paths, record);
        found.check_optional_files(paths)?;
    }
    let opened = read_store(paths)?;
    let store = opened.as_ref().ok().and_then(Option::as_ref).map(|(store, _)| store);
    if let Some(store) = store {
        found.describe_store(store);
    }
    match identity {
        Ok(record) => found.check_data(paths, &record, opened.as_ref().map(|_| store).map_err(Clone::clone))?,
        Err(what) => {
            let sole = sole_member::prove(paths, store, None)?;
            found.identity_fault(what, sole);
            if let Err(what) = opened {
                found.fault(what, RESTORE_ADVICE, None);
            }
        }
    }
    Ok(found)
}

fn read_identity(paths: &Paths) -> anyhow::Result<Checked<Record>> {
    match paths.identity() {
        Ok(record) => Ok(Ok(record)),
        Err(error) if error.is_corrupt() => Ok(Err(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

/// Reads the whole store. `None` if there is no file.
fn read_store(paths: &Paths) -> anyhow::Result<Checked<Option<(Store, Applier)>>> {
    let path = &paths.store;
    if !path.try_exists()? {
        return Ok(Ok(None));
    }
    let opened = open_on_overlay(Overlay::open(path)?, true);
    let error = match opened.and_then(|opened| Ok((scrub_values(&opened.0)?.lost_count, opened))) {
        Ok((0, opened)) => return Ok(Ok(Some(opened))),
        Ok(_) => {
            return Ok(Err(format!(
                "{}: backend is corrupt: the checksum of a value does not match",
                path.display()
            )));
        }
        Err(error) => error,
    };
    let what = format!("{}: {error}", path.display());
    let has_bad_row = error.is_corruption();
    match OpenError::of_store(error, path) {
        error if error.is_corrupt() || has_bad_row => Ok(Err(what)),
        error => Err(error.into()),
    }
}

/// Names the values that a corrupt store has lost. `None` if it has lost more than values.
fn lost_values(paths: &Paths) -> Option<String> {
    let (store, _applier) = open_on_overlay(Overlay::open(&paths.store).ok()?, false).ok()?;
    let mut pages = Default::default();
    while store.scrub_pages(&mut pages).ok()?.is_continue() {}
    let scrub = scrub_values(&store).ok()?;
    store.damage().filter(|damage| damage.is_confined)?;
    Some(store.describe_loss(&scrub).unwrap_or_else(|| "no value".to_owned()))
}

fn scrub_values(store: &Store) -> Result<ValueScrub, quorate_store::Error> {
    let mut scrub = ValueScrub::default();
    while store.scrub_values(&mut scrub)?.is_continue() {}
    Ok(scrub)
}

/// Reads the whole log, which must reach the last entry of `store`. `None` if the member has not created it yet.
fn read_log(paths: &Paths, record: &Record, store: Option<&Store>) -> anyhow::Result<Checked<Option<Report>>> {
    match paths.require_log(record) {
        Err(error @ Error::LogMissing { .. }) => return Ok(Err(error.to_string())),
        other => other?,
    }
    let error = match check::check_owned(
        &RealDisk,
        &paths.wal,
        record.incarnation,
        store.and_then(required_entry),
    ) {
        Ok(report) => return Ok(Ok(report)),
        Err(error) => error,
    };
    let what = match &error {
        quorate_wal::Error::Corrupt { segment, offset, what } => {
            format!(
                "{}: segment {segment} is corrupt at offset {offset}: {what}. Try a start before a repair, because a member \
                 tolerates a corrupt entry that its store has applied",
                paths.wal.display()
            )
        }
        other => other.to_string(),
    };
    match OpenError::of_log(error, &paths.wal, &paths.root) {
        OpenError::Corrupt(_) => Ok(Err(what)),
        error => Err(error.into()),
    }
}

/// Whether store and log name the same sole member, and `record` names another one.
fn is_outvoted(paths: &Paths, record: &Record, store: &Store) -> anyhow::Result<bool> {
    let Some((member, Some(incarnation))) = crate::open::sole_member(store) else {
        return Ok(false);
    };
    let differs =
        (store.cluster_id(), member, incarnation) != (Some(record.cluster), record.member, record.incarnation);
    Ok(differs && check::owners(&RealDisk, &paths.wal)? == BTreeSet::from([incarnation]))
}

impl Findings {
    fn check_owner(&mut self, paths: &Paths) -> anyhow::Result<()> {
        let Some(owner) = Owner::of(&paths.member) else {
            return Ok(());
        };
        for path in own_files(paths)? {
            if let Some(file) = files_of_root(&path)?.first() {
                let what = format!(
                    "{} belongs to root, so the member does not start as {owner}",
                    file.display()
                );
                self.fault(what, "give the member's files to that user", Some(Fix::Owner));
                break;
            }
        }
        Ok(())
    }

    fn check_small_files(&mut self, paths: &Paths, record: &Record) {
        self.fact("member", record.member);
        self.fact("cluster", record.cluster);
        // An identity of format 1 lists no members, and is older than the boot file.
        let needs_boot = !record.origin.members().is_empty() || paths.boot.exists();
        if needs_boot && !DataDir::has_boot(&paths.root) {
            let what = "member/boot, the number of starts, is missing or corrupt";
            self.fault(what, "make it again", Some(Fix::Boot));
        }
        if DataDir::is_rolled_back(&paths.root) {
            let path = paths.root.clone();
            self.fault(Error::RolledBack { path }, RESTORE_ADVICE, None);
        }
        if paths.has_marker(QUARANTINED) {
            self.fact(
                "quarantined",
                "the data differ from the cluster's, so the member will fetch a copy",
            );
        }
        if paths.has_marker(REMOVED) {
            self.fact("removed", "the cluster has removed this member");
        }
    }

    /// The files without which a member starts.
    fn check_optional_files(&mut self, paths: &Paths) -> anyhow::Result<()> {
        let root = &paths.root;
        let signers = token_signers::path(root);
        let files = [
            (
                peers::path(root),
                peers::read(root).is_some(),
                "the next start writes it again",
            ),
            (
                signers.clone(),
                small_file::read_sealed::<TokenSigners>(&signers).is_some(),
                "clients may have to log in again",
            ),
            (
                convert::Plan::path(root),
                convert::Plan::read(root).is_ok(),
                "members with etcd's files can't join through this one",
            ),
        ];
        for (file, is_intact, effect) in files {
            // The read tells corruption from a missing file, and from one that this user may not read.
            if !is_intact && small_file::read(&file)?.is_some() {
                let what = format!("{} is corrupt", file.display());
                self.fault(what, format!("put it aside; {effect}"), Some(Fix::SetAside(file)));
            }
        }
        if PlaceFile::is_corrupt(root)? {
            self.fact(
                "member/place",
                "corrupt; the next start has the peers confirm the member, and writes it again",
            );
        }
        Ok(())
    }

    /// `revision` is that of the data, if the store has all of them.
    fn check_new_history(&mut self, paths: &Paths, revision: Option<i64>) -> anyhow::Result<()> {
        if small_file::read(&new_history::path(&paths.root))?.is_some() && new_history::marked(&paths.root).is_err() {
            let remedy = revision.map_or(RESTORE_ADVICE, |_| "write it again");
            self.fault("member/new-history is corrupt", remedy, revision.map(Fix::NewHistory));
        }
        Ok(())
    }

    /// Checks that store and log belong to the identity and to each other.
    fn check_data(&mut self, paths: &Paths, record: &Record, store: Checked<Option<&Store>>) -> anyhow::Result<()> {
        if let Ok(Some(store)) = store
            && is_outvoted(paths, record, store)?
        {
            let what = format!(
                "{} names another member than store and log do",
                paths.identity.display()
            );
            self.identity_fault(what, sole_member::prove(paths, Some(store), None)?);
            return Ok(());
        }
        let is_foreign = |store| check_store(store, &paths.store, record).is_err() && store.cluster_id().is_some();
        let is_own = !matches!(store, Ok(Some(store)) if is_foreign(store));
        let store = store.and_then(|store| {
            let checked = match store {
                Some(store) => check_store(store, &paths.store, record),
                None => check_store_exists(&paths.store, record),
            };
            checked.map(|()| store).map_err(|mismatch| mismatch.to_string())
        });
        let usable = store.clone().ok().flatten();
        let log = read_log(paths, record, usable)?;
        let report = log.as_ref().ok().and_then(Option::as_ref);
        if let Some(report) = report {
            self.describe_log(report);
        }
        let last = report.and_then(|log| log.last).map_or(0, |last| last.index);
        let complete = usable.filter(|store| log.is_ok() && store.durable().last.index >= last);
        self.check_new_history(paths, complete.map(|store| store.revision().0))?;
        let can_copy = report.is_some() && is_own && stand_in::is_possible(&paths.root);
        if let Err(what) = store {
            self.store_fault(paths, what, record, report, can_copy);
        } else {
            let applied = usable.map_or(0, |store| store.durable().last.index);
            // Such a store is an old copy, so its members table proves nothing.
            if let Err(gap) = check_gap(applied, &paths.store, report.and_then(|log| log.purged), &paths.wal) {
                self.fault(gap, if can_copy { COPY_ADVICE } else { RESTORE_ADVICE }, None);
            }
        }
        if let Err(what) = log {
            self.log_fault(what, sole_member::prove(paths, usable, Some(record))?);
        }
        Ok(())
    }

    fn store_fault(&mut self, paths: &Paths, what: String, record: &Record, log: Option<&Report>, can_copy: bool) {
        let has_all = |log: &Report| log.purged.is_none() && log.last.map_or(0, |last| last.index) == log.entries;
        if log.is_some_and(has_all) && !record.began_with_data() {
            let remedy =
                "the log has all writes since the beginning: put the store aside, and the next start makes it again";
            self.fault(what, remedy, Some(Fix::StoreFromLog));
        } else if can_copy {
            self.fault(what, COPY_ADVICE, None);
        } else if let Some(lost) = lost_values(paths) {
            self.fault(format!("{what}. It has lost {lost}"), LOST_VALUES_ADVICE, None);
        } else {
            self.fault(what, RESTORE_ADVICE, None);
        }
    }

    fn identity_fault(&mut self, what: String, sole: Result<SoleMember, Unproven>) {
        match sole {
            Ok(SoleMember { identity, .. }) => {
                let remedy = format!("write it again for {}, the only member in the store", identity.member);
                self.fault(what, remedy, Some(Fix::Identity(Box::new(identity))));
            }
            Err(reason) => self.fault(what, format!("{reason}: {RESTORE_ADVICE}"), None),
        }
    }

    fn log_fault(&mut self, what: String, sole: Result<SoleMember, Unproven>) {
        match sole {
            Ok(SoleMember { log, .. }) => self.fault(what, log.describe(), Some(Fix::NewLog(log))),
            Err(reason) => self.fault(what, format!("{reason}: {RESTORE_ADVICE}"), None),
        }
    }

    fn describe_store(&mut self, store: &Store) {
        self.fact("revision", store.revision().0);
        self.fact("keys", store.live_keys());
        self.fact("v2 index", store.v2(|tree| tree.index()));
        self.fact("store bytes", store.sizes().total_bytes);
        self.fact("store format", store.format() as u32);
        self.fact("last applied entry", store.durable().last.index);
        let names: Vec<_> = store.members().into_iter().map(|member| member.name).collect();
        self.fact("members", names.join(", "));
    }

    fn describe_log(&mut self, log: &Report) {
        self.fact("last entry of the log", log.last.map_or(0, |last| last.index));
        let stop = if log.clean_stop { "graceful" } else { "crash or kill" };
        self.fact("last stop", stop);
        if let Some(torn) = &log.torn {
            let at = format!("at segment {}, offset {}", torn.segment, torn.offset);
            self.fact("unfinished write, which the next start removes", at);
        }
    }

    fn fact(&mut self, name: &'static str, value: impl ToString) {
        self.facts.push((name, value.to_string()));
    }

    fn fault(&mut self, what: impl ToString, remedy: impl ToString, fix: Option<Fix>) {
        let what = what.to_string();
        let remedy = remedy.to_string();
        self.faults.push(Fault { what, remedy, fix });
    }
}
