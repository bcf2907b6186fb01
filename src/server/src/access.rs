//! Decides who may do what. Every handler passes its request to [`check`] as soon as it is decoded, before the request
//! has any effect, whichever API it came by.
//!
//! ```text
//!   caller ─► users: token or certificate ─► rights ─┐
//!   request ─► needs, keys: what it touches ─────────┴─► judge ─► principal ─► log ─► judged again when it is applied
//! ```
//!
//! * [`users`] — who makes a request; [`tokens`], [`passwords`], [`sessions`];
//! * `authentication` — whether a caller is known, before its request is read;
//! * [`recovery`] — logins without a quorum;
//! * [`background`] — tasks that run while the member serves;
//! * `needs` — what each method needs, in one table;
//! * `keys` — the key ranges that a request reads and writes;
//! * [`v2`] — the gate of the v2 API.
//!
//! While users do not have to log in, [`check`] reads one number and derives nothing.
//!
//! This member may be late, and then its users and roles are old:
//! * A command names the revision by which it was judged. It is refused when it is applied if that is not the newest.
//! * A read is judged again if users or roles have changed by the time it has its data, see [`recheck`].
//! * A refusal counts only after this member has caught up, see [`is_final`] and [`admit`].

mod authentication;
pub mod background;
mod keys;
mod needs;
mod passwords;
pub mod recovery;
mod sessions;
#[cfg(test)]
mod tests;
mod tokens;
pub mod users;
pub mod v2;

use std::num::NonZeroU64;

use quorate_edge::rpc::{Caller, Method};
use quorate_store::command::Principal;
use quorate_types::{Error, Status};

use self::authentication::identify_by_recovery_token;
use self::keys::Leases;
use self::needs::Needs;
use self::sessions::Identity;
use crate::member::Member;

pub use self::authentication::authenticate;
pub use self::keys::Access;
pub use self::needs::Request;
pub use self::passwords::Secret;
#[cfg(any(test, feature = "testing"))]
pub use self::tokens::jwt_properties;
pub use self::tokens::new_key;

/// Refuses the request if the caller has no right to it. Returns the principal of its command.
pub fn check(member: &Member, caller: Caller<'_>, method: Method, request: &impl Request) -> Result<Principal, Status> {
    check_against(member, caller, method, request, &member.store)
}

/// Checks a read again when it has its data, if users or roles have changed since `principal` was admitted.
pub fn recheck(
    member: &Member,
    caller: Caller<'_>,
    method: Method,
    request: &impl Request,
    principal: &Principal,
) -> Result<(), Status> {
    confirm(member, principal).or_else(|_| check(member, caller, method, request).map(drop))
}

/// [`check`] against the given keys of leases.
pub fn check_against(
    member: &Member,
    caller: Caller<'_>,
    method: Method,
    request: &impl Request,
    leases: &impl Leases,
) -> Result<Principal, Status> {
    let Some(revision) = member.store.auth_revision() else {
        return Ok(Principal::Unnamed);
    };
    if needs::is_open(method) {
        return Ok(Principal::Unnamed);
    }
    let identity = match member.users.identify(&member.store, revision.get(), caller) {
        Err(Error::InvalidAuthToken) => Some(identify_by_recovery_token(member, revision.get(), caller, method)?),
        identified => identified?,
    };
    if method == Method::AuthStatus {
        return Ok(Principal::Unnamed);
    }
    let needs = || Needs::of(method, request);
    let has_nameless_certificate = identity.is_none() && member.users.know_certificates() && caller.has_certificate();
    if has_nameless_certificate && needs() == Needs::Credentials {
        return Ok(Principal::Unnamed);
    }
    Ok(judge(identity.as_ref(), leases, needs)?)
}

/// Compares what the caller may do with what the request needs. The errors are etcd's.
fn judge(identity: Option<&Identity>, leases: &impl Leases, needs: impl FnOnce() -> Needs) -> Result<Principal, Error> {
    let Identity {
        rights,
        is_old,
        is_ahead,
    } = identity.ok_or(Error::UserEmpty)?;
    if *is_ahead {
        return Err(Error::AuthOldRevision);
    }
    let Some(rights) = rights else {
        return match needs() {
            Needs::Credentials => Ok(Principal::Unnamed),
            Needs::Administration | Needs::User(_) | Needs::Role(_) => Err(Error::UserNotFound),
            Needs::Nothing | Needs::Rights(_) | Needs::LeaseKeys(..) => Err(Error::PermissionDenied),
        };
    };
    let principal = || Principal::User {
        name: rights.user.clone(),
        auth_revision: rights.auth_revision,
    };
    if rights.is_root && !is_old {
        return Ok(principal());
    }
    let may = match needs() {
        Needs::Nothing | Needs::Credentials => true,
        // A token from before the last change says nothing about keys. As in etcd, it still names an administrator.
        Needs::Rights(needed) if *is_old && !needed.is_empty() => return Err(Error::AuthOldRevision),
        Needs::Rights(needed) => needed.iter().all(|right| right.is_held(rights)),
        Needs::LeaseKeys(access, ids) => {
            let is_permitted = |key: &[u8]| !is_old && access.is_permitted(rights, key);
            match ids.into_iter().all(|id| leases.all_keys(id, is_permitted)) {
                false if *is_old => return Err(Error::AuthOldRevision),
                may => may,
            }
        }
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
    let judged = check(member, caller, method, request);
    if judged.as_ref().is_err_and(is_refusal) {
        // The keys of a lease may be outdated even if users and roles are not.
        catch_up(member).await;
        return check(member, caller, method, request);
    }
    judged
}

/// The principal for a watch that begins while users do not have to log in. With a certificate or a JSON Web Token the
/// user is known already, so the watch can go on when they have to.
pub fn future_principal(member: &Member, caller: Caller<'_>) -> Principal {
    let auth_revision = member.store.auth(|auth| auth.revision());
    let name = match member.users.identify(&member.store, auth_revision, caller) {
        // The certificate's user may be added later.
        Ok(Some(_)) if caller.token().is_none() => caller.common_name().map(|name| name.to_owned().into()),
        Ok(Some(Identity {
            rights: Some(rights),
            is_old: false,
            is_ahead: false,
        })) => Some(rights.user.clone()),
        _ => None,
    };
    name.map_or(Principal::Unnamed, |name| Principal::User { name, auth_revision })
}

/// Whether users have to log in, and this member follows a leader that may know newer users, roles or leases.
pub fn may_lag(member: &Member) -> bool {
    member.store.auth_revision().is_some() && member.node.leader().is_some_and(|leader| leader != member.id.0)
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

fn is_refusal(status: &Status) -> bool {
    let refusals = [
        Error::UserEmpty,
        Error::UserNotFound,
        Error::PermissionDenied,
        Error::InvalidAuthToken,
        Error::AuthOldRevision,
    ];
    refusals.iter().any(|known| status.message == known.text())
}

/// Whether a request was refused by old users and roles. Lets this member catch up to find out.
async fn is_outdated(member: &Member, refusal: &Status, judged_by: Option<NonZeroU64>) -> bool {
    if !is_refusal(refusal) {
        return false;
    }
    if member.store.auth_revision() != judged_by {
        return true;
    }
    catch_up(member).await && member.store.auth_revision() != judged_by
}

/// Lets this member apply all that was written before. Returns false without a quorum: then a refusal stands.
pub async fn catch_up(member: &Member) -> bool {
    let caught_up = tokio::time::timeout(member.limits.election_timeout, member.linearize());
    matches!(caught_up.await, Ok(Ok(())))
}
