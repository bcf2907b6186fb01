//! Builds the bootstrap settings from the `--initial-cluster…` and `--discovery…` flags.

use quorate_datadir::Superseded;
use quorate_types::ClusterId;
use quorate_types::Lineage;

use super::{DEFAULT_NAME, duration, given_list, path};
use crate::flags::{TABLE, find};
use crate::settings::Settings;
use crate::{ClusterState, Config, Discovery, Exit, KeyDiscovery, Redacted, Srv};

/// With a name of its own and no `--initial-cluster`, a member founds a cluster alone.
pub(super) fn initial_cluster(settings: &Settings) -> String {
    let given = settings.text("initial-cluster");
    let is_default = find("initial-cluster").is_some_and(|index| given == TABLE[index].default);
    let is_named = |flag: &&str| !settings.text(flag).is_empty();
    let from_elsewhere = ["discovery", "discovery-srv", "discovery-srv-name"]
        .iter()
        .any(is_named)
        || !given_list(settings, "discovery-endpoints").is_empty();
    if is_default && from_elsewhere {
        return String::new();
    }
    let name = settings.text("name");
    if !is_default || name == DEFAULT_NAME {
        return given;
    }
    let name = if name.is_empty() { DEFAULT_NAME } else { &name };
    let urls = settings.urls("initial-advertise-peer-urls");
    urls.iter()
        .map(|url| format!("{name}={url}"))
        .collect::<Vec<_>>()
        .join(",")
}

/// Only one source may name the founding members. The text is that of etcd's releases that have these flags.
pub(super) fn check_discovery(settings: &Settings, config: &Config) -> Result<(), Exit> {
    let given = |flag: &str| !settings.text(flag).is_empty();
    let endpoints = given_list(settings, "discovery-endpoints");
    let sources = [
        !config.initial_cluster.is_empty(),
        given("discovery"),
        given("discovery-srv"),
        !endpoints.is_empty(),
    ];
    if sources.into_iter().filter(|given| *given).count() > 1 {
        let other = if given("discovery") {
            "discovery"
        } else {
            "discovery-endpoints"
        };
        return Err(Exit::refused(format_args!(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"{other}\" or \
             \"discovery-srv\""
        )));
    }
    if given("discovery-token") == endpoints.is_empty() {
        return Err(Exit::refused(
            "both --discovery-token and --discovery-endpoints must be set",
        ));
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return Err(Exit::refused("--discovery-endpoints must not contain empty endpoints"));
    }
    Ok(())
}

/// If several are given, [`check_discovery`] refuses them.
pub(super) fn discovery(settings: &Settings) -> Discovery {
    let domain = settings.text("discovery-srv");
    let url = settings.text("discovery");
    if !url.is_empty() {
        let proxy = settings.text("discovery-proxy");
        let ca = path(settings, "discovery-cacert");
        return Discovery::Url { url, proxy, ca };
    }
    let endpoints = given_list(settings, "discovery-endpoints");
    if !endpoints.is_empty() {
        return Discovery::Keys(Box::new(key_discovery(settings, endpoints)));
    }
    if domain.is_empty() {
        Discovery::None
    } else {
        Discovery::Srv(Srv {
            domain,
            service_name: settings.text("discovery-srv-name"),
        })
    }
}

fn key_discovery(settings: &Settings, endpoints: Vec<String>) -> KeyDiscovery {
    let user = settings.text("discovery-user");
    let password = settings.text("discovery-password");
    // As for etcdctl, the password may follow the name.
    let (user, password) = match user.split_once(':') {
        Some((name, rest)) if password.is_empty() => (name.to_owned(), rest.to_owned()),
        _ => (user, password),
    };
    KeyDiscovery {
        token: Redacted(settings.text("discovery-token")),
        endpoints,
        dial_timeout: duration(settings, "discovery-dial-timeout").unwrap_or_default(),
        request_timeout: duration(settings, "discovery-request-timeout").unwrap_or_default(),
        insecure: settings.bool("discovery-insecure-transport"),
        skip_tls_verify: settings.bool("discovery-insecure-skip-tls-verify"),
        cert: path(settings, "discovery-cert"),
        key: path(settings, "discovery-key"),
        ca: path(settings, "discovery-cacert"),
        user: Redacted(user),
        password: Redacted(password),
    }
}

