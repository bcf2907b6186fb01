//! The members of an etcd cluster, as of the end of one member's log.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use prost::Message;
use quorate_etcdfile::raft::{ConfChange, REMOVE_MEMBER, REQUEST, UPDATE_MEMBER};
use quorate_etcdfile::schema::StoredMember;
use quorate_etcdfile::wal::Log;

use crate::restore::database::Database;
use crate::restore::v2_store::V2Store;

type Members = BTreeMap<u64, StoredMember>;

/// `keys` is the v2 store as of the end of the log.
pub fn at_end_of(log: &Log, database: &Database, keys: &V2Store, minor: u32) -> Result<Members> {
    let stored = &database.cluster.members;
    // A database that etcd 3.4 has restored also lists the members of its old cluster.
    if is_fresh_from_restore(log) {
        return with_changes(Members::new(), log, 0);
    }
    // Up to 3.5 the v2 store says who the members are. `etcdctl backup` removes them from the database.
    if minor > 5 && !stored.is_empty() {
        return with_changes(stored.clone(), log, database.applied);
    }
    let with_attributes = |member: StoredMember| match stored.get(&member.id) {
        Some(stored) => StoredMember {
            name: stored.name.clone(),
            client_urls: stored.client_urls.clone(),
            ..member
        },
        None => member,
    };
    Ok(keys
        .members()
        .map(|member| (member.id, with_attributes(member)))
        .collect())
}

/// A restore writes a log that only adds the members. The first leader appends a request.
pub fn is_fresh_from_restore(log: &Log) -> bool {
    let Ok(mut entries) = log.entries(0) else { return false };
    log.last().0 > 0 && entries.all(|entry| entry.is_ok_and(|entry| entry.kind != REQUEST))
}

fn with_changes(mut members: Members, log: &Log, after: u64) -> Result<Members> {
    for entry in log.entries(after)? {
        let entry = entry?;
        if entry.kind != REQUEST {
            let change = ConfChange::decode(&entry.data[..]);
            apply(
                &mut members,
                &change.with_context(|| format!("read log entry {}", entry.index))?,
            );
        }
    }
    Ok(members)
}

/// Skips what etcd's `ValidateConfigurationChange` refuses.
fn apply(members: &mut Members, change: &ConfChange) {
    let id = change.member;
    if change.kind == REMOVE_MEMBER {
        members.remove(&id);
        return;
    }
    let Ok(new) = serde_json::from_slice::<StoredMember>(&change.context) else {
        return;
    };
    let others = members.values().filter(|other| other.id != id);
    let mut taken = others.flat_map(|other| other.peer_urls.iter().flatten());
    let has_taken_url = taken.any(|taken| new.peer_urls.iter().flatten().any(|url| url == taken));
    match members.get_mut(&id) {
        Some(old) if new.is_promote => old.is_learner = false,
        _ if has_taken_url || new.is_promote => {}
        Some(old) if change.kind == UPDATE_MEMBER => old.peer_urls = new.peer_urls,
        None if change.kind != UPDATE_MEMBER => drop(members.insert(id, StoredMember { id, ..new })),
        Some(_) | None => {}
    }
}
