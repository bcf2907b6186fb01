//! Overload: memory stays within its budget, other clients are served, and the node recovers when the load ends.

use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};

use prost::Message;
use quorate_kit::cluster::LIMIT;
use quorate_kit::raw::{Raw, Windows, finish, frame};
use quorate_kit::{Rpc, latency, requires};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseLeasesRequest, LeaseLeasesResponse, PutRequest, RangeRequest,
    RangeResponse, RangeStreamResponse, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};

use crate::support::{
    COMPACT, DELETE, RANGE, TXN, WATCH, assert_serves, noise, percentile, prefix, put, put_at, start, start_with,
};

const MIB: u64 = 1 << 20;

/// Writes `count` values of `bytes` each under `big/`.
async fn fill(rpc: &Rpc, count: usize, bytes: usize) {
    const BATCH: usize = 100;
    for first in (0..count).step_by(BATCH) {
        let success = (first..(first + BATCH).min(count))
            .map(|n| {
                let put = PutRequest {
                    key: format!("big/{n:06}").into(),
                    value: vec![b'v'; bytes].into(),
                    ..PutRequest::default()
                };
                RequestOp {
                    request: Some(Request::RequestPut(put)),
                }
            })
            .collect();
        let txn = TxnRequest {
            success,
            ..TxnRequest::default()
        };
        let _: TxnResponse = rpc.unary(TXN, &txn).await.unwrap();
    }
}

/// Fifty clients read 100 MB each at the same time, and fifty more never read their responses. Each range is served in
/// full or refused as `ResourceExhausted`. The memory for all of them is bounded, and puts continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn range_memory_stays_in_budget() {
    requires!(Procfs);
    const KEYS: usize = 10_000;
    const VALUE: usize = 10_000;
    const READERS: usize = 50;
    const BUDGET: u64 = 512 << 20; // etcd needs 4 to 5 GiB for this
    let mut own = start();
    let rpc = own.node.rpc();
    fill(&rpc, KEYS, VALUE).await;
    let before = own.node.resident_bytes();
    let request = frame(&prefix("big/").encode_to_vec());

    let readers: Vec<_> = (0..READERS)
        .map(|_| {
            let address = own.node.address();
            let request = request.clone();
            tokio::spawn(async move {
                let mut raw = Raw::connect(address, Windows::default()).await.unwrap();
                tokio::time::timeout(Duration::from_secs(90), raw.call(RANGE, request)).await
            })
        })
        .collect();
    let mut took = Vec::new();
    while readers.iter().any(|reader| !reader.is_finished()) {
        let asked = Instant::now();
        put_at(&rpc, "small", "1").await;
        took.push(asked.elapsed());
    }
    let mut whole = 0;
    let mut refused = 0;
    for reader in readers {
        let ended = reader
            .await
            .unwrap()
            .expect("a range gets a response within 90 s")
            .unwrap();
        match ended.grpc_status.as_deref() {
            Some("0") => {
                assert!(
                    ended.body_bytes > (KEYS * VALUE) as u64,
                    "only {} bytes, and OK",
                    ended.body_bytes
                );
                whole += 1;
            }
            Some("8") => refused += 1,
            _ => panic!("neither served nor refused: {ended:?}"),
        }
    }
    let after_ranges = own.node.peak_resident_bytes().saturating_sub(before);
    assert!(whole > 0, "no range was served, {refused} were refused");

    // These responses are never read. The window of their streams is one byte, so the server can send next to nothing.
    let mut unread = Vec::new();
    for _ in 0..READERS {
        let mut raw = Raw::connect(
            own.node.address(),
            Windows {
                stream: 1,
                connection: 65_535,
            },
        )
        .await
        .unwrap();
        let (response, _stream) = raw.start(RANGE, request.clone(), true).await.unwrap();
        let response = tokio::time::timeout(Duration::from_millis(500), response).await;
        unread.push((raw, response));
    }
    for _ in 0..20 {
        put_at(&rpc, "small", "2").await;
    }
    let after_unread = own.node.peak_resident_bytes().saturating_sub(before);
    let p99 = percentile(&mut took, 99);
    println!(
        "{whole} whole, {refused} refused, {} puts with p99 {p99:?}; at most {} MiB more for ranges, {} with unread ones",
        took.len(),
        after_ranges / MIB,
        after_unread / MIB
    );
    drop(unread);
    assert_serves(&mut own.node).await;
    assert!(
        after_ranges < BUDGET,
        "{} MiB more for {READERS} ranges",
        after_ranges / MIB
    );
    assert!(
        after_unread < BUDGET,
        "{} MiB more with unread responses",
        after_unread / MIB
    );
    latency::record("put p99 beside 50 ranges of 100 MB", p99, Duration::from_secs(2));
}

