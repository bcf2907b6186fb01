//! The messages in etcd's log and raft snapshots. Only the fields that are needed here. Texts are bytes, because the v2
//! API takes any.

use prost::Message;

/// `walpb.Record`
#[derive(Clone, PartialEq, Message)]
pub struct Record {
    #[prost(int64, tag = "1")]
    pub kind: i64,
    #[prost(uint32, tag = "2")]
    pub checksum: u32,
    #[prost(bytes = "vec", tag = "3")]
    pub data: Vec<u8>,
}

/// `raftpb.Entry`
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub data: Vec<u8>,
}

/// [`Entry::kind`] of a request. Any other one changes raft's membership.
pub const REQUEST: i32 = 0;

/// `raftpb.HardState`
#[derive(Clone, PartialEq, Message)]
pub struct HardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// `etcdserverpb.Metadata`: the owner of a log.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Owner {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

/// `walpb.Snapshot`: the log's record of a raft snapshot.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct SnapshotRecord {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Declared so that no other kind of record decodes as this one.
    #[prost(message, optional, tag = "3")]
    pub membership: Option<Other>,
}

/// `raftpb.ConfChange`
#[derive(Clone, PartialEq, Message)]
pub struct ConfChange {
    #[prost(int32, tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub member: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub context: Vec<u8>,
}

/// [`ConfChange::kind`]
pub const REMOVE_MEMBER: i32 = 1;
pub const UPDATE_MEMBER: i32 = 2;

/// `snappb.Snapshot`: the content of a `.snap` file.
#[derive(Clone, PartialEq, Message)]
pub struct SnapFile {
    #[prost(uint32, tag = "1")]
    pub checksum: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub data: Vec<u8>,
}

/// `raftpb.Snapshot`
#[derive(Clone, PartialEq, Message)]
pub struct Snapshot {
    /// The v2 store.
    #[prost(bytes = "vec", tag = "1")]
    pub data: Vec<u8>,
    #[prost(message, required, tag = "2")]
    pub at: Metadata,
}

/// `raftpb.SnapshotMetadata`
#[derive(Clone, PartialEq, Message)]
pub struct Metadata {
    #[prost(uint64, tag = "2")]
    pub index: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
}

/// The parts of `etcdserverpb.InternalRaftRequest` that change the v2 store. [`crate::v3`] has the others.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    #[prost(message, optional, tag = "2")]
    pub v2: Option<V2Request>,
    /// Declared so that a v2 request without an envelope, which has a number here, does not decode as this message.
    #[prost(message, optional, tag = "5")]
    pub delete_range: Option<Other>,
    #[prost(message, optional, tag = "1300")]
    pub version: Option<ClusterVersion>,
    #[prost(message, optional, tag = "1301")]
    pub attributes: Option<Attributes>,
}

/// `membershippb.ClusterVersionSetRequest`
#[derive(Clone, PartialEq, Message)]
pub struct ClusterVersion {
    #[prost(bytes = "vec", tag = "1")]
    pub version: Vec<u8>,
}

/// A message of which only the presence counts.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Other {}

/// `membershippb.ClusterMemberAttrSetRequest`
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Attributes {
    #[prost(uint64, tag = "1")]
    pub member: u64,
}

/// `etcdserverpb.Request`: a request of the v2 API.
#[derive(Clone, PartialEq, Message)]
pub struct V2Request {
    #[prost(bytes = "vec", tag = "2")]
    pub method: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub value: Vec<u8>,
    #[prost(bool, tag = "5")]
    pub dir: bool,
    #[prost(bytes = "vec", tag = "6")]
    pub prev_value: Vec<u8>,
    #[prost(uint64, tag = "7")]
    pub prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    pub prev_exist: Option<bool>,
    /// Nanoseconds of Unix time. 0: never.
    #[prost(int64, tag = "9")]
    pub expiration: i64,
    #[prost(bool, tag = "12")]
    pub recursive: bool,
    /// Nanoseconds of Unix time, for `SYNC`.
    #[prost(int64, tag = "15")]
    pub time: i64,
    #[prost(bool, optional, tag = "17")]
    pub refresh: Option<bool>,
}

/// Reads a request from an entry. Old versions logged requests of the v2 API without an envelope.
pub fn request(data: &[u8]) -> Result<Request, prost::DecodeError> {
    Request::decode(data).or_else(|_| {
        let v2 = Some(V2Request::decode(data)?);
        Ok(Request {
            v2,
            ..Request::default()
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_an_envelope_or_none() {
        let put = V2Request {
            method: b"PUT".to_vec(),
            path: b"/1/a\xff".to_vec(),
            ..V2Request::default()
        };
        let wrapped = Request {
            v2: Some(put.clone()),
            ..Request::default()
        };
        assert_eq!(request(&wrapped.encode_to_vec()).unwrap(), wrapped);
        assert_eq!(request(&put.encode_to_vec()).unwrap(), wrapped);
        assert!(request(b"\xff").is_err());
    }
}
