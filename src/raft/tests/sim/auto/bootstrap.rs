//! What the process of a host without data does, until it founds or joins a cluster.

use super::{Disk, World, host_of};
use crate::machine::Machine;
use quorate_raft::founding::{Heard, List, Newcomer, Part, Row, Verdict, Word, decide, is_whole};
use quorate_types::founding::cluster_id;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

impl World {
    /// The process of a host without data, until it founds or joins a cluster.
    pub(super) async fn look(self: Arc<Self>, host: u64, expected: Option<u64>) {
        let mut disk = self.hosts.lock()[&host].disk.clone();
        // With the expected id, the operator also gives the members that were added since.
        let more: Vec<u64> = expected.map_or_else(Vec::new, |_| self.all());
        loop {
            let (contacts, list) = self.sources(host, &disk, &more);
            let incarnation = disk.incarnation.unwrap_or_else(|| self.dice.seed() | 1);
            if disk.incarnation.is_none() || list.is_some() && list != disk.promised {
                disk.incarnation = Some(incarnation);
                disk.promised = list.clone().or(disk.promised);
                sleep(self.dice.millis(1..30)).await;
                self.hosts.lock().get_mut(&host).unwrap().disk = disk.clone();
            }
            let expected = expected.or(disk.belongs);
            let own = Newcomer {
                incarnation,
                list,
                expected,
                add: "etcdctl member add".to_owned(),
            };
            self.hosts.lock().get_mut(&host).unwrap().says = Some(match own.founds() {
                Some(list) => Word::Promise {
                    cluster: list.cluster,
                    incarnation,
                },
                None => Word::Waits,
            });
            let mut heard = Vec::new();
            // One after the other, so that the answers are of different ages.
            for contact in contacts {
                let is_founder = own.list.as_ref().is_some_and(|list| list.founders.contains(&contact));
                heard.push(Heard {
                    who: format!("host {contact}"),
                    founder: is_founder.then_some(contact),
                    said: self.ask(host, contact).await,
                });
            }
            let verdict = decide(&own, &heard);
            let mut machine = match verdict {
                Verdict::Wait(reasons) => {
                    self.hosts.lock().get_mut(&host).unwrap().waits = reasons;
                    sleep(self.dice.millis(50..400)).await;
                    continue;
                }
                Verdict::Found(with) => {
                    let list = own.list.unwrap();
                    self.note(format_args!("host {host} founds {:x} with {with:?}", list.cluster));
                    let mut machine = Machine::new(list.own, incarnation, list.founders.clone(), list.founders);
                    (machine.cluster, machine.founded_with) = (list.cluster, with);
                    machine
                }
                Verdict::Join { heard: place, member } => {
                    let Ok(Word::Member(part)) = &heard[place].said else {
                        unreachable!()
                    };
                    self.note(format_args!("host {host} joins {:x} as {member}", part.cluster));
                    let known = self.members().into_iter().chain([member]).collect();
                    let mut machine = Machine::new(member, incarnation, BTreeSet::new(), known);
                    machine.cluster = part.cluster;
                    machine
                }
            };
            sleep(self.dice.millis(1..30)).await; // until the identity is synced
            machine.start(&self.around);
            {
                let mut hosts = self.hosts.lock();
                let state = hosts.get_mut(&host).unwrap();
                (state.says, state.looks, state.machine) = (None, None, Some(machine));
                state.waits.clear();
            }
            return self.apply_cuts();
        }
    }

    /// The hosts to ask, and the founders if this host is one of them.
    fn sources(&self, host: u64, disk: &Disk, more: &[u64]) -> (Vec<u64>, Option<List>) {
        let size = self.plan.founders;
        let named = match self.plan.in_dns {
            true => self.resolve(),
            false => (1..=size).collect(),
        };
        let contacts: BTreeSet<u64> = named
            .iter()
            .chain(more)
            .copied()
            .filter(|other| *other != host)
            .collect();
        let list = || List {
            cluster: cluster_id(named.iter().copied()),
            own: host,
            founders: named.clone(),
        };
        let is_list = named.contains(&host) && (!self.plan.in_dns || is_whole(named.len(), size as usize));
        // The first whole answer of DNS counts, because a promise must not change by itself.
        let list = is_list.then(list);
        let is_kept = |list: &List| disk.promised.as_ref().is_none_or(|promised| promised == list);
        (contacts.into_iter().collect(), list.filter(is_kept))
    }

    /// An answer of DNS, which may be old or incomplete.
    fn resolve(&self) -> BTreeSet<u64> {
        let states = self.names.lock();
        let present = &states[states.len() - 1];
        match self.dice.below(100) {
            0..15 => states[self.dice.below(states.len() as u64) as usize].clone(),
            15..35 => present.iter().copied().filter(|_| self.dice.chance(60)).collect(),
            _ => present.clone(),
        }
    }

    pub(super) fn publish(&self, host: u64) {
        let mut states = self.names.lock();
        let mut next = states[states.len() - 1].clone();
        next.insert(host);
        states.push(next);
    }

    async fn ask(&self, from: u64, to: u64) -> Result<Word, String> {
        sleep(self.dice.millis(0..40)).await;
        if self.is_cut(from, to) {
            sleep(Duration::from_millis(200)).await;
            return Err("no answer in time".to_owned());
        }
        let said = self.word(from, to).await;
        sleep(self.dice.millis(0..40)).await;
        match self.is_cut(from, to) {
            true => Err("no answer in time".to_owned()),
            false => said,
        }
    }

    async fn word(&self, from: u64, of: u64) -> Result<Word, String> {
        let down = || "connection refused".to_owned();
        let (life, mut part) = {
            let hosts = self.hosts.lock();
            let host = hosts.get(&of).ok_or_else(down)?;
            let Some(machine) = &host.machine else {
                return host.says.clone().ok_or_else(down);
            };
            let part = Part {
                cluster: machine.cluster,
                founded_with: machine.founded_with.clone(),
                row: None,
            };
            (machine.life.clone().ok_or_else(down)?, part)
        };
        let Some(node) = life.node.get().cloned() else {
            return Ok(Word::Member(part));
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
        let (tell, told) = oneshot::channel();
        life.process.spawn(async move {
            let _ = tell.send(row.await);
        });
        part.row = timeout(Duration::from_millis(500), told)
            .await
            .ok()
            .and_then(Result::ok)
            .flatten();
        Ok(Word::Member(part))
    }
}
