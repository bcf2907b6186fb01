//! Checks both clusters, and clears the destination only after all checks have passed.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use quorate_client::{Client, Code};
use quorate_stream::Reporter;
use quorate_types::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::mvccpb::KeyValue;

use super::comparison::{compare, compare_with_leases};
use super::{BUMP, ChangeStream, delete_key, quotas, text};
use crate::key_copier::claim::{Claim, ImportSource, MARKERS, is_marker, marker_key, ranges_without_markers};
use crate::key_copier::{Copier, Pages};
use crate::{EMPTY_SOURCE, Options, occupied};

/// The state of both clusters before the import writes anything.
pub struct Preflight {
    pub old_keys: i64,
    /// Keys that are in the way.
    pub new_keys: i64,
    new_revision: i64,
    pub claim: Claim,
    /// Earlier releases left a marker that names only the prefix.
    has_plain_marker: bool,
}

impl Preflight {
    pub async fn take(copy: &Copier, options: &Options) -> Result<Self> {
        let (old_keys, old) = count(&copy.from, &copy.prefix).await.context("read the old cluster")?;
        let (new_keys, new) = count(&copy.to, &copy.new_prefix)
            .await
            .context("read the new cluster")?;
        let origin = ImportSource {
            old_cluster: old.cluster_id,
            new_cluster: new.cluster_id,
            prefix: options.prefix.clone(),
        };
        let v2_error = read_marker(copy, MARKERS.into()).await?;
        Ok(Self {
            old_keys,
            new_keys,
            new_revision: new.revision,
            claim: Claim::new(origin, old.revision, new.revision),
            has_plain_marker: v2_error.is_some_and(|marker| marker.value == copy.new_prefix),
        })
    }

    pub fn is_bumped(&self) -> bool {
        self.new_revision > self.claim.old_revision.saturating_add(BUMP / 2)
    }

    /// Whether an earlier import has ended, and neither cluster has changed below the prefix since.
    pub async fn is_done(&self, copy: &Copier, options: &Options) -> Result<bool> {
        // Equal values may also come from another tool, which has not kept the order and the leases.
        let has_marker = self.has_plain_marker || read_marker(copy, marker_key(&copy.new_prefix)).await?.is_some();
        if self.new_keys == 0 || self.new_keys != self.old_keys || has_marker || !self.is_bumped() && options.replace {
            return Ok(false);
        }
        let (found, _) = compare_with_leases(copy).await.context("compare the clusters")?;
        Ok(found.count == 0)
    }

    /// Whether the destination has values that neither the source has, nor an unfinished import has left.
    pub async fn has_own_values(&self, copy: &Copier) -> Result<bool> {
        if self.new_keys == 0 || read_marker(copy, marker_key(&copy.new_prefix)).await?.is_some() {
            return Ok(false);
        }
        Ok(compare(copy, 0).await?.equal < self.new_keys.unsigned_abs())
    }

    /// The reason why the keys in the destination must not be replaced; `None` if they may.
    pub async fn obstacle(&self, copy: &Copier, options: &Options) -> Result<Option<String>> {
        if options.replace && self.old_keys == 0 && self.new_keys > 0 {
            return Ok(Some(EMPTY_SOURCE.to_owned()));
        }
        if let Some(quota) = quotas::exceeded(copy).await? {
            return Ok(Some(quota));
        }
        if self.new_keys == 0 || options.replace {
            return Ok(None);
        }
        let refusal = occupied(self.new_keys);
        let marker = read_marker(copy, marker_key(&copy.new_prefix)).await?;
        let Some(left) = marker.as_ref().and_then(Claim::of_marker) else {
            // A plain marker proves nothing, but copies of the source's keys can be deleted without a loss.
            let are_copies = self.has_plain_marker && compare(copy, 0).await?.equal == self.new_keys.unsigned_abs();
            return Ok((!are_copies).then_some(refusal));
        };
        // A source that was founded again has the same id, and usually a lower revision.
        if left.origin != self.claim.origin || left.old_revision > self.claim.old_revision {
            return Ok(Some(format!(
                "{refusal}. An unfinished import from another source has left keys there"
            )));
        }
        let foreign = left
            .foreign_key(copy)
            .await
            .map_err(text)
            .context("read the new cluster")?;
        Ok(foreign.map(|kv| {
            format!(
                "{refusal}. A client has written {} since the unfinished import began",
                kv.key.escape_ascii()
            )
        }))
    }

