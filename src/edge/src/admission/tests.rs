use std::future::pending;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_types::Error;
use tokio::time::sleep;

use super::*;
use crate::rpc::Method;

const MIB: usize = 1 << 20;
const CHUNK: [u8; 8192] = [0; 8192];

fn small() -> Arc<Admission> {
    Admission::new(small_limits())
}

fn small_limits() -> Limits {
    Limits {
        overhead_bytes: 40 * MIB,
        body_bytes: 4 * MIB,
        response_bytes: 4 * MIB,
        elements_max: 100,
        ..Limits::default()
    }
}

async fn anonymous(admission: &Arc<Admission>) -> Ticket {
    admission.connect().await.admit(0).unwrap()
}

async fn user(admission: &Arc<Admission>) -> Ticket {
    let ticket = anonymous(admission).await;
    ticket.authenticate(Ok(()));
    ticket
}

/// Announces `announced` bytes and sends `sent` of them.
async fn upload(admission: Arc<Admission>, announced: usize, sent: usize) -> Result<usize, Refusal> {
    let mut upload = Upload::new(&user(&admission).await, announced);
    while upload.bytes().len() < sent {
        upload.receive(sleep(Duration::from_millis(1))).await?;
        upload.append(&CHUNK).await?;
        assert!(admission.authenticated.body_bytes() <= 2 * MIB + announced.max(2 * MIB));
    }
    if sent < announced {
        upload.receive(pending::<()>()).await?;
    }
    Ok(upload.finish().await?.bytes.len())
}

async fn is_evicted(connection: &Connection) -> bool {
    tokio::time::timeout(Duration::from_millis(10), connection.evicted())
        .await
        .is_ok()
}

