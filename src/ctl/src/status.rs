//! `quoratectl status`: a cluster on one screen.

mod one_cluster;

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::future::{join, join_all, try_join, try_join_all};
use quorate_client::{Client, ClientTls, Code, endpoint, is_listening, server_expiry};
use quorate_pki::text::printable_lines;
use quorate_runtime::tls::Expiry;
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::inspectpb::{Bottleneck, MemberStatus, OverviewRequest};
use quorate_types::proto::quorate::ReplicationStatusRequest;
use serde_json::json;

use self::one_cluster::Sighting;
use crate::common::{Dialect, GlobalFlags, Output, alarm_name, runtime, size, terminal};
use crate::inspect::quotas;
use crate::v2::connect::with_v3_flags;
use quorate_client::v2;

/// How long a member may take. The others are shown all the same.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);
const DAY_SECS: i64 = 24 * 60 * 60;
/// A member that is so many entries behind is shown as a warning.
const LAG_WARNING_ENTRIES: u64 = 1000;
/// Between two columns.
const GAP: &str = "  ";

/// Show members, leader, versions, sizes, alarms, certificates and bottlenecks
///
/// The exit code is 1 if something needs attention, or if the endpoints lead to several clusters.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    global: GlobalFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Severity {
    Plain,
    Good,
    Warning,
    Bad,
}

/// A cell of the table.
struct Cell(String, Severity);

fn plain(text: impl Into<String>) -> Cell {
    Cell(text.into(), Severity::Plain)
}

/// What the process at a URL has reported.
struct Answer {
    url: String,
    status: Result<StatusResponse, String>,
    /// `None` for etcd. The status has only the version of etcd that Quorate is compatible with.
    quorate_version: Option<String>,
    lineage: Option<String>,
    /// What the member does instead of serving, such as `starts`.
    state: Option<String>,
    reasons: Vec<String>,
}

impl Answer {
    fn new(url: String, status: Result<StatusResponse, String>) -> Self {
        Self {
            url,
            status,
            quorate_version: None,
            lineage: None,
            state: None,
            reasons: Vec::new(),
        }
    }

    /// Why the member does not serve, in its own words.
    fn faults(&self) -> Vec<&str> {
        let errors = self.status.iter().flat_map(|status| &status.errors).map(String::as_str);
        // The alarms and the leader are shown for the whole cluster.
        let is_own = |error: &&str| !error.starts_with("memberID:") && *error != Error::NoLeader.text();
        let mut faults = Vec::from_iter(self.reasons.iter().map(String::as_str));
        faults.extend(
            errors
                .filter(is_own)
                .filter(|error| !self.reasons.iter().any(|reason| reason == error)),
        );
        if faults.is_empty() && self.state.is_some() {
            faults.push("it does not serve yet");
        }
        faults
    }

    fn sighting(&self) -> Option<Sighting<'_>> {
        Some(Sighting {
            url: &self.url,
            status: self.status.as_ref().ok()?,
            lineage: self.lineage.as_deref(),
        })
    }
}

/// The status that a member has reported.
struct MemberReport {
    member: Member,
    answer: Answer,
    /// Seconds until the first of its certificates and their authorities expires.
    certificate_secs: Option<i64>,
    is_renewal_overdue: bool,
    /// The outages that it foresees.
    warnings: Vec<String>,
    /// Why its audit log is losing lines.
    audit_error: Option<String>,
}

impl MemberReport {
    /// Adds what only the member knows. Its handshake shows neither its CA nor its peer certificates.
    fn add(&mut self, status: &MemberStatus, now: i64) {
        self.audit_error = Some(status.audit_error.clone()).filter(|error| !error.is_empty());
        self.warnings.clone_from(&status.warnings);
        let own_secs = (status.certificate_expiry != 0).then(|| status.certificate_expiry - now);
        self.certificate_secs = own_secs.into_iter().chain(self.certificate_secs).min();
        self.is_renewal_overdue |= status.certificate_renewal_due != 0 && status.certificate_renewal_due < now;
    }
}

impl Arguments {
    pub fn run(mut self, output: &mut Output) -> Result<()> {
        self.global.fill(Dialect::Quoratectl)?;
        runtime()?.block_on(self.show(output))
    }

