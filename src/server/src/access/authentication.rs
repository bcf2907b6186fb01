//! Recognises a caller before its request is read, so that admission can keep anonymous callers within their budget.
//! This grants no permission: each handler still calls [`check`](super::check).

use quorate_edge::rpc::{Caller, Method};
use quorate_types::Error;

use super::{catch_up, needs, recovery};
use crate::member::Member;

/// `Ok` if the caller has valid credentials, or needs none. The error is the response to a request that is too long for
/// an anonymous caller. Clients log in again when they get it, so it is the one that `check` would return.
pub async fn authenticate(member: &Member, caller: Caller<'_>, method: Method) -> Result<(), Error> {
    match identify(member, caller, method) {
        Ok(()) => Ok(()),
        Err(_) if needs::is_open(method) => Err(Error::RequestTooLarge),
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
        Err(Error::InvalidAuthToken) => recovery::identify(member, revision.get(), caller, method)?,
        identified => identified?.ok_or(Error::UserEmpty)?,
    };
    identity.rights.map(drop).ok_or(Error::PermissionDenied)
}
