//! `quoratectl top`.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use anyhow::Result;
use quorate_client::Client;
use quorate_types::proto::inspectpb::{ActivityRequest, ActivityResponse, SlowRequest, Traffic, Watcher};
use serde_json::{Value, json};

use super::{explain, json_line, shown, table, with_bytes, with_client};
use crate::common::{GlobalFlags, Output, size};
use quorate_runtime::command_signals::StopSignal;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// A shorter stage would be shown as 0.0 ms.
const STAGE_MIN_US: u64 = 50;

/// Show the busiest prefixes, users, clients and keys
///
/// It covers the last minute on all members, and also lists the slowest requests with their causes, and the lagging watchers. In a terminal
/// it refreshes until Ctrl-C.
#[derive(Debug, clap::Args)]
pub struct Top {
    /// Rows of each table
    #[arg(long, default_value = "5", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=200))]
    limit: u32,
    /// Print once, also in a terminal
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    global: GlobalFlags,
}

impl Top {
    pub fn run(mut self, output: &mut Output) -> Result<()> {
        let request = ActivityRequest { limit: self.limit };
        with_client(&mut self.global, async |_, client, is_json| {
            let activity = client.send(request).await.map_err(explain)?;
            if is_json {
                output.text = json_line(&as_json(&activity));
            } else if self.once || !std::io::stdout().is_terminal() {
                output.text = as_text(&activity);
            } else {
                let mut stop = StopSignal::new()?;
                tokio::select! {
                    failed = refresh(&client, request, as_text(&activity)) => failed?,
                    () = stop.received() => println!(),
                }
            }
            Ok(())
        })
    }
}

async fn refresh(client: &Client, request: ActivityRequest, mut text: String) -> Result<()> {
    loop {
        let size = terminal_size::terminal_size();
        let (width, height) = size.map_or((80, 24), |(width, height)| (width.0.into(), height.0.into()));
        let lines = text
            .lines()
            .take(height)
            .map(|line| String::from_iter(line.chars().take(width)));
        let screen = quorate_pki::text::printable_lines(&Vec::from_iter(lines).join("\n"));
        // Moves to the top, and clears the screen.
        write!(std::io::stdout(), "\x1b[H\x1b[J{screen}")?;
        std::io::stdout().flush()?;
        tokio::time::sleep(REFRESH_INTERVAL).await;
        text = match client.send(request).await {
            Ok(activity) => as_text(&activity),
            Err(status) => format!("{}; retrying", explain(status)),
        };
    }
}

fn as_text(activity: &ActivityResponse) -> String {
    let secs = activity.window_ms.max(1) as f64 / 1000.0;
    let rate = |count: u64| format!("{:.1}", count as f64 / secs);
    let byte_rate = |bytes: u64| size((bytes as f64 / secs) as u64);
    let total = activity.total.clone().unwrap_or_default();
    let mut text = format!(
        "{} requests in the last {secs:.0} s, {} failed\n",
        total.requests, total.errors
    );
    if !activity.missing_members.is_empty() {
        text += &format!("Without the requests of {}\n", activity.missing_members.join(", "));
    }
    let traffic = |row: &Traffic| {
        vec![
            rate(row.requests),
            rate(row.writes),
            row.errors.to_string(),
            byte_rate(row.received_bytes),
            byte_rate(row.sent_bytes),
            millis(row.latency_us / row.requests.max(1)),
            name(&row.name) + if row.is_v2 { " (v2)" } else { "" },
        ]
    };
    for (title, rows) in [
        ("PREFIX", &activity.prefixes),
        ("USER", &activity.users),
        ("CLIENT", &activity.clients),
        ("KEY", &activity.keys),
    ] {
        text += &section(
            &["REQ/S", "WRITES/S", "FAILED", "IN/S", "OUT/S", "MEAN", title],
            rows.iter().map(traffic).collect(),
        );
    }
    text += &slowest_as_text(&activity.slowest);
    let lagging = activity
        .watchers
        .iter()
        .filter(|watcher| watcher.lag_revisions > 0 || watcher.queued_bytes > 0);
    let watcher = |watcher: &Watcher| {
        let lag = watcher.lag_revisions.to_string();
        let queued = size(watcher.queued_bytes);
        vec![
            lag,
            queued,
            name(&watcher.user),
            watcher.address.clone(),
            shown(&watcher.key),
        ]
    };
    text += &section(
        &["REVISIONS BEHIND", "QUEUED", "USER", "CLIENT", "WATCHED KEY"],
        lagging.map(watcher).collect(),
    );
    text
}