/// A transaction may read a large range in every operation, and the memory for its response is bounded nevertheless.
/// This is tested with a write in the transaction and without, because a transaction that only reads does not go
/// through the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn one_txn_of_many_ranges_is_bounded() {
    requires!(Procfs, program("prlimit"));
    const KEYS: usize = 10_000;
    const VALUE: usize = 10_000;
    const OPERATIONS: usize = 128;
    const BUDGET: u64 = 512 << 20; // the response is 12.7 GB
    let mut own = start_with(|mut config| {
        // Limits the address space to 6 GiB. Without a memory budget the process would fail here and not exhaust the
        // machine.
        config.wrapper = ["prlimit", "--as=6442450944"].map(Into::into).into();
        config
    });
    fill(&own.node.rpc(), KEYS, VALUE).await;
    let range = || RequestOp {
        request: Some(Request::RequestRange(prefix("big/"))),
    };
    let put = RequestOp {
        request: Some(Request::RequestPut(PutRequest {
            key: "beside".into(),
            ..PutRequest::default()
        })),
    };
    let reading = TxnRequest {
        success: (0..OPERATIONS).map(|_| range()).collect(),
        ..TxnRequest::default()
    };
    let mut writing = reading.clone();
    writing.success[0] = put;
    for (what, txn) in [("writing", writing), ("reading", reading)] {
        let before = own.node.resident_bytes();
        let mut raw = Raw::connect(own.node.address(), Windows::default()).await.unwrap();
        let call = raw.call(TXN, frame(&txn.encode_to_vec()));
        let ended = tokio::time::timeout(Duration::from_secs(120), call)
            .await
            .unwrap_or_else(|_| panic!("the {what} transaction gets no response"));
        own.node.assert_alive();
        let ended = ended.unwrap_or_else(|error| panic!("the {what} transaction: {error}"));
        let grown = own.node.peak_resident_bytes().saturating_sub(before);
        println!("{what}: {ended:?}, at most {} MiB more", grown / MIB);
        match ended.grpc_status.as_deref() {
            Some("0") => assert!(ended.body_bytes > (KEYS * VALUE * (OPERATIONS - 1)) as u64, "{ended:?}"),
            Some("8") => {}
            _ => panic!("the {what} transaction was neither served nor refused: {ended:?}"),
        }
        assert!(grown < BUDGET, "{} MiB more for one {what} transaction", grown / MIB);
    }
    // The log may hold the transaction. Its replay at the next start must not need more memory.
    own.node.kill();
    own.node.restart();
    assert_serves(&mut own.node).await;
}

/// About ten times the load that a node can serve. Each request is served or refused with one of etcd's errors,
/// memory stays bounded, and puts succeed again after the load has ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn overload_degrades_and_recovers() {
    requires!(Procfs);
    const CONNECTIONS: usize = 500;
    const IN_FLIGHT: usize = 40;
    const RANGES: usize = 100;
    const LASTS: Duration = Duration::from_secs(10);
    const GROWTH_MAX: u64 = 1 << 30;
    const LEFT_MAX: u64 = 256 << 20;
    let mut own = start();
    let rpc = own.node.rpc();
    fill(&rpc, 2_000, 10_000).await;
    let before = own.node.resident_bytes();
    let until = Instant::now() + LASTS;

    let range = frame(&prefix("big/").encode_to_vec());
    let ranges: Vec<_> = (0..RANGES)
        .map(|_| {
            let address = own.node.address();
            let range = range.clone();
            tokio::spawn(async move {
                let mut ended = Vec::new();
                let mut raw = Raw::connect(address, Windows::default()).await.unwrap();
                while Instant::now() < until {
                    let response = tokio::time::timeout(Duration::from_secs(60), raw.call(RANGE, range.clone()));
                    ended.push(response.await.expect("a range gets a response within 60 s").unwrap());
                }
                ended
            })
        })
        .collect();
    let puts: Vec<_> = (0..CONNECTIONS)
        .flat_map(|connection| {
            let rpc = own.node.rpc();
            (0..IN_FLIGHT).map(move |n| {
                let rpc = rpc.clone();
                tokio::spawn(async move {
                    let mut responses = Vec::new();
                    while Instant::now() < until {
                        responses.push(crate::support::put(&rpc, format!("load/{connection}/{n}"), "1").await);
                    }
                    responses
                })
            })
        })
        .collect();

    let mut done = 0u32;
    let mut refused = std::collections::BTreeMap::<String, u32>::new();
    for put in puts {
        for response in put.await.unwrap() {
            match response {
                Ok(_) => done += 1,
                Err(status) => {
                    *refused
                        .entry(format!("{:?}: {}", status.code(), status.message()))
                        .or_default() += 1
                }
            }
        }
    }
    let mut whole = 0;
    let mut short = 0;
    for range in ranges {
        for ended in range.await.unwrap() {
            match ended.grpc_status.as_deref() {
                Some("0") => whole += 1,
                Some("8") => short += 1,
                _ => panic!("a range was neither served nor refused: {ended:?}"),
            }
        }
    }
    let over = Instant::now();
    let grown = own.node.peak_resident_bytes().saturating_sub(before);
    println!(
        "{done} puts, refused {refused:?}; {whole} ranges, {short} refused; at most {} MiB more",
        grown / MIB
    );
    assert!(done > 0 && whole > 0, "nothing was served");
    let known = [
        "Unknown: etcdserver: too many requests",
        "Unavailable: etcdserver: request timed out",
    ];
    for why in refused.keys() {
        assert!(
            known.contains(&why.as_str()) || why.starts_with("ResourceExhausted: "),
            "refused with {why}"
        );
    }
    assert!(grown < GROWTH_MAX, "{} MiB more", grown / MIB);

    let mut took = Vec::new();
    for _ in 0..300 {
        let asked = Instant::now();
        put_at(&rpc, "after", "1").await;
        took.push(asked.elapsed());
    }
    latency::record(
        "put p99 after an overload",
        percentile(&mut took, 99),
        Duration::from_millis(100),
    );
    quorate_kit::wait::until_async("the memory to be given back", Duration::from_secs(20), || async {
        (own.node.resident_bytes() < before + LEFT_MAX).then_some(())
    })
    .await;
    println!(
        "{} MiB more are left after {:?}",
        own.node.resident_bytes().saturating_sub(before) / MIB,
        over.elapsed()
    );
    assert_serves(&mut own.node).await;
}

