//! Renews leases. The keepalives that [wait on a stream](super::read_ahead) share one request to the leader.

use super::lease::{status_of, with_timeout};
use super::read_ahead::ReadAhead;
use super::require_leader;
use crate::access;
use crate::member::{Member, refuse_if_stale};
use bytes::{BufMut, Bytes};
use prost::Message;
use quorate_edge::rpc::{Caller, Incoming, Method, Outgoing};
use quorate_raft::{Authorized, LeaseError};
use quorate_telemetry::metrics::operation_counts::StreamApi;
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::{Error, Status};

/// About 3 KiB, which a client that does not read keeps in memory.
const RESPONSES_PER_SEND: usize = 64;

/// Sends one response for each request, in order. An unknown lease gets a response with a TTL of 0, not an error.
pub async fn serve(member: &Member, caller: Caller<'_>, incoming: Incoming, outgoing: Outgoing) -> Result<(), Status> {
    tokio::select! {
        ended = renew_all(member, caller, incoming, outgoing) => ended,
        lost = require_leader::lost(member, caller) => Err(lost),
    }
}

/// Renews a lease. Returns its TTL, or `None` if there is no such lease.
pub async fn renew_one(member: &Member, caller: Caller<'_>, id: i64) -> Result<Option<i64>, Status> {
    Ok(Renewals::new(member, caller).renew(&[id]).await?[0])
}

async fn renew_all(
    member: &Member,
    caller: Caller<'_>,
    incoming: Incoming,
    mut outgoing: Outgoing,
) -> Result<(), Status> {
    let counts = &member.counts;
    let mut incoming = ReadAhead::new(incoming, Some(&member.keepalives));
    loop {
        let received = incoming.batch().await;
        let received = received.inspect_err(|error| counts.receive_failed(StreamApi::LeaseKeepAlive, error));
        let Some(mut batch) = received? else { return Ok(()) };
        if let Some(token) = caller.token() {
            member.users.tokens.renew(token.expose());
        }
        let mut ids = Vec::with_capacity(batch.messages.len());
        let decoded = decode_into(&mut ids, std::mem::take(&mut batch.messages));
        let mut renewals = Renewals::new(member, caller);
        let mut rest = &ids[..];
        while !rest.is_empty() {
            // As in etcd, the header is built before the renewal, so its revision may be older than the renewal.
            let header = member.header_now();
            let ttls = incoming.during(Box::pin(renewals.renew(rest))).await?;
            for ttls in ttls.chunks(RESPONSES_PER_SEND) {
                ttls.iter().for_each(|_| member.activity.streamed(caller, None, None));
                let sent = outgoing.send_framed(vec![framed(header, rest, ttls)], ttls.len()).await;
                sent.inspect_err(|error| counts.send_failed(StreamApi::LeaseKeepAlive, error))?;
                rest = &rest[ttls.len()..];
            }
        }
        // The requests before a malformed one get their responses first.
        decoded?;
    }
}

fn decode_into(ids: &mut Vec<i64>, messages: Vec<Bytes>) -> Result<(), Status> {
    for message in messages {
        let request = pb::LeaseKeepAliveRequest::decode(message).map_err(transport::bad_stream_message)?;
        ids.push(request.id);
    }
    Ok(())
}

/// A response for each TTL, behind its gRPC prefix.
fn framed(header: pb::ResponseHeader, ids: &[i64], ttls: &[Option<i64>]) -> Bytes {
    let mut out = Vec::new();
    for (&id, ttl) in ids.iter().zip(ttls) {
        let response = pb::LeaseKeepAliveResponse {
            header: Some(header),
            id,
            ttl: ttl.unwrap_or(0),
        };
        let response = response.encode_to_vec();
        out.put_u8(0);
        out.put_u32(response.len() as u32);
        out.put_slice(&response);
    }
    out.into()
}

/// Authorizes and renews leases whose requests have all arrived, so that one read barrier serves them all.
struct Renewals<'a> {
    member: &'a Member,
    caller: Caller<'a>,
    has_passed_barrier: bool,
}

impl<'a> Renewals<'a> {
    fn new(member: &'a Member, caller: Caller<'a>) -> Self {
        Self {
            member,
            caller,
            has_passed_barrier: false,
        }
    }

    /// Returns the TTLs of the first leases, at least one, or the error of the very first. `ids` must not be empty.
    async fn renew(&mut self, ids: &[i64]) -> Result<Vec<Option<i64>>, Status> {
        let member = self.member;
        loop {
            let (permitted, authorized) = self.authorize(ids).await?;
            refuse_if_stale()?;
            let obstacle = if member.store.is_v3_standby() {
                Error::Standby.into()
            } else {
                match with_timeout(member, member.node.renew_many(permitted, authorized)).await? {
                    Err(outdated @ LeaseError::AuthorizationOutdated) => status_of(outdated),
                    renewed => return renewed.map_err(status_of),
                }
            };
            if self.has_passed_barrier {
                return Err(obstacle);
            }
            // Another member may have applied the promotion, or the change of permissions.
            member.linearize().await.map_err(|error| match member.node.leader() {
                Some(_) => error,
                None => Error::NoLeader.into(),
            })?;
            self.has_passed_barrier = true;
        }
    }

    /// Returns the leases up to the first one that the caller may not renew, and fails if there are none.
    async fn authorize<'i>(&self, ids: &'i [i64]) -> Result<(&'i [i64], Authorized), Status> {
        let Self { member, caller, .. } = *self;
        let request = |id: i64| pb::LeaseKeepAliveRequest { id };
        // Read before the checks, so that the leader looks at each entry that they may have missed.
        let applied = *member.node.applied().borrow();
        let principal = access::admit(member, caller, Method::LeaseKeepAlive, &request(ids[0])).await?;
        let is_permitted = |id: &&i64| access::check(member, caller, Method::LeaseKeepAlive, &request(**id)).is_ok();
        let permitted = 1 + ids[1..].iter().take_while(is_permitted).count();
        let authorized = if self.has_passed_barrier {
            Authorized::Finally
        } else {
            Authorized::At { applied, principal }
        };
        Ok((&ids[..permitted], authorized))
    }
}