    /// Leaves the destination without keys below the prefix, or fails and leaves it unchanged.
    pub async fn clear_destination(
        mut self,
        copy: &Copier,
        options: &Options,
        reporter: &dyn Reporter,
    ) -> Result<Claim> {
        if let Some(obstacle) = self.obstacle(copy, options).await? {
            bail!(obstacle);
        }
        if self.new_keys > 0 {
            self.validate(copy, reporter).await.context("nothing was deleted")?;
        }
        self.claim
            .begin(copy, options.replace)
            .await
            .map_err(text)
            .context("write to the new cluster")?;
        if self.has_plain_marker && !copy.new_prefix.is_empty() {
            delete_key(copy, MARKERS.into()).await?;
        }
        if self.new_keys > 0 {
            reporter.note(&format!("deleted {} keys of the new cluster", self.new_keys));
        }
        Ok(self.claim)
    }

    /// Tries each kind of request that the import will send, without an effect.
    async fn validate(&self, copy: &Copier, reporter: &dyn Reporter) -> Result<()> {
        let mut pages = Pages::new(&copy.from, &copy.prefix, 0);
        let mut largest = None;
        while let Some(page) = pages.next().await.map_err(text).context("read the old cluster")? {
            let pairs = page.into_iter().filter(|kv| !is_marker(&kv.key));
            largest = pairs.chain(largest).max_by_key(|kv| kv.key.len() + kv.value.len());
        }
        ChangeStream::new(copy, pages.revision, false, reporter).await?;
        read_leases(&copy.from)
            .await
            .context("read the leases of the old cluster")?;
        let Some(kv) = largest else { return Ok(()) };
        let context = format!("the new cluster refuses {}", kv.key.escape_ascii());
        self.claim.validate(copy, kv).await.map_err(text).context(context)
    }
}

/// The number of keys with this prefix, and the header of the first response.
async fn count(client: &Client, prefix: &[u8]) -> Result<(i64, ResponseHeader)> {
    let mut count = 0;
    let mut header = None;
    for (key, end) in ranges_without_markers(prefix) {
        let request = RangeRequest::range(key, end).count_only();
        let response = client.send(request).await.map_err(text)?;
        count += response.count;
        header = header.or(response.header);
    }
    Ok((count, header.unwrap_or_default()))
}

async fn read_marker(copy: &Copier, key: Bytes) -> Result<Option<KeyValue>> {
    let context = format!("read {} in the new cluster", key.escape_ascii());
    let response = copy.to.send(RangeRequest::single(key)).await;
    Ok(response.map_err(text).context(context)?.kvs.pop())
}

async fn read_leases(client: &Client) -> Result<()> {
    for LeaseStatus { id } in client.send(LeaseLeasesRequest {}).await.map_err(text)?.leases {
        client
            .send(LeaseTimeToLiveRequest { id, keys: true })
            .await
            .map_err(text)?;
    }
    Ok(())
}

/// Clears an alarm that can't exist, which needs the same permission as raising one.
pub async fn may_raise_alarms(client: &Client) -> Result<()> {
    let request = AlarmRequest {
        action: AlarmAction::Deactivate as i32,
        member_id: 0,
        alarm: AlarmType::None as i32,
    };
    match client.send(request).await {
        Err(status) if status.code() == Code::PermissionDenied => {
            bail!("--stop-writes needs a --from-user with the role root")
        }
        response => response
            .map(drop)
            .map_err(text)
            .context("ask the old cluster about alarms"),
    }
}
