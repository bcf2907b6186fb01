//! The keys of the v2 API, to another cluster's v2 API, or to its v3 API.
//!
//! The server lists no hidden keys (those with a name that begins with `_`), so they are not copied, unless --prefix
//! names them.

mod target;

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail};
use http::Method;
use tokio::time::{Duration, timeout};

use self::target::{Destination, Target};
use super::{Difference, LiveFlags, SAME_CLUSTER, occupied};
use crate::Output;
use crate::etcdctl::GlobalFlags;
use crate::progress::{self, note};
use crate::signals::StopSignal;
use crate::v2::client::{Body, Client, Error};
use crate::v2::keys::{Node, parse_response, path};

/// How long the last changes may take to come.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

const LEFT_OUT: &str = "not copied: hidden keys (names that begin with _), which no server lists, indexes, users and \
                        roles, and v3 keys. `import --data-dir` takes them all";

/// A key or an empty directory of the old cluster.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    value: Option<String>,
    /// Seconds; of the directory above it, if that expires first.
    ttl: Option<i64>,
}

type Entries = BTreeMap<String, Entry>;

fn v2_error(error: Error) -> anyhow::Error {
    anyhow!("{error}")
}

async fn v2_client(settings: &GlobalFlags) -> Result<Client> {
    Client::of(settings).await.map_err(|failure| anyhow!(failure.text))
}

/// Collects all keys below a node. Of directories, only empty ones and those with a TTL count by themselves.
fn collect(node: &Node, ttl: Option<i64>, entries: &mut Entries) {
    let own = (node.ttl > 0).then_some(node.ttl);
    let ttl = ttl.into_iter().chain(own).min();
    let children = node.nodes.as_deref().unwrap_or_default();
    if !node.dir || children.is_empty() {
        let value = (!node.dir).then(|| node.value.clone());
        if !node.key.is_empty() && node.key != "/" {
            entries.insert(node.key.clone(), Entry { value, ttl });
        }
    }
    children.iter().for_each(|child| collect(child, ttl, entries));
}

/// All keys below `prefix`, and the index of the store at that time.
async fn all(client: &Client, prefix: &str) -> Result<(Entries, u64)> {
    let query = [("quorum", "true".to_owned()), ("recursive", "true".to_owned())];
    let response = client.send(Method::GET, &path(prefix, &query), Body::None).await;
    let response = match response {
        Ok(response) => parse_response(&response).map_err(v2_error)?,
        Err(ref error @ Error::Key(ref key)) if error.is_missing_key() => return Ok((Entries::new(), key.index)),
        Err(error) => return Err(v2_error(error)),
    };
    let mut entries = Entries::new();
    collect(&response.node, None, &mut entries);
    Ok((entries, response.index))
}

/// A path as the server spells it, except that the root is empty.
fn normalized(path: &str) -> String {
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
    let (before, between, after) = (index(from).await?, index(to).await?, index(from).await?);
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
    let (outer, inner) = (prefix.min(new_prefix), prefix.max(new_prefix));
    if is_within(inner, outer)
        && is_one_cluster(from, to, inner)
            .await
            .context("check that the clusters differ")?
    {
        bail!(SAME_CLUSTER);
    }
    Ok(())
}

