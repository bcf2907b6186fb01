//! What an inexact import has copied, as a hidden key of the new cluster.
//!
//! Its keys get new indexes, and clients may change them afterwards. So a comparison of the two clusters can't tell the
//! import of the v3 data whether the old one has changed since. The receipt can.

use std::collections::BTreeSet;

use anyhow::Result;
use http::Method;
use quorate_client::v2::keys::{parse_response, path};
use quorate_client::v2::{Body, Client};
use serde::{Deserialize, Serialize};

use super::{is_within, target, v2_error};

const DIRECTORY: &str = "/_quoratectl-imports";

/// A key or a directory of the old cluster.
#[derive(Clone, Copy)]
pub struct Listed<'a> {
    pub key: &'a str,
    pub modified_index: u64,
    pub has_ttl: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Receipt {
    prefix: String,
    /// The old cluster's index at the last listing.
    index: u64,
    /// Of the names and indexes of the nodes that never expire.
    checksum: u32,
}

impl Receipt {
    /// `nodes` are sorted by key.
    pub fn of<'a>(prefix: &str, index: u64, nodes: impl Iterator<Item = Listed<'a>>) -> Self {
        let mut expiring = BTreeSet::new();
        let mut checksum = 0;
        for node in nodes.filter(|node| is_within(node.key, prefix)) {
            let parent = node.key.rsplit_once('/').map_or("", |(parent, _)| parent);
            if node.has_ttl || expiring.contains(parent) {
                expiring.insert(node.key);
            } else {
                checksum =
                    crc32c::crc32c_append(checksum, format!("{} {}\n", node.modified_index, node.key).as_bytes());
            }
        }
        let prefix = prefix.to_owned();
        Self {
            prefix,
            index,
            checksum,
        }
    }

    /// Whether the import has copied this node, or needed no copy of this directory above its prefix.
    pub fn covers(&self, key: &str) -> bool {
        is_within(key, &self.prefix) || is_within(&self.prefix, key)
    }

    /// Whether the old cluster's nodes have at most expired since the import.
    pub fn holds_for<'a>(&self, nodes: impl Iterator<Item = Listed<'a>> + Clone) -> bool {
        let is_newer = |node: Listed<'_>| is_within(node.key, &self.prefix) && node.modified_index > self.index;
        !nodes.clone().any(is_newer) && Self::of(&self.prefix, self.index, nodes).checksum == self.checksum
    }

    pub async fn write(&self, new: &Client) -> Result<()> {
        let json = serde_json::to_string(self)?;
        let written = target::put(new, &key_of(&self.prefix), ("value", &json), None, &[]).await;
        written.map(drop).map_err(v2_error)
    }

    /// Empty if there are none, or the user may not read them.
    pub async fn read_all(new: &Client) -> Vec<Self> {
        let listed = new.send(Method::GET, &path(DIRECTORY, &[]), Body::None).await;
        let nodes = listed.ok().and_then(|listed| parse_response(&listed).ok()?.node.nodes);
        let parsed = nodes
            .into_iter()
            .flatten()
            .map(|node| serde_json::from_str(&node.value));
        parsed.filter_map(Result::ok).collect()
    }

    /// Removes the receipts that an import of `prefix` is about to outdate. It may delete the copies of any other with `replace`.
    pub async fn remove_outdated(new: &Client, prefix: &str, replace: bool) -> Result<()> {
        for receipt in Self::read_all(new).await {
            if replace || receipt.prefix == prefix {
                target::delete(new, &key_of(&receipt.prefix), ("dir", "false".to_owned())).await?;
            }
        }
        Ok(())
    }

    /// How many hidden nodes these receipts take.
    pub fn nodes(receipts: &[Self]) -> u64 {
        receipts.len() as u64 + u64::from(!receipts.is_empty())
    }
}

fn key_of(prefix: &str) -> String {
    format!("{DIRECTORY}/{:08x}", crc32c::crc32c(prefix.as_bytes()))
}
