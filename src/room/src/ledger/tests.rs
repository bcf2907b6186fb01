use super::*;

const MB: u64 = 1_000_000;

fn quota(live: u64, history: u64) -> Usage {
    Usage {
        resource: Resource::Quota,
        limit: 100 * MB,
        used: live + history,
        history,
        demand: 0,
    }
}

fn ledger(usage: Usage) -> Ledger {
    Ledger {
        usages: vec![usage],
        revision: 1000,
        settled_revision: 950,
        compacted: -1,
        may_compact: true,
        memory_limit: 1 << 30,
        ..Ledger::default()
    }
}

fn read(id: u64, age_secs: u64, revision: i64) -> Read {
    Read {
        id,
        age: Duration::from_secs(age_secs),
        stalled_for: Duration::ZERO,
        revision: Some(revision),
        file_bytes: None,
    }
}

#[test]
fn compactions_halve_the_history_and_pass_the_last_seconds_only_in_need() {
    let revisions = |history| {
        let mut ledger = ledger(quota(0, history));
        let mut revisions = Vec::new();
        while ledger.compacted <= ledger.revision
            && let Some(Step::Compact { revision, .. }) = ledger.next_step()
        {
            revisions.push(revision);
            ledger.compacted = revision;
        }
        revisions
    };
    assert_eq!(revisions(80 * MB), [501, 751, 876, 938, 950]);
    assert_eq!(
        revisions(99 * MB),
        [501, 751, 876, 938, 969, 985, 993, 997, 999, 1000, 1001]
    );
}

#[test]
fn a_compaction_stays_behind_fresh_deletions() {
    let step = |compacted| {
        let ledger = Ledger {
            compacted,
            before_deletions: Some(990),
            ..ledger(quota(0, 100 * MB))
        };
        ledger.next_step()
    };
    let cause = Resource::Quota;
    assert_eq!(step(985), Some(Step::Compact { revision: 990, cause }));
    assert_eq!(step(990), Some(Step::AwaitWatchers));
}

#[test]
fn the_full_volume_of_a_minority_costs_no_recent_revision() {
    let step = |is_dispensable| {
        let usage = Usage {
            resource: Resource::Volume,
            ..quota(0, 100 * MB)
        };
        let ledger = Ledger {
            compacted: 950,
            is_dispensable,
            ..ledger(usage)
        };
        ledger.next_step()
    };
    assert!(step(true).is_none() && step(false).is_some());
}

#[test]
fn nothing_is_compacted_with_room_or_against_a_retention() {
    assert_eq!(ledger(quota(10 * MB, 60 * MB)).next_step(), None);
    assert_eq!(ledger(quota(100 * MB, 0)).next_step(), None);
    let retained = Ledger {
        may_compact: false,
        ..ledger(quota(0, 100 * MB))
    };
    assert_eq!(retained.next_step(), None);
}

#[test]
fn a_read_ends_only_if_writes_need_its_rows() {
    let step = |history, reads: &[Read]| {
        let ledger = Ledger {
            compacted: 500,
            is_removing: true,
            may_compact: false,
            reads: reads.to_vec(),
            ..ledger(quota(0, history))
        };
        ledger.next_step()
    };
    let waits = |is_urgent| Some(Step::AwaitRemoval { is_urgent });
    assert_eq!(step(80 * MB, &[read(1, 60, 10)]), waits(false));
    assert_eq!(step(99 * MB, &[read(1, 60, 500), read(2, 0, 10)]), waits(true));
    let cause = Resource::Quota;
    let stalled = |revision| Read {
        stalled_for: Duration::from_secs(5),
        ..read(1, 60, revision)
    };
    assert_eq!(step(80 * MB, &[stalled(10)]), Some(Step::EndRead { id: 1, cause }));
    assert_eq!(step(80 * MB, &[stalled(500)]), waits(false));
    assert_eq!(
        step(99 * MB, &[read(1, 60, 500), read(2, 9, 20), read(3, 5, 10)]),
        Some(Step::EndRead { id: 2, cause })
    );
}

#[test]
fn a_process_near_its_limit_ends_a_stalled_read_and_no_long_one() {
    let step = |resident_mib: u64, stalled_secs| {
        let stalled = Read {
            stalled_for: Duration::from_secs(stalled_secs),
            ..read(2, 6, 10)
        };
        let ledger = Ledger {
            memory_limit: 64 << 20,
            resident_bytes: resident_mib << 20,
            reads: vec![read(1, 60, 10), stalled],
            ..ledger(quota(0, 0))
        };
        ledger.next_step()
    };
    let cause = Resource::Memory;
    let ended = Some(Step::EndRead { id: 2, cause });
    assert_eq!([step(39, 6), step(41, 6)], [None, ended]);
    assert_eq!([step(51, 2), step(53, 0), step(53, 2)], [None, None, ended]);
}

#[test]
fn queued_changes_are_committed_early_only_near_a_limit() {
    let should_commit = |free_mb: u64, queued_bytes| {
        let usage = Usage {
            limit: free_mb * MB,
            ..quota(0, 0)
        };
        Ledger {
            queued_bytes,
            ..ledger(usage)
        }
        .should_commit()
    };
    assert!(!should_commit(100, MB) && should_commit(10, MB));
    assert!(!should_commit(0, 0) && should_commit(0, 100));
}

#[test]
fn a_stalled_snapshot_ends_if_writes_go_on_and_the_volume_is_tight() {
    let is_ended = |available: u64, settled_revision| {
        let snapshot = Read {
            stalled_for: Duration::from_secs(5),
            revision: None,
            file_bytes: Some(100 * MB),
            ..read(1, 60, 0)
        };
        let volume = Volume {
            file: 100 * MB,
            available: Some(available * MB),
            ..Volume::default()
        };
        let ledger = Ledger {
            volume,
            settled_revision,
            reads: vec![snapshot],
            ..ledger(quota(0, 0))
        };
        ledger.next_step().is_some()
    };
    assert!(is_ended(200, 950));
    assert!(!is_ended(2000, 950) && !is_ended(200, 1000));
}

#[test]
fn a_snapshot_that_is_read_ends_only_if_it_has_cost_more_than_is_left() {
    let is_ended = |file: u64, available: u64| {
        let snapshot = Read {
            revision: None,
            file_bytes: Some(100 * MB),
            ..read(1, 60, 0)
        };
        let volume = Volume {
            file: file * MB,
            available: Some(available * MB),
            reserve: 64 * MB,
            ..Volume::default()
        };
        let ledger = Ledger {
            volume,
            reads: vec![snapshot],
            ..ledger(quota(0, 0))
        };
        ledger.next_step().is_some()
    };
    assert!(!is_ended(100, 0) && !is_ended(99, 0) && !is_ended(200, 150));
    assert!(is_ended(200, 50));
    assert!(is_ended(20, 50), "the file was replaced");
}

#[test]
fn free_pages_near_the_quota_are_worth_a_copy() {
    let shrinks = |file: u64, in_use: u64| {
        let volume = Volume {
            file: file * MB,
            in_use: in_use * MB,
            ..Volume::default()
        };
        let ledger = Ledger {
            volume,
            ..ledger(quota(0, 0))
        };
        ledger.should_shrink()
    };
    assert!(shrinks(90, 70) && shrinks(300, 200));
    assert!(!shrinks(89, 0), "far below the quota");
    assert!(!shrinks(100, 95), "a copy would be nearly as large");
}