/// 1,000 watchers that never read use bounded memory, and delay neither writes nor the exit of the process. A watcher
/// that reads gets every event.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn slow_watchers_are_bounded_and_exact() {
    requires!(Procfs);
    const STREAMS: usize = 50;
    const WATCHERS_EACH: usize = 20;
    const WRITES: usize = 3_000;
    const VALUE: usize = 100_000;
    const BUDGET: u64 = 200 << 20; // 300 MB are written, and each stalled watcher should get all of it
    let mut own = start();
    let rpc = own.node.rpc();
    let create = |watch_id| WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: "hot".into(),
            watch_id,
            ..WatchCreateRequest::default()
        })),
    };
    let mut stalled = Vec::new();
    for _ in 0..STREAMS {
        // Each stream has its own connection, whose window limits how much the server can send.
        let mut raw = Raw::connect(
            own.node.address(),
            Windows {
                stream: 65_535,
                connection: 65_535,
            },
        )
        .await
        .unwrap();
        let (response, mut stream) = raw
            .start(WATCH, frame(&create(1).encode_to_vec()), false)
            .await
            .unwrap();
        for id in 2..=WATCHERS_EACH as i64 {
            stream.send_data(frame(&create(id).encode_to_vec()), false).unwrap();
        }
        let response = tokio::time::timeout(Duration::from_secs(5), response)
            .await
            .expect("watches are created")
            .unwrap();
        stalled.push((raw, stream, response));
    }
    let before = own.node.resident_bytes();
    let mut reading = own.node.rpc().bidi(WATCH, &create(0)).await.unwrap();
    let created: WatchResponse = reading.next(Duration::from_secs(5)).await.unwrap().unwrap();
    assert!(created.created);
    let reader = tokio::spawn(async move {
        let mut revisions = Vec::new();
        while revisions.len() < WRITES {
            let response: WatchResponse = reading.next(Duration::from_secs(20)).await.unwrap().unwrap();
            revisions.extend(response.events.into_iter().map(|event| event.kv.unwrap().mod_revision));
        }
        revisions
    });
    let mut written = Vec::new();
    let mut took = Vec::new();
    for _ in 0..WRITES {
        let asked = Instant::now();
        written.push(put_at(&rpc, "hot", vec![b'x'; VALUE]).await);
        took.push(asked.elapsed());
    }
    assert_eq!(reader.await.unwrap(), written, "the watcher that reads");
    let grown = own.node.peak_resident_bytes().saturating_sub(before);
    let p99 = percentile(&mut took, 99);
    println!(
        "put p99 {p99:?}, {} MiB more for {} stalled watchers",
        grown / MIB,
        STREAMS * WATCHERS_EACH
    );
    assert!(grown < BUDGET, "{} MiB more", grown / MIB);
    latency::record("put p99 beside stalled watchers", p99, Duration::from_secs(1));
    // The exit does not wait for the stalled watchers.
    let (status, took) = own.node.terminate();
    assert_eq!(status.signal(), Some(15));
    latency::record("shutdown beside stalled watchers", took, Duration::from_millis(1_500));
    drop(stalled);
}

