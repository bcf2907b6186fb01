//! The responses are those of etcd 3.4 to the same requests.

use std::sync::Arc;

use super::event::{Cause, Error, Event};
use super::listing::Listing;
use super::{Condition, Path, Tree, Write, json};

/// The paths of all nodes that were removed since the last call, each with the index of the event.
fn removed(tree: &mut Tree) -> Vec<(u64, String)> {
    let path = |index| move |path: Path| (index, String::from_utf8(path.to_vec()).unwrap());
    let changes = tree.take_changes().into_iter();
    changes
        .flat_map(|change| change.removed.into_iter().map(path(change.event.index)))
        .collect()
}

fn write(value: &str) -> Write {
    Write {
        value: Some(value.as_bytes().into()),
        ttl: None,
        refresh: false,
    }
}

fn directory() -> Write {
    Write {
        value: None,
        ..write("")
    }
}

fn for_secs(ttl: u64, write: Write) -> Write {
    Write {
        ttl: Some(ttl),
        ..write
    }
}

fn of_event(event: &Event) -> String {
    let mut text = String::new();
    json::event(&mut text, event, &|end| format!("at {end}"));
    text
}

fn shown(response: Result<Arc<Event>, Error>) -> String {
    response.map_or_else(refusal, |event| of_event(&event))
}

fn refusal(error: Error) -> String {
    let mut text = String::new();
    error.write(&mut text);
    text
}

fn got(tree: &Tree, path: &str, recursive: bool) -> String {
    match tree.get(path.as_bytes(), recursive, 0) {
        Ok(listing) => read(listing, usize::MAX),
        Err(error) => refusal(error),
    }
}

/// Reads a listing in parts of `full` bytes.
fn read(mut listing: Listing, full: usize) -> String {
    let mut text = String::new();
    loop {
        let mut part = String::new();
        let ended = listing.write(&mut part, full, &|end| format!("at {end}")).unwrap();
        text += &part;
        if ended {
            return text;
        }
    }
}

