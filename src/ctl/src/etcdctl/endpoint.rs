//! `endpoint`: health, status and hash of each endpoint.

use std::time::Instant;

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use quorate_client::StatusExt;
use quorate_types::Error;
use quorate_types::go::GoDuration;
use quorate_types::proto::etcdserverpb::*;

use super::output::{Format, Show, Text, quoted};
use super::{Session, Surplus};
use crate::common::global_flags::is_on;
use crate::common::json::{Object, array, text as quoted_text};
use crate::common::{CommandResult, FAILED, Failure, alarm_name, size};

#[derive(Debug, Args)]
pub struct Endpoint {
    /// Ask all members
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    cluster: Option<String>,
    #[command(subcommand)]
    query: Query,
}

#[derive(Debug, Subcommand)]
enum Query {
    /// Whether it serves, behind a quorum and without alarms
    Health(Surplus),
    /// Versions, sizes, leader and positions
    Status(Surplus),
    /// The hash of all keys and their history
    Hashkv {
        /// The last revision that counts
        #[arg(long, default_value_t = 0)]
        rev: i64,
        #[command(flatten)]
        _surplus: Surplus,
    },
}

/// The given endpoints, or those of all members.
pub async fn endpoints(session: &Session<'_>, cluster: bool) -> Result<Vec<String>, Failure> {
    if !cluster {
        return session.global.listed_endpoints().await;
    }
    let listed = session.send(MemberListRequest { linearizable: true }).await;
    let listed = listed.map_err(|why| {
        let text = format!("failed to fetch endpoints from etcd cluster member list: {why}");
        Failure::new(FAILED, text)
    })?;
    let members = listed.members.into_iter();
    Ok(members.flat_map(|member| member.client_ur_ls).collect())
}

impl Endpoint {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let variable = std::env::var("ETCDCTL_CLUSTER").ok().filter(|value| !value.is_empty());
        let endpoints = endpoints(&session, is_on("cluster", &self.cluster.or(variable))?).await?;
        match self.query {
            Query::Health(_) => health(session, endpoints).await,
            Query::Status(_) => status(session, endpoints).await,
            Query::Hashkv { rev, .. } => hashes(session, endpoints, rev).await,
        }
    }
}

struct Health {
    endpoint: String,
    took: String,
    /// Empty if it is healthy.
    error: String,
}

async fn health(session: Session<'_>, endpoints: Vec<String>) -> CommandResult {
    let checks = endpoints.into_iter().map(async |endpoint| {
        let began = Instant::now();
        let error = check_health(&session, &endpoint).await.err().unwrap_or_default();
        let took = GoDuration(began.elapsed()).to_string();
        Health { endpoint, took, error }
    });
    let all = join_all(checks).await;
    let rows = all.iter().map(|one| {
        let Health { endpoint, took, error } = one;
        vec![
            endpoint.clone(),
            error.is_empty().to_string(),
            took.clone(),
            error.clone(),
        ]
    });
    let heads = ["endpoint", "health", "took", "error"];
    let rows = rows.collect();
    if session.printer.format == Format::Simple {
        for Health { endpoint, error, .. } in all.iter().filter(|one| !one.error.is_empty()) {
            writeln!(
                session.err,
                "{endpoint} is unhealthy: failed to commit proposal: {error}"
            )?;
        }
    }
    let is_unhealthy = all.iter().any(|one| !one.error.is_empty());
    session
        .printer
        .show_list(&List(all), Some((&heads, rows)), session.out)?;
    if is_unhealthy {
        return Err(Failure::new(FAILED, "unhealthy cluster"));
    }
    Ok(())
}

/// Checks the health of an endpoint. A missing permission is no failure, because the quorum has responded.
async fn check_health(session: &Session<'_>, endpoint: &str) -> Result<(), String> {
    let client = session
        .global
        .client_for(vec![endpoint.to_owned()])
        .map_err(|failure| failure.text)?;
    let key = RangeRequest::single("health");
    match client.send(key).await {
        Err(status) if !status.is(Error::PermissionDenied) => return Err(Failure::from(status).text),
        _ => {}
    }
    // The default action lists the alarms.
    let listed = client.send(AlarmRequest::default()).await;
    let alarms = listed.map_err(|_| "Unable to fetch the alarm list".to_owned())?.alarms;
    if !alarms.is_empty() {
        let names: Vec<_> = alarms.iter().map(|alarm| alarm_name(alarm.alarm)).collect();
        return Err(format!("Active Alarm(s): {} ", names.join(" ")));
    }
    Ok(())
}

