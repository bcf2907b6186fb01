//! etcd's buckets, and how it encodes what is in them.

use bytes::Bytes;
use prost::Message;
use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::{AlarmMember, Member};
use serde_json::json;

use crate::Writer;
use crate::raft_state::ConfState;
use crate::reader::Error;

/// The bucket of all versions of all keys. Its keys are revisions.
pub const KEY: &str = "key";

/// The buckets of users and roles.
pub const AUTH: [&str; 3] = ["auth", "authRoles", "authUsers"];

/// Quorate's own buckets, with a numbered `TableRecord` for each stored record of its v2 keys and v2 users. etcd ignores
/// them. They sort after all of etcd's, and exist only if they have entries.
pub const V2_KEYS: &str = "quorate_v2_keys";
pub const V2_USERS: &str = "quorate_v2_users";

/// Whether an entry of these buckets says that users have to log in.
pub fn is_auth_on(bucket: &[u8], key: &[u8], value: &[u8]) -> bool {
    (bucket, key, value) == (b"auth", b"authEnabled", &[1])
}

/// Everything in the file but the versions of keys.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    pub members: Vec<Member>,
    pub removed: Vec<u64>,
    pub leases: Vec<Lease>,
    pub alarms: Vec<AlarmMember>,
    /// Users, roles, and whether they count: name of the bucket (see [`AUTH`]), key and value.
    pub auth: Vec<(Bytes, Bytes, Bytes)>,
    /// The last raft entry in the file: its index and its term.
    pub applied: (u64, u64),
    /// The last compaction. A member that opens the file finishes it.
    pub compacted: Option<i64>,
    /// Set it if the compaction may have deleted the newest row. etcd up to 3.4.31 and 3.5.13 would go back to the revision
    /// of the row before, because it takes only a finished compaction into account.
    pub is_compaction_finished: bool,
    /// The version of the storage layout, such as `3.7.0`. Without one it is that of 3.5, which all versions open.
    pub storage_version: Option<String>,
    /// The value of [`ANCESTRY`].
    pub ancestry: Option<Vec<u8>>,
}

/// A key of the bucket `meta` that etcd ignores: the `Ancestry` of a cluster that is restored from the file.
pub const ANCESTRY: &[u8] = b"quorateAncestry";

/// etcd's `leasepb.Lease`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl_secs: i64,
    /// 0: not stored.
    #[prost(int64, tag = "3")]
    pub remaining_secs: i64,
}

/// The key of a version. Tombstones are marked.
pub fn revision(main: i64, sub: u32, tombstone: bool) -> ([u8; 18], usize) {
    let mut key = [0; 18];
    key[..8].copy_from_slice(&main.to_be_bytes());
    key[8] = b'_';
    key[9..17].copy_from_slice(&u64::from(sub).to_be_bytes());
    key[17] = b't';
    (key, if tombstone { 18 } else { 17 })
}

type Entry = (Vec<u8>, Vec<u8>);

impl Tables {
    /// Writes all buckets. `versions` writes the entries of [`KEY`].
    pub fn write<E>(&self, writer: &mut Writer, versions: impl FnOnce(&mut Writer) -> Result<(), E>) -> Result<(), E> {
        let mut versions = Some(versions);
        for (name, mut entries) in self.buckets() {
            writer.bucket(name.as_bytes());
            if name == KEY {
                if let Some(versions) = versions.take() {
                    versions(writer)?;
                }
                continue;
            }
            entries.sort();
            for (key, value) in entries {
                writer.put(&key, value.len(), |out| out.extend_from_slice(&value));
            }
        }
        Ok(())
    }

