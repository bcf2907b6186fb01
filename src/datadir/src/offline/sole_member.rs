//! Proves that a member is the only one of its cluster.
//!
//! A member with peers must not get a new log or identity: it would forget votes and entries that they count on. The
//! founders in `identity.json` prove nothing, because a cluster grows. The proof is the newest state that can be read:
//!
//! ```text
//! store ── readable entries that follow it ──┤ corrupt ├─ later readable entries
//! └──── applied in memory: one member ───────┘            none involves another member
//! ```

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use quorate_raft::offline::{apply_entry, involves_others, raft_members};
use quorate_store::Store;
use quorate_types::{Lineage, MemberId};
use quorate_wal::{Entry, LogPos, RealDisk, check};

use super::{NewLog, open_on_overlay};
use crate::dir::Paths;
use crate::open::sole_member;
use crate::overlay::Overlay;
use crate::{History, InitialMembers, Record};

/// A store file that was cut to this length opens like a new one.
const TRUNCATED_BYTES: u64 = 4096;

/// The files with which a sole member can start again.
pub(super) struct SoleMember {
    pub identity: Record,
    pub log: NewLog,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Unproven {
    #[error("no intact store shows that this is the only member")]
    NoStore,
    #[error("the cluster has other members")]
    HasPeers,
    #[error("the log and the store are of different histories")]
    OtherHistory,
    #[error("nothing shows that this directory belongs to the only member in the store")]
    OtherMember,
}

/// `store` has passed all checks. `record` is `None` if the identity is lost.
pub(super) fn prove(
    paths: &Paths,
    store: Option<&Store>,
    record: Option<&Record>,
) -> anyhow::Result<Result<SoleMember, Unproven>> {
    if store.is_none() || paths.store.metadata()?.len() <= TRUNCATED_BYTES {
        return Ok(Err(Unproven::NoStore));
    }
    let owners = match record {
        Some(record) => BTreeSet::from([record.incarnation]),
        None => check::owners(&RealDisk, &paths.wal)?,
    };
    if owners.len() > 1 {
        return Ok(Err(Unproven::OtherMember));
    }
    let incarnation = owners.first().copied();

    let (newest, mut applier) = open_on_overlay(Overlay::open(&paths.store)?, false)?;
    let last = newest.durable().last;
    let applied = LogPos {
        term: last.term,
        index: last.index,
    };
    let readable = check::salvage(&RealDisk, &paths.wal, incarnation.unwrap_or(0), applied.index)?;
    let Some((entries, later)) = split_at_gap(applied, readable) else {
        return Ok(Err(Unproven::OtherHistory));
    };
    for entry in &entries {
        apply_entry(entry.clone(), &mut applier).with_context(|| format!("apply entry {}", entry.pos.index))?;
    }
    let identity = match identify(&newest, record.map(|record| record.member), incarnation) {
        Ok(identity) => identity,
        Err(reason) => return Ok(Err(reason)),
    };
    let own = identity.member.0;
    if raft_members(&applier)? != BTreeSet::from([own]) || later.iter().any(|entry| involves_others(entry, own)) {
        return Ok(Err(Unproven::HasPeers));
    }
    let log = NewLog {
        applied,
        entries,
        revision: newest.revision().0,
        dropped: later.len(),
    };
    Ok(Ok(SoleMember { identity, log }))
}

/// The entries that follow `applied` without a gap, and the later ones. `None` if the terms contradict the store.
fn split_at_gap(applied: LogPos, mut entries: Vec<Entry>) -> Option<(Vec<Entry>, Vec<Entry>)> {
    entries.retain(|entry| entry.pos != applied);
    if entries
        .iter()
        .any(|entry| entry.pos.index == applied.index || entry.pos.term < applied.term)
    {
        return None;
    }
    let follows = |(entry, index): &(&Entry, u64)| entry.pos.index == *index;
    let later = entries.split_off(entries.iter().zip(applied.index + 1..).take_while(follows).count());
    Some((entries, later))
}

/// The identity of the store's only member, if it fits the `id` and the `incarnation` that other files name.
fn identify(store: &Store, id: Option<MemberId>, incarnation: Option<u64>) -> Result<Record, Unproven> {
    let cluster = store.cluster_id().ok_or(Unproven::NoStore)?;
    let (member, published) = sole_member(store).ok_or(Unproven::HasPeers)?;
    let is_own = match (id, incarnation.zip(published)) {
        (Some(id), _) => id == member,
        (None, Some((own, published))) => own == published,
        // The store of a removed member lists only the member that remained.
        (None, None) => store.removed_members().is_empty(),
    };
    if !is_own {
        return Err(Unproven::OtherMember);
    }
    let random = || rand::random_range(1..=u64::MAX);
    Ok(Record {
        cluster,
        member,
        incarnation: incarnation.or(published).unwrap_or_else(random),
        log_made: true,
        origin: InitialMembers::Founded(store.members()),
        founded_with: BTreeMap::new(),
        // The lost file may have recorded a forced start, so the founding lineage in the store may be that of others.
        history: History {
            lineage: Some(Lineage(random())),
            forked_from: store.removed_members().into_iter().collect(),
            ..History::default()
        },
    })
}