/// The responses of several endpoints.
struct List<T>(Vec<T>);

impl Show for List<Health> {
    fn simple(&self, text: &mut Text) {
        for Health { endpoint, took, .. } in self.0.iter().filter(|one| one.error.is_empty()) {
            text.line(format!(
                "{endpoint} is healthy: successfully committed proposal: took = {took}"
            ));
        }
    }

    fn fields(&self, text: &mut Text) -> bool {
        for Health { endpoint, took, error } in &self.0 {
            text.field("Endpoint", quoted(endpoint.as_bytes()));
            text.field("Health", error.is_empty());
            text.field("Took", took);
            text.field("Error", error);
            text.line("");
        }
        true
    }

    fn json(&self, _: bool) -> String {
        array(self.0.iter().map(|Health { endpoint, took, error }| {
            Object::default()
                .raw("endpoint", quoted_text(endpoint))
                .raw("health", error.is_empty())
                .raw("took", quoted_text(took))
                .text("error", error)
                .end()
        }))
    }
}

/// Sends a request to one of several endpoints. The inner error concerns only this one.
pub async fn send_to<C: quorate_client::Call>(
    session: &Session<'_>,
    endpoint: &str,
    request: C,
) -> Result<Result<C::Response, String>, Failure> {
    if let Err(why) = quorate_client::endpoint::parse(endpoint, false) {
        return Ok(Err(why.to_string()));
    }
    match session
        .global
        .client_for(vec![endpoint.to_owned()])?
        .send(request)
        .await
    {
        Err(status) if status.is(Error::AuthFailed) => Err(status.into()),
        result => Ok(result.map_err(|status| Failure::from(status).text)),
    }
}

/// Queries each endpoint separately. Those that don't respond are reported.
async fn query_each<C: quorate_client::Call>(
    session: &mut Session<'_>,
    endpoints: Vec<String>,
    what: &str,
    request: C,
) -> Result<(Vec<(String, C::Response)>, Option<String>), Failure> {
    let mut responses = Vec::new();
    let mut failed = None;
    for endpoint in endpoints {
        match send_to(session, &endpoint, request.clone()).await? {
            Ok(response) => responses.push((endpoint, response)),
            Err(why) => {
                writeln!(session.err, "Failed to get the {what} of endpoint {endpoint} ({why})")?;
                failed = Some(why);
            }
        }
    }
    Ok((responses, failed))
}

async fn status(mut session: Session<'_>, endpoints: Vec<String>) -> CommandResult {
    let (responses, failed) = query_each(&mut session, endpoints, "status", StatusRequest {}).await?;
    let heads = [
        "endpoint",
        "ID",
        "version",
        "storage version",
        "db size",
        "in use",
        "percentage not in use",
        "quota",
        "is leader",
        "is learner",
        "raft term",
        "raft index",
        "raft applied index",
        "errors",
        "downgrade target version",
        "downgrade enabled",
    ];
    let rows = responses.iter().map(status_row).collect();
    session
        .printer
        .show_list(&List(responses), Some((&heads, rows)), session.out)?;
    failed.map_or(Ok(()), |error| Err(Failure::new(FAILED, error)))
}

