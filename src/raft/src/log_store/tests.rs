use super::*;
use futures_util::{FutureExt, StreamExt};
use quorate_wal::RealDisk;
use quorate_wal::disk::FaultyDisk;
use std::sync::mpsc;
use tempfile::TempDir;

/// A log of the entries 0 to 9, as openraft counts them.
fn store() -> (TempDir, LogStore) {
    let dir = tempfile::tempdir().unwrap();
    let options = quorate_wal::Options {
        segment_bytes: 64 << 10,
        ..quorate_wal::Options::new(dir.path())
    };
    let (wal, _) = Wal::open(options, Arc::new(RealDisk)).unwrap();
    let store = LogStore::new(wal);
    append(&store, 0..10, 1);
    (dir, store)
}

fn append(store: &LogStore, range: Range<u64>, bytes: usize) {
    let entries = range.map(|index| quorate_wal::Entry {
        pos: to_pos(log_id(1, index)),
        payload: match bytes {
            1 => batch::encode(&EntryPayload::Blank),
            _ => vec![1; bytes].into(), // begins as a batch does
        },
    });
    finish(|done| store.wal.append(entries.collect(), done));
}

fn finish(call: impl FnOnce(quorate_wal::Done)) {
    let (sender, receiver) = mpsc::channel();
    call(Box::new(move |outcome| sender.send(outcome).unwrap()));
    receiver.recv().unwrap().unwrap();
}

/// The entries that apply gets before the first error, and whether it gets all.
async fn read(store: &LogStore, range: impl RangeBounds<u64> + Clone + Debug + Send) -> (Vec<u64>, bool) {
    let placeholders: Vec<_> = store.clone().entries_stream(range).await.collect().await;
    let load = |placeholder: &io::Result<Entry>| {
        let index = placeholder.as_ref().ok()?.index();
        Some(store.read_piece(index..index + 1).ok()?[0].index())
    };
    let found: Vec<u64> = placeholders.iter().map_while(load).collect();
    let whole = found.len() == placeholders.len();
    (found, whole)
}

fn indexes(range: Range<u64>, whole: bool) -> (Vec<u64>, bool) {
    (range.collect(), whole)
}

/// Entries that are to be applied must not be skipped because they were purged.
#[tokio::test]
async fn a_stream_that_starts_below_the_log_is_an_error() {
    let (_dir, mut store) = store();
    finish(|done| store.wal.purge(to_pos(log_id(1, 3)), done));
    assert_eq!(read(&store, 3..7).await, indexes(0..0, false));
    assert_eq!(read(&store, 0..2).await, indexes(0..0, false));
    assert_eq!(read(&store, 4..7).await, indexes(4..7, true));
    assert_eq!(read(&store, ..7).await, indexes(4..7, true));
    assert_eq!(read(&store, ..).await, indexes(4..10, true));
    assert_eq!(read(&store, 8..).await, indexes(8..10, true));
    assert_eq!(read(&store, 5..5).await, indexes(0..0, true));
    assert!(store.limited_get_log_entries(2, 8).await.is_err());
    // A replication stream that was closed before a truncation gets no entries, and no error that would end consensus.
    assert_eq!(store.limited_get_log_entries(12, 14).await.unwrap().len(), 0);
    assert_eq!(store.limited_get_log_entries(4, 8).await.unwrap().len(), 4);
    assert_eq!(store.limited_get_log_entries(4, 4).await.unwrap().len(), 0);
    // For this call, openraft accepts missing entries.
    assert_eq!(store.try_get_log_entries(2..20).await.unwrap().len(), 6);
}

/// A deposed leader's replication stream reads between the truncation and the new leader's append.
#[test]
fn a_read_of_truncated_entries_is_no_error_after_the_log_has_grown_again() {
    let (_dir, store) = store();
    append(&store, 10..30, READ_BYTES);
    assert!(!store.is_cached(10));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.max_blocking_threads(1).build().unwrap().block_on(async {
        let (release, released) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || released.recv());
        let mut reader = store.clone();
        let mut read = std::pin::pin!(reader.limited_get_log_entries(10, 20));
        assert!(read.as_mut().now_or_never().is_none());
        finish(|done| store.wal.truncate_after(Some(position(9)), done));
        drop(release);
        // The only thread takes its calls in order, so the read has ended after this one.
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        append(&store, 10..20, 1);
        assert_eq!(read.await.unwrap().len(), 0);
    });
}

/// Committed entries must not be missing at the end of a stream either.
#[tokio::test]
async fn a_stream_that_ends_below_what_is_committed_is_an_error() {
    let (_dir, store) = store();
    assert_eq!(read(&store, 8..20).await, indexes(8..10, true), "not appended yet");
    store.wal.save_committed(to_pos(log_id(1, 12)));
    assert_eq!(read(&store, 8..13).await, indexes(8..10, false));
    assert_eq!(read(&store, 8..10).await, indexes(8..10, true));
}

#[tokio::test]
async fn entries_purged_during_a_stream_are_an_error() {
    let (_dir, store) = store();
    append(&store, 10..13, READ_BYTES / 2);
    let mut reader = store.clone();
    let mut stream = Box::pin(reader.entries_stream(0..13).await);
    assert_eq!(stream.next().await.unwrap().unwrap().index(), 0);
    finish(|done| store.wal.purge(to_pos(log_id(1, 12)), done));
    let rest: Vec<_> = stream.collect().await;
    assert!(rest[0].is_err());
}

/// openraft collects the whole stream before apply begins.
#[tokio::test]
async fn a_stream_holds_no_payloads_and_a_piece_is_bounded() {
    let (_dir, mut store) = store();
    append(&store, 10..20, READ_BYTES / 3);
    let entries: Vec<_> = store.entries_stream(10..20).await.map(Result::unwrap).collect().await;
    let is_placeholder =
        |entry: &&Entry| matches!(&entry.payload, EntryPayload::Normal(batch) if batch.is_placeholder());
    assert_eq!(entries.iter().filter(is_placeholder).count(), 10);
    assert_eq!(store.read_piece(10..20).unwrap().len(), 2);
}

/// Whether the call that saves a committed vote returns while the disk hangs.
async fn follows_without_a_sync(earlier: Vote, leader: Vote) -> bool {
    let disk = Arc::new(FaultyDisk::new());
    let (wal, _) = Wal::open(quorate_wal::Options::new("/wal"), disk.clone()).unwrap();
    let mut store = LogStore::new(wal);
    store.save_vote(&earlier).await.unwrap();
    disk.hold_syncs(true);
    let saved = store.save_vote(&leader).now_or_never();
    disk.hold_syncs(false);
    saved.transpose().unwrap().is_some()
}

/// Entries of the last leader may still wait for their sync. openraft acknowledges them as soon as the vote is saved.
#[tokio::test]
async fn the_vote_of_a_leader_waits_for_a_sync_unless_this_member_has_elected_it() {
    let leader = Vote::new_committed(4, 3);
    assert!(!follows_without_a_sync(Vote::new_committed(3, 3), leader).await);
    assert!(!follows_without_a_sync(Vote::new(3, 3), leader).await);
    assert!(!follows_without_a_sync(Vote::new(4, 2), leader).await);
    assert!(follows_without_a_sync(Vote::new(4, 3), leader).await);
}
