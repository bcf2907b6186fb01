//! Decides whether an import can be exact, and whether an earlier one has already done the work.

use anyhow::anyhow;
use quorate_client::Code;
use quorate_types::MemberId;
use quorate_types::proto::quorate::{ReplicationStatus, ReplicationStatusRequest, Standby, StandbySource};

use crate::destination::Destination;
use crate::source::Source;
use crate::{Error, fence, is_denied, verify};

pub const SAME_CLUSTER: &str = "--from and --endpoints lead to the same cluster";

#[derive(Debug)]
pub enum Plan {
    /// The destination is empty, or a standby of this source.
    Exact(StandbySource),
    /// An earlier import has ended, and the source has not changed since.
    Done(Standby),
    /// The reason why only the current values can be copied.
    Inexact(&'static str),
}

/// The destination's status, or the reason why it cannot become a standby.
pub async fn inspect(destination: &Destination) -> Result<Result<ReplicationStatus, &'static str>, Error> {
    const TOO_OLD: &str = "not all members of the new cluster run Quorate 0.3 or later";
    match destination.send_once(ReplicationStatusRequest {}).await {
        Ok(status) if status.can_replicate => Ok(Ok(status)),
        Ok(_) => Ok(Err(TOO_OLD)),
        Err(status) if status.code() == Code::Unimplemented => Ok(Err(TOO_OLD)),
        Err(status) if is_denied(&status) => Ok(Err("--user is not root in the new cluster")),
        Err(status) => Err(Error::Destination(status)),
    }
}

/// `only_v2`: the v3 data of both clusters stay as they are.
pub async fn decide(
    source: &Source,
    destination: &Destination,
    status: &ReplicationStatus,
    only_v2: bool,
) -> Result<Plan, Error> {
    let identity = (source.cluster_id, source.lineage);
    if source.is_quorate() && identity == (status.cluster_id, status.lineage) {
        return Err(anyhow!(SAME_CLUSTER).into());
    }
    if !only_v2 && let Some(id) = fence::corrupt_member(source.client()?).await.map_err(Error::Source)? {
        let id = MemberId(id);
        return Err(
            anyhow!("the old cluster has a CORRUPT alarm for member {id}: repair or remove that member first").into(),
        );
    }
    if let Some(standby) = status.standby {
        let scope = standby.source.unwrap_or_default();
        let is_same = identity == (scope.cluster_id, scope.lineage) && scope.has_v3 != only_v2;
        let is_in_the_way = if only_v2 { scope.has_v2 } else { scope.has_v3 };
        match (standby.is_promoted, is_same) {
            (false, true) => return Ok(Plan::Exact(scope)),
            (false, false) if is_in_the_way => {
                return Err(Error::Other(anyhow!(
                    "the new cluster is a standby of another source: finish that import, run `quoratectl standby \
                     promote`, or start the cluster with empty data directories"
                )));
            }
            (false, false) => return Ok(Plan::Inexact("the new cluster is a standby for the other API")),
            (true, true) if is_unchanged(source, destination, &standby, only_v2).await? => {
                return Ok(Plan::Done(standby));
            }
            (true, _) => {}
        }
    }
    Ok(
        match if only_v2 {
            status.is_v2_empty
        } else {
            status.is_v3_empty
        } {
            false => Plan::Inexact("the new cluster has data or a history of its own"),
            true => Plan::Exact(StandbySource {
                cluster_id: source.cluster_id,
                lineage: source.lineage,
                has_v3: !only_v2,
                has_v2: only_v2 || source.is_quorate() && status.is_v2_empty,
            }),
        },
    )
}

async fn is_unchanged(
    source: &Source,
    destination: &Destination,
    standby: &Standby,
    only_v2: bool,
) -> Result<bool, Error> {
    let (revision, v2_index) = source.position().await?;
    if only_v2 || revision != standby.revision {
        return Ok(only_v2 && v2_index == standby.v2_index);
    }
    // All etcd clusters that were founded with the same flags have the same id.
    let theirs = verify::hash(source.client()?, 0).await.map_err(Error::Source)?;
    let own = verify::hash_like(destination.client().await?, theirs).await?;
    Ok(own.is_none_or(|own| own == theirs))
}
