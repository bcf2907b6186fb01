//! Maintenance commands: `alarm`, `defrag`, `move-leader`, `downgrade`.

use std::ffi::OsString;
use std::time::Instant;

use clap::{Args, Subcommand};
use quorate_types::go::GoDuration;
use quorate_types::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_types::proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_types::proto::etcdserverpb::*;

use super::endpoint::{endpoints, send_to};
use super::member::{id, resolve};
use super::output::{Show, Text};
use super::{Session, Surplus, one, text};
use crate::common::json::Object;
use crate::common::{CommandResult, Dialect, FAILED, Failure, alarm_name};

#[derive(Debug, Subcommand)]
pub enum Alarm {
    /// List the alarms
    List { words: Vec<OsString> },
    /// End all alarms
    Disarm { words: Vec<OsString> },
}

#[derive(Debug, Args)]
pub struct Defrag {
    /// All members, one after another
    #[arg(long)]
    cluster: bool,
    #[command(flatten)]
    _surplus: Surplus,
}

#[derive(Debug, Args)]
pub struct MoveLeader {
    /// The member's hexadecimal ID. quoratectl also takes its name
    #[arg(value_name = "MEMBER")]
    id: Vec<OsString>,
}

#[derive(Debug, Subcommand)]
pub enum Downgrade {
    /// Ask whether the cluster can be downgraded
    Validate { version: Vec<OsString> },
    /// Begin
    Enable { version: Vec<OsString> },
    /// End
    Cancel(Surplus),
}

impl Alarm {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let (words, name, action) = match self {
            Self::List { words } => (words, "list", AlarmAction::Get),
            Self::Disarm { words } => (words, "disarm", AlarmAction::Deactivate),
        };
        if !words.is_empty() {
            return Err(Failure::args(format!("alarm {name} command accepts no arguments")));
        }
        // The default action lists the alarms.
        let mut response = session.send(AlarmRequest::default()).await?;
        if action == AlarmAction::Deactivate {
            // Each alarm is disarmed by itself. As in etcdctl, the response shows all of them, and has no header.
            for alarm in std::mem::take(&mut response).alarms {
                let end = AlarmRequest {
                    action: action as i32,
                    member_id: alarm.member_id,
                    alarm: alarm.alarm,
                };
                response.alarms.extend(session.send(end).await?.alarms);
            }
        }
        session.printer.show(&response, session.out)
    }
}

impl Show for AlarmResponse {
    fn simple(&self, text: &mut Text) {
        for alarm in &self.alarms {
            text.line(format!(
                "memberID:{} alarm:{}",
                alarm.member_id,
                alarm_name(alarm.alarm)
            ));
        }
    }

    fn fields(&self, text: &mut Text) -> bool {
        text.header(self.header);
        for alarm in &self.alarms {
            text.id("MemberID", alarm.member_id);
            text.field("AlarmType", alarm_name(alarm.alarm));
            text.line("");
        }
        true
    }

    fn json(&self, _: bool) -> String {
        let alarms = self.alarms.iter().map(|alarm| {
            let object = Object::default().number("memberID", alarm.member_id);
            object.number("alarm", alarm.alarm).end()
        });
        Object::default().header(self.header).list("alarms", alarms).end()
    }
}

impl Defrag {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let mut failures = 0;
        for endpoint in endpoints(&session, self.cluster).await? {
            let began = Instant::now();
            let done = send_to(&session, &endpoint, DefragmentRequest {}).await?;
            let took = GoDuration(began.elapsed());
            match done {
                Ok(_) => writeln!(
                    session.out,
                    "Finished defragmenting etcd member[{endpoint}]. took {took}"
                )?,
                Err(why) => {
                    writeln!(
                        session.err,
                        "Failed to defragment etcd member[{endpoint}]. took {took}. ({why})"
                    )?;
                    failures += 1;
                }
            }
        }
        if failures > 0 {
            let text = format!("{failures} endpoints were not defragmented");
            return Err(Failure::new(FAILED, text));
        }
        Ok(())
    }
}

impl MoveLeader {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let word = one(&self.id, "move-leader command needs 1 argument")?;
        let target_id = match session.dialect {
            Dialect::Etcdctl => id(&word).map_err(Failure::args)?,
            Dialect::Quoratectl => resolve(&session, &word).await?,
        };
        let endpoints = session.global.endpoints().await?;
        for endpoint in &endpoints {
            let client = session.global.client_for(vec![endpoint.clone()])?;
            let status = client.send(StatusRequest {}).await?;
            if status.header.unwrap_or_default().member_id == status.leader {
                let response = client.send(MoveLeaderRequest { target_id }).await?;
                let line = format!("Leadership transferred from {:x} to {target_id:x}", status.leader);
                return session.print_result(&line, &response);
            }
        }
        Err(Failure::args(format!(
            "no leader endpoint given at [{}]",
            endpoints.join(" ")
        )))
    }
}

impl Downgrade {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let (name, action, words) = match self {
            Self::Validate { version } => ("validate", DowngradeAction::Validate, Some(version)),
            Self::Enable { version } => ("enable", DowngradeAction::Enable, Some(version)),
            Self::Cancel(_) => ("cancel", DowngradeAction::Cancel, None),
        };
        let version = match words.as_deref() {
            None => String::new(),
            Some([]) => return Err(Failure::args("TARGET_VERSION not provided")),
            Some([version]) if version.is_empty() => return Err(Failure::args("target version not provided")),
            Some([version]) => text(version),
            Some(_) => return Err(Failure::args("too many arguments")),
        };
        let request = DowngradeRequest {
            action: action as i32,
            version,
        };
        let response = session.send(request).await?;
        let line = format!("Downgrade {name} success, cluster version {}", response.version);
        session.print_result(&line, &response)
    }
}

impl Show for MoveLeaderResponse {
    fn json(&self, _: bool) -> String {
        Object::default().header(self.header).end()
    }
}

impl Show for DowngradeResponse {
    fn json(&self, _: bool) -> String {
        Object::default()
            .header(self.header)
            .text("version", &self.version)
            .end()
    }
}
