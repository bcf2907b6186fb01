//! Turns calls away while this member can't serve and others may: while it starts, is cut off, far behind or corrupt. Calls
//! that need only its own data are not affected once it has started.
//!
//! Only a call that has had no effect may get [`Error::TurnedAway`], because clients then repeat even a write.

use crate::member::Member;
use quorate_raft::node::Outage;
use quorate_types::{Error, MemberId};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// A call waits this long before it is turned away. etcd's client makes 100 attempts, so with a single endpoint it still
/// waits over twenty seconds for the member's return.
const PAUSE: Duration = Duration::from_millis(200);

/// How often a call that waits for the leader looks for an outage.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

fn has_started(member: &Member) -> bool {
    member.handshake.serves.load(Ordering::Relaxed)
}

fn can_serve(member: &Member) -> bool {
    has_started(member) && member.node.outage().is_none()
}

/// Call it before the call has any effect.
pub async fn turn_away(member: &Member) -> Result<(), Error> {
    if !can_serve(member) {
        // Boxed, because few calls get here.
        Box::pin(sleep(PAUSE)).await;
        if !can_serve(member) {
            return Err(Error::TurnedAway);
        }
    }
    Ok(())
}

/// [`turn_away`] for a read. In any other outage, the read finds out by itself that it gets nowhere.
pub async fn turn_away_if_corrupt(member: &Member) -> Result<(), Error> {
    if has_started(member) && member.node.outage() == Some(Outage::Corrupt) {
        return turn_away(member).await;
    }
    Ok(())
}

/// Waits for a request to the leader that may be repeated. Returns `None` after the request timeout.
pub async fn await_leader<T>(
    member: &Member,
    began: Instant,
    mut request: Pin<&mut impl Future<Output = T>>,
) -> Result<Option<T>, Error> {
    // The member's own start waits for a leader too.
    let has_outage = || has_started(member) && member.node.outage().is_some();
    let deadline = began + member.limits.request_timeout;
    let mut check_at = began + if has_outage() { PAUSE } else { CHECK_INTERVAL };
    loop {
        match timeout_at(check_at.min(deadline), request.as_mut()).await {
            Ok(response) => return Ok(Some(response)),
            Err(_) if has_outage() => return Err(Error::TurnedAway),
            Err(_) if check_at >= deadline => return Ok(None),
            Err(_) => check_at += CHECK_INTERVAL,
        }
    }
}

/// The outage, for operators.
pub fn cause(member: &Member) -> Option<String> {
    let outage = member.node.outage()?;
    let connected = member.node.connected(Duration::ZERO);
    let members = member.node.members().into_iter();
    let unlinked = members.filter(|listed| !connected.contains(&listed.id));
    let mut unlinked = Vec::from_iter(unlinked.map(|listed| match &listed.name[..] {
        "" => MemberId(listed.id).to_string(),
        _ => listed.name,
    }));
    unlinked.sort();
    Some(if outage == Outage::CutOff && !unlinked.is_empty() {
        let unlinked = unlinked.join(", ");
        format!("{outage}. It has no link to {unlinked}: check that they run, and that the peer ports are open")
    } else {
        outage.to_string()
    })
}
