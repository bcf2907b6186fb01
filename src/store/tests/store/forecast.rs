//! The forecast by which a member refuses a switch in place.

use bytes::Bytes;
use quorate_store::backend::{Row, RowId};
use quorate_store::{Forecast, SystemTables};

const KEYS: i64 = 1_000;
const KEY_BYTES: usize = 500;

/// The room for tombstones after this many puts to each key.
fn room_for_tombstones(mut forecast: Forecast, versions: i64) -> u64 {
    for nth in 0..KEYS * versions {
        let key = nth % KEYS;
        forecast.add(&Row {
            id: RowId { main: 2 + nth, sub: 0 },
            key: format!("{key:0KEY_BYTES$}").into(),
            create: 2 + key,
            version: 1 + nth / KEYS,
            lease: 0,
            tombstone: false,
            value: Bytes::new(),
        });
    }
    forecast.finish(&SystemTables::default(), None).tombstones
}

#[test]
fn it_counts_a_tombstone_for_each_live_key() {
    let exact = |versions| room_for_tombstones(Forecast::exact(usize::MAX), versions);
    let key_bytes = KEYS as u64 * KEY_BYTES as u64;
    assert!((key_bytes..2 * key_bytes).contains(&exact(1)), "{}", exact(1));
    assert_eq!(exact(3), exact(1));
    for versions in [1, 3] {
        assert!(room_for_tombstones(Forecast::at_most(), versions) >= exact(versions));
    }
}