fn assert_all_returned(admission: &Admission) {
    assert_eq!(admission.reserved_bytes().map(|(_, bytes)| bytes), [0; 3]);
    assert_eq!(admission.authenticated.long_lived.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn uploads_that_exceed_the_budget_together_all_complete() {
    let admission = small();
    for (count, bytes) in [(100, MIB), (5, 5 * MIB)] {
        let uploads = join_all((0..count).map(|_| upload(admission.clone(), bytes, bytes))).await;
        assert_eq!(uploads, vec![Ok(bytes); count]);
    }
    assert_all_returned(&admission);
}

#[tokio::test(start_paused = true)]
async fn an_announced_length_reserves_nothing_and_has_a_deadline() {
    let admission = small();
    let silent = tokio::spawn(upload(admission.clone(), 10 * MIB, 0));
    sleep(Duration::from_secs(59)).await;
    assert_eq!(admission.authenticated.body_bytes(), 0);
    assert!(!silent.is_finished());
    assert_eq!(silent.await.unwrap(), Err(Refusal::Timeout));
    assert_all_returned(&admission);
}

#[tokio::test(start_paused = true)]
async fn an_upload_overtakes_hundreds_that_stall() {
    let admission = small();
    let stall = |_| tokio::spawn(upload(admission.clone(), MIB, MIB / 2));
    let stalled: Vec<_> = (0..200).map(stall).collect();
    sleep(Duration::from_millis(100)).await;
    let begun = Instant::now();
    assert_eq!(upload(admission.clone(), MIB, MIB).await, Ok(MIB));
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());
    sleep(Duration::from_secs(3)).await;
    assert!(stalled.iter().filter(|task| task.is_finished()).count() > 190);
    assert!(join_all(stalled).await.into_iter().all(|ended| ended.unwrap().is_err()));
    assert_all_returned(&admission);
}

#[tokio::test(start_paused = true)]
async fn connections_follow_a_new_limit() {
    let admission = small();
    let resize = |overhead_bytes| {
        admission.resize(&Limits {
            overhead_bytes,
            ..small_limits()
        });
        std::iter::from_fn(|| admission.connect().now_or_never()).collect::<Vec<_>>()
    };
    assert!((100..140).contains(&resize(4 * MIB).len()));
    assert!(resize(80 * MIB).len() > 2000);
}

#[tokio::test(start_paused = true)]
async fn a_long_body_needs_a_login() {
    let admission = small();
    let ticket = anonymous(&admission).await;
    let upload = Upload::new(&ticket, MIB);
    let limit = ANONYMOUS_BYTES_MAX;
    assert_eq!(upload.check_length(limit), Ok(()));
    assert_eq!(upload.check_length(limit + 1), Err(Refusal::TooLarge { limit }));
    ticket.authenticate(Err(Error::InvalidAuthToken.into()));
    let expired = Refusal::Anonymous(Error::InvalidAuthToken.into());
    assert_eq!(upload.check_length(limit + 1), Err(expired));
}

#[tokio::test(start_paused = true)]
async fn anonymous_callers_leave_room_for_users_and_watches_for_short_requests() {
    let admission = small();
    let mut open = Vec::new();
    for (is_user, cause, expected) in [(false, Cause::Anonymous, 100..200), (true, Cause::Requests, 1000..1200)] {
        let refusal = loop {
            let ticket = if is_user {
                user(&admission).await
            } else {
                anonymous(&admission).await
            };
            match ticket.keep_open(0).await {
                Ok(()) => open.push(ticket),
                Err(refusal) => break refusal,
            }
        };
        assert_eq!(refusal, Refusal::Overload(cause));
        assert!(expected.contains(&open.len()), "{}", open.len());
    }
    assert_eq!(upload(admission.clone(), MIB, MIB).await, Ok(MIB));
    assert_eq!(
        user(&admission).await.keep_call_open(Method::LeaseKeepAlive, 0).await,
        Ok(())
    );
    assert_eq!(admission.refusals(Cause::Evicted), 0);
}

#[tokio::test(start_paused = true)]
async fn a_full_process_still_admits_some_clients() {
    let admission = Admission::new(Limits {
        process_bytes: 1,
        ..small_limits()
    });
    let open: Vec<_> = std::iter::from_fn(|| user(&admission).now_or_never()).collect();
    assert!((100..200).contains(&open.len()), "{}", open.len());
}

#[tokio::test(start_paused = true)]
async fn the_oldest_idle_connections_make_room() {
    let admission = small();
    let peer = admission.connect_peer();
    let busy = user(&admission).await;
    let oldest = admission.connect().await;
    sleep(Duration::from_secs(2)).await;
    let new: Vec<_> = std::iter::from_fn(|| admission.connect().now_or_never()).collect();
    assert!(is_evicted(&oldest).await);
    for kept in [&new[0], &peer, busy.connection()] {
        assert!(!is_evicted(kept).await);
    }
    drop(oldest);
    admission.connect().now_or_never().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_nothing_is_evicted_when_others_wait() {
    let admission = small();
    let slow = user(&admission).await;
    let other = user(&admission).await;
    let unread = slow.connection().reserve_response(4 * MIB).await.attach(vec![0]);
    let paused = user(&admission).await;
    let piece = std::future::ready(Ok::<_, ()>(bytes::Bytes::from(vec![0])));
    let _piece = paused.connection().produce_piece(piece, || ()).await;
    let waiting = tokio::spawn(async move { drop(other.connection().reserve_response(MIB).await) });
    for _ in 0..10 {
        sleep(Duration::from_secs(1)).await;
        slow.connection().wrote();
    }
    assert!(!is_evicted(slow.connection()).await, "it reads");
    sleep(Duration::from_secs(3)).await;
    assert!(is_evicted(slow.connection()).await);
    assert!(!is_evicted(paused.connection()).await, "it holds other memory");
    drop(unread);
    waiting.await.unwrap();
}

#[tokio::test]
async fn repeated_fields_are_counted_at_all_levels() {
    let ticket = user(&small()).await;
    let check = |method, message: Vec<u8>| ticket.charge_decoding(method, &message.into()).map(drop);
    assert_eq!(check(Method::KvTxn, [0x12, 0].repeat(100)), Ok(()));
    assert_eq!(
        check(Method::KvTxn, [0x12, 0].repeat(101)),
        Err(Error::TooManyOps.into())
    );
    let nested = [&[0x12, 22, 0x22, 20][..], &[0x12, 0].repeat(10)].concat();
    assert_eq!(check(Method::KvTxn, nested.repeat(9)), Ok(()));
    assert_eq!(check(Method::KvTxn, nested.repeat(10)), Err(Error::TooManyOps.into()));
    let too_large = Err(Error::RequestTooLarge.into());
    assert_eq!(check(Method::ClusterMemberAdd, [0x0a, 0].repeat(101)), too_large);
    let filters = [&[0x0a, 103, 0x2a, 101][..], &[0; 101]].concat();
    assert_eq!(check(Method::Watch, filters), too_large);
    assert_eq!(check(Method::KvPut, [0x0a, 0].repeat(1000)), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_watch_waits_for_idle_connections_to_be_evicted() {
    let admission = small();
    let watch = user(&admission).await;
    while let Some(idle) = admission.connect().now_or_never() {
        tokio::spawn(async move { idle.evicted().await });
    }
    assert_eq!(watch.keep_open(0).await, Ok(()));
    assert!(admission.refusals(Cause::Evicted) > 0);
}
