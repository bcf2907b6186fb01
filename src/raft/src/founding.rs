//! Decides whether a member without data founds a cluster, joins one, or waits: `--initial-cluster-state=auto`.
//!
//! A member that lost its disk looks like a new one. Suppose that a majority could found a cluster. Then two of three
//! founders that lost their disks would found it again while the third, which has all data, is cut off. So a member
//! founds only with the consent of every founder.
//!
//! ```text
//!  no data ─► sync a promise: incarnation and list of founders ─► respond to the others with it, and query them
//!                                                                    │
//!             a quorum lists this member, and it never started ─► join ◄┤
//!                            every founder has consented ─► found ◄┤
//!                                                       otherwise ─► wait, and retry
//! ```
//!
//! A founder consents by the same promise, or by having founded the same list with this member's incarnation. Before a
//! founder writes its first vote, it syncs the incarnations that it founds with. So a member that took part in the
//! cluster and comes back with an empty disk, and thus with another incarnation, is recognised by each founder that
//! took part with it. A member must sync its promise before it asks, because an older response could be from before its
//! disk was lost.
//!
//! This module has no I/O, so that the simulation runs it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_store::planted;
use quorate_types::{ClusterId, MemberId};

/// A member without data.
#[derive(Clone, Debug)]
pub struct Newcomer {
    /// The random number of its data directory. It is synced before the member queries the others.
    pub incarnation: u64,
    /// The founders, if this member is one of them.
    pub list: Option<FounderList>,
    /// The only cluster that it may be in. Then it founds none.
    pub expected: Option<u64>,
    /// The command that adds this member to a cluster.
    pub add: String,
}

impl Newcomer {
    /// The only list with which this member founds a cluster.
    pub fn founds(&self) -> Option<&FounderList> {
        let is_bound = self.expected.is_some() && !planted!(ExpectedIdIgnored);
        self.list.as_ref().filter(|_| !is_bound)
    }
}

/// A fixed list of founders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FounderList {
    /// The id of the cluster that they found: a hash of the list and its token.
    pub cluster: u64,
    /// This member's id in the list.
    pub own: u64,
    pub founders: BTreeSet<u64>,
}

/// The state that another member reported, or the reason why the request failed.
#[derive(Clone, Debug)]
pub struct Probe {
    /// Its name in texts.
    pub name: String,
    /// Its id, if it is a founder.
    pub founder: Option<u64>,
    pub state: Result<PeerState, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// It has no data, and founds only this cluster.
    Promise { cluster: u64, incarnation: u64 },
    /// It has no data, and founds no cluster.
    Waits,
    /// It has data.
    Member(ClusterView),
}

/// A member's view of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    pub cluster: u64,
    /// The incarnations that it founded the cluster with, by member. Empty if it joined, or founded without asking.
    pub founded_with: BTreeMap<u64, u64>,
    /// The newcomer's row in the members table. `None` while no quorum confirms the table.
    pub row: Option<Row>,
}

/// A row of the members table, found by its peer URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Row {
    Missing,
    Listed {
        member: u64,
        /// The data directory with which the member has started, if it has.
        incarnation: Option<u64>,
    },
}

/// The member whose disk was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    pub cluster: u64,
    pub member: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// With the founders' incarnations.
    Found(BTreeMap<u64, u64>),
    /// Under this id, in the cluster of the probe with this index.
    Join { probe: usize, member: u64 },
    /// For these reasons.
    Wait(Vec<String>),
}

/// Whether a response of DNS may be the list of founders. DNS names the members to query, and never how many founders
/// there are.
pub fn is_complete_list(named: usize, size: usize) -> bool {
    if planted!(FoundedFromPartialResponse) {
        return named <= size;
    }
    named == size
}

/// `probes`: the responses of all other founders, and of further members that are known. All were queried after the
/// newcomer had synced its promise.
pub fn decide(own: &Newcomer, probes: &[Probe]) -> Verdict {
    let mut reasons = Vec::new();
    if let Some(joins) = joins(own, probes, &mut reasons) {
        return joins;
    }
    if !reasons.is_empty() {
        return Verdict::Wait(reasons);
    }
    let Some(list) = own.founds() else {
        reasons.push(match own.expected {
            Some(id) if probes.is_empty() => format!(
                "no member of cluster {} is known: name some of them in --initial-cluster",
                ClusterId(id)
            ),
            Some(id) => format!(
                "no quorum of cluster {}, the one that --expect-cluster-id or the data directory names, has responded",
                ClusterId(id)
            ),
            None => {
                "this member is not one of the founders, and no quorum of a running cluster has responded".to_owned()
            }
        });
        reasons.extend(probes.iter().filter_map(Probe::failure));
        return Verdict::Wait(reasons);
    };
    let others = list.founders.iter().filter(|founder| **founder != list.own);
    for founder in others {
        let probe = probes.iter().find(|probe| probe.founder == Some(*founder));
        let refusal = match probe {
            Some(probe) => refusal(own, list, probe),
            None => Some(format!("member {} was not asked", MemberId(*founder))),
        };
        reasons.extend(refusal);
    }
    if planted!(FoundedByQuorum) && reasons.len() <= (list.founders.len() - 1) / 2 {
        reasons.clear();
    }
    if reasons.is_empty() {
        return Verdict::Found(incarnations(own, list, probes));
    }
    if probes
        .iter()
        .any(|probe| probe.founder.is_some() && probe.state.is_err())
    {
        reasons.push("if a founder will never come, start the others with --initial-cluster-state=new".to_owned());
    }
    Verdict::Wait(reasons)
}

