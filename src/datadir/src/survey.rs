//! The state of an etcd member's files, which members compare before a conversion.

pub use quorate_history::etcd::LogState;
use quorate_types::proto::etcdserverpb::Member;
use serde::{Deserialize, Serialize};

/// What a member has found in etcd's files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub cluster: u64,
    pub member: u64,
    /// The last term that it knew of.
    pub term: u64,
    pub state: LogState,
    /// A checksum of the users, the leases and the size of the keys, if a restore has written the directory and etcd has
    /// not served from it since. Snapshots with the same revision may differ in those.
    pub restored: Option<u32>,
    /// As of the end of its log, by id.
    pub members: Vec<ListedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    pub id: u64,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

impl From<&ListedMember> for Member {
    fn from(member: &ListedMember) -> Self {
        Self {
            id: member.id,
            name: member.name.clone(),
            peer_ur_ls: member.peer_urls.clone(),
            client_ur_ls: member.client_urls.clone(),
            is_learner: member.is_learner,
        }
    }
}
