//! The limit on the large events of all streams.

use super::super::{Options, WatchStream};
use super::world::{World, delete, revisions, watch, wire};
use quorate_types::proto::etcdserverpb::WatchCreateRequest;

const VALUE_BYTES: usize = 100_000;

/// One value reaches the limit.
fn small_world() -> World {
    World::with(Options {
        large_bytes_max: VALUE_BYTES,
        ..Options::default()
    })
}

fn watch_with_prevs(world: &mut World, key: &str) -> WatchStream {
    let mut stream = world.hub.stream();
    let request = WatchCreateRequest {
        prev_kv: true,
        ..watch(key, "", 0)
    };
    world.create(&mut stream, request);
    stream
}

/// Deletes two large values at once, of which each has a stream.
fn delete_both(world: &mut World) -> (i64, [WatchStream; 2]) {
    for key in ["a", "b"] {
        world.put(key, &"v".repeat(VALUE_BYTES));
    }
    let streams = ["a", "b"].map(|key| watch_with_prevs(world, key));
    let deleted = world.write(&[delete("a"), delete("b")]);
    world.stepper.settle();
    (deleted, streams)
}

#[test]
fn a_stream_waits_until_another_has_sent_its_events() {
    let mut world = small_world();
    let (deleted, [mut first, mut second]) = delete_both(&mut world);
    assert_eq!(world.past.reads().1, 1, "only the first pair is in memory");
    assert_eq!(revisions(&[wire(&first.try_next().unwrap())]), [[deleted]]);
    assert_eq!(world.drain(&mut second), [], "the first is still being sent");
    assert!(first.try_next().is_none());
    assert_eq!(revisions(&world.drain(&mut second)), [[deleted]]);
}

#[test]
fn a_client_that_does_not_read_delays_others_for_two_ticks() {
    for is_being_sent in [false, true] {
        let mut world = small_world();
        let (deleted, [mut stalled, mut other]) = delete_both(&mut world);
        if is_being_sent {
            stalled.try_next().unwrap();
        }
        for _ in 0..2 {
            assert_eq!(world.drain(&mut other), []);
            world.hub.tick_slow();
        }
        assert_eq!(revisions(&world.drain(&mut other)), [[deleted]]);
        assert_eq!(world.drain(&mut stalled).len(), usize::from(!is_being_sent));
    }
}

#[test]
fn streams_that_share_an_event_wait_for_nothing() {
    let mut world = small_world();
    let mut streams = [(); 3].map(|()| watch_with_prevs(&mut world, "a"));
    world.put("a", &"v".repeat(VALUE_BYTES));
    assert_eq!(world.hub.stats().behind, 0);
    assert!(streams.iter_mut().all(|stream| stream.try_next().is_some()));
}

#[test]
fn a_watcher_of_small_values_catches_up_while_others_wait_for_memory() {
    let mut world = small_world();
    let written = Vec::from_iter((0..500).map(|_| world.put("small", "value")));
    let (deleted, [mut stalled, mut blocked]) = delete_both(&mut world);
    let mut resumed = world.hub.stream();
    let responses = world.create(&mut resumed, watch("small", "", written[0]));
    assert_eq!(revisions(&responses).concat(), written);

    assert_eq!(world.drain(&mut blocked), []);
    let reads = world.past.reads();
    world.put("small", "value");
    world.stepper.settle();
    assert_eq!(world.past.reads(), reads, "a watcher that waits reads nothing");
    assert_eq!(revisions(&world.drain(&mut stalled)), [[deleted]]);
    assert_eq!(revisions(&world.drain(&mut blocked)), [[deleted]]);
}
