//! The service `inspectpb.Inspect`.
//!
//! * `members` — the overview and the activity, which all members contribute to;
//! * `keys` — usage, folders and the history of a key; `leases` — leases, locks and elections;
//! * `limits` — the limits of prefixes and users.
//!
//! Most methods admit every user, and leave out what that user may not read. If permissions change meanwhile, the call
//! runs again, as every read does.

mod keys;
mod leases;
mod limits;
mod members;

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_edge::rpc::{Caller, Method, Reply};
use quorate_runtime::logging::Level;
use quorate_store::command::Principal;
use quorate_store::tables::auth::permissions::{Permissions, Reader};
use quorate_types::proto::inspectpb as pb;
use quorate_types::{Code, Error, Status};
use std::sync::Arc;
use tracing::warn;

pub use self::keys::{history, list, usage};
pub use self::leases::leases;
pub use self::limits::{limits, set_limits};
pub use self::members::{activity, overview, serve_peers};
use super::{decode, reply};
use crate::member::Member;

pub fn log_level(member: &Member, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let request: pb::LogLevelRequest = decode(member, caller, Method::InspectLogLevel, message)?;
    if !request.level.is_empty() {
        let unknown = "unknown log level: use debug, info, warn, error, dpanic, panic or fatal";
        let level = Level::parse(&request.level).ok_or(Status::new(Code::InvalidArgument, unknown))?;
        warn!(
            from = member.log.level().name(),
            to = level.name(),
            "changing the log level"
        );
        member.log.set_level(level);
    }
    reply(&pb::LogLevelResponse {
        header: Some(member.header_now()),
        level: member.log.level().name().to_owned(),
    })
}

pub fn report_backup(member: &Member, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let request: pb::ReportBackupRequest = decode(member, caller, Method::InspectReportBackup, message)?;
    member.backup_time_ms.fetch_max(request.time_ms, Ordering::Relaxed);
    reply(&pb::ReportBackupResponse {
        header: Some(member.header_now()),
    })
}

/// The permissions of a caller that may not see everything.
fn restrictions(member: &Member, principal: &Principal) -> Result<Option<Arc<Permissions>>, Status> {
    match member.store.reader(principal) {
        Reader::Unlimited => Ok(None),
        Reader::User(permissions) => Ok(Some(permissions).filter(|permissions| !permissions.is_root)),
        Reader::Refused(reason) => Err(reason.into()),
    }
}

/// Runs work that asks other members, a few at a time. It keeps its permit to its end, also if the caller gives up.
async fn ask_members<T: Send + 'static>(
    member: &Member,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Status> {
    let permit = member.inspections.clone().acquire_owned().await;
    let task = tokio::spawn(async move {
        let _permit = permit;
        work.await
    });
    task.await.map_err(|_| Error::Stopped.into())
}

/// The limit of a request, in which 0 means `default`.
fn limit(requested: u32, default: usize) -> usize {
    match requested {
        0 => default,
        requested => (requested as usize).min(1000),
    }
}
