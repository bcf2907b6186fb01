//! Founding members from a discovery service. Each founder adds its entry and waits until there are enough. The entries
//! that were added first found the cluster. So all founders get the same list.
//!
//! * [`v2`] — for `--discovery`: the protocol of discovery.etcd.io, which etcd's v2 keys can serve, too; [`http`] — its
//!   connections;
//! * [`v3`] — for `--discovery-endpoints`: keys of an etcd cluster.

pub mod http;
pub mod v2;
pub mod v3;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_types::{Backoff, MemberId};
use tokio::runtime::Handle;
use tracing::{info, warn};

use self::http::HttpWeb;
use self::v3::KeyService;
use quorate_config::Discovery;

/// Longest wait for a change of the entries. Then they are read again, because a proxy may have lost the request.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(30));

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    #[error("discovery: invalid URL in {0}: {1}")]
    Url(&'static str, String),
    #[error("discovery: {0}")]
    Settings(String),
    #[error(
        "discovery: size key not found: {0}/_config/size does not exist; the token is unknown or has expired, so get a new \
         one"
    )]
    SizeNotFound(String),
    #[error("discovery: size key is bad: {0}/_config/size holds {1:?}, which is no number above 0")]
    BadSize(String, String),
    #[error("discovery: bad discovery endpoint: {url} does not respond as a discovery service does: {reason}")]
    BadEndpoint { url: String, reason: String },
    #[error(
        "discovery: found duplicate id: {location}/{id} is the entry of another member, {theirs:?}: each member needs its own \
         --initial-advertise-peer-urls"
    )]
    Duplicate {
        location: String,
        id: MemberId,
        theirs: String,
    },
    #[error(
        "discovery: found duplicate name: two members are called {0:?}; give each its own --name and all a new discovery \
         token"
    )]
    DuplicateName(String),
    #[error(
        "discovery: cluster is full: {size} other members have used {location}; add this one with 'etcdctl member add', and \
         start it with --initial-cluster and --initial-cluster-state=existing"
    )]
    Full { location: String, size: usize },
    #[error(
        "discovery: {0} runs etcd, not Quorate, and members of both can't form a cluster: use a new discovery token for \
         members of one kind"
    )]
    OtherKind(String),
}

/// This member's entry.
#[derive(Clone, Debug)]
pub struct Entry {
    pub id: MemberId,
    /// In the form of `--initial-cluster`.
    pub value: String,
}

/// An entry as the service has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    /// The id in hexadecimal digits.
    pub id: String,
    pub value: String,
    /// Increases from entry to entry.
    pub created: u64,
}

/// Why a request did not succeed.
#[derive(Debug)]
pub enum RequestError {
    /// The service can't be reached, or has an error of its own. The request is retried.
    Retry(String),
    Refused(Error),
}

impl From<Error> for RequestError {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

/// The discovery service, as a member reaches it. All calls block.
pub trait Service {
    /// The URL or key below which the entries are, for messages.
    fn location(&self) -> &str;

    /// The value of the size key, if it exists.
    fn size(&self) -> Result<Option<String>, RequestError>;

    /// All entries, and the index at which they were read.
    fn entries(&self) -> Result<(Vec<StoredEntry>, u64), RequestError>;

    /// Adds the entry of this member, and marks it as one of Quorate. If there is one with its id, it may stay.
    fn register(&self, ours: &Entry) -> Result<(), RequestError>;

    /// The ids that are marked as members of Quorate. A service that does not keep the marks has none.
    fn marked(&self) -> Result<BTreeSet<String>, RequestError>;

    /// Waits until an entry may have been added after `index`, or `timeout` has passed.
    fn wait(&self, index: u64, timeout: Duration) -> Result<(), RequestError>;

