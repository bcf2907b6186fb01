//! `/quorate/member`: what this member says of itself. Controllers decide by it, and operators read it.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::{Method, StatusCode};
use quorate_edge::http::answer::{only_methods, plain_error, typed};
use quorate_types::{ClusterId, MemberId};
use serde::Serialize;

use super::Ops;
use crate::bootstrap::standing::{Stage, Standing};
use crate::member::Member;

pub const PATH: &str = "/quorate/member";

/// The answer. Ids are hexadecimal, as etcd prints them.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub name: String,
    pub state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// A quorum lists this member as started with another data directory.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lost_disk: bool,
    pub reasons: Vec<String>,
    #[serde(flatten)]
    pub log: Option<Log>,
    #[serde(flatten)]
    pub serving: Option<Serving>,
}

/// Of a member that has opened its data, with or without a quorum.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Log {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
    pub last_term: u64,
    pub last_index: u64,
    pub applied_index: u64,
}

/// Only of a member that serves.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Serving {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    pub is_learner: bool,
    /// Its data differ from the others', so it serves none. See [`crate::integrity`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub differs: bool,
    pub committed_index: u64,
    pub revision: i64,
    pub alarms: Vec<&'static str>,
    pub version: &'static str,
}

impl Report {
    /// A member that does not serve yet.
    pub fn of(name: &str, standing: &Standing) -> Self {
        let lost = standing.lost_now();
        let member = standing.member.or(lost.map(|lost| lost.member));
        let cluster = standing.cluster.or(lost.map(|lost| lost.cluster));
        Self {
            name: name.to_owned(),
            state: match standing.stage {
                Stage::Starts => "starts",
                Stage::Waits => "waits",
                Stage::Damaged => "damaged",
            },
            member_id: member.as_ref().map(MemberId::to_string),
            cluster_id: cluster.as_ref().map(ClusterId::to_string),
            lost_disk: lost.is_some(),
            reasons: standing.reasons.clone(),
            log: None,
            serving: None,
        }
    }

    /// Adds the position of the member's log. Without a leader, it also adds why peers that respond have no link.
    pub fn with_log_of(mut self, member: &Member) -> Self {
        let last = member.handshake.last_entry();
        self.log = Some(Log {
            lineage: member.handshake.lineage.get().map(|lineage| lineage.to_string()),
            last_term: last.term,
            last_index: last.index,
            applied_index: member.node.status().applied,
        });
        if member.node.leader().is_none() {
            let contacts = member.handshake.contacts().into_iter();
            let refusals = contacts.filter_map(|(id, peer)| Some((MemberId(id), peer.refusal?.text)));
            self.reasons
                .extend(refusals.map(|(id, text)| format!("no link to member {id}: {text}")));
        }
        self
    }

    pub fn serves(name: &str, cluster: ClusterId, member: MemberId, serving: Serving) -> Self {
        Self {
            name: name.to_owned(),
            state: "serves",
            member_id: Some(member.to_string()),
            cluster_id: Some(cluster.to_string()),
            lost_disk: false,
            reasons: Vec::new(),
            log: None,
            serving: Some(serving),
        }
    }
}

pub(super) async fn answer(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return only_methods("GET, HEAD");
    }
    match serde_json::to_string(&ops.node.report()) {
        Ok(body) => typed(StatusCode::OK, "application/json", body + "\n"),
        Err(_) => plain_error(StatusCode::INTERNAL_SERVER_ERROR, "encode the answer"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::bootstrap::standing::Lost;

    fn text(standing: &Standing) -> String {
        serde_json::to_string(&Report::of("m0", standing)).unwrap()
    }

    #[test]
    fn a_member_says_only_what_it_knows() {
        assert_eq!(
            text(&Standing::default()),
            r#"{"name":"m0","state":"starts","reasons":[]}"#
        );
        let standing = Standing {
            stage: Stage::Waits,
            lost: Some(Lost {
                cluster: ClusterId(0xc1),
                member: MemberId(0x8e9),
                asked: Instant::now(),
            }),
            reasons: vec!["its disk was lost".to_owned()],
            ..Standing::default()
        };
        assert_eq!(
            text(&standing),
            r#"{"name":"m0","state":"waits","memberId":"8e9","clusterId":"c1","lostDisk":true,"reasons":["its disk was lost"]}"#
        );
    }
}