pub(super) fn cluster_state(settings: &Settings) -> Result<ClusterState, Exit> {
    // Flags and variables accept only valid states, so only a file can have another one.
    match settings.text("initial-cluster-state").as_str() {
        "new" | "" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        "auto" => Ok(ClusterState::Auto),
        other => Err(Exit::refused(format_args!("unexpected clusterState {other:?}"))),
    }
}

pub(super) fn expected_cluster(settings: &Settings) -> Result<Option<ClusterId>, Exit> {
    cluster_id(settings, "expect-cluster-id")
}

fn cluster_id(settings: &Settings, flag: &'static str) -> Result<Option<ClusterId>, Exit> {
    let text = settings.text(flag);
    match hexadecimal(&text) {
        None if !text.is_empty() => Err(Exit::refused(format_args!(
            "--{flag}={text:?} is no cluster id: give the hexadecimal number that members log as cluster-id"
        ))),
        id => Ok(id.map(ClusterId)),
    }
}

fn hexadecimal(text: &str) -> Option<u64> {
    let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u64::from_str_radix(text, 16).ok().filter(|id| is_hex && *id > 0)
}

pub(super) fn is_forced_by_name(settings: &Settings) -> bool {
    let member = settings.text("force-new-cluster-member");
    !member.is_empty() && member == settings.text("name")
}

pub(super) fn superseded(settings: &Settings) -> Result<Superseded, Exit> {
    let lineage = |text: &String| {
        hexadecimal(text).or((text == "0").then_some(0)).map(Lineage).ok_or_else(|| {
            Exit::refused(format_args!(
                "--superseded-lineages has {text:?}: give the hexadecimal numbers that /quorate/member shows as lineage"
            ))
        })
    };
    let lineages = settings.list("superseded-lineages");
    let superseded = Superseded {
        by_cluster: cluster_id(settings, "restored-cluster-id")?,
        lineages: lineages
            .iter()
            .filter(|text| !text.is_empty())
            .map(lineage)
            .collect::<Result<_, _>>()?,
    };
    // Without the expected id, members that have moved their data aside could found an empty cluster.
    let expected = expected_cluster(settings)?;
    let is_bound = expected.is_some() && superseded.by_cluster.is_none_or(|restored| Some(restored) == expected);
    if superseded != Superseded::default() && (!is_bound || !settings.text("wal-dir").is_empty()) {
        return Err(Exit::refused(
            "--restored-cluster-id and --superseded-lineages need --expect-cluster-id with the id of the new cluster, \
             and do not work with --wal-dir",
        ));
    }
    Ok(superseded)
}

/// With `--initial-cluster-state=auto`, founders must be a fixed list, and members must reach each other before they
/// have data.
pub(super) fn check_auto(config: &Config) -> Result<(), Exit> {
    let is_auto = config.initial_cluster_state == ClusterState::Auto;
    let in_dns = matches!(config.discovery, Discovery::Srv(_));
    if config.initial_cluster_size.is_some() && !(is_auto && in_dns) {
        return Err(Exit::refused(
            "--initial-cluster-size has a meaning only with --initial-cluster-state=auto and --discovery-srv: any other \
             source names the founding members itself",
        ));
    }
    if is_auto && in_dns && config.initial_cluster_size.is_none() && config.expected_cluster.is_none() {
        return Err(Exit::refused(
            "--initial-cluster-state=auto with --discovery-srv needs --initial-cluster-size, because DNS does not say how \
             many members found the cluster",
        ));
    }
    // The socket of a unix URL is bound only after the member knows its cluster.
    match config.listen_peer_urls.iter().find(|url| url.scheme.is_unix()) {
        Some(url) if is_auto => Err(Exit::refused(format_args!(
            "--initial-cluster-state=auto needs peer URLs with http or https, and --listen-peer-urls has {url}"
        ))),
        _ => Ok(()),
    }
}
