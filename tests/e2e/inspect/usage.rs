//! Usage, folders and history.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::*;
use crate::support::start_with;

/// The lengths of each key's values, in the order of the writes. `None` is a deletion.
type Model = BTreeMap<Vec<u8>, Vec<Option<usize>>>;

/// The names of all folders around a key, and the key's own.
fn names(key: &[u8]) -> Vec<(Vec<u8>, bool)> {
    let ends = (1..key.len()).filter(|at| key[*at] == b'/' && key[at - 1] != b'/');
    let folders = ends.map(|at| (key[..=at].to_vec(), true));
    folders.chain([(key.to_vec(), false)]).collect()
}

fn fill(gateway: &Gateway) -> Model {
    let mut random = StdRng::seed_from_u64(34);
    let mut model = Model::new();
    for _ in 0..30 {
        let mut ops = BTreeMap::new();
        for _ in 0..120 {
            let key = Vec::from_iter((0..random.random_range(1..9)).map(|_| b"//abB\xff\0"[random.random_range(0..7)]));
            let is_live = model.get(&key).is_some_and(|versions| versions.last() != Some(&None));
            ops.insert(key, (!is_live || random.random()).then(|| random.random_range(0..50)));
        }
        let op = |(key, value): (&Vec<u8>, &Option<usize>)| match value {
            Some(len) => json!({ "request_put": { "key": base64(key), "value": base64(vec![7; *len]) } }),
            None => json!({ "request_delete_range": { "key": base64(key) } }),
        };
        gateway.ok("kv/txn", json!({ "success": Vec::from_iter(ops.iter().map(op)) }));
        ops.into_iter()
            .for_each(|(key, value)| model.entry(key).or_default().push(value));
    }
    model
}

/// Keys, bytes, old versions and their bytes, by name and by whether that is a folder.
fn count(model: &Model, prefix: &[u8], depth: usize) -> BTreeMap<(Vec<u8>, bool), [u64; 4]> {
    let mut counts = BTreeMap::<_, [u64; 4]>::new();
    for (key, versions) in model.iter().filter(|(key, _)| key.starts_with(prefix)) {
        for (name, is_folder) in names(&key[prefix.len()..]).into_iter().take(depth) {
            let sums = counts.entry(([prefix, &name].concat(), is_folder)).or_default();
            for (at, value) in versions.iter().enumerate() {
                let column = if at + 1 == versions.len() && value.is_some() {
                    0
                } else {
                    2
                };
                sums[column] += 1;
                sums[column + 1] += (key.len() + value.unwrap_or(0)) as u64;
            }
        }
    }
    counts
}

fn all_pages(gateway: &Gateway, mut request: Value) -> Vec<(Vec<u8>, bool)> {
    let mut entries = Vec::new();
    loop {
        let mut page = gateway.ok("inspect/list", request.clone());
        entries.extend(
            list(&page["entries"])
                .iter()
                .map(|entry| (bytes(&entry["key"]), entry["is_folder"] == true)),
        );
        request["from"] = page["next"].take();
        if request["from"].is_null() {
            return entries;
        }
    }
}

#[test]
fn usage_and_folders_equal_an_independent_count() {
    let test = start_with(|config| config);
    let gateway = Gateway::of(&test.node);
    let model = fill(&gateway);
    for (prefix, depth) in [(&b""[..], 1), (b"", 3), (b"a/", 2), (b"/", 9), (b"b", 2), (b"\xff", 2)] {
        let expected = count(&model, prefix, depth);
        let usage = gateway.ok(
            "inspect/usage",
            json!({ "prefix": base64(prefix), "depth": depth, "limit": 1000 }),
        );
        let figures =
            |entry: &Value| ["keys", "bytes", "history_versions", "history_bytes"].map(|name| number(&entry[name]));
        let entries = list(&usage["entries"]);
        for entry in entries {
            assert_eq!(
                figures(entry),
                expected[&(bytes(&entry["name"]), entry["is_folder"] == true)],
                "{entry}"
            );
        }
        let mut largest = Vec::from_iter(expected.values().map(|sums| sums[1] + sums[3]));
        largest.sort_by(|one, other| other.cmp(one));
        largest.truncate(1000);
        assert_eq!(
            Vec::from_iter(entries.iter().map(figures).map(|sums| sums[1] + sums[3])),
            largest
        );
        assert_eq!(usage["more"] == true, expected.len() > 1000);

        let children = count(&model, prefix, 1);
        let total = std::array::from_fn(|column| children.values().map(|sums| sums[column]).sum::<u64>());
        assert_eq!(figures(&usage["total"]), total);
        let live = Vec::from_iter(
            children
                .into_iter()
                .filter(|(_, sums)| sums[0] > 0)
                .map(|(name, _)| name),
        );
        assert_eq!(
            all_pages(&gateway, json!({ "prefix": base64(prefix), "limit": 77 })),
            live
        );
    }
    let is_match = |key: &[u8]| key.to_ascii_lowercase().windows(3).any(|part| part == b"b/b");
    let matches = model
        .iter()
        .filter(|(key, versions)| is_match(key) && versions.last() != Some(&None));
    let found = all_pages(&gateway, json!({ "contains": base64("B/b"), "limit": 10 }));
    assert_eq!(found, Vec::from_iter(matches.map(|(key, _)| (key.clone(), false))));

    let du = |command| serde_json::from_str::<Value>(&ctl(&test.node, command)).unwrap()["total"].take();
    let before = du("du -w json");
    ctl(&test.node, "put last 1");
    ctl(&test.node, "compaction 32 --physical");
    let after = du("du -w json");
    assert!(before["history_bytes"].as_u64() > Some(1000), "{before}");
    assert_eq!(after["history_bytes"], 0);
    assert_eq!(after["bytes"].as_u64(), before["bytes"].as_u64().map(|bytes| bytes + 5));
}

