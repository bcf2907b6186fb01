//! Rehearses `quoratectl to-etcd` for a running member of Quorate. Only that process can read its store, so it counts
//! the pages of etcd's database, with the code that would write them.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Result, bail};
use http::StatusCode;
use quorate_cluster::bootstrap::conversion::{self, WAY_BACK_PATH};
use quorate_cluster::peer::dial::Dialer;
use quorate_config::{ClusterState, Config, portability};
use quorate_datadir::convert::room::{Room, Space, mib};
use quorate_datadir::convert::{Trial, WayBack};
use quorate_datadir::{Contents, inspect};

use super::etcd_peer;
use super::report::Report;
use super::subject::Subject;

/// The member reads the metadata of all its rows.
const COUNT_TIMEOUT: Duration = Duration::from_secs(600);
/// What etcd takes beside the pages of its database.
const ETCD_MEMORY_BYTES: u64 = 128 << 20;

pub async fn rehearse(subject: &Subject, report: &mut Report) -> Result<()> {
    let config = &subject.config;
    let wal_dir = config.wal_dir.as_deref();
    let mut obstacles = subject.refused_flags.clone();
    obstacles.extend(portability::refused_by_etcd(&subject.flags, |name| {
        std::env::var(name).ok()
    }));
    if config.initial_cluster_state == ClusterState::Auto {
        obstacles.push("etcd has no --initial-cluster-state=auto: set it to existing".to_owned());
    }
    let limiting = portability::of_some_versions(&subject.flags);
    let oldest = limiting.iter().map(|(_, minors)| *minors.start()).fold(4, u32::max);
    let newest = limiting.iter().map(|(_, minors)| *minors.end()).fold(7, u32::min);
    if oldest > newest {
        obstacles.push("no version of etcd has all of these flags: remove those that yours lacks".to_owned());
    }
    for (flag, _) in &limiting {
        let successor = flag.strip_prefix("experimental-");
        if let Some(successor) = successor.filter(|name| portability::has_flag(&subject.flags, name)) {
            obstacles.push(format!("etcd refuses --{flag} together with --{successor}: remove one"));
        }
    }
    report.check(
        obstacles,
        format_args!("settings: flags of {}", etcd_versions(oldest..=newest)),
    );
    for (flag, minors) in limiting {
        report.note(format_args!("--{flag} exists only in {}", etcd_versions(minors)));
    }
    let layout = Trial::layout_obstacles(&config.data_dir, wal_dir);
    layout
        .iter()
        .for_each(|error| report.obstacle(format_args!("{error:#}")));

    let way_back = ask_member(config).await?;
    if way_back.is_quarantined {
        report.obstacle(
            "this member's data differ from the cluster's: disarm the CORRUPT alarm, so that it takes a copy",
        );
    } else if way_back.has_corrupt_alarm {
        report.obstacle("etcd would keep the CORRUPT alarm, and refuse writes: remove its cause, and disarm it");
    }
    if way_back.is_incomplete_standby {
        report.obstacle("this is a standby that has only a part of its source's data: let it load the rest");
    }
    // Only the releases of etcd that keep v2 data have this flag.
    let is_for_v2 = portability::has_flag(&subject.flags, "enable-v2") || std::env::var_os("ETCD_ENABLE_V2").is_some();
    match (way_back.has_v2_data, is_for_v2 && config.enable_v2) {
        (true, true) => report.note("the cluster has v2 keys or users, so go back to etcd 3.4 or 3.5"),
        (true, false) => report.obstacle(
            "the cluster has v2 keys or users, with which etcd 3.6 does not start, and which 3.7 drops: delete them, or go \
             back to etcd 3.4 or 3.5, and rehearse with --enable-v2",
        ),
        (false, _) => {}
    }
    if way_back.has_tenant_limits {
        report.note("etcd does not enforce the limits of prefixes and users");
    }
    let room = Room {
        limits: conversion::resources(config, &subject.plan).limits,
        space: Space::of(&config.data_dir, wal_dir),
    };
    let summary = format!(
        "conversion: etcd's database takes {}, and needs {} of free space",
        mib(way_back.database_bytes),
        mib(room.space.needed_beside_data(way_back.disk_bytes()))
    );
    report.check(way_back.shortages(&room), summary);
    if room.limits.memory < way_back.database_bytes + ETCD_MEMORY_BYTES {
        report.note(format_args!(
            "etcd maps its whole database, so raise the memory limit of {} to {} or more",
            mib(room.limits.memory),
            mib(way_back.database_bytes + ETCD_MEMORY_BYTES)
        ));
    }
    report.set_next(match way_back.members {
        1 => "Stop the clients before you stop the member.".to_owned(),
        members => format!("Run it on each of the {members} members. Stop the clients before you stop any member."),
    });
    Ok(())
}

fn etcd_versions(minors: RangeInclusive<u32>) -> String {
    let versions = Vec::from_iter(minors.map(|minor| format!("3.{minor}")));
    format!("etcd {}", versions.join(", "))
}

async fn ask_member(config: &Config) -> Result<WayBack> {
    let own = match inspect(&config.data_dir, config.wal_dir.as_deref())? {
        Contents::Ready(record) | Contents::Quarantined(record) => record.member,
        Contents::Removed(_) | Contents::Empty => bail!("the cluster has removed this member, so it has no way back"),
    };
    let dialer = Dialer::for_own_member(config)?;
    let mut errors = Vec::new();
    for url in config
        .initial_advertise_peer_urls
        .iter()
        .chain(&config.listen_peer_urls)
    {
        let error = match etcd_peer::get(&dialer, url, WAY_BACK_PATH, COUNT_TIMEOUT).await {
            Ok(response) => match (response.status(), serde_json::from_slice::<WayBack>(response.body())) {
                (StatusCode::OK, Ok(way_back)) if way_back.member == own.0 => return Ok(way_back),
                (StatusCode::OK, _) => "another member responds".to_owned(),
                (StatusCode::NOT_FOUND, _) => "its release has no rehearsal, so upgrade it first".to_owned(),
                (StatusCode::SERVICE_UNAVAILABLE, _) => "it does not serve".to_owned(),
                (status, _) => format!("HTTP status {status}"),
            },
            Err(error) => format!("{error:#}"),
        };
        errors.push(format!("{url} ({error})"));
    }
    errors.dedup();
    bail!(
        "the member must serve, and respond at one of its peer URLs, but it does not at {}",
        errors.join(", ")
    )
}
