//! The inexact import of v2 keys: to another cluster's v2 API, or to its v3 API. [`listing`] serves the exact one.
//!
//! The server lists no hidden keys (those with a name that begins with `_`), so they are not copied, unless --prefix
//! names them.

mod listing;
mod mirror;
mod quotas;
pub(crate) mod receipt;
mod target;

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail, ensure};
use http::Method;
use quorate_stream::plan::SAME_CLUSTER;
use quorate_types::proto::quorate::Bump;

pub use self::listing::source;
use self::mirror::Mirror;
use self::receipt::{Listed, Receipt};
use self::target::{Destination, Target};
use super::cutover::Cutover;
use super::{Difference, EMPTY_SOURCE, Options, bump, logins, occupied};
use crate::{Cluster, Report};
use quorate_client::v2::keys::{Node, parse_response, path};
use quorate_client::v2::{Body, Client, Error};

pub const UNREADABLE: &str = "not copied: hidden keys (names that begin with _) and the users of the v2 API, which the \
                              old cluster does not list. `import --data-dir` takes them";

/// A key or a directory of the old cluster.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    value: Option<String>,
    /// Seconds.
    ttl: Option<i64>,
    /// Changes with each write or refresh: the index, and when it expires.
    version: (u64, Option<String>),
    has_children: bool,
}

type Entries = BTreeMap<String, Entry>;

fn v2_error(error: Error) -> anyhow::Error {
    anyhow!("{error}")
}

/// Collects a node and all below it. `inherits`: a key gets the TTL of a directory above it if that expires first,
/// because v3 has no directories. `above` has that TTL and its end.
fn collect(node: &Node, inherits: bool, above: Option<(i64, &String)>, entries: &mut Entries) {
    let own = node.expiration.as_ref().map(|end| (node.ttl.max(1), end));
    let expiry = above.into_iter().chain(own).min();
    let children = node.nodes.as_deref().unwrap_or_default();
    if !node.key.is_empty() && node.key != "/" {
        let entry = Entry {
            value: (!node.dir).then(|| node.value.clone()),
            ttl: expiry.map(|(ttl, _)| ttl),
            version: (node.modified_index, expiry.map(|(_, end)| end.clone())),
            has_children: !children.is_empty(),
        };
        entries.insert(node.key.clone(), entry);
    }
    for child in children {
        collect(child, inherits, expiry.filter(|_| inherits), entries);
    }
}

/// All nodes at and below `prefix`, and the index of the store at that time.
async fn all(client: &Client, prefix: &str, inherits: bool) -> Result<(Entries, u64)> {
    let query = [("quorum", "true".to_owned()), ("recursive", "true".to_owned())];
    let response = client.send(Method::GET, &path(prefix, &query), Body::None).await;
    let response = match response {
        Ok(response) => parse_response(&response).map_err(v2_error)?,
        Err(ref error @ Error::Key(ref key)) if error.is_missing_key() => return Ok((Entries::new(), key.index)),
        Err(error) => return Err(v2_error(error)),
    };
    let mut entries = Entries::new();
    collect(&response.node, inherits, None, &mut entries);
    Ok((entries, response.index))
}

/// A path as the server spells it, except that the root is empty.
pub fn normalized(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(format!("/{name}")),
        }
    }
    names.concat()
}

