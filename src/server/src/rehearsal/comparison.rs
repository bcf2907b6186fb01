//! Compares the keys and the leases of etcd's members while they serve. The switch will stop if they differ.
//!
//! A difference counts only if it is still there a moment later, because the members apply a change at different times.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use quorate_datadir::convert::Trial;
use tokio::time::{Instant, sleep};

use super::etcd_peer::{EtcdPeer, Hash, HashResult};
use super::report::Report;

/// How long a member may lag.
const LAG_MAX: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Each round reads all databases. A compaction spoils at most the round that it meets.
const ROUNDS_MIN: usize = 10;
/// Short rounds go on for this long, because a client may compact several times a second.
const COMPARISON_TIME: Duration = Duration::from_secs(60);
/// Each lease takes a round trip.
const CONNECTIONS_PER_MEMBER: usize = 8;

const REPLACE: &str = "remove the member with the wrong data from etcd, and add it again with an empty directory";

pub async fn check(trial: &Trial, members: &[EtcdPeer], report: &mut Report) {
    if members.len() < 2 {
        if !report.has_obstacles() {
            report.note("the data were not compared, because only one member responds");
        }
        return;
    }
    let keys = compare_keys(members, trial.survey.state.revision, trial.compacted()).await;
    let leases = trial.lease_ids();
    let lease_count = leases.len();
    let leases = compare_leases(members, leases).await;
    let revision = keys.as_ref().map_or(0, |revision| *revision);
    let obstacles = keys.err().into_iter().chain(leases.err());
    report.check(
        obstacles.map(|error| format!("{error:#}")).collect(),
        format_args!(
            "data: {} members have equal keys at revision {revision}, and this member's {lease_count} leases",
            members.len()
        ),
    );
}

/// Returns the revision at which all hashes are equal.
async fn compare_keys(members: &[EtcdPeer], mut newest: i64, mut compacted: i64) -> Result<i64> {
    let mut has_differed = false;
    let mut last = Vec::new();
    let deadline = Instant::now() + COMPARISON_TIME;
    for round in 0.. {
        if round >= ROUNDS_MIN && Instant::now() >= deadline {
            break;
        }
        // Some releases refuse the compacted revision itself. 0 stands for each member's newest.
        let revision = if newest > compacted { newest } else { 0 };
        let Some(hashes) = hashes(members, revision).await? else {
            compacted = newest;
            continue;
        };
        let extent = |hash: &Hash| {
            (
                hash.compact_revision,
                if revision == 0 { hash.header.revision } else { revision },
            )
        };
        let (_, hashed) = extent(&hashes[0]);
        if hashes.iter().all(|hash| extent(hash) == extent(&hashes[0])) {
            if hashes.iter().all(|hash| hash.hash == hashes[0].hash) {
                return Ok(hashed);
            }
            ensure!(!has_differed, difference(members, &hashes, hashed));
            has_differed = true;
        }
        newest = hashes.iter().map(|hash| hash.header.revision).max().unwrap_or(newest);
        compacted = hashes
            .iter()
            .map(|hash| hash.compact_revision)
            .max()
            .unwrap_or(compacted);
        last = hashes;
        sleep(RETRY_INTERVAL).await;
    }
    let state = |(member, hash): (&EtcdPeer, &Hash)| {
        let Hash {
            header,
            compact_revision,
            ..
        } = hash;
        format!(
            "{} is at {} and has compacted {compact_revision}",
            member.name, header.revision
        )
    };
    bail!(
        "the members' keys can't be compared, because their revisions never agree ({}): stop compactions for a moment. If \
         the same numbers return, {REPLACE}",
        Vec::from_iter(members.iter().zip(&last).map(state)).join("; ")
    )
}

/// Asks one member after another, because etcd applies no writes while it hashes. `None` if the revision is compacted.
async fn hashes(members: &[EtcdPeer], revision: i64) -> Result<Option<Vec<Hash>>> {
    let mut hashes = Vec::new();
    for member in members {
        let name = &member.name;
        let deadline = Instant::now() + LAG_MAX;
        loop {
            let result = member.hash(revision).await;
            match result.with_context(|| format!("the keys can't be compared, because {name} gives no hash"))? {
                HashResult::Hash(hash) => break hashes.push(hash),
                HashResult::Compacted => return Ok(None),
                HashResult::FutureRevision if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
                HashResult::FutureRevision => bail!(
                    "the data of {name} differ, because it does not reach revision {revision}: let it catch up. If \
                     `etcdctl endpoint status` shows equal indexes, {REPLACE}"
                ),
            }
        }
    }
    Ok(Some(hashes))
}

fn difference(members: &[EtcdPeer], hashes: &[Hash], revision: i64) -> String {
    let is_of_majority = |own: &Hash| 2 * hashes.iter().filter(|other| other.hash == own.hash).count() > hashes.len();
    let odd = members.iter().zip(hashes).filter(|(_, hash)| !is_of_majority(hash));
    let odd = Vec::from_iter(odd.map(|(member, _)| member.name.as_str()));
    let names = odd.join(", ");
    if odd.len() < members.len() {
        format!("the keys of {names} differ from the majority's at revision {revision}: {REPLACE}")
    } else {
        format!(
            "the keys of {names} differ at revision {revision}, and no majority shows which are right: find that out, and \
             {REPLACE}"
        )
    }
}

/// The rehearsals of the other members look for the leases that this one lacks.
async fn compare_leases(members: &[EtcdPeer], mut ids: Vec<i64>) -> Result<()> {
    let mut deadline = None;
    while !ids.is_empty() {
        let missing = try_join_all(members.iter().map(|member| missing_leases(member, &ids))).await?;
        // A lease that no member has was revoked.
        let lacking = |id: &i64| missing.iter().filter(|missing| missing.contains(id)).count();
        ids.retain(|id| (1..members.len()).contains(&lacking(id)));
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + LAG_MAX);
        if let Some(id) = ids.first().filter(|_| Instant::now() >= deadline) {
            let without = members.iter().zip(&missing).filter(|(_, missing)| missing.contains(id));
            let without = Vec::from_iter(without.map(|(member, _)| member.name.as_str())).join(", ");
            bail!(
                "the members' leases differ, because {without} lacks lease {id:x}, which others have: revoke it with \
                 `etcdctl lease revoke`, or {REPLACE}"
            );
        }
        if !ids.is_empty() {
            sleep(RETRY_INTERVAL).await;
        }
    }
    Ok(())
}

async fn missing_leases(member: &EtcdPeer, ids: &[i64]) -> Result<BTreeSet<i64>> {
    let parts = ids.chunks(ids.len().div_ceil(CONNECTIONS_PER_MEMBER));
    let missing = try_join_all(parts.map(|ids| member.missing_leases(ids))).await;
    let missing =
        missing.with_context(|| format!("the leases can't be compared, because {} does not tell", member.name))?;
    Ok(missing.into_iter().flatten().collect())
}
