//! The gRPC services, with one handler per method. A handler checks the request, proposes a write or reads behind a
//! barrier, and encodes the response once.

mod auth;
mod chunked_response;
mod cluster;
mod deferred_piece;
mod downgrade;
mod election;
mod health;
mod inspect;
mod keep_alive;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod range;
mod range_pieces;
mod read_ahead;
mod reflection;
mod replication;
mod request_size;
mod require_leader;
mod snapshot;
mod wait_queue;
mod watch;
mod write_response;

use super::ops::node_state::State;
use crate::access;
use crate::access::revocation::{await_leader, until_revoked};
use crate::fence::until_raised;
use crate::member::{Member, refuse_if_stale};
use crate::outage;
use crate::tenants::Tenant;
use crate::tenants::watchers::Permit;
use bytes::Bytes;
use prost::Message;
use quorate_edge::rpc::{self, Api as _, CallContext, Caller, Incoming, Kind, Method, Outgoing, Reply};
use quorate_store::command::Principal;
use quorate_telemetry::activity::v3::Tracked;
use quorate_telemetry::latency::record::{self, Record, TimedBody, waiting};
use quorate_telemetry::latency::steps::Step;
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::{Code, Error, Status};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Instant;

pub use self::inspect::serve_peers as serve_inspections;

/// The services of one member. They refuse all calls until the member has started.
#[derive(Clone)]
pub struct Services {
    state: Arc<State>,
    /// `--enable-grpc-reflection`
    has_reflection: bool,
}

impl Services {
    pub fn new(state: Arc<State>, has_reflection: bool) -> Self {
        Self { state, has_reflection }
    }

    /// Turns a call away while the member has not begun to serve, unless an operator needs it without a quorum.
    async fn refuse_while_starting(&self, method: Method) -> Result<(), Error> {
        let member = self.state.started_member().ok_or(Error::Stopped)?;
        if access::login_without_quorum::allows(method) {
            return Ok(());
        }
        outage::turn_away(member).await
    }

    /// Makes the checks of etcd's interceptors, in their order. `message` is the request of a unary call.
    fn admit(&self, method: Method, call: &CallContext, message: Option<&Bytes>) -> Result<&Arc<Member>, Status> {
        let member = self.state.started_member().ok_or(Error::Stopped)?;
        refuse_if_stale()?;
        if member.is_learner() && !is_for_learners(method, message) {
            return Err(Error::NotSupportedForLearner.into());
        }
        if member.node.is_quarantined() && serves_data(method) {
            return Err(Error::MemberQuarantined.into());
        }
        if call.client_api_version().is_err() {
            return Err(Error::InvalidClientApiVersion.into());
        }
        if call.caller().requires_leader() && member.node.leader().is_none() {
            return Err(Error::NoLeader.into());
        }
        Ok(member)
    }
}

impl rpc::Api for Services {
    fn offers(&self, method: Method) -> bool {
        self.has_reflection || !method.is_reflection()
    }

    async fn authenticate(&self, method: Method, call: &CallContext) -> Result<(), Status> {
        let member = self.state.started_member().ok_or(Error::Stopped)?;
        Ok(record::scope(
            Record::shared(call),
            access::authenticate(member, call.caller(), method),
        )
        .await?)
    }

    fn refused_unread(&self, method: Method, call: &CallContext, status: &Status) {
        let Some(member) = self.state.started_member() else {
            return;
        };
        member.activity.record_refusal(call.caller(), status);
        if let Some(audit) = member.activity.audit() {
            audit.refused_unread(call.caller(), method, status);
        }
    }

    fn unary(
        &self,
        method: Method,
        call: &CallContext,
        message: Bytes,
    ) -> impl Future<Output = Result<Reply, Status>> + Send {
        record::scope(Record::shared(call), self.serve_unary(method, call, message))
    }

    fn stream(
        &self,
        method: Method,
        call: CallContext,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> impl Future<Output = Result<(), Status>> + Send {
        record::scope(
            Record::shared(&call),
            self.serve_stream(method, call, incoming, outgoing),
        )
    }
}

impl Services {
    async fn serve_unary(&self, method: Method, call: &CallContext, message: Bytes) -> Result<Reply, Status> {
        if self.state.member().is_none() {
            Box::pin(self.refuse_while_starting(method)).await?;
        }
        let member = self.admit(method, call, Some(&message))?;
        let mut tracked = Tracked::begin(&member.activity, member.limits.txn_ops, method, call, message.clone());
        let caller = call.caller();
        let tenant = member.tenant(caller.name(), caller.address());
        let result = match admit_tenant(tenant.as_ref(), member, method, caller, &message, tracked.began()).await {
            Ok(_permit) => handle_until_final(member, method, caller, message).await,
            Err(refusal) => Err(refusal),
        };
        if let (Some(tenant), Ok(reply)) = (&tenant, &result) {
            tenant.charge_response(member, reply.len());
        }
        tracked.end(result.as_ref().map(Some));
        match result {
            Ok(Reply::Body(body)) => Ok(Reply::Body(TimedBody::wrap(body, call))),
            whole => whole,
        }
    }

