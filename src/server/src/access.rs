//! Decides who may do what. Every handler passes its request to [`check`] as soon as it is decoded, before the request
//! has any effect, whichever API it came by.
//!
//! ```text
//!   caller ─► users: token or certificate ─► rights ─┐
//!   request ─► needs, keys: what it touches ─────────┴─► judge ─► principal ─► log ─► judged again when it is applied
//! ```
//!
//! * [`users`] — who makes a request; [`tokens`], [`passwords`], [`sessions`];
//! * [`recovery`] — logins without a quorum;
//! * `needs` — what each method needs, in one table;
//! * `keys` — the key ranges that a request reads and writes;
//! * [`v2`] — the gate of the v2 API.
//!
//! While users do not have to log in, [`check`] reads one number and derives nothing.
//!
//! This member may be late, and then its users and roles are old:
//! * A command names the revision by which it was judged. It is refused when it is applied if that is not the newest.
//! * A read is judged again if users or roles have changed by the time it has its data, see [`is_final`].
//! * A refusal counts only after this member has caught up, see [`is_final`] and [`admit`].

mod keys;
mod needs;
mod passwords;
pub mod recovery;
mod sessions;
#[cfg(test)]
mod tests;
mod tokens;
mod users;
pub mod v2;

use std::num::NonZeroU64;

use quorate_edge::rpc::{Caller, Method};
use quorate_store::command::Principal;
use quorate_types::{Error, Status};

use self::keys::Leases;
use self::needs::Needs;
use self::sessions::Identity;
use crate::member::Member;

pub use self::keys::Access;
pub use self::needs::Request;
pub use self::passwords::Secret;
pub use self::tokens::new_key;
pub use self::users::{Users, tend};

/// Refuses the request if the caller has no right to it. Returns the principal of its command.
pub fn check(member: &Member, caller: Caller<'_>, method: Method, request: &impl Request) -> Result<Principal, Status> {
    let Some(revision) = member.store.auth_revision() else {
        return Ok(Principal::Unnamed);
    };
    if needs::is_open(method) {
        return Ok(Principal::Unnamed);
    }
    let identity = match member.users.identify(&member.store, revision.get(), caller) {
        Err(Error::InvalidAuthToken) => Some(recovery::identify(member, revision.get(), caller, method)?),
        identified => identified?,
    };
    if method == Method::AuthStatus {
        return Ok(Principal::Unnamed);
    }
    let leases: &dyn Leases = &member.store;
    Ok(judge(identity.as_ref(), || Needs::of(method, request, leases))?)
}

/// Compares what the caller may do with what the request needs. The errors are etcd's.
fn judge(identity: Option<&Identity>, needs: impl FnOnce() -> Needs) -> Result<Principal, Error> {
    let Identity { rights, is_old } = identity.ok_or(Error::UserEmpty)?;
    let Some(rights) = rights else {
        return Err(match needs() {
            Needs::Administration | Needs::User(_) | Needs::Role(_) => Error::UserNotFound,
            Needs::Nothing | Needs::Rights(_) => Error::PermissionDenied,
        });
    };
    let principal = || Principal::User {
        name: rights.user.clone(),
        auth_revision: rights.auth_revision,
    };
    if rights.is_root && !is_old {
        return Ok(principal());
    }
    let may = match needs() {
        Needs::Nothing => true,
        // A token from before the last change says nothing about keys. As in etcd, it still names an administrator.
        Needs::Rights(needed) if *is_old && !needed.is_empty() => return Err(Error::AuthOldRevision),
        Needs::Rights(needed) => needed.iter().all(|right| right.is_held(rights)),
        Needs::Administration => rights.is_root,
        Needs::User(name) => rights.is_root || name.as_bytes() == rights.user,
        Needs::Role(name) => rights.is_root || rights.roles.contains(&name),
    };
    may.then(principal).ok_or(Error::PermissionDenied)
}

/// How often a request runs if users or roles keep changing.
pub const ATTEMPTS_MAX: usize = 5;

/// Whether the result of a unary request stands. If not, users or roles have changed while it ran, and it can run again
/// because it has changed nothing. `judged_by` is the store's auth revision from before it ran.
pub async fn is_final(
    member: &Member,
    method: Method,
    refusal: Option<&Status>,
    judged_by: Option<NonZeroU64>,
) -> bool {
    match refusal {
        None => !needs::only_reads(method) || member.store.auth_revision() == judged_by,
        Some(refusal) => !is_outdated(member, refusal, judged_by).await,
    }
}

/// [`check`] for the messages of a stream. A refusal counts only after this member has caught up.
pub async fn admit(
    member: &Member,
    caller: Caller<'_>,
    method: Method,
    request: &impl Request,
) -> Result<Principal, Status> {
    let judged_by = member.store.auth_revision();
    match check(member, caller, method, request) {
        Err(refusal) if is_outdated(member, &refusal, judged_by).await => check(member, caller, method, request),
        judged => judged,
    }
}

/// Refuses what was read for a principal if users or roles have changed since it was judged. The request can then run
/// again, see [`is_final`].
pub fn confirm(member: &Member, principal: &Principal) -> Result<(), Error> {
    let judged_by = match principal {
        Principal::Unnamed => None,
        Principal::Member => return Ok(()),
        Principal::User { auth_revision, .. } => NonZeroU64::new(*auth_revision),
    };
    match member.store.auth_revision() == judged_by {
        true => Ok(()),
        false => Err(Error::AuthOldRevision),
    }
}

/// Whether a request was refused by old users and roles. Lets this member catch up to find out.
async fn is_outdated(member: &Member, refusal: &Status, judged_by: Option<NonZeroU64>) -> bool {
    let refusals = [
        Error::UserEmpty,
        Error::UserNotFound,
        Error::PermissionDenied,
        Error::InvalidAuthToken,
        Error::AuthOldRevision,
    ];
    if !refusals.iter().any(|known| refusal.message == known.text()) {
        return false;
    }
    if member.store.auth_revision() != judged_by {
        return true;
    }
    catch_up(member).await && member.store.auth_revision() != judged_by
}

/// Lets this member apply all that was written before. Returns false without a quorum: then a refusal stands.
async fn catch_up(member: &Member) -> bool {
    let caught_up = tokio::time::timeout(member.limits.election_timeout, member.linearize());
    matches!(caught_up.await, Ok(Ok(())))
}
