//! Previous pairs that are not in memory.

use super::super::{Options, WatchStream};
use super::world::{Op, World, put, revision, watch, wire};
use quorate_types::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

fn watch_with_prevs(world: &mut World, key: &str, range_end: &str) -> WatchStream {
    let mut stream = world.hub.stream();
    let request = WatchCreateRequest {
        prev_kv: true,
        ..watch(key, range_end, 0)
    };
    world.create(&mut stream, request);
    stream
}

fn queued(stream: &mut WatchStream) -> Vec<WatchResponse> {
    std::iter::from_fn(|| stream.try_next())
        .map(|response| wire(&response))
        .collect()
}

fn pods(value: &str) -> Vec<Op> {
    (0..1000).map(|number| put(&format!("pods/{number}"), value)).collect()
}

#[test]
fn a_stream_that_waits_for_the_disk_delays_no_other() {
    let mut world = World::new();
    world.write(&pods("old"));
    world.put("node", "old");
    let mut cold = watch_with_prevs(&mut world, "pods/", "pods0");
    let mut with_one_read = watch_with_prevs(&mut world, "node", "");
    let mut without_reads = world.hub.stream();
    world.create(&mut without_reads, watch("node", "", 0));

    world.write(&pods("new"));
    world.write(&[put("node", "new")]);
    world.stepper.dispatch();
    assert_eq!(world.past.reads(), (0, 0), "the dispatcher reads nothing");
    assert_eq!(queued(&mut without_reads).len(), 1);

    world.stepper.read_history();
    world.stepper.read_history();
    let got = queued(&mut with_one_read);
    assert_eq!(got[0].events[0].prev_kv.as_ref().unwrap().value, "old");
    assert!(world.past.reads().1 < 100, "streams take turns");
    assert_eq!(queued(&mut cold), []);

    let events = &world.drain(&mut cold)[0].events;
    assert_eq!(events.len(), 1000);
    assert!(
        events
            .iter()
            .all(|event| event.prev_kv.as_ref().unwrap().value == "old")
    );
}

/// Kubernetes serves consistent lists from its cache once a progress request has its response.
#[test]
fn progress_is_reported_behind_the_events_that_wait() {
    let mut world = World::new();
    world.put("a", "old");
    let mut stream = watch_with_prevs(&mut world, "a", "");
    let written = world.write(&[put("a", "new")]);
    stream.progress();
    world.stepper.dispatch();
    assert_eq!((queued(&mut stream), world.hub.stats().behind), (vec![], 0));
    let got = world.drain(&mut stream);
    assert_eq!((got.len(), got[0].events.len()), (2, 1));
    assert_eq!((got[1].watch_id, revision(&got[1])), (-1, written));
}

#[test]
fn pairs_count_as_queued_before_they_are_read() {
    let mut world = World::new();
    world.put("a", &"v".repeat(100_000));
    let stream = watch_with_prevs(&mut world, "a", "");
    world.write(&[put("a", "new")]);
    world.stepper.dispatch();
    assert!(stream.queued_bytes() > 100_000);
}

#[test]
fn a_stream_that_waits_for_the_disk_is_no_slow_client() {
    let mut world = World::with(Options {
        outboxes_bytes_max: 1000,
        ..Options::default()
    });
    world.write(&pods("old"));
    let mut stream = watch_with_prevs(&mut world, "pods/", "pods0");
    world.write(&pods("new"));
    for _ in 0..3 {
        world.hub.tick_slow();
        world.stepper.dispatch();
        world.stepper.read_history();
    }
    assert_eq!(world.drain(&mut stream)[0].events.len(), 1000);
    assert_eq!(world.past.reads(), (0, 1000), "no pair is read twice");
}

#[test]
fn an_unreadable_pair_holds_up_only_its_watcher() {
    let mut world = World::new();
    world.put("a", "old");
    let mut stream = watch_with_prevs(&mut world, "a", "");
    world.create(&mut stream, watch("b", "", 0));
    world.past.fail(usize::MAX);
    world.write(&[put("a", "new")]);
    world.write(&[put("b", "new")]);
    let ids = |got: Vec<WatchResponse>| got.iter().map(|response| response.watch_id).collect::<Vec<_>>();
    assert_eq!(ids(world.drain(&mut stream)), [1]);
    world.past.fail(0);
    assert_eq!(ids(world.drain(&mut stream)), [0]);
}

#[test]
fn a_watcher_whose_previous_pairs_were_compacted_is_cancelled() {
    let mut world = World::new();
    world.put("a", "old");
    let mut stream = watch_with_prevs(&mut world, "a", "");
    world.create(&mut stream, watch("a", "", 0));
    let written = world.write(&[put("a", "new")]);
    stream.progress();
    world.stepper.dispatch();
    world.past.compact(written);
    world.write(&[put("a", "newer")]);

    let (without_prevs, others): (Vec<_>, Vec<_>) =
        world.drain(&mut stream).into_iter().partition(|got| got.watch_id == 1);
    assert_eq!(without_prevs.iter().map(|got| got.events.len()).sum::<usize>(), 2);
    let [end] = &others[..] else {
        panic!("neither events nor progress may pass the lost pair: {others:?}");
    };
    assert_eq!(
        (end.watch_id, end.canceled, end.compact_revision),
        (0, true, written + 1)
    );

    let resume_at = |start| WatchCreateRequest {
        prev_kv: true,
        ..watch("a", "", start)
    };
    let resumed = world.create(&mut stream, resume_at(end.compact_revision));
    assert_eq!(resumed[1].events[0].prev_kv.as_ref().unwrap().value, "new");
    let as_in_etcd = world.create(&mut stream, resume_at(written));
    assert_eq!(as_in_etcd[1].events[0].prev_kv, None);
}
