//! A very simple model of the store: a list of all changes, from which every response is computed anew.

mod read;

use std::collections::{BTreeMap, BTreeSet};

use super::generate::BatchOrder;
use bytes::Bytes;
use quorate_store::Origin;
use quorate_store::command::{Command, Outcome, Reply};
use quorate_store::event::{Event, EventBatch, EventKind};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::{Error, KeyRange, Revision};

#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    main: i64,
    key: Bytes,
    /// None if the key was deleted.
    pair: Option<KeyValue>,
    prev: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Naive {
    pub revision: i64,
    pub compacted: i64,
    pub changes: Vec<Change>,
    pub leases: BTreeMap<i64, (i64, i64)>,
    pub alarms: BTreeSet<(u64, i32)>,
    pub cluster: Option<u64>,
    pub members: BTreeMap<u64, pb::Member>,
    pub removed: BTreeSet<u64>,
    pub origins: BTreeMap<u64, (u64, u64)>,
    pub incarnations: BTreeMap<u64, u64>,
}

impl Naive {
    pub fn new() -> Self {
        Self {
            revision: 1,
            compacted: -1,
            changes: Vec::new(),
            leases: BTreeMap::new(),
            alarms: BTreeSet::new(),
            cluster: None,
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            origins: BTreeMap::new(),
            incarnations: BTreeMap::new(),
        }
    }

    pub fn state(&self, at: i64) -> BTreeMap<Bytes, KeyValue> {
        let mut state = BTreeMap::new();
        for change in self.changes.iter().filter(|change| change.main <= at) {
            match &change.pair {
                Some(pair) => state.insert(change.key.clone(), pair.clone()),
                None => state.remove(&change.key),
            };
        }
        state
    }

    fn get(&self, key: &Bytes) -> Option<KeyValue> {
        self.state(i64::MAX).remove(key)
    }

    pub fn lease_keys(&self, id: i64) -> Vec<Bytes> {
        let attached = self.state(i64::MAX).into_values().filter(|pair| pair.lease == id);
        attached.map(|pair| pair.key).collect()
    }

    pub fn history(&self, range: &KeyRange, from: i64) -> Vec<EventBatch> {
        let current = self.state(self.compacted);
        let mut batches: Vec<EventBatch> = Vec::new();
        for change in &self.changes {
            if change.main < from || !range.contains(&change.key) {
                continue;
            }
            let kept = |prev: &i64| {
                *prev >= self.compacted || current.get(&change.key).is_some_and(|pair| pair.mod_revision == *prev)
            };
            let event = event(change, change.prev.filter(kept));
            match batches.last_mut().filter(|batch| batch.revision.0 == change.main) {
                Some(batch) => batch.events.push(event),
                None => batches.push(EventBatch {
                    revision: Revision(change.main),
                    events: vec![event],
                }),
            }
        }
        batches
    }

    /// The events of one revision, as published when it was applied.
    pub fn events_of(&self, main: i64) -> Vec<Event> {
        let of = self.changes.iter().filter(|change| change.main == main);
        of.map(|change| event(change, change.prev)).collect()
    }

    pub fn pair_at(&self, key: &Bytes, at: i64) -> Option<KeyValue> {
        let written = |change: &&Change| change.main == at && change.key == *key && change.pair.is_some();
        let pair = self.changes.iter().rev().find(written)?.pair.clone();
        let current = self.state(self.compacted).remove(key);
        pair.filter(|pair| at >= self.compacted || current.as_ref() == Some(pair))
    }

    /// The next batch of a member, or an earlier one, as `batch_order` says.
    pub fn origin(&self, member: u64, batch_order: BatchOrder) -> Origin {
        let (boot, sequence) = self.origins.get(&member).copied().unwrap_or((1, 1));
        let (boot, sequence) = match batch_order {
            BatchOrder::Next => (boot, sequence + 1),
            BatchOrder::Skip => (boot, sequence + 5),
            BatchOrder::Restart => (boot + 1, 1),
            BatchOrder::Repeat => (boot, sequence),
            BatchOrder::Late => (boot.saturating_sub(1), sequence + 100),
        };
        Origin { member, boot, sequence }
    }

    /// Whether the batch must be applied. Records it as applied.
    pub fn begins(&mut self, Origin { member, boot, sequence }: Origin) -> bool {
        if member == 0 {
            return true;
        }
        let newest = self.origins.get(&member).copied();
        if self.removed.contains(&member) || newest.is_some_and(|newest| newest >= (boot, sequence)) {
            return false;
        }
        self.origins.insert(member, (boot, sequence));
        true
    }