    /// Waits before the next attempt.
    fn pause(&self, long: Duration) {
        std::thread::sleep(long);
    }
}

/// The service that the settings name.
pub fn connect(runtime: &Handle, settings: &Discovery) -> Result<Box<dyn Service>, Error> {
    Ok(match settings {
        Discovery::Url { url, proxy, ca } => Box::new(HttpWeb::service(runtime.clone(), url, proxy, ca.clone())?),
        Discovery::Keys(keys) => Box::new(KeyService::new(runtime.clone(), keys)?),
        Discovery::None | Discovery::Srv(_) => return Err(Error::Settings("no service is given".to_owned())),
    })
}

/// Adds this member's entry and waits for those of the others. Returns all in the form of `--initial-cluster`. Blocks,
/// without limit while the service can't be reached or founders are missing.
///
/// A member that exited half-way finds its own entry and continues.
pub fn join(service: &dyn Service, ours: &Entry) -> Result<String, Error> {
    let mut backoff = BACKOFF;
    loop {
        match attempt(service, ours) {
            Ok(Some(members)) => return Ok(members),
            // Some founders are still missing.
            Ok(None) => backoff.reset(),
            Err(RequestError::Refused(error)) => return Err(error),
            Err(RequestError::Retry(reason)) => {
                let pause = backoff.next_delay();
                warn!(place = service.location(), reason, backoff = ?pause, "retry connecting to discovery service");
                service.pause(pause);
            }
        }
    }
}

/// The entries of the founders, if there are enough. Adds none.
pub fn founders(service: &dyn Service) -> Result<Option<Vec<StoredEntry>>, RequestError> {
    let size = size(service)?;
    let (mut entries, _) = sorted(service)?;
    let is_complete = entries.len() >= size;
    entries.truncate(size);
    Ok(is_complete.then_some(entries))
}

/// Adds this member's entry if it is missing, and returns all founders if they are complete. Otherwise waits for a
/// while.
pub fn attempt(service: &dyn Service, ours: &Entry) -> Result<Option<String>, RequestError> {
    let size = size(service)?;
    let (mut entries, mut index) = sorted(service)?;
    let id = ours.id.to_string();
    if !entries.iter().any(|entry| entry.id == id) {
        if entries.len() >= size {
            return Err(full(service, size));
        }
        service.register(ours)?;
        (entries, index) = sorted(service)?;
    }
    let Some(position) = entries.iter().position(|entry| entry.id == id) else {
        return Err(RequestError::Retry("the entry of this member was removed".to_owned()));
    };
    if entries[position].value != ours.value {
        return Err(RequestError::Refused(Error::Duplicate {
            location: service.location().to_owned(),
            id: ours.id,
            theirs: entries[position].value.clone(),
        }));
    }
    if position >= size {
        return Err(full(service, size));
    }
    if entries.len() >= size {
        entries.truncate(size);
        check(service, &entries, &id)?;
        info!("found-peers" = size, "found all needed peers from discovery server");
        let values: Vec<_> = entries.into_iter().map(|entry| entry.value).collect();
        return Ok(Some(values.join(",")));
    }
    info!(
        "found-peers" = entries.len(),
        "needed-peers" = size - entries.len(),
        "found peers from discovery server; waiting for more"
    );
    service.wait(index, CHANGE_TIMEOUT)?;
    Ok(None)
}

fn size(service: &dyn Service) -> Result<usize, RequestError> {
    let location = || service.location().to_owned();
    let text = service.size()?.ok_or_else(|| Error::SizeNotFound(location()))?;
    match text.trim().parse() {
        Ok(size) if size > 0 => Ok(size),
        _ => Err(Error::BadSize(location(), text).into()),
    }
}

fn sorted(service: &dyn Service) -> Result<(Vec<StoredEntry>, u64), RequestError> {
    let (mut entries, index) = service.entries()?;
    entries.sort_by_key(|entry| entry.created);
    Ok((entries, index))
}

fn full(service: &dyn Service, size: usize) -> RequestError {
    let location = service.location().to_owned();
    Error::Full { location, size }.into()
}

/// Checks that the founders can form a cluster.
fn check(service: &dyn Service, founders: &[StoredEntry], ours: &str) -> Result<(), RequestError> {
    let mut names: Vec<_> = founders.iter().map(|entry| entry.value.split('=').next()).collect();
    names.sort_unstable();
    if let Some(&[Some(name), _]) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(Error::DuplicateName(name.to_owned()).into());
    }
    let marked = service.marked()?;
    let other = founders.iter().find(|entry| !marked.contains(&entry.id));
    match other {
        Some(other) if marked.contains(ours) => Err(Error::OtherKind(other.value.clone()).into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
