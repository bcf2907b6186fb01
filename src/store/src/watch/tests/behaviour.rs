//! The responses that single watchers and streams receive, rule by rule.

use super::super::{History, Options};
use super::world::{Op, World, delete, put, revision, revisions, watch};
use bytes::Bytes;
use quorate_types::error::watch_cancel;
use quorate_types::proto::etcdserverpb::WatchCreateRequest;
use quorate_types::proto::etcdserverpb::watch_create_request::FilterType;

#[test]
fn a_watcher_is_created_first_and_then_sees_what_comes_after() {
    let mut world = World::new();
    world.put("a", "old");
    let mut stream = world.hub.stream();
    // The watcher sees the write although the hub handles both in the same turn.
    stream.create(watch("a", "", 2));
    world.write(&[put("a", "new")]);
    let got = world.drain(&mut stream);
    assert!(got[0].created && got[0].watch_id == 0 && got[0].events.is_empty());
    assert_eq!(revision(&got[0]), 3);
    assert_eq!(revisions(&got[1..]).concat(), [2, 3]);
}

#[test]
fn without_a_start_revision_only_later_writes_are_seen() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    world.write(&[put("a", "published before the watcher, dispatched after")]);
    let got = world.create(&mut stream, watch("a", "", 0));
    assert_eq!(got.len(), 1);
    assert_eq!(revision(&got[0]), 2);
    world.put("a", "seen");
    let got = world.drain(&mut stream);
    assert_eq!(revisions(&got), [[3]]);
    assert_eq!(
        revision(&got[0]),
        3,
        "a live response carries the revision of its events"
    );
}

/// etcd sent events below the start revision (etcd#20221).
#[test]
fn future_watch_gets_no_old_event() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    world.create(&mut stream, watch("a", "z", 5));
    for value in ["2", "3", "4"] {
        world.put("a", value);
        assert_eq!(world.drain(&mut stream), []);
    }
    // The same when it has to catch up from history in between.
    world.past.apply(&[put("b", "5")]).unwrap();
    world.past.apply(&[put("b", "6")]).unwrap();
    world.hub.resync_all();
    assert_eq!(revisions(&world.drain(&mut stream)).concat(), [5, 6]);
}

/// etcd sent progress notices below the start revision (etcd#20221).
#[test]
fn future_watch_gets_no_notice() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    let request = WatchCreateRequest {
        progress_notify: true,
        ..watch("a", "", 3)
    };
    world.create(&mut stream, request);
    for _ in 0..2 {
        world.hub.tick_progress();
        stream.progress();
        assert_eq!(world.drain(&mut stream), []);
        assert!(world.past.revision().0 < 3);
        if world.past.revision().0 < 2 {
            world.put("b", "");
        }
    }
    world.put("b", "");
    world.hub.tick_progress();
    stream.progress();
    let got = world.drain(&mut stream);
    let reported: Vec<(i64, i64)> = got.iter().map(|notice| (notice.watch_id, revision(notice))).collect();
    assert_eq!(reported, [(0, 3), (-1, 3)]);
}

#[test]
fn created_refused_and_cancelled_are_sent_in_the_order_of_the_requests() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    stream.create(watch("a", "", 0));
    stream.refuse(quorate_types::Error::PermissionDenied.into());
    stream.cancel(0);
    stream.cancel(0);
    stream.cancel(77);
    stream.create(watch("a", "", 0));
    let got = world.drain(&mut stream);
    let seen: Vec<_> = got
        .iter()
        .map(|r| (r.watch_id, r.created, r.canceled, r.cancel_reason.as_str()))
        .collect();
    assert_eq!(
        seen,
        [
            (0, true, false, ""),
            (
                -1,
                true,
                true,
                "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
            ),
            (0, false, true, ""),
            (1, true, false, ""),
        ]
    );
    assert!(got.iter().all(|response| revision(response) == 1));
}

#[test]
fn ids_are_the_clients_or_the_next_free_one() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    let mut ids = Vec::new();
    for watch_id in [0, 1, -5, 0, 7, 7, -5, 0] {
        let got = world.create(
            &mut stream,
            WatchCreateRequest {
                watch_id,
                ..watch("a", "", 0)
            },
        );
        ids.push(got[0].watch_id);
        if got[0].canceled {
            assert_eq!(got[0].cancel_reason, watch_cancel::DUPLICATE_ID);
            assert_eq!(got[0].compact_revision, 0);
        }
    }
    assert_eq!(ids, [0, 1, -5, 2, 7, -1, -1, 3]);
    // A cancelled id may be used again.
    stream.cancel(7);
    let got = world.create(
        &mut stream,
        WatchCreateRequest {
            watch_id: 7,
            ..watch("b", "", 0)
        },
    );
    assert!(got[0].canceled && got[1].created && got[1].watch_id == 7);
}

