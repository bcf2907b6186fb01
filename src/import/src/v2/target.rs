//! Writes v2 keys to the new cluster. Each write is conditional, so that it changes only what this import has written.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow, bail, ensure};
use http::Method;
use quorate_client::Client as V3;
use quorate_types::proto::etcdserverpb::compare::CompareResult;
use quorate_types::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RequestOp, TxnRequest,
};

use super::{Entries, Entry, all, top_names, v2_error};
use crate::key_copier::claim::{self, conflict};
use crate::key_copier::{Pages, range_of};
use crate::text;
use quorate_client::v2::keys::{encoded, parse_response, path};
use quorate_client::v2::{Body, Client, Error};

/// Keys with their values. `None`: an empty directory.
pub type Values = BTreeMap<String, Option<String>>;

pub enum Destination {
    V2(Box<Client>),
    V3(V3),
}

pub struct Target<'a> {
    pub destination: Destination,
    /// Both have no slash at the end.
    prefix: &'a str,
    pub new_prefix: &'a str,
    /// Keys that are in the way may be overwritten. No listing shows the hidden ones, so they can't be deleted before.
    replace: bool,
    /// The index or revision at which this import last wrote each key.
    written: BTreeMap<String, u64>,
    /// The directories that it has created or written into.
    directories: BTreeSet<String>,
}

impl<'a> Target<'a> {
    pub fn new(destination: Destination, prefix: &'a str, new_prefix: &'a str, replace: bool) -> Self {
        Self {
            destination,
            prefix,
            new_prefix,
            replace,
            written: BTreeMap::new(),
            directories: BTreeSet::new(),
        }
    }

    pub fn renamed(&self, key: &str) -> String {
        format!("{}{}", self.new_prefix, key.strip_prefix(self.prefix).unwrap_or(key))
    }

    /// `key` is the name in the old cluster.
    pub async fn set(&mut self, key: &str, entry: &Entry) -> Result<()> {
        let key = self.renamed(key);
        let parents = key.match_indices('/').map(|(at, _)| key[..at].to_owned());
        self.directories.extend(parents);
        let Some(value) = &entry.value else {
            return self.create_directory(key, entry.ttl).await;
        };
        let written = match &self.destination {
            Destination::V2(client) => self.set_v2(client, &key, value, entry.ttl).await?,
            Destination::V3(client) => {
                let lease = match entry.ttl {
                    Some(ttl) => client.send(LeaseGrantRequest { ttl, id: 0 }).await.map_err(text)?.id,
                    None => 0,
                };
                let put = PutRequest::new(key.clone(), value.clone(), lease);
                self.write_v3(client, &key, put.into()).await?
            }
        };
        self.written.insert(key, written);
        Ok(())
    }

    async fn create_directory(&mut self, key: String, ttl: Option<i64>) -> Result<()> {
        if self.written.contains_key(&key) {
            self.remove(&key).await?;
        }
        // v3 has no directories.
        let Destination::V2(client) = &self.destination else {
            return Ok(());
        };
        if key.is_empty() {
            return Ok(());
        }
        let exists = [("prevExist", self.directories.contains(&key).to_string())];
        let created = put(client, &key, ("dir", "true"), ttl, &exists).await;
        self.directories.insert(key);
        match created {
            // It was there before the import. If it is a client's key, the final comparison says so.
            Err(error) if error.is_key_error() => Ok(()),
            created => created.map(drop).map_err(v2_error),
        }
    }

    async fn set_v2(&self, client: &Client, key: &str, value: &str, ttl: Option<i64>) -> Result<u64> {
        let set = async |condition: &[(&str, String)]| put(client, key, ("value", value), ttl, condition).await;
        let is_new = [("prevExist", "false".to_owned())];
        let response = match self.written.get(key) {
            None if self.replace => set(&[]).await,
            None => set(&is_new).await,
            Some(index) => match set(&[("prevIndex", index.to_string())]).await {
                // The copy has expired.
                Err(error) if error.is_missing_key() => set(&is_new).await,
                response => response,
            },
        };
        response.map_err(|error| refused(key, error))
    }

    /// Returns the revision of the write.
    async fn write_v3(&self, client: &V3, key: &str, write: RequestOp) -> Result<u64> {
        let written = self.written.get(key).map_or(0, |revision| revision.cast_signed());
        let response = client.send(unless_modified(key, written, write)).await.map_err(text)?;
        ensure!(response.succeeded, conflict(key));
        Ok(claim::revision(&response).unsigned_abs())
    }

