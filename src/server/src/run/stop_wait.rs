//! `--stop-wait`: a member that has to stop continues serving until the others keep their quorum without it.
//!
//! Kubernetes deletes the pods of a smaller StatefulSet at once, before anything has removed their members. Without
//! this, a cluster of three would lose its quorum on the way to one.

use crate::member::Member;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tracing::info;

/// Pause between two requests to the leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// How long a leader waits for the requests of voters that are stopped together with it. It would otherwise transfer
/// leadership to one of them, which does not know who has left, and would wait for those until the timeout.
const GATHER_TIME: Duration = Duration::from_secs(1);

/// Kubernetes sends SIGTERM before its proxies have removed the pod from the Services, so new clients still arrive. A
/// preStop hook could wait too, but the image has no `sleep`, and the built-in action needs Kubernetes 1.30.
const ENDPOINT_REMOVAL_TIME: Duration = Duration::from_secs(3);

/// A member that has seen no leader for this long stops, because it keeps no quorum by waiting.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when this member may stop, or when `timeout` is over. The caller also ends the wait when the member is
/// removed, and at a second signal.
pub(super) async fn wait(member: &Arc<Member>, timeout: Duration) {
    if timeout.is_zero() {
        return;
    }
    let begun = Instant::now();
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        sleep(ENDPOINT_REMOVAL_TIME.min(timeout / 2)).await;
    }
    if member.node.leader() == Some(member.id.0) && member.store.members().len() > 1 {
        sleep(GATHER_TIME.min(timeout / 2)).await;
    }
    let mut led = begun;
    let mut is_logged = false;
    while begun.elapsed() < timeout {
        if member.node.may_leave().await {
            return;
        }
        if member.node.leader().is_some() {
            led = Instant::now();
        } else if led.elapsed() >= NO_LEADER_TIMEOUT {
            info!("there is no leader to ask; stopping");
            return;
        }
        if !std::mem::replace(&mut is_logged, true) {
            info!(
                patience = ?timeout,
                "asked to stop; serving until the other members keep their quorum without this one, or it is removed"
            );
        }
        sleep(RETRY_INTERVAL).await;
    }
    info!("--stop-wait is over; stopping");
}