    pub fn run(&mut self, term: u64, command: &Command) -> Outcome {
        let before = self.clone();
        let result = self.execute(term, command);
        if result.is_err() {
            *self = before;
        } else if self.changes.len() > before.changes.len() {
            self.revision += 1;
        }
        Outcome {
            revision: Revision(self.revision),
            result,
        }
    }

    fn execute(&mut self, term: u64, command: &Command) -> Result<Reply, Error> {
        use Command::*;
        let raised = |kind| self.alarms.iter().any(|alarm| alarm.1 == kind);
        let writes = matches!(
            command,
            Put(_) | DeleteRange(_) | Txn(_) | Compact(_) | LeaseGrant(_) | LeaseRevoke(_)
        );
        if writes && raised(2) {
            return Err(Error::Corrupt);
        }
        let grows = match command {
            Put(_) | LeaseGrant(_) => true,
            Txn(txn) => quorate_store::validate::txn_cost(txn) > 0,
            _ => false,
        };
        if grows && raised(1) {
            return Err(Error::NoSpace);
        }
        match command.clone() {
            Put(put) => {
                self.check_put(&put)?;
                Ok(Reply::Put(self.put(&put)))
            }
            DeleteRange(delete) => Ok(Reply::DeleteRange(self.delete(&delete))),
            Txn(txn) => {
                let mut plan = Vec::new();
                self.plan(&txn, &mut plan);
                let before = self.clone();
                self.txn(&before, &txn, &mut plan.into_iter()).map(Reply::Txn)
            }
            Compact(compact) => {
                if compact.revision <= self.compacted {
                    return Err(Error::Compacted);
                }
                if compact.revision > self.revision {
                    return Err(Error::FutureRevision);
                }
                self.compacted = compact.revision;
                Ok(Reply::Compact)
            }
            LeaseGrant(grant) => {
                if grant.id == 0 {
                    return Err(Error::LeaseNotFound);
                }
                if self.leases.contains_key(&grant.id) {
                    return Err(Error::LeaseExists);
                }
                self.leases.insert(grant.id, (grant.ttl_secs, 0));
                Ok(Reply::LeaseGrant {
                    id: grant.id,
                    ttl_secs: grant.ttl_secs,
                })
            }
            LeaseRevoke(revoke) => {
                if revoke.expired_in_term != 0 && revoke.expired_in_term != term {
                    return Ok(Reply::Done);
                }
                let keys = self.lease_keys(revoke.id);
                self.leases.remove(&revoke.id).ok_or(Error::LeaseNotFound)?;
                keys.into_iter().for_each(|key| self.remove(key));
                Ok(Reply::LeaseRevoke)
            }
            LeaseCheckpoint(checkpoint) => {
                let remainders = checkpoint.remainders.into_iter();
                for left in remainders.filter(|_| checkpoint.term == term) {
                    if let Some(lease) = self.leases.get_mut(&left.id) {
                        lease.1 = left.remaining_secs.max(0);
                    }
                }
                Ok(Reply::Done)
            }
            Replicate(_) => unreachable!("the generator makes no standby"),
            MemberAdd(add) => {
                let voters = self.voters();
                let started = voters.iter().filter(|voter| !voter.name.is_empty()).count();
                let lone = voters.len() == 1 && started == 1;
                if add.strict && !add.is_learner && !lone && 2 * started <= voters.len() + 1 {
                    return Err(Error::MemberNotEnoughStarted);
                }
                if add.id == 0 || self.removed.contains(&add.id) {
                    return Err(Error::MemberNotFound);
                }
                if self.members.contains_key(&add.id) {
                    return Err(Error::MemberExists);
                }
                if self.is_taken(add.id, &add.peer_urls) {
                    return Err(Error::PeerUrlExists);
                }
                if add.is_learner && self.members.len() - voters.len() + 1 > add.max_learners as usize {
                    return Err(Error::TooManyLearners);
                }
                let member = pb::Member {
                    id: add.id,
                    name: String::new(),
                    peer_ur_ls: normalize_urls(&add.peer_urls),
                    client_ur_ls: Vec::new(),
                    is_learner: add.is_learner,
                };
                self.members.insert(member.id, member);
                Ok(self.member_list())
            }
            MemberUpdate(update) => {
                if !self.members.contains_key(&update.id) {
                    return Err(Error::MemberNotFound);
                }
                if self.is_taken(update.id, &update.peer_urls) {
                    return Err(Error::PeerUrlExists);
                }
                if let Some(member) = self.members.get_mut(&update.id) {
                    member.peer_ur_ls = normalize_urls(&update.peer_urls);
                }
                Ok(self.member_list())
            }
            MemberPromote(promote) => {
                let voters = self.voters();
                let started = voters.iter().filter(|voter| !voter.name.is_empty()).count();
                let few = promote.strict && 2 * (started + 1) <= voters.len() + 1;
                let member = self.members.get_mut(&promote.id).ok_or(Error::MemberNotFound)?;
                if few {
                    return Err(Error::MemberNotEnoughStarted);
                }
                if !std::mem::take(&mut member.is_learner) {
                    return Err(Error::MemberNotLearner);
                }
                Ok(self.member_list())
            }
            MemberRemove(remove) => {
                let was_learner = self.members.get(&remove.id).is_some_and(|member| member.is_learner);
                let known = self.members.remove(&remove.id).ok_or(Error::MemberNotFound);
                let voters = self.voters();
                let started = voters.iter().filter(|voter| !voter.name.is_empty()).count();
                if remove.strict && !was_learner && 2 * started <= voters.len() {
                    return Err(Error::MemberNotEnoughStarted);
                }
                let known = known?;
                let last = voters.is_empty() || (started == 0 && !known.name.is_empty());
                if last && !known.is_learner {
                    return Err(Error::MemberNotEnoughStarted);
                }
                self.removed.insert(remove.id);
                self.origins.remove(&remove.id);
                Ok(self.member_list())
            }
            MemberPublish(publish) => {
                let member = self.members.get_mut(&publish.id).ok_or(Error::MemberNotFound)?;
                if *self.incarnations.entry(publish.id).or_insert(publish.incarnation) != publish.incarnation {
                    return Err(Error::MemberOtherData);
                }
                member.name = publish.name;
                member.client_ur_ls = publish.client_urls;
                Ok(self.member_list())
            }
            ClusterInit(init) => {
                if self.cluster.is_none() {
                    self.cluster = Some(init.cluster_id);
                    let known = init.members.iter().map(|member| member.id).zip(init.incarnations);
                    self.incarnations
                        .extend(known.filter(|(_, incarnation)| *incarnation != 0));
                    self.members
                        .extend(init.members.into_iter().map(|member| (member.id, member)));
                    for member in self.members.values_mut() {
                        member.peer_ur_ls = normalize_urls(&member.peer_ur_ls);
                    }
                }
                Ok(Reply::Done)
            }
            LevelRaise(_) | V2Write(_) | Downgrade(_) | AuthWrite(_) | SetLimits(_) => {
                unreachable!("the model has no v2 keys, versions or users")
            }
            AlarmSet(set) => {
                if set.alarm != 1 && set.alarm != 2 {
                    return Ok(Reply::Alarm(None));
                }
                let alarm = (set.member_id, set.alarm);
                let there = self.alarms.remove(&alarm);
                if set.active {
                    self.alarms.insert(alarm);
                }
                let response = pb::AlarmMember {
                    member_id: set.member_id,
                    alarm: set.alarm,
                };
                Ok(Reply::Alarm((set.active || there).then_some(response)))
            }
        }
    }

