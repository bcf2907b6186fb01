//! `/quorate/member`: the status report of this member. Controllers decide by it, and operators read it.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::{Method, StatusCode};
use quorate_edge::http::response::{only_methods, plain_error, typed};
use quorate_history::place::Place;
use quorate_runtime::tls::{FileDigests, ServerTls};
use quorate_types::{ClusterId, MemberId};
use serde::Serialize;

use super::Ops;
use crate::member::Member;
use quorate_cluster::bootstrap::startup_status::{Stage, StartupStatus};

pub const PATH: &str = "/quorate/member";

/// The response. Ids are hexadecimal, as etcd prints them.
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
    /// It waits until a peer reaches it at its listed peer URL.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_copy: bool,
    pub reasons: Vec<String>,
    #[serde(flatten)]
    pub log: Option<Log>,
    #[serde(flatten)]
    pub serving: Option<Serving>,
}

/// The log position of a member that has opened its data, with or without a quorum.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Log {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
    pub last_term: u64,
    pub last_index: u64,
    pub applied_index: u64,
    pub revision: i64,
}

/// Fields that only a serving member reports.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Serving {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    pub is_learner: bool,
    /// Its data differ from the others', so it serves none. See [`crate::integrity`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub differs: bool,
    /// A sync of its log hangs. It may have applied entries that are not on its disk, and it commits none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_hangs: bool,
    /// It refuses writes, because its live data fill a volume or a quota.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
    pub committed_index: u64,
    pub alarms: Vec<&'static str>,
    /// The outages that it foresees.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    pub version: &'static str,
    /// By listener.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tls: BTreeMap<&'static str, TlsFiles>,
}

/// The SHA-256 of the files that a listener has loaded.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TlsFiles {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_ca: Option<String>,
}

impl TlsFiles {
    pub fn of(listener: &ServerTls) -> Self {
        let FileDigests {
            certificate,
            trusted_ca,
        } = listener.current().digests.clone();
        Self {
            certificate,
            trusted_ca,
        }
    }
}

impl Report {
    /// A member that does not serve yet.
    pub fn of(name: &str, startup_status: &StartupStatus) -> Self {
        let lost = startup_status.current_disk_loss();
        let member = startup_status.member.or(lost.map(|lost| lost.member));
        let cluster = startup_status.cluster.or(lost.map(|lost| lost.cluster));
        Self {
            name: name.to_owned(),
            state: match startup_status.stage {
                Stage::Starting => "starts",
                Stage::Waiting => "waits",
                Stage::Corrupt => "damaged",
            },
            member_id: member.as_ref().map(MemberId::to_string),
            cluster_id: cluster.as_ref().map(ClusterId::to_string),
            lost_disk: lost.is_some(),
            may_be_copy: false,
            reasons: startup_status.reasons.clone(),
            log: None,
            serving: None,
        }
    }

    /// Adds the position of the member's log, and its outage. Without a leader, it also adds why peers that respond have
    /// no link.
    pub fn with_log_of(mut self, member: &Member) -> Self {
        let last = member.handshake.last_entry();
        self.log = Some(Log {
            lineage: member.handshake.lineage.get().map(|lineage| lineage.to_string()),
            last_term: last.term,
            last_index: last.index,
            applied_index: member.node.status().applied,
            revision: member.store.revision().0,
        });
        let outage = crate::outage::cause(member);
        if member.node.leader().is_some() {
            self.reasons.extend(outage);
            return self;
        }
        self.may_be_copy = member.handshake.place() == Place::Doubted;
        if let Some(advice) = member.handshake.advice_while_unconfirmed() {
            self.reasons.insert(0, advice);
        }
        if !self.may_be_copy {
            let contacts = member.handshake.contacts().into_iter();
            let refusals = contacts.filter_map(|(id, peer)| Some((MemberId(id), peer.refusal?.text)));
            self.reasons
                .extend(refusals.map(|(id, text)| format!("no link to member {id}: {text}")));
            self.reasons.extend(outage);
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
            may_be_copy: false,
            reasons: Vec::new(),
            log: None,
            serving: Some(serving),
        }
    }
}

pub(super) async fn handle(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return only_methods("GET, HEAD");
    }
    match serde_json::to_string(&ops.node.report()) {
        Ok(body) => typed(StatusCode::OK, "application/json", body + "\n"),
        Err(_) => plain_error(StatusCode::INTERNAL_SERVER_ERROR, "encode the response"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use quorate_cluster::bootstrap::startup_status::DiskLoss;

    fn text(startup_status: &StartupStatus) -> String {
        serde_json::to_string(&Report::of("m0", startup_status)).unwrap()
    }

    #[test]
    fn a_report_omits_unknown_fields() {
        assert_eq!(
            text(&StartupStatus::default()),
            r#"{"name":"m0","state":"starts","reasons":[]}"#
        );
        let startup_status = StartupStatus {
            stage: Stage::Waiting,
            lost: Some(DiskLoss {
                cluster: ClusterId(0xc1),
                member: MemberId(0x8e9),
                queried_at: Instant::now(),
            }),
            reasons: vec!["its disk was lost".to_owned()],
            ..StartupStatus::default()
        };
        assert_eq!(
            text(&startup_status),
            r#"{"name":"m0","state":"waits","memberId":"8e9","clusterId":"c1","lostDisk":true,"reasons":["its disk was lost"]}"#
        );
    }
}
