//! Recognises a caller before its request is read, so that admission can keep anonymous callers within their budget.
//! This grants no permission: each handler still calls [`check`](super::check).

use quorate_edge::rpc::{Caller, Method};
use quorate_types::Error;

use super::sessions::CallerIdentity;
use super::{catch_up, login_without_quorum, requirements, v2_root};
use crate::member::Member;

/// `Ok` if the caller has valid credentials, or needs none. The error is the response to a request that is too long for
/// an anonymous caller. Clients log in again when they get it, so it is the one that `check` would return.
pub async fn authenticate(member: &Member, caller: Caller<'_>, method: Method) -> Result<(), Error> {
    if v2_root::is_required(&member.store) {
        Box::pin(v2_root::prepare(member, caller, method)).await;
    }
    match identify(member, caller, method) {
        Ok(()) => Ok(()),
        Err(_) if requirements::is_open(method) => Err(Error::RequestTooLarge),
        // This member may not know a new user yet.
        Err(_) if member.node.leader().is_some() => {
            Box::pin(catch_up(member)).await;
            identify(member, caller, method)
        }
        refused => refused,
    }
}

fn identify(member: &Member, caller: Caller<'_>, method: Method) -> Result<(), Error> {
    let Some(revision) = member.store.auth_revision() else {
        return Ok(());
    };
    let identity = match member.users.identify(&member.store, revision.get(), caller) {
        Err(Error::InvalidAuthToken) => identify_by_recovery_token(member, revision.get(), caller, method)?,
        identified => identified?.ok_or(Error::UserEmpty)?,
    };
    caller.set_user(&identity.permissions.ok_or(Error::PermissionDenied)?.user);
    Ok(())
}

/// Recognises a caller whose token is not a regular one. With a leader the token is invalid, so clients log in again.
pub(super) fn identify_by_recovery_token(
    member: &Member,
    auth_revision: u64,
    caller: Caller<'_>,
    method: Method,
) -> Result<CallerIdentity, Error> {
    let token = caller.token().filter(|_| member.node.leader().is_none());
    let user = token.and_then(|token| member.users.recovery.user(token.expose().as_ref(), auth_revision));
    let user = user.ok_or(Error::InvalidAuthToken)?;
    if !login_without_quorum::allows(method) {
        return Err(member.node.outage().map_or(Error::NoLeader, |_| Error::TurnedAway));
    }
    Ok(CallerIdentity {
        permissions: member.store.user_permissions(user.as_bytes()),
        is_stale: false,
        is_ahead: false,
    })
}
