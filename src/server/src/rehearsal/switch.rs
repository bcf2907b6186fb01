//! Rehearses the switch of a running etcd member, with the functions that its start would call.

use std::time::Duration;

use anyhow::{Context, Result};
use quorate_cluster::bootstrap::conversion;
use quorate_config::Config;
use quorate_datadir::convert::room::mib;
use quorate_datadir::convert::{Trial, TrialResult};
use quorate_runtime::memory_plan::Plan;
use quorate_types::{ClusterId, MemberId};

use super::report::Report;
use super::subject::Subject;
use super::{comparison, peers, settings};
use crate::run::require_auth;

/// Starts, polls and an election, in election timeouts.
const ELECTIONS_OF_OVERHEAD: u32 = 3;
/// Of a link with 1 Gbit/s.
const SLOW_LINK_BYTES_PER_SEC: u64 = 110 << 20;

pub async fn rehearse(subject: &Subject, report: &mut Report) -> Result<()> {
    let config = &subject.config;
    let network = settings::check(subject, report);
    let wal_dir = config.wal_dir.as_deref();
    let layout = Trial::layout_obstacles(&config.data_dir, wal_dir);
    layout
        .iter()
        .for_each(|error| report.obstacle(format_args!("{error:#}")));
    let resources = conversion::resources(config, &subject.plan);
    let read = Trial::read(&config.data_dir, wal_dir, resources);
    let mut trial = read.context(
        "etcd's files can't be converted. If other members are healthy, remove this one from etcd, and add it again with \
         an empty directory. The cause",
    )?;
    let survey = trial.survey.clone();
    report.passed(format_args!(
        "files: member {} of cluster {}, at revision {}",
        MemberId(survey.member),
        ClusterId(survey.cluster),
        survey.state.revision
    ));
    trial.warnings().iter().for_each(|warning| report.note(warning));
    if config.enable_v2 && trial.content.is_auth_enabled {
        report.note(
            "unlike etcd, Quorate applies v3 authentication to the v2 API: v2 clients need a v2 user, or the password \
             of a v3 user with the role root",
        );
    }
    if let Err(error) = conversion::check_settings(config, &survey) {
        report.obstacle(format_args!("{error:#}"));
    }
    // A start reads this file only after the switch.
    if let Some(file) = &config.root_password_file
        && config.require_auth
        && !trial.content.is_auth_enabled
        && let Err(error) = require_auth::read_password(file)
    {
        report.obstacle(format_args!("Quorate would not serve: {error:#}"));
    }

    if survey.members.len() > 1 {
        match network {
            Some((dialer, listener)) => {
                let reached = peers::check(subject, &survey, &dialer, listener.as_deref(), report).await;
                comparison::check(&trial, &reached, report).await;
            }
            None => report.note("the other members were not checked, because the peer certificates can't be used"),
        }
        // etcd tells other members' users only to its root, and this command has no password.
        let state = if trial.content.is_auth_enabled { "on" } else { "off" };
        report.note(format_args!(
            "users and roles, to compare with the other members: checksum {:08x}, authentication {state}",
            trial.content.users
        ));
        report.set_next(format!("Run it on each of the {} members.", survey.members.len()));
    }

    let shortages = trial.shortages()?;
    if !shortages.is_empty() {
        shortages.iter().for_each(|shortage| report.obstacle(shortage));
        report.note("the conversion was not tried");
        return Ok(());
    }
    let room = trial.room();
    let result = trial.convert().context("convert the data")?;
    let demand = result.demand.with_growth();
    let of = |limit: Option<u64>| limit.map_or_else(|| "no limit".to_owned(), mib);
    let summary = format!(
        "conversion: needs {} of the volume's free {}, {} of the quota ({}), and {} of the memory quota ({})",
        mib(room.space.needed_beside_data(demand.disk)),
        room.space
            .free
            .map_or_else(|| "space".to_owned(), |free| format!("{} MiB", free >> 20)),
        mib(demand.store),
        of(room.limits.quota),
        mib(demand.state),
        memory_quota(&subject.plan)
    );
    report.check(room.shortages(demand), summary);
    report.note(pause(config, &result, survey.members.len()));
    report.note(format_args!(
        "the way back will need {} of free space. Deleting member.etcd after the switch frees about as much",
        mib(result.way_back_bytes)
    ));
    Ok(())
}

fn memory_quota(plan: &Plan) -> String {
    let limit = plan.limit;
    format!(
        "{}, with the {}'s {}",
        mib(plan.state as u64),
        limit.source,
        mib(limit.bytes)
    )
}

/// All members check their files at once. Then the founder converts, and sends the result. That takes about as long
/// as the conversion.
fn pause(config: &Config, result: &TrialResult, members: usize) -> String {
    let alone = result.check_time + result.conversion_time + config.election_timeout * ELECTIONS_OF_OVERHEAD;
    let whole_secs = |duration: Duration| duration.as_secs_f64().ceil();
    if members == 1 {
        return format!("pause: about {} s from the member's start", whole_secs(alone));
    }
    let sent_bytes = result.demand.store * (members as u64 - 1);
    let over_slow_link = Duration::from_secs(sent_bytes / SLOW_LINK_BYTES_PER_SEC).max(result.conversion_time);
    let fast = whole_secs(alone + result.conversion_time);
    let slow = whole_secs(alone + over_slow_link);
    let mut text = format!("pause: about {fast} s from the last member's start");
    if slow > fast {
        text += &format!(
            ", or {slow} s at 1 Gbit/s, because one member sends {}",
            mib(sent_bytes)
        );
    }
    text
}
