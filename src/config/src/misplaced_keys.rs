//! Finds bootstrap settings that a configuration file has in a place where nothing reads them. Without such a setting,
//! each member would found a cluster of its own.

use std::collections::HashSet;

use super::file::{key_path, node_of};
use super::flags::{Flag, TABLE};
use super::yaml::{Document, Node};

/// The flags that decide with whom a member founds its cluster.
const BOOTSTRAP_FLAGS: [&str; 10] = [
    "initial-cluster",
    "initial-cluster-state",
    "initial-cluster-token",
    "initial-cluster-size",
    "initial-advertise-peer-urls",
    "discovery",
    "discovery-token",
    "discovery-endpoints",
    "discovery-srv",
    "discovery-srv-name",
];

/// Returns a sentence for each setting that is only in a wrong place.
pub(super) fn find(document: &Document, root: usize) -> Vec<String> {
    let has_value = |at: &usize| match document.node(*at) {
        Node::Text(text) => !text.is_empty(),
        Node::Null | Node::Map(_) => false,
        _ => true,
    };
    let mut unset = Vec::from_iter(TABLE.iter().filter(|flag| BOOTSTRAP_FLAGS.contains(&flag.name)));
    unset.retain(|flag| node_of(flag, document, root).filter(has_value).is_none());
    let mut found = Vec::new();
    // Aliases can lead to one mapping in very many ways.
    let mut visited = HashSet::from([root]);
    let mut maps = vec![(String::new(), root)];
    while let Some((block, map)) = maps.pop() {
        let Node::Map(entries) = document.node(map) else {
            continue;
        };
        for (name, at) in entries {
            let path = format!("{block}{name}");
            if !has_value(at) {
                if visited.insert(*at) {
                    maps.push((format!("{path}."), *at));
                }
            } else if let Some(flag) = unset.iter().find(|flag| is_meant(flag, &path)) {
                found.push(format!("{path} must be {}", key_path(flag)));
            }
        }
    }
    found
}

/// Whether the last key of `path` is the flag, its variable, or its nested key.
fn is_meant(flag: &Flag, path: &str) -> bool {
    let path = path.to_ascii_lowercase().replace('_', "-");
    let (block, key) = path.rsplit_once('.').unwrap_or(("", &path));
    let key = key.trim_start_matches('-');
    let key = key.strip_prefix("etcd-").unwrap_or(key);
    key == flag.name || block.contains("discovery") && flag.name.strip_prefix("discovery-") == Some(key)
}