    async fn show(&self, output: &mut Output) -> Result<()> {
        let client = self.global.client().await?;
        let listed = client.send(MemberListRequest { linearizable: false }).await;
        let endpoints = self.global.endpoints().await?;
        let mut endpoints = Vec::from_iter(endpoints.iter().map(|url| endpoint::without_login(url)));
        let listed = match listed {
            Ok(listed) => listed,
            Err(status) => bail!("{}{}", status.message(), self.reasons_of(&endpoints).await),
        };
        endpoints.retain(|url| {
            !listed
                .members
                .iter()
                .any(|member| member.client_ur_ls.first() == Some(url))
        });
        // All at once, because each one that can't be reached takes some seconds.
        let members = try_join_all(listed.members.into_iter().map(|member| self.query_member(member)));
        let unlisted = try_join_all(endpoints.into_iter().map(|url| self.query(url)));
        let (mut all, unlisted) = try_join(members, unlisted).await?;
        all.sort_by_cached_key(|report| sort_key(&report.member.name));
        // etcd has no overview.
        let overview = client.within(MEMBER_TIMEOUT).send(OverviewRequest {}).await;
        let overview = overview.unwrap_or_default();
        for report in &mut all {
            if let Some(status) = overview.members.iter().find(|status| status.id == report.member.id) {
                report.add(status, jiff::Timestamp::now().as_second());
            }
        }
        let read = RangeRequest::single(vec![0]);
        let quorum = match client.within(MEMBER_TIMEOUT).send(read).await {
            // A limit or a permission says nothing about the quorum. Neither applies to this request.
            Err(status) if matches!(status.code(), Code::ResourceExhausted | Code::PermissionDenied) => {
                let members = MemberListRequest { linearizable: true };
                client.within(MEMBER_TIMEOUT).send(members).await.map(drop)
            }
            response => response.map(drop),
        };
        let alarms = client.within(MEMBER_TIMEOUT).send(AlarmRequest::default()).await;
        let alarms = alarms.map(|response| response.alarms).unwrap_or_default();
        let cluster = listed.header.unwrap_or_default().cluster_id;
        if self.global.write_out.as_deref() == Some("json") {
            let mut report = as_json(cluster, quorum.is_ok(), &all, &alarms);
            report["quotas"] = quotas::as_json(&overview.quotas);
            report["bottlenecks"] = overview.bottlenecks.iter().map(bottleneck_as_json).collect();
            output.line(report);
        } else {
            print(cluster, quorum.is_ok(), &all, &alarms, output);
            for bottleneck in &overview.bottlenecks {
                output.line(printable_lines(&format!("bottleneck: {}", bottleneck.text)));
            }
            output.text += &quotas::as_table(&overview.quotas);
        }
        let answers = all.iter().map(|report| &report.answer).chain(&unlisted);
        let sightings = Vec::from_iter(answers.filter_map(Answer::sighting));
        self.require_one_cluster(&sightings).await?;
        let is_healthy = quorum.is_ok() && alarms.is_empty() && all.iter().all(|report| report.answer.status.is_ok());
        let has_fault = all.iter().any(|report| !report.answer.faults().is_empty());
        if !is_healthy || has_fault || all.iter().any(|report| report.audit_error.is_some()) {
            bail!("the cluster needs attention");
        }
        if all.iter().any(|report| report.is_renewal_overdue) {
            bail!("the cluster needs attention: the renewal of a certificate is overdue");
        }
        // A member that is cut off tells its status all the same.
        let leaders = BTreeSet::from_iter(sightings.iter().map(|seen| seen.status.leader));
        if leaders.len() > 1 || leaders.contains(&0) {
            bail!("the cluster needs attention: its members do not all follow one leader; see their logs");
        }
        for Answer { url, status, .. } in &unlisted {
            let Err(error) = status else { continue };
            let shown = printable_lines(url);
            let listens = tokio::time::timeout(MEMBER_TIMEOUT, is_listening(&endpoint::parse(url, false)?)).await;
            if listens.unwrap_or(false) {
                bail!(
                    "the process at {shown} does not tell its cluster: {}. See its log, or remove it from --endpoints",
                    printable_lines(error)
                );
            }
            output.warn(format_args!(
                "the endpoint {shown} can't be reached, and is no member's URL"
            ));
        }
        Ok(())
    }

