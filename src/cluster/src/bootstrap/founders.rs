//! Chooses where a member without data learns of the founding members: from `--initial-cluster`, DNS or a discovery
//! service.

use std::borrow::Cow;

use super::discovery::{self, Entry};
use super::{Error, Sources, initial_cluster, srv};
use quorate_config::{ClusterState, Config, Discovery};

/// Puts the founding members into the settings as if `--initial-cluster` had listed them. Blocks.
pub fn settle<'c>(config: &'c Config, sources: &Sources<'_>) -> Result<Cow<'c, Config>, Error> {
    match &config.discovery {
        Discovery::None => Ok(Cow::Borrowed(config)),
        Discovery::Srv(srv) => {
            let Sources { lookup, resolve, .. } = *sources;
            let initial_cluster = srv::initial_cluster(config, srv, lookup, resolve, sources.resolve_timeout)?;
            Ok(Cow::Owned(Config {
                initial_cluster,
                ..config.clone()
            }))
        }
        Discovery::Url { url, .. } => discover(config, url, sources),
        Discovery::Keys(keys) => discover(config, &keys.token.0, sources),
    }
}

/// This member's entry at a discovery service, and the settings as if the member were alone. As in etcd, `token` is
/// also the one from which the ids are computed.
pub fn entry(config: &Config, token: &str, sources: &Sources<'_>) -> Result<(Config, Entry), Error> {
    let settings = Config {
        initial_cluster: config.own_entry(),
        initial_cluster_token: token.to_owned(),
        ..config.clone()
    };
    let alone = initial_cluster::found(&settings.founding(), sources.resolve, sources.resolve_timeout)?;
    let ours = Entry {
        id: alone.member_id(),
        value: settings.initial_cluster.clone(),
    };
    Ok((settings, ours))
}

/// Finds the other founders at a discovery service.
fn discover<'c>(config: &Config, token: &str, sources: &Sources<'_>) -> Result<Cow<'c, Config>, Error> {
    let (mut settings, ours) = entry(config, token, sources)?;
    // A member that joins a running cluster is not one of its founders.
    if config.initial_cluster_state == ClusterState::New {
        let service = (sources.discovery)(&config.discovery)?;
        settings.initial_cluster = discovery::join(&*service, &ours)?;
    }
    Ok(Cow::Owned(settings))
}