/// `/ab` is not within `/a`.
fn is_within(key: &str, directory: &str) -> bool {
    key.strip_prefix(directory)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a key exists, and the index of the store.
async fn look_up(client: &Client, key: &str) -> Result<(bool, u64)> {
    match client
        .send(Method::GET, &path(key, &[("quorum", "true".to_owned())]), Body::None)
        .await
    {
        Ok(response) => Ok((true, parse_response(&response).map_err(v2_error)?.index)),
        Err(ref error @ Error::Key(ref key)) if error.is_key_error() && !error.is_unauthorized() => {
            Ok((false, key.index))
        }
        Err(error) => Err(v2_error(error)),
    }
}

/// Clusters that were founded with the same peer URLs have the same id. So this compares their indexes, and if those
/// fit, looks in one of them for a temporary hidden key of the other. Both clients may read `directory`.
async fn is_one_cluster(from: &Client, to: &Client, directory: &str) -> Result<bool> {
    let probe = format!("/_quoratectl-import-{:016x}", rand::random::<u64>());
    let index = async |client| anyhow::Ok(look_up(client, &format!("{directory}{probe}")).await?.1);
    let before = index(from).await?;
    let between = index(to).await?;
    let after = index(from).await?;
    if !(before..=after).contains(&between) {
        return Ok(false);
    }
    let written = target::put(to, &probe, ("value", ""), Some(600), &[])
        .await
        .map_err(v2_error)?;
    let found = look_up(from, &probe).await;
    target::delete(to, &probe, ("prevIndex", written.to_string())).await?;
    Ok(found?.0)
}

/// Refuses to copy keys to a place where they are copied again.
async fn reject_same_cluster(from: &Client, destination: &Destination, prefix: &str, new_prefix: &str) -> Result<()> {
    let Destination::V2(to) = destination else {
        return Ok(());
    };
    let outer = prefix.min(new_prefix);
    let inner = prefix.max(new_prefix);
    if is_within(inner, outer)
        && is_one_cluster(from, to, inner)
            .await
            .context("check that the clusters differ")?
    {
        bail!(SAME_CLUSTER);
    }
    Ok(())
}

/// `reason`: why the import cannot be exact.
pub async fn run(
    options: &Options,
    source: &impl Cluster,
    settings: &impl Cluster,
    reason: &str,
    output: &mut Report,
) -> Result<()> {
    let reporter = output.reporter.clone();
    let from = source.v2_client().await.context("connect to the old cluster")?;
    let destination = if options.v2_to_v3 {
        Destination::V3(settings.quick_client().await?)
    } else {
        Destination::V2(Box::new(
            settings.v2_client().await.context("connect to the new cluster")?,
        ))
    };
    let prefix = &normalized(&options.prefix);
    let new_prefix = &match &options.dest_prefix {
        Some(given) if options.v2_to_v3 => given.trim_end_matches('/').to_owned(),
        _ => normalized(options.new_prefix()),
    };
    let (entries, index) = all(&from, prefix, options.v2_to_v3)
        .await
        .context("read the old cluster")?;
    let target = Target::new(destination, prefix, new_prefix, options.replace);
    let present = target.entries().await.context("read the new cluster");
    reporter.note(&format!(
        "warning: the import is not exact, because {reason}. The keys get new indexes"
    ));
    reporter.note(&format!("warning: {UNREADABLE}"));
    if present.is_ok() && logins::v2_requires_logins(source, prefix).await? {
        let is_closed = match &target.destination {
            Destination::V2(_) => logins::v2_requires_logins(settings, new_prefix).await?,
            Destination::V3(client) => logins::v3_requires_logins(client).await?,
        };
        ensure!(is_closed, logins::WOULD_BE_OPEN);
    }
    let excess = match &present {
        Ok(present) if present.is_empty() || options.replace => {
            quotas::exceeded(settings, &target, &entries, present, &*reporter).await?
        }
        _ => None,
    };
    if options.dry_run {
        list(&entries, &target, output);
        match present.map(|present| present.len()) {
            Ok(count) => options.preview(
                count as i64,
                (count > 0 && !options.replace).then(|| occupied(count)).or(excess),
                output,
            ),
            Err(error) => options.preview(0, Some(format!("{error:#}")), output),
        }
        return Ok(());
    }
    let present = present?;
    reject_same_cluster(&from, &target.destination, prefix, new_prefix).await?;
    if let Some(excess) = excess {
        bail!(excess);
    }
    if !present.is_empty() {
        if !options.replace {
            let found = compare(&entries, &target).await.context("compare the clusters")?;
            if found.count > 0 {
                bail!(occupied(present.len()));
            }
            found.report(output)?;
            output.line("nothing was copied");
            return Ok(());
        }
        ensure!(!entries.is_empty(), EMPTY_SOURCE);
        target.validate(&entries).await.context("nothing was deleted")?;
    }
    if let Destination::V2(new) = &target.destination {
        Receipt::remove_outdated(new, prefix, !present.is_empty()).await?;
    }
    if !present.is_empty() {
        target
            .clear(&present)
            .await
            .context("delete the keys of the new cluster")?;
        reporter.note(&format!("deleted {} keys of the new cluster", present.len()));
    }
    let mut mirror = Mirror {
        from: &from,
        reporter: &*reporter,
        prefix,
        inherits: options.v2_to_v3,
        target,
        copied: Entries::new(),
        index,
        changes: 0,
    };
    mirror.copy(entries).await?;
    reporter.note(&format!("copied the keys of index {index}"));
    let mut cutover = Cutover::of_v2();
    if options.follow {
        mirror.follow(cutover.wait_for_operator(&*reporter)).await?;
    }
    let ended = cutover.run(&mut mirror, &*reporter).await;
    ended.map_err(|error| anyhow!("{error}. The next run needs --replace"))?;
    // The name of a new entry of a queue is the index, so it must be higher than those of the copied ones.
    let v2_index = mirror.index;
    if !options.v2_to_v3
        && let Err(why) = bump(settings, Bump { revision: 0, v2_index }).await?
    {
        output.warn(format_args!(
            "the index could not be moved past the old cluster's, because {why}: new entries of queues may sort first"
        ));
    }
    let found = compare(&mirror.copied, &mirror.target)
        .await
        .context("compare the clusters")?;
    // The import of the v3 data can't list the keys below a hidden prefix.
    if let Destination::V2(new) = &mirror.target.destination
        && found.count == 0
        && !prefix.contains("/_")
    {
        let listed = mirror.copied.iter().map(|(key, entry)| Listed {
            key,
            modified_index: entry.version.0,
            has_ttl: entry.ttl.is_some(),
        });
        if let Err(error) = Receipt::of(prefix, mirror.index, listed).write(new).await {
            reporter.note(&format!(
                "warning: an import of the v3 data will not notice later deletions of these keys, because their receipt can't be \
                 written: {error}"
            ));
        }
    }
    found.report(output)
}

fn list(entries: &Entries, target: &Target<'_>, output: &mut Report) {
    for (key, entry) in entries.iter().filter(|(_, entry)| !entry.has_children) {
        let kind = entry.value.as_ref().map_or(", an empty directory", |_| "");
        let ttl = entry.ttl.map_or_else(String::new, |ttl| format!(", ends in {ttl} s"));
        output.line(format_args!("{key} -> {}{kind}{ttl}", target.renamed(key)));
    }
}

async fn compare(entries: &Entries, target: &Target<'_>) -> Result<Difference> {
    let mut destination = target.entries().await?;
    let mut found = Difference::default();
    for (key, entry) in entries.iter().filter(|(_, entry)| !entry.has_children) {
        if matches!(target.destination, Destination::V3(_)) && entry.value.is_none() {
            continue;
        }
        match destination.remove(&target.renamed(key)) {
            Some(value) if value == entry.value => found.equal += 1,
            _ => found.add(key.as_bytes()),
        }
    }
    destination.keys().for_each(|key| found.add(key.as_bytes()));
    Ok(found)
}

/// The names directly below `prefix`, each with a slash before it.
fn top_names(keys: &BTreeMap<String, Option<String>>, prefix: &str) -> Vec<String> {
    let prefix = prefix.trim_end_matches('/');
    let names = keys
        .keys()
        .filter_map(|key| key.strip_prefix(prefix)?.split('/').nth(1));
    let mut names: Vec<_> = names.map(|name| format!("/{name}")).collect();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(key: &str, ttl: i64, nodes: Option<Vec<Node>>) -> Node {
        Node {
            key: key.to_owned(),
            dir: nodes.is_some(),
            value: if nodes.is_some() { "" } else { "v" }.to_owned(),
            ttl,
            expiration: (ttl > 0).then(|| format!("in {ttl} s")),
            nodes,
            ..Node::default()
        }
    }

    #[test]
    fn only_v3_keys_get_the_ttl_of_the_directory_above_them() {
        let inner = vec![
            node("/d/a", 0, None),
            node("/d/b", 5, None),
            node("/d/e", 0, Some(Vec::new())),
        ];
        let tree = node("", 0, Some(vec![node("/d", 9, Some(inner)), node("/k", 0, None)]));
        let ttls = |inherits| {
            let mut entries = Entries::new();
            collect(&tree, inherits, None, &mut entries);
            assert!(entries.keys().eq(["/d", "/d/a", "/d/b", "/d/e", "/k"]));
            entries.values().map(|entry| entry.ttl).collect::<Vec<_>>()
        };
        assert_eq!(ttls(true), [Some(9), Some(9), Some(5), Some(9), None]);
        assert_eq!(ttls(false), [Some(9), None, Some(5), None, None]);
    }

    #[test]
    fn paths_are_compared_by_whole_names() {
        assert_eq!(
            ["/", "a", "//a/./b/", "/a/../b"].map(normalized),
            ["", "/a", "/a/b", "/b"]
        );
        assert_eq!(
            ["/a", "/a/b", "/ab"].map(|key| is_within(key, "/a")),
            [true, true, false]
        );
        let keys = ["/p/a", "/p/b/1", "/p/b/2"].map(|key| (key.to_owned(), None)).into();
        assert_eq!(top_names(&keys, "/p"), ["/a", "/b"]);
    }
}
