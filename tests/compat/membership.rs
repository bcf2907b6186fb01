//! Compares membership changes on clusters of one server: which are refused, with which error, and what the responses
//! contain. The servers are not used for other tests, because etcd has no quorum at the end: it counts an added voter
//! that never started.

use std::collections::BTreeMap;

use prost::Message;
use quorate_kit::Rpc;
use quorate_types::proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
    PutRequest, PutResponse, ResponseHeader,
};

use crate::pair::Binaries;
use crate::side::Side;

/// A membership request. Names stand for member ids, and [`OWN`] for the server's own peer URL.
enum Step {
    Voter(&'static str, &'static [&'static str]),
    Learner(&'static str, &'static [&'static str]),
    Remove(&'static str),
    Promote(&'static str),
    Update(&'static str, &'static [&'static str]),
}

use Step::{Learner, Promote, Remove, Update, Voter};

const OWN: &str = "own url";
const MOVED: &str = "http://127.0.0.1:4";

const STEPS: &[Step] = &[
    Voter("-", &[]),
    Voter("-", &[""]),
    Voter("-", &["127.0.0.1:1"]),
    Voter("-", &["http://127.0.0.1"]),
    Voter("-", &["http://127.0.0.1:1/path"]),
    Voter("-", &["ftp://127.0.0.1:1"]),
    Learner("-", &["http://127.0.0.1:1", "nonsense"]),
    Voter("-", &[OWN]),
    Learner("-", &["http://127.0.0.1:1", OWN]),
    Remove("unknown"),
    Promote("unknown"),
    Update("unknown", &["http://127.0.0.1:1"]),
    Remove("itself"),
    Promote("itself"),
    Update("itself", &[OWN]),
    Learner("learner", &["http://127.0.0.1:2", " http://127.0.0.1:1 "]),
    Learner("-", &["http://127.0.0.1:3"]),
    Voter("-", &["http://127.0.0.1:2"]),
    Promote("learner"),
    Update("learner", &[MOVED, OWN]),
    Update("learner", &[MOVED]),
    Update("itself", &[MOVED]),
    Remove("itself"),
    Remove("learner"),
    Remove("learner"),
    Promote("learner"),
    Update("learner", &[MOVED]),
    Learner("another", &[MOVED]),
    Remove("another"),
    // From here on etcd has no quorum.
    Voter("voter", &["http://127.0.0.1:5"]),
    Voter("-", &["http://127.0.0.1:6"]),
    Remove("itself"),
];

struct One {
    rpc: Rpc,
    own_url: String,
    client_url: String,
    ids: BTreeMap<&'static str, u64>,
}

impl One {
    async fn new(side: &Side) -> Self {
        let mut one = Self {
            rpc: side.node.rpc(),
            own_url: side.node.config.peer_url(),
            client_url: side.node.config.client_url(),
            ids: BTreeMap::from([("unknown", 0x1234)]),
        };
        let members = one.list().await;
        one.ids.insert("itself", members[0].id);
        one
    }

    /// The member list, which works without a quorum because the request is not linearizable.
    async fn list(&self) -> Vec<Member> {
        let request = MemberListRequest { linearizable: false };
        let response: MemberListResponse = self.call("MemberList", &request).await.unwrap();
        response.members
    }

    async fn call<A: Message + Default>(&self, method: &str, request: &impl Message) -> Result<A, tonic::Status> {
        let path = format!("/etcdserverpb.Cluster/{method}");
        self.rpc.unary(&path, request).await
    }

    fn urls(&self, urls: &[&str]) -> Vec<String> {
        let url = |url: &&str| {
            if *url == OWN {
                self.own_url.clone()
            } else {
                (*url).to_owned()
            }
        };
        urls.iter().map(url).collect()
    }

    /// Sends a request and returns the response as text, with names in place of the ids and URLs that differ between
    /// servers.
    async fn take(&mut self, step: &Step) -> String {
        let responded = match step {
            Voter(name, urls) | Learner(name, urls) => {
                let is_learner = matches!(step, Learner(..));
                let request = MemberAddRequest {
                    peer_ur_ls: self.urls(urls),
                    is_learner,
                };
                let response: Result<MemberAddResponse, _> = self.call("MemberAdd", &request).await;
                response.map(|response| {
                    let member = response.member.unwrap();
                    self.ids.insert(name, member.id);
                    (response.header, Some(member), response.members)
                })
            }
            Remove(name) => {
                let request = MemberRemoveRequest { id: self.ids[name] };
                let response: Result<MemberRemoveResponse, _> = self.call("MemberRemove", &request).await;
                response.map(|response| (response.header, None, response.members))
            }
            Promote(name) => {
                let request = MemberPromoteRequest { id: self.ids[name] };
                let response: Result<MemberPromoteResponse, _> = self.call("MemberPromote", &request).await;
                response.map(|response| (response.header, None, response.members))
            }
            Update(name, urls) => {
                let request = MemberUpdateRequest {
                    id: self.ids[name],
                    peer_ur_ls: self.urls(urls),
                };
                let response: Result<MemberUpdateResponse, _> = self.call("MemberUpdate", &request).await;
                response.map(|response| (response.header, None, response.members))
            }
        };
        match responded {
            Ok((header, member, members)) => self.show(header, member, members),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }

    fn show(&self, header: Option<ResponseHeader>, member: Option<Member>, members: Vec<Member>) -> String {
        assert!(members.is_sorted_by_key(|member| member.id), "{members:?}");
        let header = header.unwrap();
        assert_eq!(header.member_id, self.ids["itself"]);
        let mut members: Vec<_> = members.iter().map(|member| self.name(member)).collect();
        members.sort();
        let member = member.map(|member| self.name(&member));
        format!("revision {}, {member:?} of {members:#?}", header.revision)
    }

    fn name(&self, member: &Member) -> String {
        let id = self.ids.iter().find(|(_, id)| **id == member.id).map(|(name, _)| name);
        format!("{id:?} {member:?}")
            .replace(&member.id.to_string(), "its id")
            .replace(&self.own_url, OWN)
            .replace(&self.client_url, "own client url")
    }
}

pub async fn agree(servers: &Binaries) {
    let sides = (Side::start(&servers.ours), Side::start(&servers.oracle));
    let mut ours = One::new(&sides.0).await;
    let mut oracle = One::new(&sides.1).await;
    for (at, step) in STEPS.iter().enumerate() {
        let got = ours.take(step).await;
        let want = oracle.take(step).await;
        println!("membership, step {at}: {want}");
        assert_eq!(got, want, "step {at} of membership.rs");
    }
    // Unlike etcd, Quorate does not count an added voter before it has started, so it still has a quorum.
    let put = PutRequest {
        key: "still".into(),
        value: "here".into(),
        ..Default::default()
    };
    let response: Result<PutResponse, _> = ours.rpc.unary("/etcdserverpb.KV/Put", &put).await;
    assert!(response.is_ok() || servers.ours == servers.oracle, "{response:?}");
}
