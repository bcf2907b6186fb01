//! Finds bootstrap settings that a configuration file has under a key which nothing reads. Without such a setting,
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
        Node::List(items) => !items.is_empty(),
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
                found.push(match key_path(flag) {
                    right if right == path => format!("a later, empty {path} replaces this one"),
                    right => format!("{path} must be {right}"),
                });
            }
        }
    }
    found
}

/// Whether `path` ends like the flag, its variable or its nested key, in any spelling and with at most one typo.
fn is_meant(flag: &Flag, path: &str) -> bool {
    let letters = |text: &str| {
        text.replace(|letter: char| !letter.is_alphanumeric(), "")
            .to_lowercase()
    };
    let nested = key_path(flag);
    let mut names = vec![letters(flag.name)];
    // `token` alone is too common a word, unless it has slipped out of its block.
    if let Some((_, inner)) = nested.split_once('.') {
        let last = inner.rsplit('.').next().unwrap_or(inner);
        if path == inner || path.contains("discovery") && path.ends_with(&format!(".{last}")) {
            return true;
        }
        names.push(letters(&nested));
    }
    let ends = std::iter::once(path).chain(path.match_indices('.').map(|(at, _)| &path[at..]));
    ends.map(letters).any(|end| {
        let end = end.strip_prefix("etcd").unwrap_or(&end);
        names.iter().any(|name| strsim::osa_distance(end, name) <= 1)
    })
}
