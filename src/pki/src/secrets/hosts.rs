//! The hosts that the certificates of a cluster are valid for.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::Role;
use crate::names::{Host, Service};

use super::ClusterName;

/// One certificate serves all members, so it has wildcards. `extra`: more names for clients.
pub fn of(role: Role, name: ClusterName<'_>, extra: &[Host]) -> Vec<Host> {
    let ClusterName {
        cluster,
        namespace,
        domain,
    } = name;
    // The name of a StatefulSet is always valid here.
    let Ok(pods) = format!("{cluster}.{namespace}").parse::<Service>() else {
        return Vec::new();
    };
    match role {
        Role::Client => Vec::new(),
        Role::Peer => pods.pod_hosts(domain),
        Role::Server => {
            let mut hosts = pods.pod_hosts(domain);
            hosts.extend(pods.sibling_hosts(&format!("{cluster}-client"), domain));
            hosts.extend([
                Host::Dns("localhost".to_owned()),
                Host::Ip(Ipv4Addr::LOCALHOST.into()),
                Host::Ip(Ipv6Addr::LOCALHOST.into()),
            ]);
            for host in extra {
                if !hosts.contains(host) {
                    hosts.push(host.clone());
                }
            }
            hosts
        }
    }
}

/// Names and addresses apart.
pub fn split(hosts: Vec<Host>) -> (Vec<String>, Vec<String>) {
    let (names, addresses): (Vec<_>, Vec<_>) = hosts.into_iter().partition(|host| matches!(host, Host::Dns(_)));
    let text = |hosts: Vec<Host>| hosts.iter().map(Host::to_string).collect();
    (text(names), text(addresses))
}
