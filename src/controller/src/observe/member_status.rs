//! Polls the status of all members concurrently. Each has the same short timeout, so that one dead member delays a
//! round by no more than that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::join_all;
use quorate_types::{ClusterId, MemberId};

use crate::facts::{Alarm, Ordinal};
use crate::layout::Layout;
use crate::members::{Credentials, Error, Member, MemberList, Network, Report};

/// Connections to the pods of one cluster, which stay open between rounds.
pub struct MemberClients {
    network: Arc<dyn Network>,
    credentials: Option<Credentials>,
    members: BTreeMap<Ordinal, (IpAddr, Arc<dyn Member>)>,
    is_reachable: bool,
}

/// The responses of the members in one round.
#[derive(Clone, Debug, Default)]
pub struct MemberStatuses {
    pub reports: BTreeMap<Ordinal, Report>,
    /// Confirmed by a quorum, and the member that has passed it on.
    pub confirmed: Option<(Ordinal, MemberList)>,
    /// If there is no confirmed one: what the member that has applied most has on its disk.
    pub unconfirmed: Option<MemberList>,
    /// The pods of each cluster, if several have a quorum. Then no members table counts.
    pub split: Vec<Vec<Ordinal>>,
    /// The error of the client port, if the members have a leader and none gives its table.
    pub denial: Option<String>,
    pub alarms: Vec<Alarm>,
}

/// The confirmed members table that each pod has returned.
type MemberLists = BTreeMap<Ordinal, MemberList>;

impl MemberStatuses {
    /// Whether this pod reports another cluster id or lineage than the quorum.
    pub fn has_other_history(&self, ordinal: Ordinal) -> bool {
        self.confirmed
            .as_ref()
            .is_some_and(|(quorum_member, _)| self.differ(*quorum_member, ordinal))
    }

    fn differ(&self, one: Ordinal, other: Ordinal) -> bool {
        let differ = |one: &Option<String>, other: &Option<String>| one.is_some() && other.is_some() && one != other;
        let reports = self.reports.get(&one).zip(self.reports.get(&other));
        reports.is_some_and(|(one, other)| {
            differ(&one.lineage, &other.lineage) || differ(&one.cluster_id, &other.cluster_id)
        })
    }

    /// Groups the pods that agree on their history and their members.
    fn groups(&self, listings: &MemberLists) -> Vec<Vec<Ordinal>> {
        let mut groups: Vec<Vec<Ordinal>> = Vec::new();
        for (ordinal, listing) in listings {
            let agrees = |other: &Ordinal| ids(&listings[other]) == ids(listing) && !self.differ(*ordinal, *other);
            match groups.iter_mut().find(|group| group.iter().all(agrees)) {
                Some(group) => group.push(*ordinal),
                None => groups.push(vec![*ordinal]),
            }
        }
        groups
    }
}

fn ids(listing: &MemberList) -> (ClusterId, BTreeSet<MemberId>) {
    (
        listing.cluster,
        listing.members.iter().map(|member| member.id).collect(),
    )
}

impl MemberClients {
    pub fn new(network: Arc<dyn Network>) -> Self {
        Self {
            network,
            credentials: None,
            members: BTreeMap::new(),
            is_reachable: false,
        }
    }

    /// Uses these credentials from now on.
    pub fn set_credentials(&mut self, credentials: Credentials) {
        if self.credentials.as_ref() != Some(&credentials) {
            self.credentials = Some(credentials);
            self.members.clear();
        }
    }

    /// Whether a member has responded in the last round, or there was none to poll.
    pub fn is_reachable(&self) -> bool {
        self.is_reachable
    }

    pub fn member(&self, ordinal: Ordinal) -> Option<Arc<dyn Member>> {
        self.members.get(&ordinal).map(|(_, member)| member.clone())
    }

    /// Connects to those pods that are new or have moved. Fails only if the credentials can't be used.
    fn connect(&mut self, layout: &Layout, pods: &BTreeMap<Ordinal, IpAddr>) -> Result<(), Error> {
        let Some(credentials) = &self.credentials else {
            return Ok(());
        };
        self.members
            .retain(|ordinal, (address, _)| pods.get(ordinal) == Some(address));
        for (ordinal, address) in pods {
            if !self.members.contains_key(ordinal) {
                let member = self.network.member(credentials, &layout.host(*ordinal), *address)?;
                self.members.insert(*ordinal, (*address, member.into()));
            }
        }
        Ok(())
    }