#[test]
fn du_prints_a_tree_in_which_keys_stay_text() {
    let test = start_with(|config| config);
    let gateway = Gateway::of(&test.node);
    for (key, len) in [
        (&b"/a/small"[..], 2),
        (b"/b/\x1b[2J\n\xff", 291),
        (b"/a/large", 192),
        (b"/a/large", 992),
    ] {
        assert_eq!(gateway.put(key, vec![7; len]).0, 200);
    }
    let expected = r"  LIVE  KEYS  HISTORY  VERSIONS  PREFIX OR KEY
1.0 kB     2    200 B         1  /a/
1.0 kB     1    200 B         1    /a/large
  10 B     1      0 B         0    /a/small
 300 B     1      0 B         0  /b/
 300 B     1      0 B         0    /b/\u{1b}[2J\n\xff
1.3 kB     3    200 B         1  total
";
    assert_eq!(ctl(&test.node, "du"), expected);
}

#[test]
fn ls_lists_one_level_over_several_pages() {
    let test = start_with(|config| config);
    let gateway = Gateway::of(&test.node);
    let many = Vec::from_iter((0..1100).map(|number| format!("/many/{number:04}")));
    for keys in many.chunks(100) {
        let put = |key| json!({ "request_put": { "key": base64(key) } });
        gateway.ok("kv/txn", json!({ "success": Vec::from_iter(keys.iter().map(put)) }));
    }
    for key in [&b"/a/b/c"[..], b"/a/b/d", b"/a/\x1b\n\xff", b"top"] {
        assert_eq!(gateway.put(key, "1").0, 200);
    }
    assert_eq!(ctl(&test.node, "ls"), "/a/\n/many/\ntop\n");
    assert_eq!(ctl(&test.node, "ls /a"), "/a/\\u{1b}\\n\\xff\n/a/b/\n");
    assert_eq!(ctl(&test.node, "ls /many/"), many.join("\n") + "\n");
    let listed: Value = serde_json::from_str(&ctl(&test.node, "ls /a/b/c -w json")).unwrap();
    assert_eq!(listed, json!({ "entries": [{ "name": "/a/b/c", "is_folder": false }] }));
}

#[test]
fn a_user_with_one_prefix_learns_nothing_of_the_others() {
    let test = start_with(|config| config.flag("--bcrypt-cost=4").flag("--prefix-quotas=/hidden/=1MiB"));
    let anonymous = Gateway::of(&test.node);
    for (lease, keys) in [
        (1, &["/shop/lock/1"][..]),
        (2, &["/hidden/lock/2"]),
        (3, &["/shop/mixed", "/hidden/mixed"]),
    ] {
        anonymous.ok("lease/grant", json!({ "ID": lease, "TTL": 600 }));
        for key in keys {
            anonymous.ok("kv/put", json!({ "key": base64(key), "lease": lease }));
        }
    }
    anonymous.put("/shop0", "hidden");
    enable_auth(&test.node);
    let root = anonymous.log_in("root");
    let shop = anonymous.log_in("shop");
    root.put("/hidden/key", "1");
    shop.put("/shop/key", "1");

    /// All texts of a response, with base64 decoded.
    fn texts(value: &Value, found: &mut BTreeSet<String>) {
        match value {
            Value::String(text) => {
                let decoded = BASE64_STANDARD.decode(text).ok();
                found.insert(
                    decoded
                        .and_then(|bytes| String::from_utf8(bytes).ok())
                        .unwrap_or(text.clone()),
                );
            }
            Value::Array(items) => items.iter().for_each(|item| texts(item, found)),
            Value::Object(fields) => fields.values().for_each(|field| texts(field, found)),
            _ => {}
        }
    }
    for (path, request) in [
        ("overview", json!({})),
        ("activity", json!({})),
        ("leases", json!({})),
        ("usage", json!({ "depth": 9 })),
        ("list", json!({})),
        ("list", json!({ "contains": base64("/") })),
    ] {
        let path = format!("inspect/{path}");
        let mentions = |caller: &Gateway, words: &[&str]| {
            let mut found = BTreeSet::new();
            texts(&caller.ok(&path, request.clone()), &mut found);
            found.iter().any(|text| words.iter().any(|word| text.contains(word)))
        };
        assert!(mentions(&root, &["hidden"]) && mentions(&shop, &["shop"]), "{path}");
        assert!(!mentions(&shop, &["hidden", "root", "/shop0"]), "{path}");
        assert_eq!(
            anonymous.call(&path, request).1["message"],
            "etcdserver: user name is empty"
        );
    }
    assert_eq!(number(&shop.ok("inspect/usage", json!({}))["total"]["keys"]), 3);
    assert_eq!(number(&shop.ok("inspect/activity", json!({}))["total"]["requests"]), 1);
    assert_eq!(list(&shop.ok("inspect/leases", json!({}))["leases"]).len(), 1);
    assert_eq!(
        shop.ok("inspect/overview", json!({}))["members"][0]["keys"],
        Value::Null
    );
    assert_eq!(
        shop.call("inspect/history", json!({ "key": base64("/hidden/key") })).0,
        403
    );
    assert_eq!(shop.call("inspect/loglevel", json!({ "level": "debug" })).0, 403);
    root.ok("auth/user/revoke", json!({ "name": "shop", "role": "shop" }));
    assert_eq!(shop.ok("inspect/list", json!({}))["entries"], Value::Null);
}
