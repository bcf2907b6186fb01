//! Talks with the members of a cluster, over narrow traits, so that tests can do without a network.
//!
//! Each pod is queried by itself, at the address that Kubernetes knows. DNS would know a new pod seconds later, and the
//! connection of one dead member can't delay the others.

mod accounts;
mod connection;
mod limits;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_types::{ClusterId, MemberId};
use serde::Deserialize;

pub use self::accounts::{Account, Obstacle};
pub use self::connection::TlsNetwork;
use crate::crd::ClientMode;
use crate::facts::{Alarm, ListedMember};

/// How long a member may take to report. One that takes longer counts as unresponsive in this round.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a call of the v3 API may take. A member that is added or removed needs a quorum's response.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The certificate of the user root, as PEM texts.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The Secret, for errors.
    pub secret: String,
    pub certificate: String,
    pub key: String,
    pub trusted_ca: String,
    /// The unparsed entry of the Secret, if the members ask for no certificate.
    pub password: Option<String>,
    pub mode: ClientMode,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The credentials or the host name can't be used, so a retry does not help.
    #[error("{0}")]
    Config(String),
    /// The member rejected the request or did not respond. A write may have happened.
    #[error("{0}")]
    Request(String),
    #[error("the metrics port responds with {0}")]
    HttpStatus(http::StatusCode),
    #[error(transparent)]
    MalformedReport(#[from] serde_json::Error),
}

/// Opens connections to members.
pub trait Network: Send + Sync {
    /// `host` is the pod's name in DNS, which its certificate must have. Fails only if the credentials can't be used.
    fn member(&self, credentials: &Credentials, host: &str, address: IpAddr) -> Result<Box<dyn Member>, Error>;

    /// Reads `/status` of the pod of a backup.
    fn backup(&self, address: IpAddr) -> ResponseFuture<'_, JobResult>;
}

/// What the pod of a backup or a restore reports, while it runs or as its termination message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JobResult {
    pub time: Option<String>,
    pub revision: Option<i64>,
    pub cluster_id: Option<String>,
    pub replaces_data: bool,
    pub error: Option<String>,
    /// Of a continuous backup, since its start.
    pub errors: u64,
    pub gaps: u64,
}

/// The pending response of a member.
pub type ResponseFuture<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// One member. An error of a write says nothing about whether it has happened.
pub trait Member: Send + Sync {
    /// The member's own status. It needs no quorum.
    fn report(&self) -> ResponseFuture<'_, Report>;

    /// The members table. If `is_confirmed`, a quorum has confirmed it.
    fn members(&self, is_confirmed: bool) -> ResponseFuture<'_, MemberList>;

    fn alarms(&self) -> ResponseFuture<'_, Vec<Alarm>>;

    fn add_learner(&self, peer_url: String) -> ResponseFuture<'_, ()>;

    fn promote(&self, member: MemberId) -> ResponseFuture<'_, ()>;

    fn remove(&self, member: MemberId) -> ResponseFuture<'_, ()>;

    /// Only the leader can do this.
    fn move_leader(&self, to: MemberId) -> ResponseFuture<'_, ()>;

    /// Disarms the alarm CORRUPT of a member.
    fn disarm(&self, member: MemberId) -> ResponseFuture<'_, ()>;

    /// Creates or corrects a user with its role. Returns why the cluster can't have it.
    fn ensure_user<'a>(&'a self, account: &'a Account) -> ResponseFuture<'a, Option<Obstacle>>;

    /// The users that [`Self::ensure_user`] has created.
    fn declared_users(&self) -> ResponseFuture<'_, Vec<String>>;

    /// Deletes a user that [`Self::ensure_user`] has created, with its role and its limits.
    fn delete_user<'a>(&'a self, name: &'a str) -> ResponseFuture<'a, ()>;

    /// Lets the members that await this check serve the declared users.
    fn finish_user_check<'a>(&'a self, check: &'a str) -> ResponseFuture<'a, ()>;
}

#[derive(Clone, Debug)]
pub struct MemberList {
    pub cluster: ClusterId,
    pub members: Vec<ListedMember>,
}

/// The response of `/quorate/member`. Ids are hexadecimal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    pub name: String,
    pub state: String,
    pub member_id: Option<String>,
    pub cluster_id: Option<String>,
    /// Differs between histories, even if their cluster id is the same. `None` means unknown.
    pub lineage: Option<String>,
    pub last_term: Option<u64>,
    pub last_index: Option<u64>,
    pub lost_disk: bool,
    pub may_be_copy: bool,
    pub reasons: Vec<String>,
    pub leader: Option<String>,
    pub is_learner: bool,
    pub applied_index: u64,
    pub revision: Option<i64>,
    pub differs: bool,
    pub disk_hangs: bool,
    pub is_full: bool,
    pub alarms: Vec<String>,
    /// The outages that it foresees.
    pub warnings: Vec<String>,
    pub version: Option<String>,
    /// By listener: `client` and `peer`.
    pub tls: BTreeMap<String, TlsFiles>,
}

/// The SHA-256 of the files that a listener has loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsFiles {
    pub certificate: Option<String>,
    pub trusted_ca: Option<String>,
}

impl Report {
    pub fn is_serving(&self) -> bool {
        self.state == "serves"
    }
}