#[test]
fn ranges_follow_the_wire_convention_and_empty_ones_are_refused() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    for (key, end) in [("b", "a"), ("b", "b"), ("", "\0\0")] {
        let got = world.create(&mut stream, watch(key, end, 0));
        let empty = !key.is_empty();
        assert_eq!(got[0].canceled, empty, "{key:?}..{end:?}");
        assert_eq!(got[0].cancel_reason, if empty { watch_cancel::EMPTY_RANGE } else { "" });
    }
    let mut stream = world.hub.stream();
    for (key, end) in [("b", ""), ("b", "d"), ("b", "\0"), ("", "\0"), ("", "")] {
        world.create(&mut stream, watch(key, end, 0));
    }
    world.write(&[put("a", ""), put("b", ""), put("c", ""), put("d", ""), put("\0", "")]);
    let mut seen = world.drain(&mut stream);
    seen.sort_by_key(|response| response.watch_id);
    let keys: Vec<String> = seen
        .iter()
        .map(|r| {
            r.events
                .iter()
                .map(|e| String::from_utf8_lossy(&e.kv.as_ref().unwrap().key).into_owned())
                .collect()
        })
        .collect();
    assert_eq!(keys, ["b", "bc", "bcd", "abcd\0", "\0"]);
}

#[test]
fn a_negative_start_revision_is_refused_as_compacted() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    let got = world.create(&mut stream, watch("a", "", -1));
    assert!(got[0].created && got[0].canceled);
    assert_eq!((got[0].watch_id, got[0].compact_revision), (-1, 0));
    assert_eq!(got[0].cancel_reason, watch_cancel::COMPACTED);
}

/// A cache for transactions duplicated an event in etcd (etcd#17247).
#[test]
fn txn_delivers_each_event_once() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    // The key is watched by itself and in two overlapping ranges. Each watcher gets each event once, all in one
    // response.
    for (key, end) in [("a", ""), ("a", "c"), ("", "\0")] {
        world.create(&mut stream, watch(key, end, 0));
    }
    let revision = world.write(&[put("a", "1"), put("b", "1"), delete("a"), put("a", "2")]);
    let got = world.drain(&mut stream);
    assert_eq!(got.len(), 3);
    for response in got {
        let want = if response.watch_id == 0 { 3 } else { 4 };
        assert_eq!(response.events.len(), want);
        assert!(
            response
                .events
                .iter()
                .all(|event| event.kv.as_ref().unwrap().mod_revision == revision)
        );
    }
    // A batch that is published twice (a replayed log) is delivered once.
    let batch = world.past.apply(&[put("a", "3")]).unwrap();
    world.hub.publish(vec![batch.clone(), batch.clone()]);
    world.hub.publish(vec![batch]);
    assert_eq!(revisions(&world.drain(&mut stream)), [[3], [3], [3]]);
}

#[test]
fn events_that_are_queued_together_share_a_response() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    world.create(&mut stream, watch("a", "", 0));
    world.write(&[put("a", "2")]);
    world.write(&[put("a", "3")]);
    world.stepper.dispatch();
    world.write(&[put("a", "4")]);
    let got = world.drain(&mut stream);
    assert_eq!(
        revisions(&got),
        [[2, 3, 4]],
        "the client has not taken the response before the last event came"
    );
    assert_eq!(revision(&got[0]), 4);
}

#[test]
fn filters_drop_kinds_of_events_and_empty_responses() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    for filters in [
        vec![FilterType::Noput],
        vec![FilterType::Nodelete],
        vec![FilterType::Noput, FilterType::Nodelete],
    ] {
        world.create(
            &mut stream,
            WatchCreateRequest {
                filters: filters.into_iter().map(Into::into).collect(),
                ..watch("a", "", 0)
            },
        );
    }
    world.put("a", "");
    assert_eq!(
        world.drain(&mut stream).iter().map(|r| r.watch_id).collect::<Vec<_>>(),
        [1]
    );
    world.write(&[delete("a")]);
    assert_eq!(
        world.drain(&mut stream).iter().map(|r| r.watch_id).collect::<Vec<_>>(),
        [0]
    );
}

#[test]
fn previous_pairs_are_read_once_for_all_watchers_that_want_them() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    for (key, end) in [("a", ""), ("a", ""), ("", "\0")] {
        world.create(
            &mut stream,
            WatchCreateRequest {
                prev_kv: true,
                ..watch(key, end, 0)
            },
        );
    }
    world.create(&mut stream, watch("a", "", 0));
    world.put("a", "1");
    assert!(
        world.drain(&mut stream).iter().all(|r| r.events[0].prev_kv.is_none()),
        "nothing was there before"
    );
    assert_eq!(world.past.reads().1, 0);
    world.put("a", "2");
    for response in world.drain(&mut stream) {
        let prev = response.events[0].prev_kv.as_ref().map(|pair| pair.value.clone());
        assert_eq!(prev, (response.watch_id < 3).then(|| Bytes::from("1")));
    }
    assert_eq!(world.past.reads().1, 1);
}

