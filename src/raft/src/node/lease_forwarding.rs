//! Sends a lease request to another member that leads, in a form that its release knows.
//!
//! A leader before release 0.5.0 ignores the list of leases, and reports that lease 0 does not exist. For the rest of
//! its term it gets a request for each lease, many at a time.

use super::Shared;
use super::lease_reports::in_state;
use super::leases::{LEADER_TIMEOUT, LeaseError, LeaseQuery};
use crate::leadership::Leadership;
use crate::peer::{Lane, Request, Response};
use futures_util::future::join_all;
use quorate_types::proto::quorate::peer::lease_report::Finding;
use quorate_types::proto::quorate::peer::lease_response::State;
use quorate_types::proto::quorate::peer::{LeaseReport, LeaseRequest, LeaseResponse};
use std::sync::atomic::Ordering;
use tokio::time::timeout;

/// Requests for single leases that one caller has in flight: a quarter of what a peer works on at a time.
const SINGLE_REQUESTS_MAX: usize = 1024;

impl Shared {
    /// The response may report on only the first leases of the request.
    pub(super) async fn forward_lease_request(
        &self,
        leadership: Leadership,
        query: LeaseQuery,
        request: &LeaseRequest,
    ) -> Result<LeaseResponse, LeaseError> {
        let leader = leadership.leader.ok_or(LeaseError::NotLeader)?;
        if self.single_lease_term.load(Ordering::Relaxed) != leadership.term {
            let response = self.call_about_leases(leader, query, request.clone()).await;
            if !matches!(response.state(), State::Alive | State::Gone) {
                return Ok(response);
            }
            self.single_lease_term.store(leadership.term, Ordering::Relaxed);
        }
        // Such a leader checks no permissions, and does not say what it has committed.
        if request.caller.as_ref().is_some_and(|caller| caller.auth_revision > 0) {
            return Ok(in_state(State::AuthorizationOutdated));
        }
        if query == LeaseQuery::TimeToLive {
            self.barrier.pass().await.map_err(|_| LeaseError::Stopped)?;
        }
        let call = |id: &i64| {
            let single = LeaseRequest {
                id: *id,
                applied: request.applied,
                voted: request.voted,
                ..Default::default()
            };
            self.call_about_leases(leader, query, single)
        };
        let calls: Vec<_> = request.ids.iter().take(SINGLE_REQUESTS_MAX).map(call).collect();
        let reports = join_all(calls).await.iter().map(to_report).collect();
        Ok(LeaseResponse {
            reports,
            ..in_state(State::Reported)
        })
    }

    /// A leader that does not respond in time counts as one that does not lead.
    async fn call_about_leases(&self, leader: u64, query: LeaseQuery, request: LeaseRequest) -> LeaseResponse {
        let request = match query {
            LeaseQuery::Renew => Request::LeaseRenew(request),
            LeaseQuery::TimeToLive => Request::LeaseTimeToLive(request),
        };
        match timeout(LEADER_TIMEOUT, self.network.call(leader, Lane::Control, request)).await {
            Ok(Ok(Ok(Response::Lease(response)))) => response,
            _ => in_state(State::NotLeader),
        }
    }
}

fn to_report(single: &LeaseResponse) -> LeaseReport {
    let finding = match single.state() {
        State::Alive => Finding::Alive,
        State::Gone => Finding::Gone,
        State::NotLeader | State::Reported | State::AuthorizationOutdated => Finding::Undecided,
    };
    LeaseReport {
        finding: finding.into(),
        position: None,
        granted_secs: single.granted_secs,
        remaining_secs: single.remaining_secs,
    }
}