    fn voters(&self) -> Vec<pb::Member> {
        self.members
            .values()
            .filter(|member| !member.is_learner)
            .cloned()
            .collect()
    }

    fn is_taken(&self, id: u64, urls: &[String]) -> bool {
        let others = self.members.values().filter(|member| member.id != id);
        let taken: BTreeSet<&str> = others
            .flat_map(|member| &member.peer_ur_ls)
            .map(String::as_str)
            .collect();
        urls.iter().any(|url| taken.contains(url.trim()))
    }

    fn member_list(&self) -> Reply {
        Reply::Members(self.members.values().cloned().collect())
    }

    fn check_put(&self, put: &pb::PutRequest) -> Result<(), Error> {
        if put.lease != 0 && !self.leases.contains_key(&put.lease) {
            return Err(Error::LeaseNotFound);
        }
        if (put.ignore_lease || put.ignore_value) && self.get(&put.key).is_none() {
            return Err(Error::KeyNotFound);
        }
        Ok(())
    }

    fn put(&mut self, put: &pb::PutRequest) -> pb::PutResponse {
        let old = self.get(&put.key);
        let main = self.revision + 1;
        let mut pair = KeyValue {
            key: put.key.clone(),
            create_revision: main,
            mod_revision: main,
            version: 1,
            value: put.value.clone(),
            lease: put.lease,
        };
        if let Some(old) = &old {
            pair.create_revision = old.create_revision;
            pair.version = old.version + 1;
            if put.ignore_value {
                pair.value = old.value.clone();
            }
            if put.ignore_lease {
                pair.lease = old.lease;
            }
        }
        let created = pair.create_revision == main;
        self.changes.push(Change {
            main,
            key: put.key.clone(),
            pair: Some(pair),
            prev: self.before(&put.key).filter(|_| !created),
        });
        pb::PutResponse {
            header: None,
            prev_kv: old.filter(|_| put.prev_kv),
        }
    }

