//! Cuts during the members' own work. Each function returns with all members serving again.

use std::thread::sleep;
use std::time::Duration;

use prost::Message;
use quorate_kit::Client;
use quorate_kit::background::{handle, wait_for};
use quorate_kit::check::Violation;
use quorate_kit::client::Retry;
use quorate_kit::cluster::LIMIT;
use quorate_kit::load::Running;
use quorate_kit::wait::until;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, DeleteRangeResponse, PutRequest, RangeRequest, RequestOp,
    TxnRequest,
};
use rand::seq::IndexedRandom;
use tonic::Status;

use super::site::{Site, wait_ready};
use super::timing::Timing;
use crate::support::{COMPACT, DELETE, metric, prefix};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const SCRAP: &str = "scrap/";
/// With a short log, the backend commits and the log is purged about once a second.
const PERIOD: Duration = Duration::from_millis(1200);

pub fn writes(site: &mut Site, timing: &mut Timing) -> Result<(), Violation> {
    let leader = site.cluster.wait_leader();
    let victims = site.victims(leader);
    timing.wait_at_most(&mut site.random, 2 * PERIOD);
    site.cut(&victims);
    site.recover()
}

pub fn compaction(site: &mut Site, timing: &mut Timing, load: &Running) -> Result<(), Violation> {
    let revision = wait_for(write_scrap(site.cluster.client())).unwrap();
    load.allow_compaction(revision);
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    let response = cut_during(site, timing, COMPACT, request)?;
    // The load's compactor may have been quicker.
    if response.is_some_and(|response| response.is_ok() || response.is_err_and(|status| is_compacted(&status))) {
        let past = RangeRequest {
            revision: revision - 1,
            count_only: true,
            ..prefix(SCRAP)
        };
        let client = site.cluster.client();
        let read = wait_for(async move { client.range(&past).await });
        if !read.as_ref().is_err_and(is_compacted) {
            return Err(Violation(format!("the compaction at {revision} is lost: {read:?}")));
        }
    }
    Ok(())
}

pub fn defragmentation(site: &mut Site, timing: &mut Timing) -> Result<(), Violation> {
    let path = "/etcdserverpb.Maintenance/Defragment";
    match cut_during(site, timing, path, DefragmentRequest {})? {
        Some(Err(status)) => Err(Violation(format!("a defragmentation has failed: {status}"))),
        _ => Ok(()),
    }
}

/// Cuts a follower or the learner while it replaces its store with the leader's snapshot.
pub fn transfer(site: &mut Site, timing: &mut Timing) -> Result<(), Violation> {
    // A leader keeps its log for ten seconds after a transfer, and a member may then catch up without a snapshot.
    let receiver = until("a snapshot to be needed", 4 * LIMIT, || fall_behind(site).transpose())?;
    let victims = site.victims(receiver);
    let node = &site.cluster[receiver];
    timing.wait(&mut site.random, || node.log().contains("applied snapshot"));
    site.cut(&victims);
    site.recover()
}

/// Keeps a member off while the others purge their logs. Returns it if it then begins to receive a snapshot.
fn fall_behind(site: &mut Site) -> Result<Option<usize>, Violation> {
    let leader = site.cluster.wait_leader();
    let mut others = site.cluster.members();
    others.retain(|member| *member != leader);
    let behind = *others.choose(&mut site.random).unwrap();
    site.cut(&[behind]);
    // The log is purged up to the last commit but one.
    let commits = || metric(&site.cluster[leader], "etcd_disk_backend_commit_duration_seconds_count");
    let enough = commits() + 3.0;
    until("the leader's backend to commit", LIMIT, || {
        sleep(PERIOD / 10); // each look costs the leader a whole metrics page
        (commits() >= enough).then_some(())
    });
    sleep(PERIOD);
    let node = &mut site.cluster[behind];
    node.relaunch();
    let is_receiving = until("a snapshot, or the start without one", LIMIT, || {
        let log = node.log();
        let is_receiving = log.contains("applying snapshot: receiving from the leader");
        (is_receiving || log.contains("ready to serve client requests") || node.poll().is_some())
            .then_some(is_receiving)
    });
    if !is_receiving {
        wait_ready(node)?;
    }
    Ok(is_receiving.then_some(behind))
}

/// Sends `request` to a voter, and cuts its power. Returns the response if it came before the cut.
fn cut_during(
    site: &mut Site,
    timing: &mut Timing,
    path: &'static str,
    request: impl Message + 'static,
) -> Result<Option<Result<(), Status>>, Violation> {
    let member = site.any_voter();
    let victims = site.victims(member);
    let client = site.cluster.client_of(&[member]).within(LIMIT);
    let call = handle().spawn(async move { client.call::<()>(path, &request, Retry::Never).await });
    timing.wait(&mut site.random, || call.is_finished());
    let has_responded = call.is_finished();
    site.cut(&victims);
    let response = wait_for(call).unwrap();
    site.recover()?;
    Ok(has_responded.then_some(response))
}

/// Writes and deletes thousands of keys, so that a compaction has work. Returns the revision of the delete.
async fn write_scrap(client: Client) -> Result<i64, Status> {
    for batch in 0..30 {
        let put = |number| RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: format!("{SCRAP}{number}/{batch}").into(),
                value: vec![b's'; 500].into(),
                ..PutRequest::default()
            })),
        };
        let request = TxnRequest {
            success: (0..100).map(put).collect(),
            ..TxnRequest::default()
        };
        client.txn(&request).await?;
    }
    let keys = prefix(SCRAP);
    let request = DeleteRangeRequest {
        key: keys.key,
        range_end: keys.range_end,
        prev_kv: false,
    };
    let response: DeleteRangeResponse = client.call(DELETE, &request, Retry::IfNotProcessed).await?;
    Ok(response.header.unwrap().revision)
}

fn is_compacted(status: &Status) -> bool {
    status.message() == COMPACTED
}