    /// All buckets in the order of their names.
    fn buckets(&self) -> [(&'static str, Vec<Entry>); 10] {
        let alarm = |alarm: &AlarmMember| (alarm.encode_to_vec(), Vec::new());
        let lease = |lease: &Lease| (lease.id.to_be_bytes().to_vec(), lease.encode_to_vec());
        let removed = |id: &u64| (MemberId(*id).to_string().into_bytes(), b"removed".to_vec());
        let auth = |name: &str| -> Vec<Entry> {
            let entries = self.auth.iter().filter(|(bucket, ..)| *bucket == name);
            entries.map(|(_, key, value)| (key.to_vec(), value.to_vec())).collect()
        };
        let mut general = auth("auth");
        if general.iter().all(|(key, _)| key.starts_with(b"quorate")) {
            general.insert(0, (b"authRevision".to_vec(), 1u64.to_be_bytes().to_vec()));
        }
        [
            ("alarm", self.alarms.iter().map(alarm).collect()),
            ("auth", general),
            ("authRoles", auth("authRoles")),
            ("authUsers", auth("authUsers")),
            ("cluster", Vec::new()),
            (KEY, Vec::new()),
            ("lease", self.leases.iter().map(lease).collect()),
            ("members", self.members.iter().map(member).collect()),
            ("members_removed", self.removed.iter().map(removed).collect()),
            ("meta", self.meta()),
        ]
    }

    fn meta(&self) -> Vec<Entry> {
        let (index, term) = self.applied;
        let mut meta = vec![
            (b"consistent_index".to_vec(), index.to_be_bytes().to_vec()),
            (b"term".to_vec(), term.to_be_bytes().to_vec()),
        ];
        meta.push(match &self.storage_version {
            Some(version) => (b"storageVersion".to_vec(), version.clone().into_bytes()),
            // By this key etcd 3.6 recognises the layout of 3.5.
            None => {
                let ConfState { voters, learners } = ConfState::of(&self.members);
                let state = json!({ "voters": voters, "learners": learners, "auto_leave": false });
                (b"confState".to_vec(), state.to_string().into_bytes())
            }
        });
        if let Some(compacted) = self.compacted {
            let (key, len) = revision(compacted, 0, false);
            meta.push((b"scheduledCompactRev".to_vec(), key[..len].to_vec()));
            if self.is_compaction_finished {
                meta.push((b"finishedCompactRev".to_vec(), key[..len].to_vec()));
            }
        }
        meta.extend(self.ancestry.clone().map(|ancestry| (ANCESTRY.to_vec(), ancestry)));
        meta
    }
}

fn member(member: &Member) -> Entry {
    let mut value = json!({ "id": member.id, "peerURLs": member.peer_ur_ls });
    if member.is_learner {
        value["isLearner"] = true.into();
    }
    if !member.name.is_empty() {
        value["name"] = member.name.as_str().into();
    }
    if !member.client_ur_ls.is_empty() {
        value["clientURLs"] = member.client_ur_ls.clone().into();
    }
    let id = MemberId(member.id).to_string();
    (id.into_bytes(), value.to_string().into_bytes())
}

/// A member as etcd encodes it in its database, its v2 store and its log.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredMember {
    pub id: u64,
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Option<Vec<String>>,
    #[serde(rename = "clientURLs")]
    pub client_urls: Option<Vec<String>>,
    pub is_learner: bool,
    /// Only in the log: the change promotes a learner.
    pub is_promote: bool,
}

/// The minor number of a version such as `3.5.0`.
pub fn minor_version(text: &[u8]) -> Option<u32> {
    std::str::from_utf8(text)
        .ok()?
        .strip_prefix("3.")?
        .split('.')
        .next()?
        .parse()
        .ok()
}

/// The revision of a version: main, sub, and whether it is a tombstone.
pub fn parse_revision(key: &[u8]) -> Result<(i64, u32, bool), Error> {
    let parse = || {
        let (main, rest) = key.split_first_chunk()?;
        let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let main = i64::try_from(u64::from_be_bytes(*main)).ok()?;
        let sub = u32::try_from(u64::from_be_bytes(*sub)).ok()?;
        match mark {
            b"" => Some((main, sub, false)),
            b"t" => Some((main, sub, true)),
            _ => None,
        }
    };
    parse().ok_or_else(|| Error::CorruptDatabase(format!("{} is no revision", key.escape_ascii())))
}
