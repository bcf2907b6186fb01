//! `identity.json`: the member's ids, and how it came into its cluster.

use super::Error;
use super::small_file;
use quorate_history::lineage::History;
use quorate_os::atomic_file;
use quorate_types::proto::etcdserverpb::Member;
use quorate_types::{ClusterId, Lineage, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

const FORMAT: u32 = 2;

/// The content of the file. It is written before the member has any data, and only `log_made` and `history` change
/// later.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// A random number of the data directory. It distinguishes a member whose disk was wiped from the original one.
    pub incarnation: u64,
    /// The log existed once. If it is missing later, the start is refused and no new log is created.
    pub log_made: bool,
    pub origin: InitialMembers,
    /// The incarnations of the founders' data directories, if this member has requested them before it founded.
    pub founded_with: BTreeMap<u64, u64>,
    pub history: History,
}

impl Record {
    /// Whether the member's first data are in no log. One that joins a converted cluster has its base, but gets the data
    /// from the leader.
    pub(crate) fn began_with_data(&self) -> bool {
        self.history.is_restored() && matches!(self.origin, InitialMembers::Founded(_))
    }
}

/// How a member came into its cluster, and the members at that time. It is decided once: after a crash before the first
/// log entry, the next start must not found another cluster because a flag or the other members' responses have
/// changed. Once the first entry is applied, the replicated member table is used instead.
#[derive(Clone, Debug, PartialEq)]
pub enum InitialMembers {
    /// The founding members, including this one. Every founder has the same list.
    Founded(Vec<Member>),
    /// The members of the cluster that this member was added to, including itself, as the cluster returned them before
    /// its first start.
    Joined(Vec<Member>),
}

impl InitialMembers {
    /// The members, sorted by id.
    pub fn members(&self) -> &[Member] {
        match self {
            Self::Founded(members) | Self::Joined(members) => members,
        }
    }
}

/// Only the format version. It is parsed before the rest, because a newer format may have other fields.
#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u32,
    cluster_id: String,
    member_id: String,
    incarnation: String,
    #[serde(default)]
    log_made: bool,
    /// Missing in format 1, where every member was the only founder of its cluster.
    #[serde(default)]
    joined: bool,
    #[serde(default)]
    members: Vec<MemberFile>,
    /// Earlier releases ignore the fields from here on, so the format number stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lineage: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    forked_from: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    forcing: bool,
}

#[derive(Serialize, Deserialize)]
struct MemberFile {
    id: String,
    name: String,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
    is_learner: bool,
    /// Only of founders, and only if they were asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    incarnation: Option<String>,
}

impl From<&Member> for MemberFile {
    fn from(member: &Member) -> Self {
        let Member {
            id,
            name,
            peer_ur_ls,
            client_ur_ls,
            is_learner,
        } = member;
        Self {
            id: MemberId(*id).to_string(),
            name: name.clone(),
            peer_urls: peer_ur_ls.clone(),
            client_urls: client_ur_ls.clone(),
            is_learner: *is_learner,
            incarnation: None,
        }
    }
}

pub(super) fn read(path: &Path) -> Result<Option<Record>, Error> {
    let Some(raw) = small_file::read(path)? else {
        return Ok(None);
    };
    let Versioned { format } = serde_json::from_slice(&raw).map_err(|error| Error::corrupt(path, error))?;
    if format > FORMAT {
        return Err(Error::Newer {
            path: path.to_path_buf(),
            found: format,
            known: FORMAT,
        });
    }
    let IdentityFile {
        format: _,
        cluster_id,
        member_id,
        incarnation,
        log_made,
        joined,
        members,
        lineage,
        base,
        forked_from,
        forcing,
    } = serde_json::from_slice(&raw).map_err(|error| Error::corrupt(path, error))?;
    let hex =
        |text: &str| u64::from_str_radix(text, 16).map_err(|error| Error::corrupt(path, format!("{text:?}: {error}")));
    let mut founded_with = BTreeMap::new();
    for member in &members {
        if let Some(incarnation) = &member.incarnation {
            founded_with.insert(hex(&member.id)?, hex(incarnation)?);
        }
    }
    let member = |member: MemberFile| {
        let MemberFile {
            id,
            name,
            peer_urls,
            client_urls,
            is_learner,
            incarnation: _,
        } = member;
        Ok(Member {
            id: hex(&id)?,
            name,
            peer_ur_ls: peer_urls,
            client_ur_ls: client_urls,
            is_learner,
        })
    };
    let members = members.into_iter().map(member).collect::<Result<_, Error>>()?;
    Ok(Some(Record {
        cluster: ClusterId(hex(&cluster_id)?),
        member: MemberId(hex(&member_id)?),
        incarnation: hex(&incarnation)?,
        log_made,
        origin: if joined {
            InitialMembers::Joined(members)
        } else {
            InitialMembers::Founded(members)
        },
        founded_with,
        history: History {
            lineage: lineage.as_deref().map(hex).transpose()?.map(Lineage),
            base: base.as_deref().map(hex).transpose()?,
            forked_from: forked_from.iter().map(|id| hex(id)).collect::<Result<_, _>>()?,
            forcing,
        },
    }))
}

pub(super) fn write(path: &Path, record: &Record) -> Result<(), Error> {
    let Record {
        cluster,
        member,
        incarnation,
        log_made,
        origin,
        founded_with,
        history,
    } = record;
    let in_file = |member: &Member| MemberFile {
        incarnation: founded_with
            .get(&member.id)
            .map(|incarnation| format!("{incarnation:x}")),
        ..MemberFile::from(member)
    };
    let file = IdentityFile {
        format: FORMAT,
        cluster_id: cluster.to_string(),
        member_id: member.to_string(),
        incarnation: format!("{incarnation:x}"),
        log_made: *log_made,
        joined: matches!(origin, InitialMembers::Joined(_)),
        members: origin.members().iter().map(in_file).collect(),
        lineage: history.lineage.map(|lineage| lineage.to_string()),
        base: history.base.map(|base| format!("{base:x}")),
        forked_from: history.forked_from.iter().map(|id| format!("{id:x}")).collect(),
        forcing: history.forcing,
    };
    let text = serde_json::to_vec_pretty(&file).map_err(io::Error::from);
    text.and_then(|text| atomic_file::replace(path, &text))
        .map_err(Error::io("write", path))
}