/// A request that was slow enough to have a cause gets two more lines.
fn slowest_as_text(slowest: &[SlowRequest]) -> String {
    let row = |slow: &SlowRequest| {
        let mut keys = shown(&slow.key);
        if !slow.range_end.is_empty() {
            keys += &format!(" .. {}", shown(&slow.range_end));
        }
        vec![
            millis(slow.latency_us),
            slow.operation.clone(),
            name(&slow.user),
            slow.address.clone(),
            slow.member.clone(),
            keys,
        ]
    };
    let head = ["SLOWEST", "REQUEST", "USER", "CLIENT", "MEMBER", "KEY"];
    let rows = section(&head, slowest.iter().map(row).collect());
    let mut lines = rows.split_inclusive('\n');
    let mut text: String = lines.by_ref().take(2).collect();
    for (line, slow) in lines.zip(slowest) {
        text += line;
        if !slow.cause.is_empty() {
            let stages = slow.stages.iter().filter(|stage| stage.duration_us >= STAGE_MIN_US);
            let stages = Vec::from_iter(stages.map(|stage| format!("{} {}", stage.name, millis(stage.duration_us))));
            text += &format!("  cause: {}\n  stages: {}\n", slow.cause, stages.join(", "));
        }
    }
    text
}

/// An empty line and a table, if that has any rows.
fn section(head: &[&str], rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!("\n{}", table(head, rows))
}

fn millis(micros: u64) -> String {
    format!("{:.1} ms", micros as f64 / 1000.0)
}

fn name(name: &[u8]) -> String {
    if name.is_empty() {
        "(none)".to_owned()
    } else {
        shown(name)
    }
}

fn as_json(activity: &ActivityResponse) -> Value {
    let traffic = |row: &Traffic| {
        let counts = json!({
            "is_v2": row.is_v2,
            "requests": row.requests,
            "writes": row.writes,
            "errors": row.errors,
            "received_bytes": row.received_bytes,
            "sent_bytes": row.sent_bytes,
            "latency_us": row.latency_us,
            "latency_max_us": row.latency_max_us,
        });
        with_bytes(counts, "name", &row.name)
    };
    let slow = |slow: &SlowRequest| {
        let stages = slow
            .stages
            .iter()
            .map(|stage| json!({"name": stage.name, "duration_us": stage.duration_us}));
        let fields = json!({
            "time_ms": slow.time_ms,
            "stages": Vec::from_iter(stages),
            "cause": slow.cause,
            "latency_us": slow.latency_us,
            "operation": slow.operation,
            "address": slow.address,
            "member": slow.member,
        });
        let fields = with_bytes(fields, "range_end", &slow.range_end);
        with_bytes(with_bytes(fields, "key", &slow.key), "user", &slow.user)
    };
    let watcher = |watcher: &Watcher| {
        let fields = json!({
            "lag_revisions": watcher.lag_revisions,
            "queued_bytes": watcher.queued_bytes,
            "address": watcher.address,
            "member": watcher.member,
        });
        let fields = with_bytes(fields, "user", &watcher.user);
        with_bytes(with_bytes(fields, "key", &watcher.key), "range_end", &watcher.range_end)
    };
    let rows = |rows: &[Traffic]| Vec::from_iter(rows.iter().map(traffic));
    json!({
        "window_ms": activity.window_ms,
        "missing_members": activity.missing_members,
        "total": activity.total.as_ref().map(traffic),
        "prefixes": rows(&activity.prefixes),
        "users": rows(&activity.users),
        "clients": rows(&activity.clients),
        "keys": rows(&activity.keys),
        "slowest": Vec::from_iter(activity.slowest.iter().map(slow)),
        "watchers": Vec::from_iter(activity.watchers.iter().map(watcher)),
    })
}