fn status_row((endpoint, status): &(String, StatusResponse)) -> Vec<String> {
    let own = status.header.unwrap_or_default().member_id;
    let bytes = |bytes: i64| size(u64::try_from(bytes).unwrap_or_default());
    let free = 100 - (status.db_size_in_use * 100).checked_div(status.db_size).unwrap_or(100);
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    vec![
        endpoint.clone(),
        format!("{own:x}"),
        status.version.clone(),
        status.storage_version.clone(),
        bytes(status.db_size),
        bytes(status.db_size_in_use),
        format!("{free}%"),
        bytes(status.db_size_quota),
        (status.leader == own).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

impl Show for List<(String, StatusResponse)> {
    fn simple(&self, text: &mut Text) {
        self.0.iter().for_each(|one| text.line(status_row(one).join(", ")));
    }

    fn fields(&self, text: &mut Text) -> bool {
        for (endpoint, status) in &self.0 {
            let downgrade = status.downgrade_info.clone().unwrap_or_default();
            text.header(status.header);
            text.field("Version", quoted(status.version.as_bytes()));
            text.field("StorageVersion", quoted(status.storage_version.as_bytes()));
            text.field("DBSize", status.db_size);
            text.field("DBSizeInUse", status.db_size_in_use);
            text.field("DBSizeQuota", status.db_size_quota);
            text.field("Leader", status.leader);
            text.field("IsLearner", status.is_learner);
            text.field("RaftIndex", status.raft_index);
            text.field("RaftTerm", status.raft_term);
            text.field("RaftAppliedIndex", status.raft_applied_index);
            text.field("Errors", format_args!("[{}]", status.errors.join(" ")));
            text.field("Endpoint", quoted(endpoint.as_bytes()));
            text.field("DowngradeTargetVersion", quoted(downgrade.target_version.as_bytes()));
            text.field("DowngradeEnabled", downgrade.enabled);
            text.line("");
        }
        true
    }

    fn json(&self, _: bool) -> String {
        array(self.0.iter().map(|(endpoint, status)| {
            let downgrade = status.downgrade_info.as_ref().map(|downgrade| {
                let object = Object::default().flag("enabled", downgrade.enabled);
                object.text("targetVersion", &downgrade.target_version).end()
            });
            let status = Object::default()
                .header(status.header)
                .text("version", &status.version)
                .number("dbSize", status.db_size)
                .number("leader", status.leader)
                .number("raftIndex", status.raft_index)
                .number("raftTerm", status.raft_term)
                .number("raftAppliedIndex", status.raft_applied_index)
                .list("errors", status.errors.iter().map(|error| quoted_text(error)))
                .number("dbSizeInUse", status.db_size_in_use)
                .flag("isLearner", status.is_learner)
                .text("storageVersion", &status.storage_version)
                .number("dbSizeQuota", status.db_size_quota)
                .optional("downgradeInfo", downgrade);
            let object = Object::default().raw("Endpoint", quoted_text(endpoint));
            object.raw("Status", status.end()).end()
        }))
    }
}

async fn hashes(mut session: Session<'_>, endpoints: Vec<String>, revision: i64) -> CommandResult {
    let (responses, failed) = query_each(&mut session, endpoints, "hash", HashKvRequest { revision }).await?;
    let rows = responses.iter().map(hash_row).collect();
    let heads = ["endpoint", "hash", "hash revision"];
    session
        .printer
        .show_list(&List(responses), Some((&heads, rows)), session.out)?;
    failed.map_or(Ok(()), |error| Err(Failure::new(FAILED, error)))
}

fn hash_row((endpoint, response): &(String, HashKvResponse)) -> Vec<String> {
    vec![
        endpoint.clone(),
        response.hash.to_string(),
        response.hash_revision.to_string(),
    ]
}

impl Show for List<(String, HashKvResponse)> {
    fn simple(&self, text: &mut Text) {
        self.0.iter().for_each(|one| text.line(hash_row(one).join(", ")));
    }

    fn fields(&self, text: &mut Text) -> bool {
        for (endpoint, response) in &self.0 {
            text.header(response.header);
            text.field("Endpoint", quoted(endpoint.as_bytes()));
            text.field("Hash", response.hash);
            text.field("HashRevision", response.hash_revision);
            text.line("");
        }
        true
    }

    fn json(&self, _: bool) -> String {
        array(self.0.iter().map(|(endpoint, response)| {
            let hash = Object::default()
                .header(response.header)
                .number("hash", response.hash)
                .number("compact_revision", response.compact_revision)
                .number("hash_revision", response.hash_revision);
            let object = Object::default().raw("Endpoint", quoted_text(endpoint));
            object.raw("HashKV", hash.end()).end()
        }))
    }
}
