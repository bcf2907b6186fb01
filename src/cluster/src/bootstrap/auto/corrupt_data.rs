//! A member whose data can't be read, and that a peer's copy of the store would not repair. They may be the only copy of
//! some acknowledged writes, so it keeps them as they are, and queries the others until a quorum says that it has been
//! removed.

use std::collections::BTreeMap;

use quorate_raft::founding::Probe;
use quorate_types::{ClusterId, MemberId, Url};
use tracing::error;

use super::super::peers::id_and_urls;
use super::super::startup_status::{Stage, StartupStatus};
use super::super::{Error, Sources};
use super::peer_status::{Hex, PeerStatus, Table};
use super::sources::{Contact, PeerFinder, contact};
use super::{Row, WaitLog, how_to_add, query_peers, row};
use quorate_config::Config;
use quorate_datadir::{DataDir, InitialMembers, Record};

const NOBODY_TO_ASK: &str = "it knows no other member to ask. If its cluster has some, name them in --initial-cluster, and \
    empty the data directory once the member has been added again";

/// This member's row in the members table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OwnRow {
    cluster: u64,
    member: u64,
}

/// Blocks until this member has been removed. The next start then moves its data aside. `cause`: what is corrupt, and
/// where.
pub fn wait(config: &Config, sources: &Sources<'_>, cause: &str) -> Result<(), Error> {
    let record = DataDir::identity(&config.data_dir);
    let mut own = record.as_ref().map(|record| OwnRow {
        cluster: record.cluster.0,
        member: record.member.0,
    });
    (sources.publish_peer_status)(record.as_ref().map(own_peer_status));
    (sources.publish_startup_status)(startup_status(own, vec![cause.to_owned()]));
    let listed = record.iter().flat_map(|record| record.origin.members());
    let mut members: BTreeMap<u64, Vec<Url>> = listed.map(id_and_urls).collect();
    let mut finder = PeerFinder::without_founding(config, sources);
    let mut waiting = WaitLog::new();
    loop {
        let mut contacts = finder.find(false).contacts;
        add_members(&mut contacts, &members, &config.initial_advertise_peer_urls);
        let (reports, tables) = query_peers(config, sources, &contacts);
        let tables: Vec<Table> = tables.into_iter().flatten().collect();
        match own {
            Some(own) if tables.iter().any(|table| is_removed(own, record.as_ref(), table)) => {
                DataDir::mark_removed(&config.data_dir, Some(ClusterId(own.cluster)))?;
                return Ok(());
            }
            Some(_) => {}
            // The later responses show whether it is still listed.
            None => own = find(config, sources, &tables),
        }
        let has_quorum = own.is_some_and(|own| tables.iter().any(|table| table.cluster == own.cluster));
        let mut reasons = vec![cause.to_owned()];
        match own {
            Some(own) if has_quorum && !tables.iter().flat_map(|table| &table.members).any(|row| row.id.0 == own.member) => reasons.push(
                "the cluster that responds never knew this data directory, so the member keeps it: empty it to let the member join".to_owned()),
            Some(own) if has_quorum => reasons.push(format!(
                "remove this member with 'etcdctl member remove {}', and add it again with '{}'",
                MemberId(own.member),
                how_to_add(config)
            )),
            _ => {
                reasons.push(
                    "no quorum of this member's cluster has responded, so it keeps its data as they are".to_owned(),
                );
                reasons.extend(reports.iter().filter_map(Probe::failure));
                reasons.extend(contacts.is_empty().then(|| NOBODY_TO_ASK.to_owned()));
            }
        }
        if let Some(reasons) = waiting.due_message(&reasons) {
            error!(
                reasons,
                "this member's data are corrupt; it serves none until it has been removed and added again"
            );
        }
        (sources.publish_startup_status)(startup_status(own, reasons));
        if let Some(newest) = tables.last() {
            members = newest
                .members
                .iter()
                .map(|listed| id_and_urls(&listed.member()))
                .collect();
        }
        waiting.pause();
    }
}

fn startup_status(own: Option<OwnRow>, reasons: Vec<String>) -> StartupStatus {
    StartupStatus {
        stage: Stage::Corrupt,
        cluster: own.map(|own| ClusterId(own.cluster)),
        member: own.map(|own| MemberId(own.member)),
        lost: None,
        reasons,
    }
}

/// The status that the member keeps publishing for peers without data. It can't confirm the members table.
fn own_peer_status(record: &Record) -> PeerStatus {
    let hex = |(id, incarnation): (&u64, &u64)| (Hex(*id), Hex(*incarnation));
    PeerStatus::Member {
        cluster_id: Hex(record.cluster.0),
        founded_with: record.founded_with.iter().map(hex).collect(),
        members: None,
        removed: None,
    }
}

/// Adds the members that the settings don't name, because all of those may have been replaced.
fn add_members(contacts: &mut Vec<Contact>, members: &BTreeMap<u64, Vec<Url>>, ours: &[Url]) {
    for urls in members.values() {
        let is_known = |url: &Url| ours.contains(url) || contacts.iter().any(|contact| contact.urls.contains(url));
        if !urls.iter().any(is_known) {
            contacts.push(contact(None, urls.clone()));
        }
    }
}

/// Whether the table proves that these data are no longer needed. A cluster that was restored or founded again has the
/// same id, and may lack this member without having its writes. So the table must name this data directory as removed.
fn is_removed(own: OwnRow, record: Option<&Record>, table: &Table) -> bool {
    if table.cluster != own.cluster {
        return false;
    }
    match (table.removed.get(&Hex(own.member)), record) {
        (None, _) => false,
        (Some(Some(incarnation)), Some(record)) => incarnation.0 == record.incarnation,
        // The cluster never saw the member start. Only the id of an added member is unique to one history.
        (Some(None), Some(record)) => matches!(record.origin, InitialMembers::Joined(_)),
        (Some(_), None) => true,
    }
}

/// Finds a member that has lost its identity by its peer URLs.
fn find(config: &Config, sources: &Sources<'_>, tables: &[Table]) -> Option<OwnRow> {
    let expected = config.expected_cluster.map(|cluster| cluster.0);
    let may_be_ours = |Table { cluster, .. }: &&Table| expected.is_none_or(|expected| expected == *cluster);
    let own = |Table { cluster, members, .. }: &Table| match row(config, sources, members) {
        Row::Listed { member, .. } => Some(OwnRow {
            cluster: *cluster,
            member,
        }),
        Row::Missing => None,
    };
    tables.iter().filter(may_be_ours).find_map(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_that_knew_the_data_directory_can_remove_it() {
        let record = Record {
            cluster: ClusterId(1),
            member: MemberId(2),
            incarnation: 7,
            log_made: true,
            origin: InitialMembers::Founded(Vec::new()),
            founded_with: BTreeMap::new(),
            history: Default::default(),
        };
        let proves = |cluster, id, incarnation: Option<u64>| {
            let removed = [(Hex(id), incarnation.map(Hex))].into();
            let table = Table {
                cluster,
                members: Vec::new(),
                removed,
            };
            is_removed(OwnRow { cluster: 1, member: 2 }, Some(&record), &table)
        };
        assert!(proves(1, 2, Some(7)));
        assert!(!proves(1, 3, Some(7)), "it is merely absent");
        assert!(
            !proves(1, 2, Some(8)) && !proves(1, 2, None),
            "a restored cluster has reused the id"
        );
        assert!(!proves(9, 2, Some(7)));
    }
}
