//! The checks at the end of a simulation, after all faults are healed.

use super::{PROGRESS_ELECTIONS, SeenRevision, World};
use crate::clients::CallResult;
use crate::machine::{ELECTION, Machine};
use crate::multi_key;
use quorate_kit::check;
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::PutRequest;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

impl World {
    /// Checks that removed members and members without their data have exited, and that all others run.
    pub(super) fn verify_members(&self) -> Result<(), String> {
        let table = self.table().ok_or("there is no members table")?;
        let machines = self.machines.lock();
        // A member that was away for long may know only members that no longer run. No peer can tell it that it was
        // removed.
        let may_learn = |machine: &Machine| {
            let listed = machine.instance.iter().flat_map(|instance| instance.store.members());
            let mut known = listed.map(|member| member.id).chain(machine.known.iter().copied());
            known.any(|id| {
                let is_there = machines.get(&id).is_some_and(|other| other.instance.is_some());
                is_there && table.iter().any(|member| member.id == id)
            })
        };
        for machine in machines.values() {
            let is_member = table.iter().any(|member| member.id == machine.id);
            if is_member && !machine.wiped && machine.instance.is_none() {
                return Err(format!("{} is a member but does not run", machine.id));
            }
            let must_end = machine.wiped || !is_member && may_learn(machine);
            if must_end && machine.instance.is_some() {
                return Err(format!("{} is not a member and still runs", machine.id));
            }
        }
        Ok(())
    }

    /// Checks that every member accepts a write.
    pub(super) async fn progress(self: &Arc<Self>) -> Result<(), String> {
        let healed = Instant::now();
        for member in self.whole() {
            loop {
                let put = Command::Put(PutRequest {
                    key: format!("progress/{member}").into(),
                    ..Default::default()
                });
                if let CallResult::Done(Ok(_)) = self.command(member, ELECTION * PROGRESS_ELECTIONS, put).await {
                    break;
                }
                if healed.elapsed() > ELECTION * PROGRESS_ELECTIONS {
                    return Err(format!(
                        "no write through {member} within {:?} of healing",
                        healed.elapsed()
                    ));
                }
                sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }

    /// Waits until all members have the same state.
    pub(super) async fn settle(self: &Arc<Self>) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            let state_dumps = self.state_dumps();
            let same = state_dumps.windows(2).all(|two| two[0].1 == two[1].1);
            if same && state_dumps.len() == self.whole().len() {
                return self.compactions_agree();
            }
            if begun.elapsed() > ELECTION * PROGRESS_ELECTIONS {
                return Err(format!("members still differ: {state_dumps:#?}"));
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// The leader raises an alarm if members remember different hashes of one compaction, so that must never happen.
    fn compactions_agree(&self) -> Result<(), String> {
        let mut known = BTreeMap::new();
        for member in self.whole() {
            let Some((_, node)) = self.serving(member) else {
                continue;
            };
            for hash in node.store().compaction_hashes() {
                let (first, found) = *known.entry((hash.at, hash.compacted)).or_insert((member, hash.hash));
                if found != hash.hash {
                    return Err(format!("members {first} and {member} have other hashes at {hash:?}"));
                }
            }
        }
        Ok(())
    }

    /// The state of each member, as text to compare.
    fn state_dumps(&self) -> Vec<(u64, String)> {
        let state_dump = |member: &u64| {
            let (_, node) = self.serving(*member)?;
            let store = node.store();
            let hash = store.hash_kv(0).ok()?;
            let leases = store.leases();
            let attached: Vec<_> = leases.iter().map(|lease| store.lease_keys(lease.id)).collect();
            let members = store.members();
            let v2 = store.v2(|keys| {
                (
                    keys.index(),
                    keys.history().checksum_at(keys.index()),
                    keys.has_expiries(),
                )
            });
            Some((*member, format!("{hash:?} {leases:?} {attached:?} {members:?} {v2:?}")))
        };
        self.whole().iter().filter_map(state_dump).collect()
    }

    pub(super) fn verify(&self) -> Result<(), String> {
        let truth = self.env.recorder.truth().map_err(|error| error.to_string())?;
        let history = self.history.lock();
        let watchers = self.watchers.lock();
        check::all(&history, Some(&truth), &watchers).map_err(|error| error.to_string())?;
        let multi_key = self.multi_key.lock();
        self.env
            .recorder
            .with_all(|applied| multi_key::verify(&multi_key, applied.iter()))?;
        self.env.recorder.keys.verify()?;
        self.calls.verify(&self.env.recorder, self.env.proposal_ttl)?;
        verify_monotonic_revisions(&mut self.seen.lock())
    }
}

/// Checks that a process never responds with an older revision than in an earlier response.
fn verify_monotonic_revisions(seen: &mut [SeenRevision]) -> Result<(), String> {
    seen.sort_by_key(|seen| (seen.member, seen.boot, seen.returned));
    for instance in seen.chunk_by(|a, b| (a.member, a.boot) == (b.member, b.boot)) {
        let mut newest = Vec::with_capacity(instance.len());
        let mut so_far = 0;
        for one in instance {
            so_far = so_far.max(one.revision);
            newest.push(so_far);
        }
        for one in instance {
            let before = instance.partition_point(|other| other.returned < one.called);
            if let Some(before) = before.checked_sub(1)
                && newest[before] > one.revision
            {
                return Err(format!(
                    "{} responded with revision {} and later with {}",
                    one.member, newest[before], one.revision
                ));
            }
        }
    }
    Ok(())
}
