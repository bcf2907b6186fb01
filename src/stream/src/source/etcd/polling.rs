//! Polls etcd for the state that makes no events: leases, users and the compacted revision.

use std::collections::BTreeSet;

use quorate_client::{Client, Status, StatusExt};
use quorate_types::Error as ApiError;
use quorate_types::proto::quorate::{Checkpoint, Lease, LeaseTable};

use crate::source::{Purpose, Request, Source, header, leases, probe, users};
use crate::{Error, now_ms};

pub struct Poller<'a> {
    source: &'a Source,
    client: &'a Client,
    /// The leases that checkpoints have described. `None` before the first one.
    described: Option<BTreeSet<i64>>,
    /// The leases that rows have named since the last poll. The reader has created them, so it must learn of their end.
    seen: BTreeSet<i64>,
    users_version: u64,
    purpose: Purpose,
    compacted: i64,
}

impl<'a> Poller<'a> {
    pub fn new(source: &'a Source, client: &'a Client, request: Request) -> Self {
        Self {
            source,
            client,
            described: None,
            seen: BTreeSet::new(),
            users_version: request.users_version,
            purpose: request.purpose,
            compacted: request.compacted,
        }
    }

    pub fn saw_lease(&mut self, id: i64) {
        self.seen.extend((id != 0).then_some(id));
    }

    /// Returns the version of the users that a snapshot taken afterwards has at least.
    pub async fn begin_snapshot(&mut self) -> Result<u64, Error> {
        self.users_version = users::version(self.client).await.map_err(Error::Source)?.number;
        Ok(self.users_version)
    }

    /// The caller must send the rows up to its revision first.
    pub async fn checkpoint(&mut self) -> Result<Checkpoint, Error> {
        let time_ms = now_ms();
        // Lists of leases and users are not linearizable by themselves.
        let newest = header(self.client).await.map_err(Error::Source)?.revision;
        let polled = self
            .source
            .users
            .poll(self.source, self.users_version, self.purpose)
            .await?;
        let (version, users) = polled.unzip();
        self.users_version = version.unwrap_or(self.users_version);
        let leases = self.leases().await.map_err(Error::Source)?;
        self.find_compacted(newest).await.map_err(Error::Source)?;
        Ok(Checkpoint {
            // Last, so that it includes the deletion of the keys of all revoked leases.
            revision: header(self.client).await.map_err(Error::Source)?.revision,
            compacted: self.compacted,
            time_ms,
            changed_ms: time_ms,
            leases: Some(leases),
            users,
            users_version: self.users_version,
            ..Checkpoint::default()
        })
    }

    async fn leases(&mut self) -> Result<LeaseTable, Status> {
        let listed = leases::list(self.client).await?;
        let is_whole = self.described.is_none();
        let described = self.described.take().unwrap_or_default();
        let new = listed.difference(&described).copied().collect();
        let mut leases = if is_whole && self.purpose != Purpose::Follow {
            self.source.lease_times.finish(self.client, new, self.purpose).await?
        } else {
            let with_full_ttl = |lease| Lease {
                remaining_secs: 0,
                ..lease
            };
            leases::describe(self.client, new)
                .await?
                .into_iter()
                .map(with_full_ttl)
                .collect()
        };
        let seen = std::mem::take(&mut self.seen);
        leases.extend(
            described
                .union(&seen)
                .filter(|id| !listed.contains(id))
                .map(|id| Lease {
                    id: *id,
                    is_revoked: true,
                    ..Lease::default()
                }),
        );
        self.described = Some(listed);
        Ok(LeaseTable { is_whole, leases })
    }

    /// Searches for the oldest revision that can be read. No request of etcd returns it without reading all keys.
    async fn find_compacted(&mut self, newest: i64) -> Result<(), Status> {
        let is_compacted = async |revision| match self.client.send(probe(revision)).await {
            Err(status) if status.is(ApiError::Compacted) => Ok(true),
            response => response.map(|_| false),
        };
        let mut low = self.compacted.max(1);
        let mut high = newest;
        if !is_compacted(low).await? {
            return Ok(());
        }
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            if is_compacted(middle).await? {
                low = middle;
            } else {
                high = middle;
            }
        }
        self.compacted = high.max(self.compacted);
        Ok(())
    }
}