/// 50,000 leases with one key each expire at the same moment (etcd#9360). Puts succeed meanwhile, all of these keys
/// are deleted, and a lease that has not expired keeps its key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn mass_expiry_does_not_stall_puts() {
    const LEASES: i64 = 50_000;
    /// About ten times as long as the grants take. If leases expired before all are granted, they would not expire
    /// together.
    const TTL: i64 = 30;
    const CLIENTS: i64 = 64;
    const EXPIRY_TARGET: Duration = Duration::from_secs(30);
    const P99_TARGET: Duration = Duration::from_millis(500);
    let own = start();
    let rpc = own.node.rpc();
    let stay: LeaseGrantResponse = rpc
        .unary(
            "/etcdserverpb.Lease/LeaseGrant",
            &LeaseGrantRequest {
                id: 999_999,
                ttl: 3_600,
            },
        )
        .await
        .unwrap();
    let keep = PutRequest {
        key: "keep".into(),
        lease: stay.id,
        ..PutRequest::default()
    };
    let _: quorate_types::proto::etcdserverpb::PutResponse = rpc.unary(crate::support::PUT, &keep).await.unwrap();

    let began = Instant::now();
    let granting: Vec<_> = (0..CLIENTS)
        .map(|client| {
            let rpc = rpc.clone();
            tokio::spawn(async move {
                let ids: Vec<i64> = (1..=LEASES).filter(|id| id % CLIENTS == client).collect();
                for batch in ids.chunks(100) {
                    for id in batch {
                        let grant = LeaseGrantRequest { id: *id, ttl: TTL };
                        let _: LeaseGrantResponse = rpc.unary("/etcdserverpb.Lease/LeaseGrant", &grant).await.unwrap();
                    }
                    let success = batch
                        .iter()
                        .map(|id| {
                            let put = PutRequest {
                                key: format!("leased/{id}").into(),
                                lease: *id,
                                ..PutRequest::default()
                            };
                            RequestOp {
                                request: Some(Request::RequestPut(put)),
                            }
                        })
                        .collect();
                    let txn = TxnRequest {
                        success,
                        ..TxnRequest::default()
                    };
                    let _: TxnResponse = rpc.unary(TXN, &txn).await.unwrap();
                }
            })
        })
        .collect();
    for task in granting {
        task.await.unwrap();
    }
    let granted = began.elapsed();
    assert!(
        granted < Duration::from_secs(TTL as u64),
        "granting took {granted:?}, longer than the leases live"
    );
    // Pause the process until all leases have expired, so that it has to revoke them all at once.
    own.node.pause();
    let over = began + granted + Duration::from_secs(TTL as u64 + 1);
    tokio::time::sleep_until(over.into()).await;
    own.node.resume();

    let woke = Instant::now();
    // The member refuses requests on the connections that were opened before it noticed the pause.
    let rpc = loop {
        let rpc = own.node.rpc();
        match crate::support::get(&rpc, "keep").await {
            Ok(_) => break rpc,
            Err(status) => assert!(woke.elapsed() < LIMIT, "{status}"),
        }
    };
    let mut took = Vec::new();
    let mut fewest_left = LEASES;
    let mut last_progress = Instant::now();
    let gone = loop {
        let asked = Instant::now();
        put_at(&rpc, "alive", "1").await;
        took.push(asked.elapsed());
        if took.len() % 50 == 0 {
            let count = RangeRequest {
                count_only: true,
                ..prefix("leased/")
            };
            let left: RangeResponse = rpc.unary(RANGE, &count).await.unwrap();
            if left.count == 0 {
                break woke.elapsed();
            }
            if left.count < fewest_left {
                fewest_left = left.count;
                last_progress = Instant::now();
            }
            assert!(last_progress.elapsed() < LIMIT, "expiry stopped at {fewest_left} keys");
        }
    };
    let p99 = percentile(&mut took, 99);
    println!(
        "granted in {granted:?}, deleted in {gone:?}, {} puts meanwhile with p99 {p99:?}",
        took.len()
    );
    let leases: LeaseLeasesResponse = rpc
        .unary("/etcdserverpb.Lease/LeaseLeases", &LeaseLeasesRequest {})
        .await
        .unwrap();
    assert_eq!(
        leases.leases.iter().map(|lease| lease.id).collect::<Vec<_>>(),
        [999_999]
    );
    assert_eq!(crate::support::get(&rpc, "keep").await.unwrap().kvs.len(), 1);
    latency::record("put p99 while 50,000 leases expire", p99, P99_TARGET);
    latency::record("expiry of 50,000 leases", gone, EXPIRY_TARGET);
}

