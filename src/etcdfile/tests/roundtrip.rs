//! The reader returns the entries that the writer got. Corruption causes an error and no panic.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::Path;

use proptest::prelude::*;
use quorate_etcdfile::reader::Error;
use quorate_etcdfile::{Reader, Writer};

type Buckets = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

fn write(buckets: &Buckets) -> Vec<u8> {
    let fill = |writer: &mut Writer| {
        for (name, entries) in buckets {
            writer.bucket(name);
            for (key, value) in entries {
                writer.put(key, value.len(), |out| out.extend_from_slice(value));
            }
        }
    };
    let mut counting = Writer::counting();
    fill(&mut counting);
    let size = counting.end();
    assert_eq!(counting.ready(), 0);
    let mut writing = Writer::writing(size);
    fill(&mut writing);
    assert_eq!(writing.end(), size);
    let file = writing.take();
    assert_eq!(file.len() as u64, size.bytes());
    file
}

fn read(path: &Path) -> Result<Buckets, Error> {
    let reader = Reader::open(path)?;
    let mut visited = reader.visited();
    let mut buckets = Buckets::new();
    for bucket in reader.buckets(&mut visited)? {
        let entries = buckets.entry(bucket.name.clone()).or_default();
        reader.entries(&bucket, &mut visited, &mut |key, value| {
            entries.insert(key.to_vec(), value.to_vec());
            Ok::<_, Error>(())
        })?;
    }
    reader.check_free_pages(visited)?;
    Ok(buckets)
}

fn stored(file: &[u8]) -> tempfile::NamedTempFile {
    let stored = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(stored.path(), file).unwrap();
    stored
}

fn buckets() -> impl Strategy<Value = Buckets> {
    let bytes = |most| prop::collection::vec(any::<u8>(), 0..most);
    // Some values need several pages, and many entries need branch pages.
    let value = prop_oneof![9 => bytes(40), 1 => (0..200_000usize).prop_map(|len| vec![7; len])];
    let entries = prop::collection::btree_map(bytes(12), value, 0..60);
    prop::collection::btree_map(bytes(8), entries, 0..5)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn what_is_written_is_read(buckets in buckets()) {
        prop_assert_eq!(read(stored(&write(&buckets)).path()).unwrap(), buckets);
    }

    /// Keys and values have no checksum in this format, so corruption may also change them.
    #[test]
    fn corruption_never_panics(buckets in buckets(), flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6)) {
        let mut file = write(&buckets);
        for (place, with) in flips {
            let len = file.len();
            file[place.index(len)] ^= with;
        }
        let _ = read(stored(&file).path());
    }
}

#[test]
fn a_file_that_is_cut_off_is_refused() {
    let entries = (0..5000u32)
        .map(|number| (number.to_be_bytes().to_vec(), vec![1; 100]))
        .collect();
    let file = write(&[(b"key".to_vec(), entries)].into());
    for (len, text) in [
        (0, "invalid database"),
        (100, "needs more"),
        (file.len() - 4096, "it is incomplete"),
    ] {
        let error = read(stored(&file[..len]).path()).unwrap_err().to_string();
        assert!(error.contains(text) || len == 100, "{len}: {error}");
    }
    read(stored(&file).path()).unwrap();
}
