//! Leases with their keys, and the queues of locks and elections.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_edge::rpc::{Caller, Method, Reply};
use quorate_store::Store;
use quorate_store::tables::auth::permissions::Permissions;
use quorate_types::Status;
use quorate_types::proto::inspectpb as pb;

use super::super::range::run_blocking;
use super::super::{decode_command, lease, reply};
use super::{ask_members, restrictions};
use crate::member::Member;

const PAGE_LEASES: usize = 50;
const KEYS_SHOWN: usize = 5;
/// Locks are looked for among this many keys of each lease.
const KEYS_SEARCHED: usize = 32;
const QUEUED_MAX: usize = 1000;
const KEY_BYTES_MAX: usize = 1024;

pub async fn leases(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let (request, principal): (pb::LeasesRequest, _) = decode_command(member, caller, Method::InspectLeases, message)?;
    member.linearize().await?;
    let user = restrictions(member, &principal)?;
    let (mut page, slot) = run_blocking(member, move |store| Ok(read(store, user.as_deref(), request.from))).await?;
    drop(slot);
    let own = member.clone();
    let ids = Vec::from_iter(page.leases.iter().map(|lease| lease.id));
    let remaining = async move { join_all(ids.into_iter().map(|id| lease::remaining(&own, id))).await };
    let remaining = ask_members(member, remaining).await?;
    for (lease, remaining) in page.leases.iter_mut().zip(remaining) {
        lease.remaining_secs = remaining.ok().flatten().map_or(-1, |left| left.remaining_secs);
    }
    page.header = Some(member.header_now());
    reply(&page)
}

/// A `user` sees the leases that have keys, if it may read all of them.
fn read(store: &Store, user: Option<&Permissions>, from: i64) -> pb::LeasesResponse {
    let mut page = pb::LeasesResponse::default();
    for lease in store.leases() {
        let id = lease.id.0;
        let keys = store.first_lease_keys(lease.id, KEYS_SEARCHED, KEY_BYTES_MAX);
        // After the keys were read, so that the check covers them.
        let is_hidden = |user: &Permissions| {
            keys.is_empty()
                || !keys.iter().all(|key| user.may_read_key(key))
                || !store.all_lease_keys(lease.id, |key| user.may_read_key(key))
        };
        if user.is_some_and(is_hidden) {
            continue;
        }
        let suffix = format!("/{id:x}");
        for key in keys.iter().filter(|key| key.ends_with(suffix.as_bytes())) {
            let version = store.newest(key).filter(|_| page.queued.len() < QUEUED_MAX);
            page.queued.extend(version.map(|version| pb::QueueEntry {
                key: key.clone(),
                lease: id,
                create_revision: version.create,
                value_bytes: version.value_len.into(),
            }));
        }
        if from != 0 && id < from || page.next != 0 {
            continue;
        }
        if page.leases.len() == PAGE_LEASES {
            page.next = id;
            continue;
        }
        page.leases.push(pb::Lease {
            id,
            granted_secs: lease.ttl_secs,
            remaining_secs: -1,
            more_keys: lease.keys > keys.len().min(KEYS_SHOWN),
            keys: keys.into_iter().take(KEYS_SHOWN).collect(),
        });
    }
    page.queued.sort_by_cached_key(|entry| {
        let name = entry.key.iter().rposition(|byte| *byte == b'/').unwrap_or_default();
        (entry.key.slice(..name), entry.create_revision)
    });
    page
}