#[test]
fn a_key_is_set_changed_and_deleted() {
    let mut tree = Tree::new(3);
    assert_eq!(got(&tree, "/", false), r#"{"dir":true}"#);
    assert_eq!(
        shown(tree.set(b"/foo", write("bar"))),
        r#"{"action":"set","node":{"key":"/foo","value":"bar","modifiedIndex":4,"createdIndex":4}}"#
    );
    assert_eq!(
        shown(tree.set(b"foo", write("baz"))),
        r#"{"action":"set","node":{"key":"/foo","value":"baz","modifiedIndex":5,"createdIndex":5},"prevNode":{"key":"/foo","value":"bar","modifiedIndex":4,"createdIndex":4}}"#
    );
    assert_eq!(
        shown(tree.update(b"/foo", write("v3"))),
        r#"{"action":"update","node":{"key":"/foo","value":"v3","modifiedIndex":6,"createdIndex":5},"prevNode":{"key":"/foo","value":"baz","modifiedIndex":5,"createdIndex":5}}"#
    );
    let wrong = Condition {
        value: Some(b"baz"[..].into()),
        index: Some(5),
    };
    assert_eq!(
        shown(tree.compare_and_swap(b"/foo", &wrong, write("no"))),
        r#"{"errorCode":101,"message":"Compare failed","cause":"[baz != v3] [5 != 6]","index":6}"#
    );
    let right = Condition {
        value: None,
        index: Some(6),
    };
    assert_eq!(
        shown(tree.compare_and_delete(b"/foo", &right)),
        r#"{"action":"compareAndDelete","node":{"key":"/foo","modifiedIndex":7,"createdIndex":5},"prevNode":{"key":"/foo","value":"v3","modifiedIndex":6,"createdIndex":5}}"#
    );
    assert_eq!(
        got(&tree, "/foo", false),
        r#"{"errorCode":100,"message":"Key not found","cause":"/foo","index":7}"#
    );
}

#[test]
fn a_failed_comparison_does_not_copy_the_value() {
    let mut tree = Tree::new(0);
    tree.set(b"/a", write("stored")).unwrap();
    let condition = Condition {
        value: Some(b"other"[..].into()),
        index: None,
    };
    let Cause::Comparison(differences) = tree.compare_and_delete(b"/a", &condition).unwrap_err().cause else {
        panic!("the comparison has failed");
    };
    assert!(Arc::ptr_eq(&differences[0].1, &tree.value(b"/a").unwrap()));
}

#[test]
fn directories_are_created_listed_and_removed() {
    let mut tree = Tree::new(0);
    tree.set(b"/dir/b/deep", write("1")).unwrap();
    tree.set(b"/dir/a", write("")).unwrap();
    tree.set(b"/dir/_hidden", write("x")).unwrap();
    tree.create(b"/dir/empty", directory()).unwrap();
    assert_eq!(
        got(&tree, "/dir", false),
        r#"{"key":"/dir","dir":true,"nodes":[{"key":"/dir/a","value":"","modifiedIndex":2,"createdIndex":2},{"key":"/dir/b","dir":true,"modifiedIndex":1,"createdIndex":1},{"key":"/dir/empty","dir":true,"modifiedIndex":4,"createdIndex":4}],"modifiedIndex":1,"createdIndex":1}"#
    );
    assert!(got(&tree, "/dir", true).contains(r#"{"key":"/dir/b/deep","value":"1""#));
    assert!(got(&tree, "/dir/_hidden", false).contains(r#""value":"x""#));
    for (response, error) in [
        (
            shown(tree.set(b"/dir", write("1"))),
            "102,\"message\":\"Not a file\",\"cause\":\"/dir\"",
        ),
        (
            shown(tree.set(b"/dir/a/below", write("1"))),
            "104,\"message\":\"Not a directory\",\"cause\":\"/dir/a\"",
        ),
        (
            shown(tree.create(b"/dir/a", write("1"))),
            "105,\"message\":\"Key already exists\"",
        ),
        (
            shown(tree.set(b"/", write("1"))),
            "107,\"message\":\"Root is read only\",\"cause\":\"/\"",
        ),
        (shown(tree.delete(b"/dir", false, false)), "102,"),
        (
            shown(tree.delete(b"/dir", true, false)),
            "108,\"message\":\"Directory not empty\"",
        ),
    ] {
        assert!(response.starts_with(&format!("{{\"errorCode\":{error}")), "{response}");
    }
    tree.take_changes();
    assert_eq!(
        shown(tree.delete(b"/dir", false, true)),
        r#"{"action":"delete","node":{"key":"/dir","dir":true,"modifiedIndex":5,"createdIndex":1},"prevNode":{"key":"/dir","dir":true,"modifiedIndex":1,"createdIndex":1}}"#
    );
    let mut removed = removed(&mut tree);
    removed.sort();
    let all = ["/dir", "/dir/_hidden", "/dir/a", "/dir/b", "/dir/b/deep", "/dir/empty"];
    assert_eq!(removed, all.map(|path| (5, path.to_owned())));
}

#[test]
fn names_in_order_are_indexes() {
    let mut tree = Tree::new(20);
    assert_eq!(
        shown(tree.create_in_order(b"/q", write("j1"))),
        r#"{"action":"create","node":{"key":"/q/00000000000000000021","value":"j1","modifiedIndex":21,"createdIndex":21}}"#
    );
    tree.create_in_order(b"/", write("at the root")).unwrap();
    assert!(got(&tree, "/00000000000000000022", false).contains("at the root"));
}

#[test]
fn text_is_escaped_as_go_does() {
    let mut tree = Tree::new(0);
    let value = [b"<a&\"\\\n\x01\x7f\xe2\x80\xa8", &b"\xff\xc3"[..]].concat();
    let write = Write {
        value: Some(value.into()),
        ..write("")
    };
    let response = shown(tree.set("/é".as_bytes(), write));
    let escaped = "\"key\":\"/é\",\"value\":\"\\u003ca\\u0026\\\"\\\\\\n\\u0001\x7f\\u2028\\ufffd\\ufffd\"";
    assert!(response.contains(escaped), "{response}");
}

#[test]
fn nodes_expire_by_the_replicated_clock_in_the_order_of_their_expiries() {
    let mut tree = Tree::new(0);
    tree.advance(5_000);
    assert_eq!(
        shown(tree.set(b"/b", for_secs(2, write("1")))),
        r#"{"action":"set","node":{"key":"/b","value":"1","expiration":"at 7000","ttl":2,"modifiedIndex":1,"createdIndex":1}}"#
    );
    tree.set(b"/a", for_secs(2, write("1"))).unwrap();
    tree.set(b"/soon", for_secs(1, directory())).unwrap();
    tree.set(b"/soon/below", for_secs(100, write("1"))).unwrap();
    tree.set(b"/kept", for_secs(1, write("1"))).unwrap();
    tree.update(b"/kept", write("for ever")).unwrap();
    tree.set(b"/renewed", for_secs(1, write("1"))).unwrap();
    let refresh = Write {
        refresh: true,
        ..for_secs(100, write(""))
    };
    assert!(shown(tree.update(b"/renewed", refresh)).contains(r#""value":"1","expiration":"at 105000","ttl":100"#));
    // The clock never goes back.
    tree.advance(4_000);
    tree.advance(5_999);
    assert_eq!(removed(&mut tree), [], "nothing expires early");
    assert!(got(&tree, "/soon", false).contains(r#""ttl":1,"#));
    tree.advance(7_000);
    let paths = [(9, "/soon/below"), (9, "/soon"), (10, "/a"), (11, "/b")];
    assert_eq!(removed(&mut tree), paths.map(|(index, path)| (index, path.to_owned())));
    let event = tree.history().first_since(b"/a", false, 9).unwrap().unwrap();
    assert_eq!(
        of_event(event),
        r#"{"action":"expire","node":{"key":"/a","modifiedIndex":10,"createdIndex":2},"prevNode":{"key":"/a","value":"1","expiration":"at 7000","modifiedIndex":2,"createdIndex":2}}"#
    );
    assert!(tree.has_expiries() && got(&tree, "/kept", false).contains("for ever"));
    tree.advance(i64::MAX);
    assert!(!tree.has_expiries());
}

#[test]
fn a_wait_from_the_past_gets_the_first_event_that_concerns_it() {
    let mut tree = Tree::new(0);
    tree.set(b"/a/x", write("1")).unwrap();
    tree.set(b"/ab", write("2")).unwrap();
    let refresh = Write {
        refresh: true,
        ..for_secs(100, write(""))
    };
    tree.update(b"/a/x", refresh).unwrap();
    tree.delete(b"/a", true, true).unwrap();
    let first = |tree: &Tree, path: &str, recursive, index| {
        let found = tree.history().first_since(path.as_bytes(), recursive, index);
        found.map(|event| event.map_or(0, |event| event.index)).map_err(refusal)
    };
    assert_eq!(first(&tree, "/a", true, 1), Ok(1));
    assert_eq!(first(&tree, "/a", false, 1), Ok(4));
    assert_eq!(
        first(&tree, "/a/x", false, 2),
        Ok(4),
        "a refresh is not seen, the removal of the directory is"
    );
    assert_eq!(first(&tree, "/ab", false, 3), Ok(0), "it has nothing to do with /a");
    assert_eq!(first(&tree, "/", true, 99), Ok(0));
    for _ in 0..1000 {
        tree.set(b"/many", write("")).unwrap();
    }
    assert_eq!(first(&tree, "/many", false, 5), Ok(5));
    let cleared = first(&tree, "/many", false, 4).unwrap_err();
    assert!(
        cleared.contains("the requested history has been cleared [5/4]"),
        "{cleared}"
    );
}

/// However small the parts are, and whatever is written meanwhile, the response is that of the moment of the request.
#[test]
fn a_listing_is_the_same_in_parts() {
    let mut tree = Tree::new(0);
    for path in ["/a/b/c", "/a/b/d", "/a/_b/c", "/a/x", "/b", "/_c/d", "/e/f/g/h"] {
        tree.set(path.as_bytes(), write("1")).unwrap();
    }
    tree.create(b"/empty", for_secs(9, directory())).unwrap();
    for (path, recursive) in [("/", true), ("/", false), ("/a", true), ("/_c", true), ("/b", true)] {
        let whole = got(&tree, path, recursive);
        for full in [1, 50, 200] {
            let listing = tree.get(path.as_bytes(), recursive, 0).unwrap();
            let mut later = tree.clone();
            later.set(b"/a/x", write("2")).unwrap();
            later.delete(b"/a/b", true, true).unwrap();
            assert_eq!(read(listing, full), whole, "{path} in parts of {full}");
        }
    }
}

#[test]
fn a_long_value_is_written_in_parts_without_cutting_characters() {
    let mut tree = Tree::new(0);
    let event = tree.set(b"/a/long", for_secs(9, write(&"é\u{2028}😀<[".repeat(9000))));
    let node = shown(event).replace(r#"{"action":"set","node":"#, "");
    let node = node.strip_suffix('}').unwrap();
    tree.set(b"/a/next", write("1")).unwrap();
    for path in ["/a/long", "/"] {
        let listing = || tree.get(path.as_bytes(), true, 0).unwrap();
        let whole = got(&tree, path, true);
        assert!(whole.contains(node) && read(listing(), 100) == whole);
        let mut part = String::new();
        assert_eq!(listing().write(&mut part, 1000, &|_| String::new()), Ok(false));
        assert!(part.len() < 20_000);
    }
}

#[test]
fn a_limit_shortens_the_history_but_changes_no_record_or_checksum() {
    let mut small = Tree::new(0);
    let mut large = Tree::new(0);
    small.limit_history(100_000);
    let [ours, theirs] = [&mut small, &mut large].map(|tree| {
        for _ in 0..1200 {
            tree.set(b"/a", write(&"v".repeat(1000))).unwrap();
        }
        let mut records = Vec::new();
        tree.take_records(&mut records);
        let records = records
            .into_iter()
            .map(|(_, name, record)| (name, record.unwrap().encode()));
        let checksums = (0..1202).map(|index| tree.history().checksum_at(index));
        (records.collect::<Vec<_>>(), checksums.collect::<Vec<_>>())
    });
    assert!(ours == theirs);
    assert!(small.history().bytes() <= 100_000);
    let has = |tree: &Tree, index| tree.history().first_since(b"/a", false, index).is_ok();
    assert!(has(&large, 201) && !has(&small, 1100) && has(&small, 1170));
}

#[test]
fn large_events_give_way_to_newer_ones_and_keep_their_checksums() {
    let mut file = std::collections::BTreeMap::new();
    let mut tree = Tree::new(0);
    let mut checksums = Vec::new();
    for index in 1..=1100 {
        let len = if index % 4 == 0 { 200_000 } else { 10 };
        tree.set(format!("/{}", index % 4).as_bytes(), write(&"v".repeat(len)))
            .unwrap();
        checksums.push(tree.history().checksum_at(index));
        if index % 7 == 0 || index == 1100 {
            let mut records = Vec::new();
            tree.take_records(&mut records);
            let events = records
                .into_iter()
                .filter(|(_, name, _)| super::records::is_event(name));
            file.extend(events.map(|(_, name, record)| (name, record.unwrap().encode())));
        }
    }
    let cost = |record: &bytes::Bytes| crate::backend::record_file_bytes(3, record.len());
    let stored: usize = file.values().map(cost).sum();
    assert_eq!(stored, tree.history().stored_bytes());
    assert!((31 << 20..=32 << 20).contains(&stored), "{stored}");
    for record in file.into_values() {
        let event = <quorate_types::proto::quorate::V2Event as prost::Message>::decode(record).unwrap();
        assert!(event.index > 100);
        assert_eq!(Some(event.sum), checksums[event.index as usize - 1]);
    }
    let has = |index| tree.history().first_since(b"/0", false, index).is_ok();
    assert!(!has(700) && has(800));
    let first = tree.history().events_without_gap().next().unwrap().index;
    assert!(has(first) && !has(first - 1));
}

#[test]
fn a_listing_is_cancelled_only_when_it_keeps_too_many_old_nodes() {
    let mut tree = Tree::new(0);
    tree.limit_history(100_000);
    let set = |tree: &mut Tree, key| drop(tree.set(format!("/{key}").as_bytes(), write("1")).unwrap());
    (0..10_000).for_each(|key| set(&mut tree, key));
    let mut listing = tree.get(b"/", true, 0).unwrap();
    let mut goes_on = || listing.write(&mut String::new(), 100, &|_| String::new()).is_ok();
    (0..10_000).for_each(|_| set(&mut tree, 7));
    assert!(goes_on(), "it keeps one old node");
    (0..10_000).for_each(|key| set(&mut tree, key));
    assert!(!goes_on());
}
