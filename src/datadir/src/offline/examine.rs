//! Finds the faults of a data directory with the checks of [`crate::open`], and a remedy for each.

use std::collections::BTreeSet;

use quorate_store::{Applier, Store};
use quorate_wal::RealDisk;
use quorate_wal::check::{self, Report};

use super::sole_member::{self, Sole, Unproven};
use super::{Examined, Fault, Mend, Place, open_over, own_files};
use crate::dir::{DOUBTED, Places, REMOVED, UNCHECKED};
use crate::open::{check_gap, check_store, check_store_exists, required_entry};
use crate::overlay::Overlay;
use crate::owner::{Owner, files_of_root};
use crate::{DataDir, Error, OpenError, Record};

const FROM_ELSEWHERE: &str = "if other members have the data, remove this member, empty its data directory, and add it \
                              again. Otherwise restore a snapshot: `quoratectl snapshot restore`";

/// A part of the directory, or a description of its damage.
type Checked<T> = Result<T, String>;

/// Reads all data of a member. Damage is a [`Fault`]. An error means that the data may be intact, but can't be read.
pub fn examine(place: &Place) -> anyhow::Result<Examined> {
    examine_places(&place.stopped()?)
}

pub(super) fn examine_places(places: &Places) -> anyhow::Result<Examined> {
    let mut found = Examined::default();
    found.check_owner(places)?;
    if let Err(error) = places.refuse_unfinished_repair() {
        found.fault(error, "finish it", Some(Mend::FinishNewLog));
        return Ok(found);
    }
    let identity = read_identity(places)?;
    if let Ok(record) = &identity {
        found.check_small_files(places, record);
    }
    let opened = read_store(places)?;
    let store = opened.as_ref().ok().and_then(Option::as_ref).map(|(store, _)| store);
    if let Some(store) = store {
        found.describe_store(store);
    }
    match identity {
        Ok(record) => found.check_data(places, &record, opened.as_ref().map(|_| store).map_err(Clone::clone))?,
        Err(what) => {
            let sole = sole_member::prove(places, store, None)?;
            found.identity_fault(what, sole);
            if let Err(what) = opened {
                found.fault(what, FROM_ELSEWHERE, None);
            }
        }
    }
    if found.faults.is_empty() && places.has_marker(UNCHECKED) {
        let what = "an earlier read has found damage, and this check finds none";
        found.fault(what, "forget it", Some(Mend::Unchecked));
    }
    Ok(found)
}

