//! Asks the members for their state: which one leads, how far each is, and whether all hold the same data.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use prost::Message;
use quorate_types::proto::etcdserverpb::{
    HashKvRequest, HashKvResponse, RangeRequest, RangeResponse, StatusRequest, StatusResponse,
};
use tonic::Status;

use super::{Cluster, LIMIT};
use crate::client::RANGE;
use crate::{background, rpc};

/// A healthy member responds sooner. The limit keeps one that does not respond from delaying the results of the others.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// For requests that read all data. A member hashes with spare CPU time, and a repeated request starts over.
const SCAN_TIMEOUT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(10);

impl Cluster {
    /// The response of a member to a status request, or `None` if it does not respond within a second.
    pub fn status(&mut self, member: usize) -> Option<StatusResponse> {
        self.statuses(&[member]).remove(0)
    }

    fn statuses(&mut self, members: &[usize]) -> Vec<Option<StatusResponse>> {
        let responses = self.query(
            members,
            "/etcdserverpb.Maintenance/Status",
            &StatusRequest::default(),
            RESPONSE_TIMEOUT,
        );
        responses.into_iter().map(Result::ok).collect()
    }

    /// Sends the same request to all `members` at the same time.
    fn query<A: Message + Default + 'static>(
        &mut self,
        members: &[usize],
        path: &'static str,
        request: &(impl Message + Clone + 'static),
        timeout: Duration,
    ) -> Vec<Result<A, Status>> {
        let connections: Vec<rpc::Rpc> = members
            .iter()
            .map(|member| {
                let node = &self.nodes[*member];
                let connection = self.connections.entry(*member);
                connection
                    .or_insert_with(|| {
                        // The connection is kept, and must not depend on the caller's runtime, which may end first.
                        let _runtime = background::handle().enter();
                        match &self.token {
                            Some(token) => node.rpc().with_token(token),
                            None => node.rpc(),
                        }
                    })
                    .clone()
            })
            .collect();
        let request = request.clone();
        background::wait_for(async move {
            join_all(connections.iter().map(|connection| async {
                let response = connection.unary(path, &request);
                let late = |_| Err(Status::deadline_exceeded(format!("no response within {timeout:?}")));
                tokio::time::timeout(timeout, response).await.unwrap_or_else(late)
            }))
            .await
        })
    }

    /// The leader, if all running members name the same one in the same term, and it is one of them. Paused members are
    /// not asked.
    pub fn leader(&mut self) -> Option<usize> {
        let running = self.running();
        self.leader_of(&running)
    }

    fn leader_of(&mut self, members: &[usize]) -> Option<usize> {
        let printed: Vec<StatusResponse> = self.statuses(members).into_iter().collect::<Option<_>>()?;
        let first = printed.first()?;
        let agreed = printed
            .iter()
            .all(|status| (status.leader, status.raft_term) == (first.leader, first.raft_term));
        let leads = |status: &StatusResponse| status.header.as_ref().is_some_and(|at| at.member_id == first.leader);
        let leader = printed.iter().position(leads)?;
        agreed.then(|| members[leader])
    }

    /// Waits until all running members agree on a leader among them.
    pub fn wait_leader(&mut self) -> usize {
        self.wait_leader_without(&[])
    }

    /// Like [`Self::wait_leader`], but ignores the members `apart`: they run, but the test has cut them off.
    pub fn wait_leader_without(&mut self, apart: &[usize]) -> usize {
        let what = "the members to agree on a leader";
        self.wait_for(what, |cluster| {
            let mut asked = cluster.running();
            asked.retain(|member| !apart.contains(member));
            cluster.leader_of(&asked).ok_or_else(|| {
                let printed = cluster.statuses(&asked);
                format!("{:#?}", asked.iter().zip(printed).collect::<Vec<_>>())
            })
        })
    }

    /// Waits until all running members have the same revision and the same data, and returns that revision. Nothing may
    /// write meanwhile, because the members would hardly ever report the same revision.
    pub fn wait_equal(&mut self) -> i64 {
        self.wait_equal_without(&[])
    }

    /// Like [`Self::wait_equal`], with a learner among the members. It serves no hash, so its keys are compared.
    pub fn wait_equal_with_learner(&mut self, learner: usize) {
        self.wait_equal_without(&[learner]);
        let leader = self.wait_leader();
        let everything = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            serializable: true,
            ..RangeRequest::default()
        };
        self.wait_for("the learner to hold the leader's keys", |cluster| {
            let responses = cluster.query::<RangeResponse>(&[leader, learner], RANGE, &everything, SCAN_TIMEOUT);
            let responses = responses.into_iter().collect::<Result<Vec<_>, _>>();
            let responses = responses.map_err(|status| status.to_string())?;
            let differ = || format!("{:?} and {:?} differ", responses[0].header, responses[1].header);
            (responses[0].kvs == responses[1].kvs).then_some(()).ok_or_else(differ)
        });
    }

    fn wait_equal_without(&mut self, apart: &[usize]) -> i64 {
        let what = "all running members to hold the same data at the same revision";
        self.wait_for(what, |cluster| {
            let mut running = cluster.running();
            running.retain(|member| !apart.contains(member));
            let request = HashKvRequest::default(); // revision 0 asks for the latest
            let path = "/etcdserverpb.Maintenance/HashKV";
            let responses = cluster.query::<HashKvResponse>(&running, path, &request, SCAN_TIMEOUT);
            let hashes: Vec<Option<(i64, i64, u32)>> = responses
                .iter()
                .map(|response| {
                    let response = response.as_ref().ok()?;
                    Some((
                        response.header.as_ref()?.revision,
                        response.compact_revision,
                        response.hash,
                    ))
                })
                .collect();
            match hashes.first() {
                Some(Some(first)) if hashes.iter().all(|hash| hash.as_ref() == Some(first)) => Ok(first.0),
                _ => Err(format!("{:#?}", running.iter().zip(responses).collect::<Vec<_>>())),
            }
        })
    }

    /// Calls `check` until it returns a value. If that takes too long, the failure message shows the last error.
    ///
    /// # Panics
    /// After 30 s, or when a member's process has panicked, or has ended although the test did not stop it.
    pub fn wait_for<T>(&mut self, what: &str, mut check: impl FnMut(&mut Self) -> Result<T, String>) -> T {
        let deadline = Instant::now() + LIMIT;
        loop {
            match check(self) {
                Ok(value) => return value,
                Err(complaint) => {
                    assert!(
                        Instant::now() < deadline,
                        "timed out after {LIMIT:?} waiting for {what}: {complaint}"
                    );
                }
            }
            for member in self.members() {
                self.nodes[member].assert_no_panic();
                if let Some(status) = self.nodes[member].poll() {
                    panic!("m{member} ended with {status} while waiting for {what}");
                }
            }
            std::thread::sleep(POLL);
        }
    }
}
