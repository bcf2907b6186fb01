//! Progress notices and progress requests.

use super::world::{World, put, revision, revisions, watch};
use quorate_types::proto::etcdserverpb::WatchCreateRequest;

/// In etcd a progress notice could overtake events (etcd#15220).
#[test]
fn progress_never_overtakes_events() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    let request = WatchCreateRequest {
        progress_notify: true,
        ..watch("a", "", 0)
    };
    world.create(&mut stream, request);
    world.write(&[put("a", "2")]);
    stream.progress(); // asked when the write is applied but not dispatched: the response covers it
    world.write(&[put("a", "3")]);
    let got = world.drain(&mut stream);
    assert_eq!(revisions(&got), [vec![2, 3], vec![]]);
    assert_eq!((got[1].watch_id, revision(&got[1])), (-1, 3));

    // The write is applied but not published yet, so the response waits for it.
    let batch = world.past.apply(&[put("a", "4")]).unwrap();
    stream.progress();
    assert_eq!(world.drain(&mut stream), []);
    world.hub.publish(vec![batch]);
    let got = world.drain(&mut stream);
    assert_eq!(revisions(&got), [vec![4], vec![]]);
    assert_eq!(revision(&got[1]), 4);
}

/// In etcd a progress notice could overtake events (etcd#15220).
#[test]
fn progress_responses_stay_ordered() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    let request = WatchCreateRequest {
        progress_notify: true,
        ..watch("a", "", 0)
    };
    world.create(&mut stream, request);
    // Later events of the same watcher must not overtake a notice either, or the notice would go back in revisions.
    let mut last = 0;
    for round in 0..4 {
        world.put(if round % 2 == 0 { "a" } else { "b" }, "");
        stream.progress();
        world.stepper.settle();
        world.hub.tick_progress();
        world.stepper.settle();
    }
    for response in world.drain(&mut stream) {
        assert!(revision(&response) >= last, "{response:?} after {last}");
        last = revision(&response);
    }
    assert_eq!(last, 5);
}

#[test]
fn notices_come_to_watchers_that_want_them_and_received_nothing_since_the_last() {
    let mut world = World::new();
    let mut stream = world.hub.stream();
    for (key, progress_notify) in [("a", true), ("b", true), ("c", false)] {
        world.create(
            &mut stream,
            WatchCreateRequest {
                progress_notify,
                ..watch(key, "", 0)
            },
        );
    }
    world.put("a", "");
    let mut reported = Vec::new();
    for _ in 0..2 {
        world.drain(&mut stream);
        world.hub.tick_progress();
        reported.push(
            world
                .drain(&mut stream)
                .iter()
                .map(|r| (r.watch_id, revision(r)))
                .collect::<Vec<_>>(),
        );
    }
    assert_eq!(reported, [vec![(1, 2)], vec![(0, 2), (1, 2)]]);
}

#[test]
fn progress_of_a_stream_needs_watchers_and_all_of_them_up_to_date() {
    let mut world = World::new();
    for _ in 0..5 {
        world.put("a", "");
    }
    let mut stream = world.hub.stream();
    stream.progress();
    assert_eq!(world.drain(&mut stream), [], "no watcher, no response");
    world.create(&mut stream, watch("a", "", 0));
    stream.create(watch("a", "", 2));
    world.stepper.dispatch(); // created, but its history is not read yet
    stream.progress();
    let got = world.drain(&mut stream);
    assert_eq!(
        revisions(&got),
        [vec![], vec![2, 3, 4, 5, 6]],
        "one is behind: no response"
    );
    stream.progress();
    let got = world.drain(&mut stream);
    assert_eq!((got.len(), got[0].watch_id, revision(&got[0])), (1, -1, 6));
}

#[test]
fn a_progress_request_is_not_silenced_by_the_watcher_that_is_created_after_it() {
    let mut world = World::new();
    for _ in 0..5 {
        world.put("a", "");
    }
    let mut stream = world.hub.stream();
    world.create(&mut stream, watch("a", "", 0));
    stream.progress();
    stream.create(watch("a", "", 2)); // in the same turn, and behind
    let got = world.drain(&mut stream);
    assert_eq!((got[0].watch_id, revision(&got[0]), got[0].created), (-1, 6, false));
    assert!(got[1].created);
    assert_eq!(revisions(&got[2..]), [[2, 3, 4, 5, 6]]);
}

/// In etcd a progress notice could overtake events (etcd#15220).
#[test]
fn progress_never_says_less_than_history_has_delivered() {
    let mut world = World::new();
    for value in ["2", "3"] {
        world.put("a", value);
    }
    let mut stream = world.hub.stream();
    let request = WatchCreateRequest {
        progress_notify: true,
        ..watch("a", "", 2)
    };
    stream.create(request);
    world.stepper.dispatch(); // the watcher is created, and its history asked for
    let mut batches = vec![world.past.apply(&[put("a", "4")]).unwrap()];
    stream.progress();
    world.stepper.dispatch(); // asked at revision 4, which the dispatcher has not seen
    batches.push(world.past.apply(&[put("a", "5")]).unwrap());
    world.stepper.read_history(); // history serves even revision 5
    world.hub.publish(vec![batches.remove(0)]);
    for _ in 0..2 {
        // In the second round there was no event since the last tick, so a notice would be due.
        world.hub.tick_progress();
        let got = world.drain(&mut stream);
        assert!(
            got.iter()
                .all(|response| response.created || !response.events.is_empty()),
            "{got:?}"
        );
    }
    world.hub.publish(batches);
    let got = world.drain(&mut stream);
    assert_eq!(got.len(), 1);
    assert_eq!((got[0].watch_id, revision(&got[0]), got[0].events.len()), (-1, 5, 0));
    world.hub.tick_progress();
    let got = world.drain(&mut stream);
    assert_eq!((got[0].watch_id, revision(&got[0]), got[0].events.len()), (0, 5, 0));
}