fn read_identity(places: &Places) -> anyhow::Result<Checked<Record>> {
    match places.identity() {
        Ok(record) => Ok(Ok(record)),
        Err(error) if error.is_damage() => Ok(Err(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

/// Reads the whole store. `None` if there is no file.
fn read_store(places: &Places) -> anyhow::Result<Checked<Option<(Store, Applier)>>> {
    let path = &places.store;
    if !path.try_exists()? {
        return Ok(Ok(None));
    }
    let error = match open_over(Overlay::open(path)?, true) {
        Ok(opened) => return Ok(Ok(Some(opened))),
        Err(error) => error,
    };
    let (what, has_bad_row) = (format!("{}: {error}", path.display()), error.is_damage());
    match OpenError::of_store(error, path) {
        error if error.is_corrupt() || has_bad_row => Ok(Err(what)),
        error => Err(error.into()),
    }
}

/// Reads the whole log, which must reach the last entry of `store`. `None` if the member has not created it yet.
fn read_log(places: &Places, record: &Record, store: Option<&Store>) -> anyhow::Result<Checked<Option<Report>>> {
    match places.require_log(record) {
        Err(error @ Error::LogMissing { .. }) => return Ok(Err(error.to_string())),
        other => other?,
    }
    let error = match check::check_owned(
        &RealDisk,
        &places.wal,
        record.incarnation,
        store.and_then(required_entry),
    ) {
        Ok(report) => return Ok(Ok(report)),
        Err(error) => error,
    };
    let what = match &error {
        quorate_wal::Error::Damage { segment, offset, what } => {
            format!(
                "{}: segment {segment} is damaged at offset {offset}: {what}",
                places.wal.display()
            )
        }
        other => other.to_string(),
    };
    match OpenError::of_log(error, &places.wal, &places.root) {
        OpenError::Corrupt(_) => Ok(Err(what)),
        error => Err(error.into()),
    }
}

/// Whether store and log name the same sole member, and `record` names another one.
fn is_outvoted(places: &Places, record: &Record, store: &Store) -> anyhow::Result<bool> {
    let Some((member, Some(incarnation))) = crate::open::sole_member(store) else {
        return Ok(false);
    };
    let differs =
        (store.cluster_id(), member, incarnation) != (Some(record.cluster), record.member, record.incarnation);
    Ok(differs && check::owners(&RealDisk, &places.wal)? == BTreeSet::from([incarnation]))
}

impl Examined {
    fn check_owner(&mut self, places: &Places) -> anyhow::Result<()> {
        let Some(owner) = Owner::of(&places.member) else {
            return Ok(());
        };
        for path in own_files(places)? {
            if let Some(file) = files_of_root(&path)?.first() {
                let what = format!(
                    "{} belongs to root, so the member does not start as {owner}",
                    file.display()
                );
                self.fault(what, "give the member's files to that user", Some(Mend::Owner));
                break;
            }
        }
        Ok(())
    }

    fn check_small_files(&mut self, places: &Places, record: &Record) {
        self.fact("member", record.member);
        self.fact("cluster", record.cluster);
        // An identity of format 1 lists no members, and is older than the boot file.
        let needs_boot = !record.origin.members().is_empty() || places.boot.exists();
        if needs_boot && !DataDir::has_boot(&places.root) {
            let what = "member/boot, the number of starts, is missing or damaged";
            self.fault(what, "make it again", Some(Mend::Boot));
        }
        if DataDir::is_rolled_back(&places.root) {
            let path = places.root.clone();
            self.fault(Error::RolledBack { path }, FROM_ELSEWHERE, None);
        }
        if places.has_marker(DOUBTED) {
            self.fact(
                "quarantined",
                "the data differ from the cluster's, so the member will fetch a copy",
            );
        }
        if places.has_marker(REMOVED) {
            self.fact("removed", "the cluster has removed this member");
        }
    }

    /// Checks that store and log belong to the identity and to each other.
    fn check_data(&mut self, places: &Places, record: &Record, store: Checked<Option<&Store>>) -> anyhow::Result<()> {
        if let Ok(Some(store)) = store
            && is_outvoted(places, record, store)?
        {
            let what = format!(
                "{} names another member than store and log do",
                places.identity.display()
            );
            self.identity_fault(what, sole_member::prove(places, Some(store), None)?);
            return Ok(());
        }
        let store = store.and_then(|store| {
            let checked = match store {
                Some(store) => check_store(store, &places.store, record),
                None => check_store_exists(&places.store, record),
            };
            checked.map(|()| store).map_err(|mismatch| mismatch.to_string())
        });
        let usable = store.clone().ok().flatten();
        let log = read_log(places, record, usable)?;
        let report = log.as_ref().ok().and_then(Option::as_ref);
        if let Some(report) = report {
            self.describe_log(report);
        }
        if let Err(what) = store {
            self.store_fault(what, record, report);
        } else {
            let applied = usable.map_or(0, |store| store.durable().last.index);
            // Such a store is an old copy, so its members table proves nothing.
            if let Err(gap) = check_gap(applied, &places.store, report.and_then(|log| log.purged), &places.wal) {
                self.fault(gap, FROM_ELSEWHERE, None);
            }
        }
        if let Err(what) = log {
            self.log_fault(what, sole_member::prove(places, usable, Some(record))?);
        }
        Ok(())
    }

    fn store_fault(&mut self, what: String, record: &Record, log: Option<&Report>) {
        let has_all = |log: &Report| log.purged.is_none() && log.last.map_or(0, |last| last.index) == log.entries;
        if log.is_some_and(has_all) && !record.history.is_restored() {
            let remedy =
                "the log has all writes since the beginning: put the store aside, and the next start makes it again";
            self.fault(what, remedy, Some(Mend::StoreFromLog));
        } else {
            self.fault(what, FROM_ELSEWHERE, None);
        }
    }

    fn identity_fault(&mut self, what: String, sole: Result<Sole, Unproven>) {
        match sole {
            Ok(Sole { identity, .. }) => {
                let remedy = format!("write it again for {}, the only member in the store", identity.member);
                self.fault(what, remedy, Some(Mend::Identity(Box::new(identity))));
            }
            Err(reason) => self.fault(what, format!("{reason}: {FROM_ELSEWHERE}"), None),
        }
    }

    fn log_fault(&mut self, what: String, sole: Result<Sole, Unproven>) {
        match sole {
            Ok(Sole { log, .. }) => self.fault(what, log.describe(), Some(Mend::NewLog(log))),
            Err(reason) => self.fault(what, format!("{reason}: {FROM_ELSEWHERE}"), None),
        }
    }

    fn describe_store(&mut self, store: &Store) {
        self.fact("revision", store.revision().0);
        self.fact("keys", store.live_keys());
        self.fact("v2 index", store.v2(|tree| tree.index()));
        self.fact("store bytes", store.sizes().total_bytes);
        self.fact("last applied entry", store.durable().last.index);
        let names: Vec<_> = store.members().into_iter().map(|member| member.name).collect();
        self.fact("members", names.join(", "));
    }

    fn describe_log(&mut self, log: &Report) {
        self.fact("last entry of the log", log.last.map_or(0, |last| last.index));
        let stop = match log.clean_stop {
            true => "in order",
            false => "without an end, by a crash or a kill",
        };
        self.fact("last stop", stop);
        if let Some(torn) = &log.torn {
            let at = format!("at segment {}, offset {}", torn.segment, torn.offset);
            self.fact("unfinished write, which the next start removes", at);
        }
    }

    fn fact(&mut self, name: &'static str, value: impl ToString) {
        self.facts.push((name, value.to_string()));
    }

    fn fault(&mut self, what: impl ToString, remedy: impl ToString, mend: Option<Mend>) {
        let (what, remedy) = (what.to_string(), remedy.to_string());
        self.faults.push(Fault { what, remedy, mend });
    }
}