pub async fn run(live: &LiveFlags, source: &GlobalFlags, destination: &GlobalFlags, output: &mut Output) -> Result<()> {
    if live.stop_writes {
        bail!("--stop-writes works for the v3 API only: stop the clients of the v2 API yourself");
    }
    let from = v2_client(source).await.context("connect to the old cluster")?;
    let destination = match live.v2_to_v3 {
        true => Destination::V3(destination.client().await.map_err(|failure| anyhow!(failure.text))?),
        false => Destination::V2(Box::new(
            v2_client(destination).await.context("connect to the new cluster")?,
        )),
    };
    let prefix = &normalized(&live.prefix);
    let new_prefix = &match &live.dest_prefix {
        Some(given) if live.v2_to_v3 => given.trim_end_matches('/').to_owned(),
        _ => normalized(live.new_prefix()),
    };
    let (entries, index) = all(&from, prefix).await.context("read the old cluster")?;
    let mut target = Target::new(destination, prefix, new_prefix, live.replace);
    let present = target.entries().await.context("read the new cluster");
    if live.dry_run {
        list(&entries, &target, output);
        match present.map(|present| present.len()) {
            Ok(count) => live.preview(
                count as i64,
                (count > 0 && !live.replace).then(|| occupied(count)),
                output,
            ),
            Err(error) => live.preview(0, Some(format!("{error:#}")), output),
        }
        output.warn(LEFT_OUT);
        return Ok(());
    }
    let present = present?;
    reject_same_cluster(&from, &target.destination, prefix, new_prefix).await?;
    if !present.is_empty() {
        if !live.replace {
            bail!(occupied(present.len()));
        }
        target.validate(&entries).await.context("nothing was deleted")?;
        target
            .clear(&present)
            .await
            .context("delete the keys of the new cluster")?;
        note(format_args!("deleted {} keys of the new cluster", present.len()));
    }
    let bar = progress::of_steps(entries.len() as u64, "keys");
    for (key, entry) in &entries {
        target.set(key, entry).await.with_context(|| format!("copy {key}"))?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    note(format_args!("copied {} keys of index {index}", entries.len()));
    follow(live, &from, prefix, index, &mut target).await?;
    let found = compare(&from, prefix, &target).await.context("compare the clusters")?;
    output.warn(LEFT_OUT);
    found.report(output)
}

fn list(entries: &Entries, target: &Target<'_>, output: &mut Output) {
    for (key, entry) in entries {
        let kind = entry.value.as_ref().map_or(", an empty directory", |_| "");
        let ttl = entry.ttl.map_or_else(String::new, |ttl| format!(", ends in {ttl} s"));
        output.line(format_args!("{key} -> {}{kind}{ttl}", target.renamed(key)));
    }
}

/// Copies the changes after `index`.
async fn follow(live: &LiveFlags, from: &Client, prefix: &str, index: u64, target: &mut Target<'_>) -> Result<()> {
    let mut next = index + 1;
    let mut changes = 0;
    let mut stop = StopSignal::new()?;
    let mut is_stopping = !live.follow;
    if live.follow {
        note(format_args!("following the changes. Ctrl-C or SIGTERM finishes"));
    }
    loop {
        let query = [
            ("recursive", "true".to_owned()),
            ("wait", "true".to_owned()),
            ("waitIndex", next.to_string()),
        ];
        let target_path = path(prefix, &query);
        let waited = from.wait(&target_path);
        let response = match is_stopping {
            true => match timeout(IDLE_TIMEOUT, waited).await {
                Ok(response) => response,
                Err(_) => break,
            },
            false => tokio::select! {
                response = waited => response,
                () = stop.received() => {
                    is_stopping = true;
                    continue;
                }
            },
        };
        let response = response.map_err(v2_error).context("follow the changes")?;
        if response.body().is_empty() {
            continue;
        }
        let change = parse_response(&response).map_err(v2_error)?;
        next = change.node.modified_index + 1;
        target
            .change(&change)
            .await
            .with_context(|| format!("copy the change of {}", change.node.key))?;
        changes += 1;
    }
    note(format_args!("copied {changes} changes"));
    Ok(())
}

async fn compare(from: &Client, prefix: &str, target: &Target<'_>) -> Result<Difference> {
    let (entries, _) = all(from, prefix).await?;
    let mut destination = target.entries().await?;
    let mut found = Difference::default();
    for (key, entry) in &entries {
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
            nodes,
            ..Node::default()
        }
    }

    #[test]
    fn keys_expire_with_the_directory_above_them() {
        let inner = vec![
            node("/d/a", 0, None),
            node("/d/b", 5, None),
            node("/d/e", 0, Some(Vec::new())),
        ];
        let tree = node("", 0, Some(vec![node("/d", 9, Some(inner)), node("/k", 0, None)]));
        let mut entries = Entries::new();
        collect(&tree, None, &mut entries);
        let ttls: Vec<_> = entries.iter().map(|(key, entry)| (&key[..], entry.ttl)).collect();
        assert_eq!(
            ttls,
            [("/d/a", Some(9)), ("/d/b", Some(5)), ("/d/e", Some(9)), ("/k", None)]
        );
        assert_eq!(entries["/d/e"].value, None);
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
