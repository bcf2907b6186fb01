//! Users, roles and logins. Passwords are hashed here, so the log and the store never have them.

use super::{decode, decode_command, reply};
use crate::access::{self, Secret, v2_root};
use crate::member::Member;
use crate::outage;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_edge::rpc::{Caller, ClientApi, Method, Reply as RpcReply};
use quorate_store::command::{Command, Principal};
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::quorate as wire;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::{Error, Status};
use std::net::IpAddr;
use std::sync::Arc;

pub async fn enable(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::AuthEnableRequest {}, principal) = decode_command(member, caller, Method::AuthEnable, message)?;
    let token_key = access::new_key();
    let header = change(member, &principal, Change::Enable(wire::AuthEnable { token_key })).await?;
    reply(&pb::AuthEnableResponse { header })
}

pub async fn disable(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::AuthDisableRequest {}, principal) = decode_command(member, caller, Method::AuthDisable, message)?;
    let header = change(member, &principal, Change::Disable(wire::AuthDisable {})).await?;
    reply(&pb::AuthDisableResponse { header })
}

/// Every caller may query whether authentication is enabled.
pub async fn status(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let _: pb::AuthStatusRequest = decode(member, caller, Method::AuthStatus, message)?;
    member.linearize().await?;
    reply(&pb::AuthStatusResponse {
        header: Some(member.header_now()),
        enabled: member.store.auth_revision().is_some(),
        auth_revision: member.store.auth(|auth| auth.revision()),
    })
}

pub async fn authenticate(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let request: pb::AuthenticateRequest = decode(member, caller, Method::AuthAuthenticate, message)?;
    let pb::AuthenticateRequest { name, password } = request;
    let password = Secret::from(password);
    let may_recover = may_log_in_without_quorum(member, &name);
    let barrier = async {
        if !may_recover {
            outage::turn_away(member).await?;
        }
        let linearized = member.linearize().await;
        // The check of the password takes longer than a refusal. And a client would repeat a wrong one at once.
        if may_recover
            && member.node.has_lost_quorum()
            && linearized.as_ref().is_err_and(|error| error.is(Error::TurnedAway))
        {
            tokio::time::sleep(member.limits.request_timeout).await;
        }
        linearized
    };
    tokio::select! {
        biased;
        // The user may have been added a moment ago, on another member.
        linearized = barrier => linearized?,
        Some(token) = Box::pin(recovery_token(member, caller, &name, &password)), if may_recover => {
            let header = Some(member.header_now());
            return reply(&pb::AuthenticateResponse { header, token });
        }
    }
    if member.store.auth_revision().is_none() {
        if let Some(token) = v2_root::log_in(member, caller, &name, &password).await {
            let header = Some(member.header_now());
            return reply(&pb::AuthenticateResponse { header, token });
        }
        return login_without_auth(member, caller);
    }
    access::declared_users::check_login(member, caller, &name)?;
    let login = member
        .users
        .log_in(&member.store, address(caller), &name, password)
        .await?;
    let key = if member.users.tokens.are_simple() {
        if let Some(signers) = member.users.tokens.signers() {
            signers.announce(&member.node, member.limits.election_timeout).await;
        }
        token_key(member).await?
    } else {
        Bytes::new()
    };
    reply(&pb::AuthenticateResponse {
        header: Some(member.header_now()),
        token: member.users.tokens.issue(&login, &key)?,
    })
}

/// Responds to a login while authentication is disabled.
///
/// After etcd's error, the Go client 3.4 never sends a token on that connection, so its watches could not resume after
/// `auth enable`. It gets a placeholder that is never valid, and replaces it when a member refuses it.
fn login_without_auth(member: &Member, caller: Caller<'_>) -> Result<RpcReply, Status> {
    if caller.api() == ClientApi::Console && v2_root::is_required(&member.store) {
        return Err(Error::AuthFailed.into());
    }
    if caller.client_api_version() != Some("3.4") {
        return Err(Error::AuthNotEnabled.into());
    }
    reply(&pb::AuthenticateResponse {
        header: Some(member.header_now()),
        token: "authentication-is-not-enabled".to_owned(),
    })
}