    /// Polls all members.
    pub async fn poll(&mut self, layout: &Layout, pods: &BTreeMap<Ordinal, IpAddr>) -> Result<MemberStatuses, Error> {
        self.connect(layout, pods)?;
        let mut statuses = MemberStatuses::default();
        let requests = self.members.iter().map(|(ordinal, (_, member))| async {
            // The client port opens only when the member serves, so the controller would wait for it in vain before.
            let report = member.report().await;
            let listing = match &report {
                Ok(report) if report.is_serving() => Some(member.members(true).await),
                _ => None,
            };
            (*ordinal, report, listing)
        });
        let mut listings = MemberLists::new();
        let mut errors = Vec::new();
        for (ordinal, report, listing) in join_all(requests).await {
            match report {
                // Another pod may have got the address in the meantime.
                Ok(report) if report.name == layout.pod_name(ordinal) => {
                    statuses.reports.insert(ordinal, report);
                    match listing {
                        Some(Ok(listing)) => drop(listings.insert(ordinal, listing)),
                        Some(Err(error)) => errors.push((ordinal, error)),
                        None => {}
                    }
                }
                // A connection that failed would wait before it dials again.
                _ => drop(self.members.remove(&ordinal)),
            }
        }
        self.is_reachable = pods.is_empty() || !statuses.reports.is_empty();
        if statuses.groups(&listings).len() > 1 {
            // The members may have changed between two responses. Only separate clusters disagree again.
            listings = self.list_again(&listings).await;
        }
        match statuses.groups(&listings) {
            groups if groups.len() > 1 => statuses.split = groups,
            groups if groups.is_empty() => statuses.unconfirmed = self.unconfirmed(&statuses).await,
            _ => statuses.confirmed = listings.pop_first(),
        }
        if statuses.confirmed.is_none() && statuses.unconfirmed.is_none() && statuses.split.is_empty() {
            statuses.denial = self.denial(&statuses, errors).await;
            // So that the caller reads the Secrets again soon.
            self.is_reachable &= statuses.denial.is_none();
        }
        if statuses.reports.values().any(|report| !report.alarms.is_empty()) {
            statuses.alarms = self.alarms(&statuses).await;
        }
        Ok(statuses)
    }

    /// The error of a member that has had a leader both before and after it. So a lost quorum was not the cause.
    async fn denial(&self, statuses: &MemberStatuses, errors: Vec<(Ordinal, Error)>) -> Option<String> {
        let (ordinal, error) = errors
            .into_iter()
            .find(|(ordinal, _)| statuses.reports[ordinal].leader.is_some())?;
        let after = self.member(ordinal)?.report().await.ok()?;
        after.leader.map(|_| error.to_string())
    }

    async fn list_again(&self, listings: &MemberLists) -> MemberLists {
        let requests = listings.keys().map(|ordinal| async {
            let listing = self.member(*ordinal)?.members(true).await.ok()?;
            Some((*ordinal, listing))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn unconfirmed(&self, statuses: &MemberStatuses) -> Option<MemberList> {
        let mut serving: Vec<_> = statuses
            .reports
            .iter()
            .filter(|(_, report)| report.is_serving())
            .collect();
        serving.sort_by_key(|(_, report)| std::cmp::Reverse(report.applied_index));
        let requests = serving.into_iter().map(|(ordinal, _)| async {
            let member = self.member(*ordinal)?;
            member.members(false).await.ok()
        });
        join_all(requests).await.into_iter().flatten().next()
    }

    /// Each member knows all alarms.
    async fn alarms(&self, statuses: &MemberStatuses) -> Vec<Alarm> {
        let requests = statuses.reports.keys().map(|ordinal| async {
            let member = self.member(*ordinal)?;
            member.alarms().await.ok()
        });
        join_all(requests)
            .await
            .into_iter()
            .flatten()
            .next()
            .unwrap_or_default()
    }
}