    /// The revision of the previous pair that a watcher sees: the one from before the transaction.
    fn before(&self, key: &Bytes) -> Option<i64> {
        self.state(self.revision).get(key).map(|pair| pair.mod_revision)
    }

    fn remove(&mut self, key: Bytes) {
        self.changes.push(Change {
            main: self.revision + 1,
            prev: self.before(&key),
            key,
            pair: None,
        });
    }

    fn delete(&mut self, delete: &pb::DeleteRangeRequest) -> pb::DeleteRangeResponse {
        let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
        let state = self.state(i64::MAX);
        let deleted_rows: Vec<KeyValue> = state.into_values().filter(|pair| range.contains(&pair.key)).collect();
        deleted_rows.iter().for_each(|pair| self.remove(pair.key.clone()));
        pb::DeleteRangeResponse {
            header: None,
            deleted: deleted_rows.len() as i64,
            prev_kvs: if delete.prev_kv { deleted_rows } else { Vec::new() },
        }
    }

    fn plan(&self, txn: &pb::TxnRequest, plan: &mut Vec<bool>) {
        let succeeded = txn.compare.iter().all(|compare| self.holds(compare));
        plan.push(succeeded);
        for op in if succeeded { &txn.success } else { &txn.failure } {
            if let Some(Request::RequestTxn(nested)) = &op.request {
                self.plan(nested, plan);
            }
        }
    }

    /// An error undoes the whole transaction, because `run` restores the old state. Checks use the state `before`,
    /// except that a put can't keep the value of a key that an earlier operation has deleted.
    fn txn(
        &mut self,
        before: &Naive,
        txn: &pb::TxnRequest,
        plan: &mut dyn Iterator<Item = bool>,
    ) -> Result<pb::TxnResponse, Error> {
        let succeeded = plan.next().unwrap();
        let mut responses = Vec::new();
        for op in if succeeded { &txn.success } else { &txn.failure } {
            let response = match op.request.as_ref().ok_or(Error::KeyNotFound)? {
                Request::RequestRange(range) => {
                    self.range(range, 0)?;
                    let at = match range.revision {
                        0 => i64::MAX,
                        at if at < 0 || at < before.compacted => return Err(Error::Compacted),
                        at if at > before.revision => return Err(Error::FutureRevision),
                        at => at,
                    };
                    let mut response = self.range(range, at)?;
                    response.header = self.header(before);
                    Response::ResponseRange(response)
                }
                Request::RequestPut(put) => {
                    before.check_put(put)?;
                    self.check_put(put)?;
                    let mut response = self.put(put);
                    response.header = self.header(before);
                    Response::ResponsePut(response)
                }
                Request::RequestDeleteRange(delete) => {
                    let mut response = self.delete(delete);
                    response.header = self.header(before);
                    Response::ResponseDeleteRange(response)
                }
                Request::RequestTxn(nested) => {
                    let mut response = self.txn(before, nested, plan)?;
                    response.header = Some(pb::ResponseHeader::default());
                    Response::ResponseTxn(response)
                }
            };
            responses.push(pb::ResponseOp {
                response: Some(response),
            });
        }
        Ok(pb::TxnResponse {
            header: None,
            succeeded,
            responses,
        })
    }

    fn header(&self, before: &Naive) -> Option<pb::ResponseHeader> {
        let changed = self.changes.len() > before.changes.len();
        Some(pb::ResponseHeader {
            revision: before.revision + i64::from(changed),
            ..Default::default()
        })
    }
}

fn event(change: &Change, prev: Option<i64>) -> Event {
    Event {
        kind: match &change.pair {
            Some(pair) => EventKind::Put {
                create_revision: Revision(pair.create_revision),
                version: pair.version,
                lease: pair.lease,
                value: pair.value.clone(),
            },
            None => EventKind::Delete,
        },
        key: change.key.clone(),
        prev: prev.map(Revision),
    }
}

/// URLs as the members table stores them.
fn normalize_urls(urls: &[String]) -> Vec<String> {
    let mut urls: Vec<_> = urls.iter().map(|url| url.trim().to_owned()).collect();
    urls.sort();
    urls
}