fn may_log_in_without_quorum(member: &Member, name: &str) -> bool {
    if member.store.auth_revision().is_none() {
        return v2_root::is_required(&member.store);
    }
    let permissions = member.store.user_permissions(name.as_bytes());
    permissions.is_some_and(|permissions| permissions.is_root)
}

/// Waits until the quorum is lost, and then logs an administrator in by this member's own data.
async fn recovery_token(member: &Member, caller: Caller<'_>, name: &str, password: &Secret) -> Option<String> {
    member.quorum_lost().await;
    if member.store.auth_revision().is_none() {
        return v2_root::log_in(member, caller, name, password).await;
    }
    if !may_log_in_without_quorum(member, name) {
        return None;
    }
    let login = member
        .users
        .log_in(&member.store, address(caller), name, password.clone());
    Some(member.users.recovery.issue(name, login.await.ok()?.auth_revision))
}

/// The replicated key of simple tokens. After an import there is none until the first login.
async fn token_key(member: &Arc<Member>) -> Result<Bytes, Status> {
    let known = || member.store.auth(|auth| auth.token_key());
    if let Some(key) = known() {
        return Ok(key);
    }
    let write = wire::AuthWrite {
        change: Some(Change::TokenKey(access::new_key())),
    };
    member.propose_own(&Command::AuthWrite(write)).await?.result?;
    // Another member may have been first.
    Ok(known().ok_or(Error::AuthNotEnabled)?)
}

pub async fn user_add(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AuthUserAddRequest, _) =
        decode_command(member, caller, Method::AuthUserAdd, message)?;
    let no_password = request.options.is_some_and(|options| options.no_password);
    let password = Secret::from(request.password);
    let password = if no_password {
        Bytes::new()
    } else {
        member.users.hash(address(caller), &request.name, password).await?
    };
    let add = wire::AuthUserAdd {
        name: request.name,
        password,
        no_password,
    };
    let header = change(member, &principal, Change::UserAdd(add)).await?;
    reply(&pb::AuthUserAddResponse { header })
}

pub async fn user_get(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AuthUserGetRequest, _) =
        decode_command(member, caller, Method::AuthUserGet, message)?;
    member.linearize().await?;
    let roles = member
        .store
        .auth(|auth| auth.user(&request.name).map(|user| user.roles.clone()));
    access::recheck(member, caller, Method::AuthUserGet, &request, &principal)?;
    reply(&pb::AuthUserGetResponse {
        header: Some(member.header_now()),
        roles: roles.ok_or(Error::UserNotFound)?,
    })
}

pub async fn user_list(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AuthUserListRequest, _) =
        decode_command(member, caller, Method::AuthUserList, message)?;
    member.linearize().await?;
    let users = member.store.auth(|auth| auth.users());
    access::recheck(member, caller, Method::AuthUserList, &request, &principal)?;
    reply(&pb::AuthUserListResponse {
        header: Some(member.header_now()),
        users,
    })
}

pub async fn user_delete(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::AuthUserDeleteRequest { name }, principal) =
        decode_command(member, caller, Method::AuthUserDelete, message)?;
    let delete = Change::UserDelete(wire::AuthUserDelete { name });
    let header = change(member, &principal, delete).await?;
    reply(&pb::AuthUserDeleteResponse { header })
}

/// As in etcd, a client may send a hash in place of the password, and an empty password leaves the user without one
/// that fits.
pub async fn user_change_password(
    member: &Arc<Member>,
    caller: Caller<'_>,
    message: Bytes,
) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AuthUserChangePasswordRequest, _) =
        decode_command(member, caller, Method::AuthUserChangePassword, message)?;
    let is_given = !request.password.is_empty();
    let password = Secret::from(request.password);
    let password = if is_given {
        member.users.hash(address(caller), &request.name, password).await?
    } else {
        let hash = STANDARD.decode(request.hashed_password);
        hash.map_err(|_| Error::NoPasswordUser)?.into()
    };
    let set = wire::AuthUserPassword {
        name: request.name,
        password,
    };
    let header = change(member, &principal, Change::UserPassword(set)).await?;
    reply(&pb::AuthUserChangePasswordResponse { header })
}

