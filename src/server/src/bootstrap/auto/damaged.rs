//! A member whose data can't be read. They may be the only copy of some acknowledged writes, so it keeps them as they are,
//! and asks the others until a quorum says that it has been removed.

use std::collections::BTreeMap;

use quorate_raft::founding::Heard;
use quorate_types::proto::etcdserverpb::Member;
use quorate_types::{ClusterId, MemberId, Url};
use tracing::error;

use super::super::standing::{Stage, Standing};
use super::super::{Error, Sources};
use super::said::{Hex, Listed, Said};
use super::sources::{Contact, Seeker, contact};
use super::{Row, Waiting, ask, how_to_add, row};
use crate::config::Config;
use quorate_datadir::{DataDir, Record};

/// A cluster's id and its members, as a quorum confirmed them.
type Table = (u64, Vec<Listed>);

/// This member's row in the members table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Own {
    cluster: u64,
    member: u64,
}

/// Blocks until this member has been removed. The next start then moves its data aside. `cause`: what is damaged, and
/// where.
pub fn wait(config: &Config, sources: &Sources<'_>, cause: &str) -> Result<(), Error> {
    let record = DataDir::identity(&config.data_dir);
    let mut own = record.as_ref().map(|record| Own {
        cluster: record.cluster.0,
        member: record.member.0,
    });
    (sources.say)(record.as_ref().map(says));
    (sources.stands)(standing(own, vec![cause.to_owned()]));
    let listed = record.iter().flat_map(|record| record.origin.members());
    let mut members: BTreeMap<u64, Vec<Url>> = listed.map(peer_urls).collect();
    let mut seeker = Seeker::only_asks(config, sources);
    let mut waiting = Waiting::default();
    loop {
        let mut contacts = seeker.seek(false).contacts;
        add_members(&mut contacts, &members, &config.initial_advertise_peer_urls);
        let (heard, told) = ask(config, sources, &contacts);
        let tables: Vec<Table> = told.into_iter().flatten().collect();
        match own {
            Some(own) if is_removed(own, &tables) => {
                DataDir::mark_removed(&config.data_dir, Some(ClusterId(own.cluster)))?;
                return Ok(());
            }
            Some(_) => {}
            // The later answers show whether it is still listed.
            None => own = find(config, sources, &tables),
        }
        let is_listed = own.is_some_and(|own| tables.iter().any(|(cluster, _)| *cluster == own.cluster));
        let mut reasons = vec![cause.to_owned()];
        match own {
            Some(own) if is_listed => reasons.push(format!(
                "remove this member with 'etcdctl member remove {}', and add it again with '{}'",
                MemberId(own.member),
                how_to_add(config)
            )),
            _ => {
                reasons.push(
                    "no quorum of this member's cluster has answered, so it keeps its data as they are".to_owned(),
                );
                reasons.extend(heard.iter().filter_map(Heard::silence));
            }
        }
        if let Some(reasons) = waiting.news(&reasons) {
            error!(
                reasons,
                "this member's data are damaged; it serves none until it has been removed and added again"
            );
        }
        (sources.stands)(standing(own, reasons));
        if let Some((_, newest)) = tables.last() {
            members = newest.iter().map(|listed| peer_urls(&listed.member())).collect();
        }
        waiting.pause();
    }
}

fn standing(own: Option<Own>, reasons: Vec<String>) -> Standing {
    Standing {
        stage: Stage::Damaged,
        cluster: own.map(|own| ClusterId(own.cluster)),
        member: own.map(|own| MemberId(own.member)),
        lost: None,
        reasons,
    }
}

/// What the member goes on saying to others without data. It can't confirm the members table.
fn says(record: &Record) -> Said {
    let hex = |(id, incarnation): (&u64, &u64)| (Hex(*id), Hex(*incarnation));
    Said::Member {
        cluster_id: Hex(record.cluster.0),
        founded_with: record.founded_with.iter().map(hex).collect(),
        members: None,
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

/// The table listed the member before it was asked for, and ids are never used again. So one table without it is enough.
fn is_removed(own: Own, tables: &[Table]) -> bool {
    let is_missing =
        |(cluster, members): &Table| *cluster == own.cluster && members.iter().all(|member| member.id.0 != own.member);
    tables.iter().any(is_missing)
}

/// Finds a member that has lost its identity by its peer URLs.
fn find(config: &Config, sources: &Sources<'_>, tables: &[Table]) -> Option<Own> {
    let expected = config.expected_cluster.map(|cluster| cluster.0);
    let may_be_ours = |(cluster, _): &&Table| expected.is_none_or(|expected| expected == *cluster);
    let own = |(cluster, members): &Table| match row(config, sources, members) {
        Row::Listed { member, .. } => Some(Own {
            cluster: *cluster,
            member,
        }),
        Row::Missing => None,
    };
    tables.iter().filter(may_be_ours).find_map(own)
}

fn peer_urls(member: &Member) -> (u64, Vec<Url>) {
    let urls = member.peer_ur_ls.iter().filter_map(|url| Url::parse(url).ok());
    (member.id, urls.collect())
}
