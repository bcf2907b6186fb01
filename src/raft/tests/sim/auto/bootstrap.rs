//! The process of a host without data, until it founds or joins a cluster.

use super::{Disk, World, host_of};
use crate::machine::Machine;
use quorate_raft::founding::{
    ClusterView, FounderList, Newcomer, PeerState, Probe, Row, Verdict, decide, is_complete_list,
};
use quorate_types::id_derivation::cluster_id;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

impl World {
    /// The process of a host without data, until it founds or joins a cluster.
    pub(super) async fn bootstrap(self: Arc<Self>, host: u64, expected: Option<u64>) {
        let mut disk = self.hosts.lock()[&host].disk.clone();
        // With the expected id, the operator also gives the members that were added since.
        let more: Vec<u64> = expected.map_or_else(Vec::new, |_| self.all());
        loop {
            let (contacts, list) = self.sources(host, &disk, &more);
            let incarnation = disk.incarnation.unwrap_or_else(|| self.random.seed() | 1);
            if disk.incarnation.is_none() || list.is_some() && list != disk.promised {
                disk.incarnation = Some(incarnation);
                disk.promised = list.clone().or(disk.promised);
                sleep(self.random.millis(1..30)).await;
                self.hosts.lock().get_mut(&host).unwrap().disk = disk.clone();
            }
            let expected = expected.or(disk.belongs);
            let own = Newcomer {
                incarnation,
                list,
                expected,
                add: "etcdctl member add".to_owned(),
            };
            self.hosts.lock().get_mut(&host).unwrap().reports = Some(match own.founds() {
                Some(list) => PeerState::Promise {
                    cluster: list.cluster,
                    incarnation,
                },
                None => PeerState::Waits,
            });
            let mut probes = Vec::new();
            // One after the other, so that the responses are of different ages.
            for contact in contacts {
                let is_founder = own.list.as_ref().is_some_and(|list| list.founders.contains(&contact));
                probes.push(Probe {
                    name: format!("host {contact}"),
                    founder: is_founder.then_some(contact),
                    state: self.probe(host, contact).await,
                });
            }
            let verdict = decide(&own, &probes);
            let mut machine = match verdict {
                Verdict::Wait(reasons) => {
                    self.hosts.lock().get_mut(&host).unwrap().waits = reasons;
                    sleep(self.random.millis(50..400)).await;
                    continue;
                }
                Verdict::Found(with) => {
                    let list = own.list.unwrap();
                    self.note(format_args!("host {host} founds {:x} with {with:?}", list.cluster));
                    let mut machine = Machine::new(list.own, incarnation, list.founders.clone(), list.founders);
                    machine.cluster = list.cluster;
                    machine.founded_with = with;
                    machine
                }
                Verdict::Join { probe: place, member } => {
                    let Ok(PeerState::Member(part)) = &probes[place].state else {
                        unreachable!()
                    };
                    self.note(format_args!("host {host} joins {:x} as {member}", part.cluster));
                    let known = self.members().into_iter().chain([member]).collect();
                    let mut machine = Machine::new(member, incarnation, BTreeSet::new(), known);
                    machine.cluster = part.cluster;
                    machine
                }
            };
            sleep(self.random.millis(1..30)).await; // until the identity is synced
            machine.start(&self.env);
            {
                let mut hosts = self.hosts.lock();
                let state = hosts.get_mut(&host).unwrap();
                state.reports = None;
                state.bootstrap = None;
                state.machine = Some(machine);
                state.waits.clear();
            }
            return self.apply_cuts();
        }
    }

    /// The hosts to query, and the founders if this host is one of them.
    fn sources(&self, host: u64, disk: &Disk, more: &[u64]) -> (Vec<u64>, Option<FounderList>) {
        let size = self.plan.founders;
        let named = if self.plan.in_dns {
            self.resolve()
        } else {
            (1..=size).collect()
        };
        let contacts: BTreeSet<u64> = named
            .iter()
            .chain(more)
            .copied()
            .filter(|other| *other != host)
            .collect();
        let list = || FounderList {
            cluster: cluster_id(named.iter().copied()),
            own: host,
            founders: named.clone(),
        };
        let is_list = named.contains(&host) && (!self.plan.in_dns || is_complete_list(named.len(), size as usize));
        // The first whole response of DNS counts, because a promise must not change by itself.
        let list = is_list.then(list);
        let is_kept = |list: &FounderList| disk.promised.as_ref().is_none_or(|promised| promised == list);
        (contacts.into_iter().collect(), list.filter(is_kept))
    }

    /// A response of DNS, which may be old or incomplete.
    fn resolve(&self) -> BTreeSet<u64> {
        let states = self.names.lock();
        let present = &states[states.len() - 1];
        match self.random.below(100) {
            0..15 => states[self.random.below(states.len() as u64) as usize].clone(),
            15..35 => present.iter().copied().filter(|_| self.random.chance(60)).collect(),
            _ => present.clone(),
        }
    }

    pub(super) fn publish(&self, host: u64) {
        let mut states = self.names.lock();
        let mut next = states[states.len() - 1].clone();
        next.insert(host);
        states.push(next);
    }

    async fn probe(&self, from: u64, to: u64) -> Result<PeerState, String> {
        sleep(self.random.millis(0..40)).await;
        if self.is_cut(from, to) {
            sleep(Duration::from_millis(200)).await;
            return Err("no response in time".to_owned());
        }
        let state = self.peer_state(from, to).await;
        sleep(self.random.millis(0..40)).await;
        if self.is_cut(from, to) {
            Err("no response in time".to_owned())
        } else {
            state
        }
    }

    async fn peer_state(&self, from: u64, of: u64) -> Result<PeerState, String> {
        let down = || "connection refused".to_owned();
        let (instance, mut part) = {
            let hosts = self.hosts.lock();
            let host = hosts.get(&of).ok_or_else(down)?;
            let Some(machine) = &host.machine else {
                return host.reports.clone().ok_or_else(down);
            };
            let part = ClusterView {
                cluster: machine.cluster,
                founded_with: machine.founded_with.clone(),
                row: None,
            };
            (machine.instance.clone().ok_or_else(down)?, part)
        };
        let Some(node) = instance.node.get().cloned() else {
            return Ok(PeerState::Member(part));
        };
        let row = async move {
            node.barrier().pass().await.ok()?;
            node.store().cluster_id()?;
            let members = node.store().members();
            let listed = members.iter().find(|member| host_of(member.id) == from);
            Some(listed.map_or(Row::Missing, |member| Row::Listed {
                member: member.id,
                incarnation: node.incarnation(member.id),
            }))
        };
        let (sender, receiver) = oneshot::channel();
        instance.process.spawn(async move {
            let _ = sender.send(row.await);
        });
        part.row = timeout(Duration::from_millis(500), receiver)
            .await
            .ok()
            .and_then(Result::ok)
            .flatten();
        Ok(PeerState::Member(part))
    }
}
