//! Checks a member's settings and the files that they name, with the functions that its start would call.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_cluster::bootstrap;
use quorate_cluster::peer::dial::Dialer;
use quorate_config::{ClusterState, Config, Discovery, tls};
use quorate_datadir::addresses::system_resolve;
use quorate_datadir::convert::Trial;
use quorate_datadir::{Contents, DataDir, initial_cluster, inspect};
use quorate_runtime::logging::Output;
use quorate_runtime::tls::ServerTls;
use rustix::fs::{Access, AtFlags, CWD, accessat};

use super::report::Report;
use super::subject::Subject;
use crate::access::authentication::Users;
use crate::run::{descriptors, require_auth};

/// Returns the dialer and the TLS of the peer ports, if both can be used.
pub fn check(subject: &Subject, report: &mut Report) -> Option<(Dialer, Option<Arc<ServerTls>>)> {
    let config = &subject.config;
    let remedy = |refusal| format!("{refusal}. Quorate does not start with this flag: remove it, or correct it");
    let mut obstacles = Vec::from_iter(subject.refused_flags.iter().map(remedy));
    obstacles.extend(subject.gaps());
    if config.is_suspended {
        obstacles.push("--suspend-start keeps the member from starting: remove it".to_owned());
    }
    let mut errors = Vec::new();
    errors.extend(descriptors::check(subject.open_files_max).err());
    errors.extend(Users::open(config).err());
    let is_rotated = config.log.rotation.is_some();
    let logs = config.log.outputs.iter().map(|output| (output, is_rotated));
    let logs = logs.chain(config.audit.iter().map(|audit| (&audit.output, true)));
    errors.extend(logs.filter_map(|(output, is_rotated)| check_log(output, is_rotated).err()));
    match tls::client_listeners(config) {
        Ok(clients) => {
            errors.extend(tls::metrics_listeners(config, &clients).err());
            let expired = clients.and_then(|clients| clients.check_validity().err());
            // Clients keep their connections to etcd, but must open new ones after the switch. They can't verify a
            // generated certificate anyway.
            let expired = expired.filter(|_| !config.client_tls.is_self_signed());
            obstacles.extend(expired.map(|error| format!("{error}: renew it, because clients will refuse it")));
        }
        Err(error) => errors.push(error),
    }
    let network = tls::peer_listeners(config).and_then(|listener| Ok((Dialer::new(config)?, listener)));
    let network = network.map_err(|error| errors.push(error)).ok();
    obstacles.extend(errors.iter().map(|error| format!("Quorate would not start: {error:#}")));
    report.check(obstacles, "settings and certificates");
    subject.warnings.iter().for_each(|warning| report.note(warning));
    network
}

/// Checks that the settings lead to the member's store and log. Without data, checks the settings of a first start.
pub fn check_directories(config: &Config, report: &mut Report) {
    let (root, wal_dir) = (&config.data_dir, config.wal_dir.as_deref());
    let name = root.display();
    if Trial::is_possible(root, wal_dir) {
        return report.note(format_args!("{name} has etcd's data, which `quorate rehearse` checks"));
    }
    let checked = inspect(root, wal_dir)
        .map_err(Into::into)
        .and_then(|contents| match contents {
            Contents::Empty => {
                report.note(format_args!(
                    "{name} has no data, so the start will create a new member"
                ));
                check_first_start(config)
            }
            Contents::Ready(record) | Contents::Quarantined(record) => {
                bootstrap::check_restart(config, &record)?;
                let (_, log) = DataDir::files(root, wal_dir);
                let is_foreign = DataDir::has_foreign_log(root, wal_dir, &record)?;
                ensure!(!is_foreign, "{} has the log of another member", log.display());
                Ok(())
            }
            Contents::Removed(_) => {
                report.note("the cluster has removed this member");
                Ok(())
            }
        });
    let obstacle = checked.err().map(|error| format!("Quorate would not start: {error:#}"));
    report.check(Vec::from_iter(obstacle), format_args!("the data directory {name}"));
}

fn check_first_start(config: &Config) -> Result<()> {
    let state = config.initial_cluster_state;
    if config.force_new_cluster && state != ClusterState::Auto {
        bail!(bootstrap::Error::NothingToForce(config.data_dir.clone()));
    }
    match (&config.discovery, state) {
        (Discovery::None, ClusterState::New) => {
            initial_cluster::found(&config.founding(), &system_resolve, Duration::ZERO)?;
        }
        (Discovery::None, ClusterState::Existing) => {
            let others = initial_cluster::join(&config.founding())?.other_urls();
            ensure!(!others.is_empty(), "--initial-cluster names no other member to join");
        }
        // The list of members may come from elsewhere.
        _ => {}
    }
    if let Some(file) = config.root_password_file.as_deref().filter(|_| config.require_auth) {
        require_auth::read_password(file)?;
    }
    Ok(())
}

/// etcd keeps its file open, so it does not notice a new owner. Creates nothing.
fn check_log(output: &Output, is_rotated: bool) -> Result<()> {
    let Output::File(path) = output else {
        return Ok(());
    };
    let path = Path::new(".").join(path);
    let may_write = |path: &Path| accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS).map_err(io::Error::from);
    let result = if path.is_dir() {
        Err(io::ErrorKind::IsADirectory.into())
    } else if path.exists() {
        may_write(&path)
    } else {
        // Only a rotated log gets its missing directories.
        let mut directories = path.ancestors().skip(1);
        let directory = directories.find(|directory| !is_rotated || directory.exists());
        directory.map_or(Ok(()), may_write)
    };
    result.with_context(|| format!("open the log file {}", path.display()))
}