pub async fn user_grant_role(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::AuthUserGrantRoleRequest { user, role }, principal) =
        decode_command(member, caller, Method::AuthUserGrantRole, message)?;
    let grant = Change::UserGrant(wire::AuthUserRole { name: user, role });
    let header = change(member, &principal, grant).await?;
    reply(&pb::AuthUserGrantRoleResponse { header })
}

pub async fn user_revoke_role(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::AuthUserRevokeRoleRequest { name, role }, principal) =
        decode_command(member, caller, Method::AuthUserRevokeRole, message)?;
    let revoke = Change::UserRevoke(wire::AuthUserRole { name, role });
    let header = change(member, &principal, revoke).await?;
    reply(&pb::AuthUserRevokeRoleResponse { header })
}

pub async fn role_add(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::AuthRoleAddRequest { name }, principal) = decode_command(member, caller, Method::AuthRoleAdd, message)?;
    let header = change(member, &principal, Change::RoleAdd(wire::AuthRoleAdd { name })).await?;
    reply(&pb::AuthRoleAddResponse { header })
}

pub async fn role_get(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AuthRoleGetRequest, _) =
        decode_command(member, caller, Method::AuthRoleGet, message)?;
    member.linearize().await?;
    let permissions = member.store.auth(|auth| auth.permissions(&request.role));
    access::recheck(member, caller, Method::AuthRoleGet, &request, &principal)?;
    reply(&pb::AuthRoleGetResponse {
        header: Some(member.header_now()),
        perm: permissions.ok_or(Error::RoleNotFound)?,
    })
}

pub async fn role_list(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AuthRoleListRequest, _) =
        decode_command(member, caller, Method::AuthRoleList, message)?;
    member.linearize().await?;
    let roles = member.store.auth(|auth| auth.roles());
    access::recheck(member, caller, Method::AuthRoleList, &request, &principal)?;
    reply(&pb::AuthRoleListResponse {
        header: Some(member.header_now()),
        roles,
    })
}

pub async fn role_delete(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::AuthRoleDeleteRequest { role }, principal) =
        decode_command(member, caller, Method::AuthRoleDelete, message)?;
    let delete = Change::RoleDelete(wire::AuthRoleDelete { name: role });
    let header = change(member, &principal, delete).await?;
    reply(&pb::AuthRoleDeleteResponse { header })
}

pub async fn role_grant_permission(
    member: &Arc<Member>,
    caller: Caller<'_>,
    message: Bytes,
) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AuthRoleGrantPermissionRequest, _) =
        decode_command(member, caller, Method::AuthRoleGrantPermission, message)?;
    // etcd 3.4 crashes without one.
    let permission = request.perm.ok_or(Error::PermissionNotGiven)?;
    let grant = wire::AuthRolePermission {
        role: request.name,
        permission: permission.perm_type,
        key: permission.key,
        range_end: permission.range_end,
    };
    let header = change(member, &principal, Change::RoleGrant(grant)).await?;
    reply(&pb::AuthRoleGrantPermissionResponse { header })
}

pub async fn role_revoke_permission(
    member: &Arc<Member>,
    caller: Caller<'_>,
    message: Bytes,
) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AuthRoleRevokePermissionRequest, _) =
        decode_command(member, caller, Method::AuthRoleRevokePermission, message)?;
    let revoke = wire::AuthRolePermission {
        role: request.role,
        key: request.key,
        range_end: request.range_end,
        ..Default::default()
    };
    let header = change(member, &principal, Change::RoleRevoke(revoke)).await?;
    reply(&pb::AuthRoleRevokePermissionResponse { header })
}

fn address(caller: Caller<'_>) -> Option<IpAddr> {
    caller.address().map(|address| address.ip())
}

/// Proposes a change. Returns the header of the response.
async fn change(
    member: &Arc<Member>,
    principal: &Principal,
    change: Change,
) -> Result<Option<pb::ResponseHeader>, Status> {
    let write = Command::AuthWrite(wire::AuthWrite { change: Some(change) });
    let outcome = member.propose(principal, &write).await?;
    outcome.result?;
    Ok(Some(member.header(outcome.revision)))
}