#[test]
fn previous_pairs_of_one_turn_are_read_together() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    let request = WatchCreateRequest {
        prev_kv: true,
        ..watch("", "\0", 0)
    };
    world.create(&mut stream, request);
    for key in ["a", "b", "c"] {
        world.put(key, "1");
    }
    world.write(&[put("a", "2"), put("b", "2"), put("new", "2")]);
    world.write(&[put("b", "3"), put("c", "3")]);
    let events = world
        .drain(&mut stream)
        .into_iter()
        .flat_map(|response| response.events);
    let prev: Vec<_> = events
        .skip(3)
        .map(|event| event.prev_kv.map(|pair| pair.value))
        .collect();
    let want = ["1", "1", "", "2", "1"].map(|value| (!value.is_empty()).then(|| Bytes::from(value)));
    assert_eq!(prev, want);
    assert_eq!((world.past.reads().1, world.past.pair_calls()), (4, 1));
}

#[test]
fn a_previous_pair_that_was_compacted_is_left_out() {
    let mut world = World::new();
    world.put("a", "2");
    world.put("a", "3");
    world.put("a", "4");
    world.past.compact(3);
    let mut stream = world.hub.stream();
    let got = world.create(
        &mut stream,
        WatchCreateRequest {
            prev_kv: true,
            ..watch("a", "", 3)
        },
    );
    let prev: Vec<_> = got[1]
        .events
        .iter()
        .map(|e| e.prev_kv.as_ref().map(|pair| pair.mod_revision))
        .collect();
    assert_eq!(prev, [None, Some(3)]);
}

#[test]
fn large_responses_are_split_for_watchers_that_take_fragments_only() {
    let mut world = World::with(Options {
        fragment_bytes: 10_000,
        ..Options::default()
    });
    let mut stream = world.hub.stream();
    for fragment in [false, true] {
        world.create(
            &mut stream,
            WatchCreateRequest {
                fragment,
                ..watch("k", "l", 0)
            },
        );
    }
    let value = "v".repeat(3000);
    let ops: Vec<Op> = (0..10).map(|n| put(&format!("k{n}"), &value)).collect();
    let at = world.write(&ops);
    let got = world.drain(&mut stream);
    let (whole, pieces): (Vec<_>, Vec<_>) = got.into_iter().partition(|response| response.watch_id == 0);
    assert_eq!((whole.len(), whole[0].events.len(), whole[0].fragment), (1, 10, false));
    assert_eq!(pieces.len(), 4);
    assert!(
        pieces
            .iter()
            .all(|piece| prost::Message::encoded_len(piece) < 10_000 && revision(piece) == at)
    );
    assert_eq!(
        pieces.iter().map(|piece| piece.fragment).collect::<Vec<_>>(),
        [true, true, true, false]
    );
    assert_eq!(
        pieces.iter().flat_map(|piece| piece.events.clone()).collect::<Vec<_>>(),
        whole[0].events
    );

    // One event can't be split.
    world.write(&[put("k", &"v".repeat(20_000))]);
    assert!(
        world
            .drain(&mut stream)
            .iter()
            .all(|response| response.events.len() == 1 && !response.fragment)
    );
}

#[test]
fn nothing_comes_for_a_cancelled_watcher() {
    let mut world = World::new();
    world.put("a", "2");
    let mut stream = world.hub.stream();
    stream.create(watch("a", "", 1));
    world.stepper.dispatch(); // a read of history is under way
    stream.cancel(0);
    world.write(&[put("a", "3")]);
    let got = world.drain(&mut stream);
    assert_eq!(got.len(), 2);
    assert!(got[0].created && got[1].canceled);
    assert_eq!(world.hub.stats().watchers, 0);
}

#[test]
fn a_dropped_stream_takes_its_watchers_along() {
    let mut world = World::new();
    let mut kept = world.hub.stream();
    world.create(&mut kept, watch("a", "", 0));
    let mut stream = world.hub.stream();
    for start in [0, 0, 1] {
        stream.create(watch("a", "b", start));
    }
    world.put("a", "");
    let stats = world.hub.stats();
    assert_eq!((stats.streams, stats.watchers), (2, 4));
    drop(stream);
    world.put("a", "");
    let stats = world.hub.stats();
    assert_eq!((stats.streams, stats.watchers, stats.behind), (1, 1, 0));
    // The next stream gets the id of the dropped one, but none of its watchers.
    let mut next = world.hub.stream();
    assert_eq!(world.create(&mut next, watch("a", "", 0))[0].watch_id, 0);
    assert_eq!(revisions(&world.drain(&mut kept)).concat(), [2, 3]);
}