    /// What the processes that give no member list say about themselves, to be appended to the error.
    async fn reasons_of(&self, urls: &[String]) -> String {
        let pages = join_all(urls.iter().map(|url| self.member_page(url))).await;
        let mut text = String::new();
        for (url, page) in urls.iter().zip(pages) {
            let reasons = page.iter().filter_map(|page| page["reasons"].as_array()).flatten();
            for reason in reasons.filter_map(serde_json::Value::as_str) {
                text += &printable_lines(&format!("; {url}: {reason}"));
            }
        }
        text
    }

    async fn require_one_cluster(&self, first: &[Sighting<'_>]) -> Result<()> {
        let twins = first
            .iter()
            .filter(|one| first.iter().any(|other| one.is_twin_of(other)));
        let later = try_join_all(twins.map(|twin| self.query(twin.url.to_owned()))).await?;
        let later = Vec::from_iter(later.iter().filter_map(Answer::sighting));
        let Some(split) = one_cluster::split(first, &later) else {
            return Ok(());
        };
        bail!(
            "the endpoints lead to several clusters: {}. Correct --endpoints if they name a wrong host. If a member has \
             left its cluster, keep clients away from it, save the keys that only it has, and replace it",
            printable_lines(&split)
        )
    }

    async fn query_member(&self, member: Member) -> Result<MemberReport> {
        let (answer, expiry) = match member.client_ur_ls.first().filter(|url| !url.is_empty()) {
            Some(url) => (self.query(url.clone()).await?, self.expiry(url).await),
            None => (
                Answer::new(String::new(), Err("it has not started yet".to_owned())),
                None,
            ),
        };
        let now = jiff::Timestamp::now().as_second();
        Ok(MemberReport {
            member,
            answer,
            certificate_secs: expiry.as_ref().map(|expiry| expiry.not_after - now),
            is_renewal_overdue: expiry.is_some_and(|expiry| expiry.renewal_due < now),
            warnings: Vec::new(),
            audit_error: None,
        })
    }

    async fn query(&self, url: String) -> Result<Answer> {
        let client: Client = self.global.client_for(vec![url.clone()])?.within(MEMBER_TIMEOUT);
        // A member that gives no status yet has the page all the same.
        let (status, page) = join(client.send(StatusRequest {}), self.member_page(&url)).await;
        let mut answer = Answer::new(url, status.map_err(|status| status.message().to_owned()));
        if let Some(page) = page {
            answer.state = page["state"]
                .as_str()
                .filter(|state| *state != "serves")
                .map(str::to_owned);
            answer.reasons = serde_json::from_value(page["reasons"].clone()).unwrap_or_default();
            answer.quorate_version = page["version"].as_str().map(str::to_owned);
            answer.lineage = page["lineage"].as_str().map(str::to_owned);
        } else if answer.status.is_ok()
            && let Ok(status) = client.send(ReplicationStatusRequest {}).await
        {
            // With `--listen-client-http-urls`, this URL serves only gRPC.
            answer.lineage = (status.lineage != 0).then(|| format!("{:x}", status.lineage));
        }
        Ok(answer)
    }

    async fn member_page(&self, url: &str) -> Option<serde_json::Value> {
        // The page needs no login, so there is no reason to prompt for the password again.
        let settings = GlobalFlags {
            user: None,
            ..self.global.with_endpoints(url.to_owned())
        };
        let client = with_v3_flags(&settings).await.ok()?.with_timeout(MEMBER_TIMEOUT);
        let response = client
            .send(http::Method::GET, "/quorate/member", v2::Body::None)
            .await
            .ok()?;
        v2::read(&response).ok()
    }

    /// It includes the CA that only this client has, because a member need not know who has issued its certificate.
    async fn expiry(&self, url: &str) -> Option<Expiry> {
        let url = endpoint::parse(url, true).ok()?;
        if !url.is_tls() {
            return None;
        }
        let tls = match self.global.tls_client().ok()? {
            Some(tls) => tls,
            None => ClientTls::load(Default::default()).map(std::sync::Arc::new).ok()?,
        };
        tokio::time::timeout(MEMBER_TIMEOUT, server_expiry(&url, &tls))
            .await
            .ok()?
    }
}

/// `m2` comes before `m10`, and members that have not started come last.
fn sort_key(name: &str) -> (bool, String, Option<u64>) {
    let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
    (name.is_empty(), stem.to_owned(), name[stem.len()..].parse().ok())
}

fn bottleneck_as_json(bottleneck: &Bottleneck) -> serde_json::Value {
    json!({"resource": bottleneck.resource, "members": bottleneck.members, "text": bottleneck.text})
}

fn as_json(cluster: u64, has_quorum: bool, all: &[MemberReport], alarms: &[AlarmMember]) -> serde_json::Value {
    let members = all.iter().map(|report| {
        let status = report.answer.status.as_ref();
        json!({
            "id": format!("{:x}", report.member.id),
            "name": report.member.name,
            "endpoint": report.answer.url,
            "error": status.err(),
            "version": status.ok().map(|status| &status.version),
            "quorateVersion": report.answer.quorate_version,
            "isLeader": status.ok().map(|status| status.leader == report.member.id),
            "isLearner": report.member.is_learner,
            "appliedIndex": status.ok().map(|status| status.raft_applied_index),
            "dbSize": status.ok().map(|status| status.db_size),
            "dbSizeInUse": status.ok().map(|status| status.db_size_in_use),
            "certificateDays": report.certificate_secs.map(|secs| secs.div_euclid(DAY_SECS)),
            "certificateSeconds": report.certificate_secs,
            "faults": report.answer.faults(),
            "warnings": report.warnings,
            "auditError": report.audit_error,
        })
    });
    let alarms = alarms
        .iter()
        .map(|alarm| json!({ "member": format!("{:x}", alarm.member_id), "alarm": alarm_name(alarm.alarm) }));
    json!({
        "cluster": format!("{cluster:x}"),
        "hasQuorum": has_quorum,
        "members": members.collect::<Vec<_>>(),
        "alarms": alarms.collect::<Vec<_>>(),
    })
}

fn print(cluster: u64, has_quorum: bool, all: &[MemberReport], alarms: &[AlarmMember], output: &mut Output) {
    let is_coloured =
        std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    output.is_coloured = true;
    let newest = all.iter().filter_map(|report| report.answer.status.as_ref().ok());
    let newest = newest.map(|status| status.raft_index).max().unwrap_or(0);
    let heads = [
        "NAME",
        "ID",
        "ROLE",
        "VERSION",
        "BEHIND",
        "SIZE",
        "QUOTA",
        "CERTIFICATE",
        "ENDPOINT",
    ];
    let mut rows = vec![heads.map(plain)];
    rows.extend(all.iter().map(|report| row(report, newest)));
    let line_width = terminal::width().unwrap_or(usize::MAX);
    let quorum = if has_quorum {
        Cell("it has a quorum".to_owned(), Severity::Good)
    } else {
        Cell("it has no quorum: writes wait".to_owned(), Severity::Bad)
    };
    output.line(format_args!(
        "cluster {cluster:x}: {}",
        render_cell(&quorum, 0, is_coloured)
    ));
    for columns in layout(&rows, line_width) {
        output.line("");
        for row in &rows {
            let cells = columns
                .iter()
                .map(|&(column, width)| render_cell(&row[column], width, is_coloured));
            output.line(cells.collect::<Vec<_>>().join(GAP).trim_end());
        }
    }
    for report in all {
        let loss = report.audit_error.as_ref();
        let loss = loss.map(|error| format!("its audit log is losing lines: {error}"));
        let error = report
            .answer
            .status
            .as_ref()
            .err()
            .filter(|_| report.answer.state.is_none());
        let others = error.into_iter().chain(&loss).chain(&report.warnings);
        for why in report.answer.faults().into_iter().chain(others.map(String::as_str)) {
            let text = printable_lines(&format!("{}: {why}", shown_name(&report.member)));
            output.line(format_args!("\n{}", terminal::wrap("", &text, line_width)));
        }
    }
    for alarm in alarms {
        let text = format!("alarm {} of member {:x}", alarm_name(alarm.alarm), alarm.member_id);
        output.line(format_args!(
            "\n{}",
            render_cell(&Cell(text, Severity::Bad), 0, is_coloured)
        ));
    }
}

/// Index and width of each column, split into tables that fit the line. Each table starts with the first column.
fn layout<const N: usize>(rows: &[[Cell; N]], line_width: usize) -> Vec<Vec<(usize, usize)>> {
    let column = |index: usize| {
        (
            index,
            rows.iter().map(|row| row[index].0.chars().count()).max().unwrap_or(0),
        )
    };
    let used = |table: &[(usize, usize)]| table.iter().map(|(_, width)| width + GAP.len()).sum::<usize>();
    let mut tables: Vec<Vec<_>> = Vec::new();
    for (index, width) in (1..N).map(column) {
        match tables.last_mut() {
            Some(table) if used(table) + width <= line_width => table.push((index, width)),
            _ => tables.push(vec![column(0), (index, width)]),
        }
    }
    tables
}

fn shown_name(member: &Member) -> &str {
    if member.name.is_empty() { "(new)" } else { &member.name }
}

fn row(report: &MemberReport, newest: u64) -> [Cell; 9] {
    let member = &report.member;
    let Answer {
        url,
        status,
        quorate_version,
        state,
        ..
    } = &report.answer;
    let certificate = match report.certificate_secs {
        None => plain("-"),
        Some(..0) => Cell("has ended".to_owned(), Severity::Bad),
        Some(secs) if report.is_renewal_overdue => Cell(time_left(secs), Severity::Bad),
        Some(secs) => plain(time_left(secs)),
    };
    let name = plain(printable_lines(shown_name(member)));
    let id = plain(format!("{:x}", member.id));
    let url = plain(printable_lines(url));
    let Ok(status) = status else {
        let role = Cell(
            state
                .as_deref()
                .map_or("unreachable".to_owned(), |state| printable_lines(state).to_string()),
            Severity::Bad,
        );
        let unknown = || plain("?");
        return [
            name,
            id,
            role,
            unknown(),
            unknown(),
            unknown(),
            unknown(),
            certificate,
            url,
        ];
    };
    let role = match (status.leader == member.id, member.is_learner) {
        _ if let Some(state) = state => Cell(printable_lines(state).to_string(), Severity::Bad),
        (true, _) => Cell("leader".to_owned(), Severity::Good),
        (false, true) => plain("learner"),
        (false, false) => plain("follower"),
    };
    let version = match (quorate_version, state) {
        (Some(version), _) => version.clone(),
        (None, Some(_)) => "?".to_owned(),
        (None, None) => format!("api-{}", status.version),
    };
    let behind = newest.saturating_sub(status.raft_applied_index);
    let severity = if behind > LAG_WARNING_ENTRIES {
        Severity::Warning
    } else {
        Severity::Plain
    };
    let bytes = |bytes: i64| size(u64::try_from(bytes).unwrap_or_default());
    // etcd tells its quota since 3.6.
    let used = (status.db_size_in_use * 100).checked_div(status.db_size_quota.max(0));
    [
        name,
        id,
        role,
        plain(printable_lines(&version)),
        Cell(behind.to_string(), severity),
        plain(bytes(status.db_size)),
        plain(used.map_or_else(|| "-".to_owned(), |used| format!("{used}%"))),
        certificate,
        url,
    ]
}

/// In the largest unit of which at least two are left.
fn time_left(secs: i64) -> String {
    let units = [(DAY_SECS, "days"), (60 * 60, "hours"), (60, "minutes")];
    let (unit, name) = units
        .into_iter()
        .find(|(unit, _)| secs >= 2 * unit)
        .unwrap_or((1, "seconds"));
    format!("{} {name}", secs / unit)
}

fn render_cell(Cell(text, severity): &Cell, width: usize, is_coloured: bool) -> String {
    let code = match severity {
        Severity::Good => 32,
        Severity::Warning => 33,
        Severity::Bad => 31,
        Severity::Plain => 0,
    };
    let padding = " ".repeat(width.saturating_sub(text.chars().count()));
    if is_coloured && code > 0 {
        format!("\x1b[{code}m{text}\x1b[0m{padding}")
    } else {
        format!("{text}{padding}")
    }
}
