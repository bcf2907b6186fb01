//! An imported member keeps the name and the peer URLs of the old one, unless flags give others.

use anyhow::bail;

use super::database::OldCluster;
use super::{Input, Settings};

const DEFAULT_NAME: &str = "default";
const DEFAULT_URL: &str = "http://localhost:2380";

impl Settings<'_> {
    /// Whether a part of the new membership comes from the old member.
    pub(super) fn inherits(&self) -> bool {
        let flags = [&self.name, &self.initial_cluster, &self.initial_advertise_peer_urls];
        matches!(self.input, Input::Member { .. }) && flags.iter().any(|flag| flag.is_empty())
    }

    /// These settings without empty parts.
    pub(super) fn inherit(&self, old: &OldCluster, warnings: &mut Vec<String>) -> anyhow::Result<Self> {
        let mut new = self.clone();
        if !self.inherits() {
            return Ok(new);
        }
        let member = old.members.get(&old.member);
        if new.name.is_empty() {
            let old_name = member.map(|member| &member.name[..]).filter(|name| !name.is_empty());
            // All members are created from one directory, so its name does not say which of several this one is.
            let is_alone = |name: &&str| self.listed().all(|(listed, _)| listed == *name);
            new.name = old_name.filter(is_alone).unwrap_or(DEFAULT_NAME).to_owned();
        }
        if new.initial_advertise_peer_urls.is_empty() {
            let listed = self.listed().filter(|(name, _)| *name == new.name);
            let listed: Vec<_> = listed.map(|(_, url)| url.to_owned()).collect();
            let urls = Some(listed)
                .filter(|urls| !urls.is_empty())
                .or_else(|| member?.peer_urls.clone());
            new.initial_advertise_peer_urls = urls.map(|urls| urls.join(",")).unwrap_or_else(|| {
                warnings.push(format!(
                    "the old member's peer URLs are not in its data, so the new one has {DEFAULT_URL}"
                ));
                DEFAULT_URL.to_owned()
            });
        }
        if new.initial_cluster.is_empty() {
            let pairs = new
                .initial_advertise_peer_urls
                .split(',')
                .map(|url| format!("{}={url}", new.name));
            new.initial_cluster = pairs.collect::<Vec<_>>().join(",");
            if let count @ 2.. = old.members.len() {
                bail!(
                    "this is one of {count} members, and a cluster of it alone would accept writes beside the others. To \
                     replace etcd on the same machines, import nothing: start Quorate on each member's directory. To \
                     make a new cluster, stop all members, and name the new ones with --initial-cluster, such as \
                     --initial-cluster={}",
                    new.initial_cluster
                );
            }
        }
        Ok(new)
    }

    /// The names and URLs in `--initial-cluster`.
    fn listed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.initial_cluster.split(',').filter_map(|pair| pair.split_once('='))
    }
}
