//! Checks that a list, read in several pages, shows its keys as they were at one recent revision.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::history::{History, Kv, Op, Outcome, Time};
use super::{Truth, Violation};

/// A linearizable read of all keys of a [`Truth`].
#[derive(Clone, Debug)]
pub struct List {
    pub called: Time,
    /// The revision in the first page's header. The other pages were requested at this revision.
    pub revision: i64,
    pub pages: Vec<Page>,
}

#[derive(Clone, Debug)]
pub struct Page {
    pub kvs: Vec<(Bytes, Kv)>,
    /// The number of keys in this page and all later ones, according to the response.
    pub count: usize,
}

pub fn check(list: &List, history: &History, truth: &Truth) -> Result<(), Violation> {
    let wrong = |what: String| Err(Violation(format!("{what}: {list:?}")));
    let is_newer = |op: &&Op| matches!(op.outcome, Outcome::Done(revision, _) if revision > list.revision);
    let mut before = history.ops.iter().filter(|op| op.returned < list.called);
    if let Some(op) = before.find(is_newer) {
        return wrong(format!("a list is stale, because it was called after {op:?}"));
    }
    let keys: BTreeSet<&Bytes> = truth.events().iter().map(|event| &event.key).collect();
    let held = |key: &Bytes| Some((key.clone(), truth.at(key, list.revision)?.clone()));
    let expected: Vec<(Bytes, Kv)> = keys.into_iter().filter_map(held).collect();
    if !list.pages.iter().flat_map(|page| &page.kvs).eq(&expected) {
        return wrong(format!("a list differs from the keys at its revision, {expected:?}"));
    }
    let mut left = expected.len();
    for page in &list.pages {
        if page.count != left {
            return wrong(format!("a page counts {} keys instead of {left}", page.count));
        }
        left -= page.kvs.len();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{Change, Event, Keys, Previous, Request, Response};

    fn kv(create_revision: i64, mod_revision: i64, version: i64) -> Kv {
        Kv {
            value: mod_revision.to_string().into(),
            create_revision,
            mod_revision,
            version,
        }
    }

    /// Checks a list with one key a page. `k/a` is put at revision 2, and `k/b` at 3 and 4. The last put is
    /// acknowledged at time 10.
    fn verdict(called: Time, revision: i64, pages: &[(&'static str, Kv, usize)]) -> Result<(), Violation> {
        let puts = [("k/a", kv(2, 2, 1)), ("k/b", kv(3, 3, 1)), ("k/b", kv(3, 4, 2))];
        let events = puts.map(|(key, kv)| Event {
            revision: kv.mod_revision,
            key: key.into(),
            change: Change::Put(kv),
            previous: Previous::NotAsked,
        });
        let truth = Truth::new(Keys::prefix("k/"), events.into()).unwrap();
        let last = Op {
            client: 0,
            key: "k/b".into(),
            called: 5,
            returned: 10,
            request: Request::Put("4".into()),
            outcome: Outcome::Done(4, Response::Put(Previous::NotAsked)),
        };
        let pages = pages.iter().map(|(key, kv, count)| Page {
            kvs: vec![(Bytes::from(*key), kv.clone())],
            count: *count,
        });
        let list = List {
            called,
            revision,
            pages: pages.collect(),
        };
        check(&list, &History { ops: vec![last] }, &truth)
    }

    #[test]
    fn only_a_whole_and_recent_list_is_accepted() {
        let a = |count| ("k/a", kv(2, 2, 1), count);
        let old_b = ("k/b", kv(3, 3, 1), 1);
        let new_b = ("k/b", kv(3, 4, 2), 1);
        assert_eq!(verdict(9, 3, &[a(2), old_b.clone()]), Ok(()));
        assert_eq!(verdict(11, 4, &[a(2), new_b.clone()]), Ok(()));
        for (found, expected) in [
            (verdict(11, 3, &[a(2), old_b]), "is stale"),
            (verdict(9, 3, &[a(2), new_b.clone()]), "differs"),
            (verdict(9, 4, &[a(1)]), "differs"),
            (verdict(9, 4, &[a(1), new_b]), "counts 1 keys"),
        ] {
            assert!(found.unwrap_err().0.contains(expected), "{expected}");
        }
    }
}
