//! Measures this member's links to the other voters, while the leader asks for that.
//!
//! From its own links, a leader can't tell whether the fault is at its end. The links between the followers tell it, but
//! they carry no requests. Timing them all the time would cost a healthy cluster CPU.

use super::Shared;
use crate::leader_policy::{Link, Stalls};
use crate::link_meter::LinkMeter;
use crate::peer::{Lane, Request};
use crate::runtime::random_up_to;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_types::proto::quorate::peer::{Reach, SurveyedLink};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// A survey goes on for this many election timeouts after the last request, so that it outlasts an election.
const SURVEY_ELECTIONS: u32 = 3;

/// The longest pause between two requests on a link, as a fraction of an election timeout.
const PAUSE_DIVISOR: u32 = 16;

#[derive(Default)]
pub(super) struct LinkSurvey {
    requested_at: Mutex<Option<Instant>>,
    requested: Notify,
    meters: Mutex<BTreeMap<u64, LinkMeter>>,
}

impl LinkSurvey {
    /// Starts the survey, or prolongs it.
    pub fn request(&self) {
        *self.requested_at.lock() = Some(Instant::now());
        self.requested.notify_one();
    }

    /// Empty while no survey runs.
    pub fn links(&self) -> BTreeMap<u64, Link> {
        self.meters
            .lock()
            .iter()
            .map(|(id, meter)| (*id, meter.link()))
            .collect()
    }
}

pub(super) async fn run(shared: Arc<Shared>) {
    let survey = &shared.survey;
    let is_recent = |at: Instant| at.elapsed() < shared.election_timeout * SURVEY_ELECTIONS;
    loop {
        survey.requested.notified().await;
        let voters = shared.voters();
        let ended = async {
            while survey.requested_at.lock().is_some_and(is_recent) && shared.voters() == voters {
                sleep(shared.election_timeout).await;
            }
        };
        let others = voters.iter().filter(|id| **id != shared.identity.member);
        tokio::select! {
            biased;
            () = ended => {}
            _ = join_all(others.map(|id| shared.measure_link(*id))) => {}
        }
        survey.meters.lock().clear();
    }
}

impl Shared {
    async fn measure_link(&self, voter: u64) {
        loop {
            // The pause is random, so that the requests don't fall into step with a CPU quota. The time counts from
            // when the request was due, because this member's own stalls matter too.
            let due = Instant::now() + random_up_to(self.election_timeout / PAUSE_DIVISOR);
            sleep_until(due).await;
            let reply = self
                .network
                .call(voter, Lane::Control, Request::Reach(Reach::default()));
            let has_responded = matches!(timeout(self.election_timeout, reply).await, Ok(Ok(Ok(_))));
            // A response may also come on a connection that the peer has opened, but no snapshot could.
            let is_up = has_responded && self.network.connected(Duration::ZERO).contains(&voter);
            let mut meters = self.survey.meters.lock();
            let meter = meters
                .entry(voter)
                .or_insert_with(|| LinkMeter::new(self.election_timeout));
            if is_up {
                meter.responded(due.elapsed());
            } else {
                meter.failed();
            }
        }
    }
}

pub(super) fn put_link((to, link): (u64, Link)) -> SurveyedLink {
    SurveyedLink {
        to,
        state: link.state as i32,
        stalled_permille: link.stalls.permille,
        stalled_periods: link.stalls.periods,
    }
}

pub(super) fn get_link(surveyed: &SurveyedLink) -> (u64, Link) {
    let stalls = Stalls {
        permille: surveyed.stalled_permille,
        periods: surveyed.stalled_periods,
    };
    let state = surveyed.state();
    (surveyed.to, Link { state, stalls })
}