    async fn serve_stream(
        &self,
        method: Method,
        call: CallContext,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        if self.state.member().is_none() {
            Box::pin(self.refuse_while_starting(method)).await?;
        }
        let member = self.admit(method, &call, None)?;
        let mut message = Bytes::new();
        if method.kind() == Kind::ServerStream {
            let received = incoming.message().await;
            let Some(only) = received.inspect_err(|status| self.refused_unread(method, &call, status))? else {
                return Ok(());
            };
            message = only;
        }
        let mut tracked = Tracked::begin(&member.activity, member.limits.txn_ops, method, &call, message.clone());
        if matches!(method, Method::MaintenanceSnapshot | Method::ReplicationFollow) {
            tracked.announce();
        }
        let caller = call.caller();
        let tenant = member.tenant(caller.name(), caller.address());
        let permit = admit_tenant(tenant.as_ref(), member, method, caller, &message, tracked.began()).await;
        let result = match &permit {
            Ok(_) => {
                until_revoked(
                    member,
                    caller,
                    pin!(handle_stream(member, method, caller, message, incoming, outgoing)),
                )
                .await
            }
            Err(refusal) => Err(refusal.clone()),
        };
        tracked.end(result.as_ref().map(|()| None));
        result
    }
}

async fn handle_stream(
    member: &Arc<Member>,
    method: Method,
    caller: Caller<'_>,
    message: Bytes,
    incoming: Incoming,
    outgoing: Outgoing,
) -> Result<(), Status> {
    await_leader(member, caller, method).await?;
    let headers = caller.metadata();
    match method {
        Method::Watch => until_raised(member, headers, pin!(watch::serve(member, caller, incoming, outgoing))).await,
        Method::LeaseKeepAlive => {
            let renewals = pin!(keep_alive::serve(member, caller, incoming, outgoing));
            until_raised(member, headers, renewals).await
        }
        Method::KvRangeStream => range::stream(member, caller, message, outgoing).await,
        Method::MaintenanceSnapshot => snapshot::send(member, caller, message, outgoing).await,
        Method::ReplicationFollow => replication::follow(member, caller, message, outgoing).await,
        Method::HealthWatch => health::watch(member, caller, message, outgoing).await,
        Method::ElectionObserve => {
            let leaders = pin!(election::observe(member, caller, message, outgoing));
            until_raised(member, headers, leaders).await
        }
        Method::ReflectionV1 | Method::ReflectionV1Alpha => {
            reflection::serve(member, caller, method, incoming, outgoing).await
        }
        other => Err(misrouted(other)),
    }
}

/// Runs a unary call that waits for its turn in a queue.
async fn queued(
    member: &Member,
    caller: Caller<'_>,
    call: Pin<&mut impl Future<Output = Result<Reply, Status>>>,
) -> Result<Reply, Status> {
    until_revoked(member, caller, pin!(until_raised(member, caller.metadata(), call))).await
}

/// Applies the caller's limits. The permit must be held for as long as the call is open.
async fn admit_tenant(
    tenant: Option<&Tenant>,
    member: &Member,
    method: Method,
    caller: Caller<'_>,
    message: &Bytes,
    now: Instant,
) -> Result<Option<Permit>, Status> {
    let Some(tenant) = tenant else { return Ok(None) };
    if !tenant.is_within_rate(member, method, message, now) {
        waiting(
            Step::Limit,
            Box::pin(tenant.delay_or_refuse(member, method, caller, message.clone())),
        )
        .await?;
    }
    tenant.open_call(member, method)
}

/// Runs a unary call again if users or roles have changed meanwhile.
async fn handle_until_final(
    member: &Arc<Member>,
    method: Method,
    caller: Caller<'_>,
    mut message: Bytes,
) -> Result<Reply, Status> {
    await_leader(member, caller, method).await?;
    let mut attempts = access::ATTEMPTS_MAX;
    loop {
        attempts -= 1;
        let (authorized_at, request) = match attempts {
            0 => (None, std::mem::take(&mut message)),
            _ => (member.store.auth_revision(), message.clone()),
        };
        let result = handle(member, method, caller, request).await;
        if attempts == 0 || access::is_final(member, caller, method, result.as_ref().err(), authorized_at).await {
            return result;
        }
    }
}

/// Responds to a unary call.
async fn handle(member: &Arc<Member>, method: Method, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    match method {
        Method::KvPut => kv::put(member, caller, message).await,
        Method::KvRange => range::range(member, caller, message).await,
        // Boxed, because the future of each call is as large as the largest one here, and is copied several times.
        Method::KvTxn => Box::pin(kv::txn(member, caller, message)).await,
        _ => Box::pin(handle_other(member, method, caller, message)).await,
    }
}

async fn handle_other(
    member: &Arc<Member>,
    method: Method,
    caller: Caller<'_>,
    message: Bytes,
) -> Result<Reply, Status> {
    let headers = caller.metadata();
    match method {
        Method::KvDeleteRange => kv::delete_range(member, caller, message).await,
        Method::KvCompact => kv::compact(member, caller, message).await,
        Method::LeaseGrant => lease::grant(member, caller, message).await,
        Method::LeaseRevoke => lease::revoke(member, caller, message).await,
        Method::LeaseTimeToLive => lease::time_to_live(member, caller, message).await,
        Method::LeaseLeases => lease::leases(member, caller, message).await,
        Method::ClusterMemberList => cluster::member_list(member, caller, message).await,
        Method::ClusterMemberAdd => cluster::member_add(member, caller, message).await,
        Method::ClusterMemberRemove => cluster::member_remove(member, caller, message).await,
        Method::ClusterMemberUpdate => cluster::member_update(member, caller, message).await,
        Method::ClusterMemberPromote => cluster::member_promote(member, caller, message).await,
        Method::MaintenanceStatus => maintenance::status(member, caller, message),
        Method::MaintenanceAlarm => maintenance::alarm(member, caller, message).await,
        Method::MaintenanceDefragment => maintenance::defragment(member, caller, message).await,
        Method::MaintenanceMoveLeader => maintenance::move_leader(member, caller, message).await,
        Method::MaintenanceHash => maintenance::hash(member, caller, message).await,
        Method::MaintenanceHashKv => maintenance::hash_kv(member, caller, message).await,
        Method::MaintenanceDowngrade => downgrade::downgrade(member, caller, message).await,
        Method::LockLock => queued(member, caller, pin!(lock::lock(member, caller, message))).await,
        Method::LockUnlock => lock::unlock(member, caller, message).await,
        Method::ElectionCampaign => queued(member, caller, pin!(election::campaign(member, caller, message))).await,
        Method::ElectionProclaim => election::proclaim(member, caller, message).await,
        Method::ElectionLeader => until_raised(member, headers, pin!(election::leader(member, caller, message))).await,
        Method::ElectionResign => election::resign(member, caller, message).await,
        Method::AuthEnable => auth::enable(member, caller, message).await,
        Method::AuthDisable => auth::disable(member, caller, message).await,
        Method::AuthStatus => auth::status(member, caller, message).await,
        Method::AuthAuthenticate => auth::authenticate(member, caller, message).await,
        Method::AuthUserAdd => auth::user_add(member, caller, message).await,
        Method::AuthUserGet => auth::user_get(member, caller, message).await,
        Method::AuthUserList => auth::user_list(member, caller, message).await,
        Method::AuthUserDelete => auth::user_delete(member, caller, message).await,
        Method::AuthUserChangePassword => auth::user_change_password(member, caller, message).await,
        Method::AuthUserGrantRole => auth::user_grant_role(member, caller, message).await,
        Method::AuthUserRevokeRole => auth::user_revoke_role(member, caller, message).await,
        Method::AuthRoleAdd => auth::role_add(member, caller, message).await,
        Method::AuthRoleGet => auth::role_get(member, caller, message).await,
        Method::AuthRoleList => auth::role_list(member, caller, message).await,
        Method::AuthRoleDelete => auth::role_delete(member, caller, message).await,
        Method::AuthRoleGrantPermission => auth::role_grant_permission(member, caller, message).await,
        Method::AuthRoleRevokePermission => auth::role_revoke_permission(member, caller, message).await,
        Method::ReplicationStatus => replication::status(member, caller, message).await,
        Method::ReplicationReplicate => replication::replicate(member, caller, message).await,
        Method::InspectOverview => inspect::overview(member, caller, message).await,
        Method::InspectActivity => inspect::activity(member, caller, message).await,
        Method::InspectUsage => inspect::usage(member, caller, message).await,
        Method::InspectList => inspect::list(member, caller, message).await,
        Method::InspectHistory => inspect::history(member, caller, message).await,
        Method::InspectLeases => inspect::leases(member, caller, message).await,
        Method::InspectLimits => inspect::limits(member, caller, message).await,
        Method::InspectSetLimits => inspect::set_limits(member, caller, message).await,
        Method::InspectLogLevel => inspect::log_level(member, caller, message),
        Method::InspectReportBackup => inspect::report_backup(member, caller, message),
        Method::HealthCheck => health::check(member, caller, message),
        Method::HealthList => health::list(member, caller, message),
        other => Err(misrouted(other)),
    }
}

/// Whether a learner serves this call. As in etcd, it serves nothing that needs a quorum or current data.
fn is_for_learners(method: Method, message: Option<&Bytes>) -> bool {
    match method {
        Method::MaintenanceStatus | Method::MaintenanceSnapshot | Method::InspectOverview | Method::InspectLogLevel => {
            true
        }
        // A malformed request is not a serializable range read.
        Method::KvRange => message
            .and_then(|message| pb::RangeRequest::decode(message.clone()).ok())
            .is_some_and(|request| request.serializable),
        _ => false,
    }
}

/// Whether the response derives from keys or leases.
fn serves_data(method: Method) -> bool {
    matches!(
        method.service(),
        "etcdserverpb.KV" | "etcdserverpb.Watch" | "etcdserverpb.Lease" | "v3electionpb.Election" | "v3lockpb.Lock"
    ) || matches!(
        method,
        Method::MaintenanceSnapshot
            | Method::ReplicationFollow
            | Method::InspectUsage
            | Method::InspectList
            | Method::InspectHistory
            | Method::InspectLeases
    )
}

/// The error for a stream that was called as a unary method, or the reverse. Only a bug can cause it.
fn misrouted(method: Method) -> Status {
    let service = method.service();
    let name = method.name();
    Status::new(Code::Internal, format!("{service}/{name} was called the wrong way"))
}

/// Decodes a request, and checks that the caller has the permission.
fn decode<M: Message + Default + access::Request>(
    member: &Member,
    caller: Caller<'_>,
    method: Method,
    message: Bytes,
) -> Result<M, Status> {
    Ok(decode_command(member, caller, method, message)?.0)
}

/// [`decode`] for a request that becomes a command. Returns the principal to propose it for.
fn decode_command<M: Message + Default + access::Request>(
    member: &Member,
    caller: Caller<'_>,
    method: Method,
    message: Bytes,
) -> Result<(M, Principal), Status> {
    let request = M::decode(message).map_err(transport::bad_message)?;
    let principal = access::check(member, caller, method, &request)?;
    Ok((request, principal))
}

/// [`decode`] for the messages of a stream.
async fn decode_streamed<M: Message + Default + access::Request>(
    member: &Member,
    caller: Caller<'_>,
    method: Method,
    message: Bytes,
) -> Result<M, Status> {
    let request = M::decode(message).map_err(transport::bad_stream_message)?;
    access::admit(member, caller, method, &request).await?;
    Ok(request)
}

fn reply(message: &impl Message) -> Result<Reply, Status> {
    Ok(Reply::Message(message.encode_to_vec().into()))
}

/// The error for a reply of another kind than its command. Only a bug can cause it.
fn mismatched() -> Status {
    Status::new(Code::Internal, "the reply does not match the command")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarantined_member_serves_only_cluster_requests() {
        let served: Vec<_> = Method::ALL.iter().filter(|method| !serves_data(**method)).collect();
        for method in [
            Method::MaintenanceAlarm,
            Method::MaintenanceStatus,
            Method::ClusterMemberRemove,
        ] {
            assert!(served.contains(&&method), "{method:?}");
        }
        for method in [
            Method::KvRange,
            Method::Watch,
            Method::LeaseKeepAlive,
            Method::LockLock,
            Method::MaintenanceSnapshot,
        ] {
            assert!(!served.contains(&&method), "{method:?}");
        }
    }

    #[test]
    fn a_learner_serves_status_snapshot_and_serializable_ranges_only() {
        let range = |serializable| -> Bytes {
            let request = pb::RangeRequest {
                key: "a".into(),
                serializable,
                ..Default::default()
            };
            request.encode_to_vec().into()
        };
        let serves = |method, message: Bytes| is_for_learners(method, Some(&message));
        assert!(serves(Method::KvRange, range(true)));
        assert!(!serves(Method::KvRange, range(false)));
        assert!(!serves(Method::KvRange, Bytes::from_static(&[0xff])));
        for method in Method::ALL {
            let always = matches!(
                method,
                Method::MaintenanceStatus
                    | Method::MaintenanceSnapshot
                    | Method::InspectOverview
                    | Method::InspectLogLevel
            );
            assert_eq!(is_for_learners(*method, None), always, "{method:?}");
            assert_eq!(
                serves(*method, range(true)),
                always || *method == Method::KvRange,
                "{method:?}"
            );
        }
    }
}