/// Looks for this member in the members tables that a quorum has confirmed.
fn joins(own: &Newcomer, probes: &[Probe], reasons: &mut Vec<String>) -> Option<Verdict> {
    for (index, Probe { name, state, .. }) in probes.iter().enumerate() {
        let Ok(PeerState::Member(view)) = state else { continue };
        let cluster = ClusterId(view.cluster);
        if let Some(expected) = own.expected.filter(|expected| *expected != view.cluster) {
            let expected = ClusterId(expected);
            reasons.push(format!(
                "{name} is a member of cluster {cluster}, and this one belongs to {expected}"
            ));
            continue;
        }
        match view.row {
            Some(Row::Listed { member, .. }) if !has_started_before(own, probes, view.cluster, member) => {
                return Some(Verdict::Join { probe: index, member });
            }
            Some(Row::Listed { member, .. }) => {
                let id = MemberId(member);
                reasons.push(format!(
                    "member {id} has served with another data directory, so its disk was lost: remove it with 'etcdctl \
                     member remove {id}', and add it again with '{}'",
                    own.add
                ));
            }
            Some(Row::Missing) => reasons.push(format!(
                "cluster {cluster} does not list this member: add it with '{}'",
                own.add
            )),
            None => {}
        }
    }
    reasons.sort();
    reasons.dedup();
    None
}

/// Whether this member has started with another data directory. Until it has published that one, only those know it
/// that it has talked to.
fn has_started_before(own: &Newcomer, probes: &[Probe], cluster: u64, member: u64) -> bool {
    probes.iter().any(|probe| match &probe.state {
        Ok(PeerState::Member(view)) if view.cluster == cluster => match view.row {
            Some(Row::Listed {
                member: listed,
                incarnation: Some(known),
            }) => listed == member && known != own.incarnation,
            _ => false,
        },
        _ => false,
    })
}

/// The member whose disk this newcomer has lost, if each quorum that responded says so. Two of them may have responded
/// at different moments, and the member may have been removed or added in between.
pub fn lost(own: &Newcomer, probes: &[Probe]) -> Option<Lost> {
    let mut lost = None;
    for Probe { state, .. } in probes {
        let Ok(PeerState::Member(ClusterView { cluster, row, .. })) = state else {
            continue;
        };
        if own.expected.is_some_and(|expected| expected != *cluster) {
            continue;
        }
        let found = match row {
            None => continue,
            Some(Row::Listed { member, .. }) if has_started_before(own, probes, *cluster, *member) => Lost {
                cluster: *cluster,
                member: *member,
            },
            Some(_) => return None,
        };
        if lost.replace(found).is_some_and(|before| before != found) {
            return None;
        }
    }
    lost
}

impl Probe {
    /// The reason why this member reported no state.
    pub fn failure(&self) -> Option<String> {
        let reason = self.state.as_ref().err()?;
        Some(format!("{} does not respond: {reason}", self.name))
    }
}

/// Why this founder has not consented; `None` if it has.
fn refusal(own: &Newcomer, list: &FounderList, probe: &Probe) -> Option<String> {
    let name = &probe.name;
    let cluster = ClusterId(list.cluster);
    match &probe.state {
        Err(_) => probe.failure(),
        Ok(PeerState::Promise { cluster: theirs, .. }) if *theirs == list.cluster => None,
        Ok(PeerState::Promise { cluster: theirs, .. }) => Some(format!(
            "{name} wants to found cluster {}, and this one {cluster}: the founding members and \
             --initial-cluster-token must be the same for all",
            ClusterId(*theirs)
        )),
        Ok(PeerState::Waits) => Some(format!("{name} has no data, and founds no cluster")),
        Ok(PeerState::Member(view)) if view.cluster != list.cluster => Some(format!(
            "{name} is a member of cluster {}, and these settings create cluster {cluster}",
            ClusterId(view.cluster)
        )),
        Ok(PeerState::Member(view)) if view.founded_with.get(&list.own) == Some(&own.incarnation) => None,
        Ok(PeerState::Member(_)) => Some(format!(
            "{name} has data of cluster {cluster}, and did not found it with this data directory; a quorum of that \
             cluster must say whether this member may join"
        )),
    }
}

/// All founders take over the incarnations of the first that has founded.
fn incarnations(own: &Newcomer, list: &FounderList, probes: &[Probe]) -> BTreeMap<u64, u64> {
    let mut promised = BTreeMap::from([(list.own, own.incarnation)]);
    for Probe { founder, state, .. } in probes {
        match (founder, state) {
            (Some(_), Ok(PeerState::Member(view))) if view.founded_with.contains_key(&list.own) => {
                return view.founded_with.clone();
            }
            (Some(founder), Ok(PeerState::Promise { incarnation, .. })) => {
                promised.insert(*founder, *incarnation);
            }
            _ => {}
        }
    }
    promised
}

#[cfg(test)]
mod tests;