/// Each piece of a `RangeStream` response has about 1 MiB at most, however many keys the pieces before it had.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_stream_comes_in_bounded_pieces() {
    let own = start();
    let rpc = own.node.rpc();
    fill(&rpc, 3_000, 10_000).await;
    // The first half gets small values, for which the number of keys per piece doubles to about a thousand. That many
    // of the large values that follow would be 10 MB.
    fill(&rpc, 1_500, 10).await;
    let pieces: Vec<RangeStreamResponse> = rpc
        .collect("/etcdserverpb.KV/RangeStream", &prefix("big/"))
        .await
        .unwrap();
    let pieces: Vec<RangeResponse> = pieces.into_iter().map(|piece| piece.range_response.unwrap()).collect();
    let mut keys_max = 10;
    for (at, piece) in pieces.iter().enumerate() {
        assert!(
            piece.encoded_len() <= (1 << 20) + 100,
            "piece {at} has {} bytes",
            piece.encoded_len()
        );
        assert!(piece.kvs.len() <= keys_max, "piece {at} has {} keys", piece.kvs.len());
        keys_max *= 2;
        let last = at + 1 == pieces.len();
        assert_eq!(
            (piece.header.is_some(), piece.count),
            (last, if last { 3_000 } else { 0 })
        );
    }
    let whole: RangeResponse = rpc.unary(RANGE, &prefix("big/")).await.unwrap();
    let kvs: Vec<_> = pieces.into_iter().flat_map(|piece| piece.kvs).collect();
    assert!(kvs == whole.kvs);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frequent_compactions_do_not_hide_a_full_store() {
    fill_beside_compactions(0, Duration::from_millis(10)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compactions_that_outrun_their_hashes_do_not_hide_a_full_store() {
    fill_beside_compactions(500, Duration::from_millis(110)).await;
}

/// Zeros take little of the quota, but a hash reads all of them.
async fn fill_beside_compactions(megabytes_of_zeros: usize, pause: Duration) {
    let own = start_with(|config| config.flag("--quota-backend-bytes=8388608"));
    let rpc = own.node.rpc();
    for key in 0..megabytes_of_zeros {
        put_at(&rpc, format!("zeros/{key}"), vec![0; 1_000_000]).await;
    }
    let small = own.node.rpc();
    for key in 0..3000 {
        put_at(&small, format!("small/{key}"), "").await;
    }
    let compacting = tokio::spawn(async move {
        for key in 0..3000 {
            let delete = DeleteRangeRequest {
                key: format!("small/{key}").into(),
                ..DeleteRangeRequest::default()
            };
            let deleted: DeleteRangeResponse = small.unary(DELETE, &delete).await.unwrap();
            let revision = deleted.header.unwrap().revision;
            let physical = false;
            let compaction = CompactionRequest { revision, physical };
            let _: CompactionResponse = small.unary(COMPACT, &compaction).await.unwrap();
            tokio::time::sleep(pause).await;
        }
    });
    let mut puts = 0;
    while put(&rpc, format!("big/{puts}"), noise(100_000)).await.is_ok() {
        puts += 1;
        assert!(puts < 200, "the quota holds");
    }
    let alarms: AlarmResponse = rpc
        .unary("/etcdserverpb.Maintenance/Alarm", &AlarmRequest::default())
        .await
        .unwrap();
    assert_eq!(alarms.alarms.len(), 1);
    assert!(!compacting.is_finished());
    compacting.abort();
}

/// A client that begins to read its response late still gets all of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_reader_gets_all_of_its_response() {
    let own = start();
    fill(&own.node.rpc(), 1_000, 10_000).await;
    let mut raw = Raw::connect(
        own.node.address(),
        Windows {
            stream: 20_000,
            connection: 65_535,
        },
    )
    .await
    .unwrap();
    let (response, _stream) = raw
        .start(RANGE, frame(&prefix("big/").encode_to_vec()), true)
        .await
        .unwrap();
    for _ in 0..50 {
        put_at(&own.node.rpc(), "other", "1").await;
    }
    let ended = tokio::time::timeout(Duration::from_secs(20), finish(response))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(ended.grpc_status.as_deref(), Some("0"));
    assert!(ended.body_bytes > 10_000_000, "{ended:?}");
}