    /// Deletes what this import has written at and below a key of the new cluster.
    pub async fn remove(&mut self, key: &str) -> Result<()> {
        // `0` is the character after the slash.
        let below = format!("{key}/")..format!("{key}0");
        let files = self.written.range(below.clone()).chain(self.written.get_key_value(key));
        let files: Vec<_> = files.map(|(file, index)| (file.clone(), *index)).collect();
        for (file, index) in files {
            match &self.destination {
                Destination::V2(client) => delete(client, &file, ("prevIndex", index.to_string())).await?,
                Destination::V3(client) => {
                    self.write_v3(client, &file, DeleteRangeRequest::single(file.clone()).into())
                        .await?;
                }
            }
            self.written.remove(&file);
        }
        let directories = self.directories.range(below).rev().chain(self.directories.get(key));
        for directory in directories.filter(|name| !name.is_empty()).cloned().collect::<Vec<_>>() {
            if let Destination::V2(client) = &self.destination {
                // Not recursive, so it fails if a client has a key there.
                let flag = if self.replace { "recursive" } else { "dir" };
                delete(client, &directory, (flag, "true".to_owned())).await?;
            }
            self.directories.remove(&directory);
        }
        Ok(())
    }

    /// Fails if the new cluster would refuse the largest of these keys. It writes nothing.
    pub async fn validate(&self, entries: &Entries) -> Result<()> {
        let files = entries
            .iter()
            .filter_map(|(key, entry)| Some((self.renamed(key), entry.value.as_ref()?)));
        let Some((key, value)) = files.max_by_key(|(key, value)| key.len() + value.len()) else {
            return Ok(());
        };
        match &self.destination {
            Destination::V2(client) => match put(
                client,
                &key,
                ("value", value),
                None,
                &[("prevIndex", i64::MAX.to_string())],
            )
            .await
            {
                Err(error) if !error.is_key_error() || error.is_unauthorized() => {
                    bail!("the new cluster refuses {key}: {error}")
                }
                _ => Ok(()),
            },
            Destination::V3(client) => {
                let txn = unless_modified(&key, 0, PutRequest::new(key.clone(), value.clone(), 0).into());
                let tried = claim::validate(client, txn).await;
                tried.map_err(|status| anyhow!("the new cluster refuses {key}: {}", status.message()))
            }
        }
    }

    /// Deletes the keys that [`Self::entries`] has found, for `--replace`.
    pub async fn clear(&self, present: &Values) -> Result<()> {
        let prefix = self.new_prefix;
        match &self.destination {
            Destination::V2(client) => {
                let itself = present.contains_key(prefix).then(String::new);
                for name in top_names(present, prefix).into_iter().chain(itself) {
                    delete(client, &format!("{prefix}{name}"), ("recursive", "true".to_owned())).await?;
                }
                Ok(())
            }
            Destination::V3(client) => {
                let (start, end) = range_of(format!("{prefix}/").as_bytes());
                let mut success = vec![DeleteRangeRequest::range(start, end).into()];
                success.extend(
                    present
                        .contains_key(prefix)
                        .then(|| DeleteRangeRequest::single(prefix.to_owned()).into()),
                );
                client
                    .send(TxnRequest {
                        success,
                        ..Default::default()
                    })
                    .await
                    .map(drop)
                    .map_err(text)
            }
        }
    }

    /// All keys that the new cluster has at and below the prefix.
    pub async fn entries(&self) -> Result<Values> {
        let client = match &self.destination {
            Destination::V2(client) => {
                let (entries, _) = all(client, self.new_prefix, false).await?;
                let leaves = entries.into_iter().filter(|(_, entry)| !entry.has_children);
                return Ok(leaves.map(|(key, entry)| (key, entry.value)).collect());
            }
            Destination::V3(client) => client,
        };
        let mut found = Values::new();
        let start = if self.new_prefix.is_empty() {
            "/"
        } else {
            self.new_prefix
        };
        let mut pages = Pages::new(client, start.as_bytes(), 0);
        while let Some(page) = pages.next().await.map_err(text)? {
            let string = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let pairs = page.iter().map(|kv| (string(&kv.key), Some(string(&kv.value))));
            found.extend(pairs.filter(|(key, _)| super::is_within(key, self.new_prefix)));
        }
        Ok(found)
    }
}

fn unless_modified(key: &str, after: i64, write: RequestOp) -> TxnRequest {
    TxnRequest {
        compare: vec![Compare::modified(key.to_owned(), CompareResult::Less, after + 1)],
        success: vec![write],
        failure: Vec::new(),
    }
}

/// Returns the index of the write.
pub async fn put(
    client: &Client,
    key: &str,
    (field, value): (&str, &str),
    ttl: Option<i64>,
    condition: &[(&str, String)],
) -> Result<u64, Error> {
    let mut form = vec![(field, value.to_owned())];
    form.extend(ttl.map(|ttl| ("ttl", ttl.to_string())));
    let response = client
        .send(Method::PUT, &path(key, condition), Body::Form(encoded(&form)))
        .await?;
    Ok(parse_response(&response)?.node.modified_index)
}

pub async fn delete(client: &Client, key: &str, option: (&str, String)) -> Result<()> {
    match client.send(Method::DELETE, &path(key, &[option]), Body::None).await {
        Err(error) if !error.is_missing_key() => Err(refused(key, error)),
        _ => Ok(()),
    }
}

fn refused(key: &str, error: Error) -> anyhow::Error {
    if error.is_conflict() {
        anyhow!(conflict(key))
    } else {
        v2_error(error)
    }
}
