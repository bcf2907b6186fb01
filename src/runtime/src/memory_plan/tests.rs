use super::*;

#[test]
fn a_setting_overrides_other_limits() {
    let limit = Limit::find(Some(1 << 60));
    assert_eq!((limit.bytes, limit.source), (1 << 60, Source::Setting));
}

#[test]
fn the_lower_of_cgroup_and_machine_applies() {
    for (cgroup, machine, bytes, source) in [
        (Some(1), Some(2), 1, Source::ControlGroup),
        (Some(1), None, 1, Source::ControlGroup),
        (Some(3), Some(2), 2, Source::Machine),
        (None, Some(2), 2, Source::Machine),
    ] {
        assert_eq!(Limit::lower_of(cgroup, machine), Limit { bytes, source });
    }
}

#[test]
fn a_machine_of_unknown_size_counts_as_large() {
    let limit = Limit::lower_of(None, None);
    assert_eq!(limit.source, Source::Unknown);
    let large = Limit {
        bytes: 64 << 30,
        source: Source::Machine,
    };
    assert_eq!(Plan::new(limit).values, Plan::new(large).values);
}

#[test]
fn on_a_shared_machine_only_the_cache_that_grows_on_demand_is_large() {
    let caches_mib = |source| {
        let plan = Plan::new(Limit { bytes: 8 << 30, source });
        [plan.values, plan.pages, plan.recent_events].map(|bytes| bytes >> 20)
    };
    assert_eq!(caches_mib(Source::ControlGroup), [256, 32, 16]);
    assert_eq!(caches_mib(Source::Machine), [256, 4, 1]);
}

#[test]
fn the_shares_leave_room_for_the_rest() {
    for mib in [64, 128, 256, 512, 4096] {
        let limit = Limit {
            bytes: mib << 20,
            source: Source::ControlGroup,
        };
        let Plan {
            limit: _,
            state,
            v2_keys,
            v2_history,
            values,
            pages,
            recent_events,
            warm: _,
            commit,
            pending,
            log,
            entries,
            writes,
            requests,
            responses,
            events,
            large_events: _,
            kept_values: _,
            read_ahead,
            readers,
            connections,
        } = Plan::new(limit);
        let caches = (values + pages + log) as u64;
        let all = caches + (commit + pending + writes + requests + responses + 2 * events + read_ahead) as u64;
        assert!(caches <= limit.bytes * 15 / 100, "{caches} of {mib} MiB");
        assert!(all <= limit.bytes * 6 / 10, "{all} of {mib} MiB");
        assert!(caches + (state + v2_history) as u64 <= limit.bytes * 6 / 10);
        assert!(v2_keys < state && v2_keys as u64 > limit.bytes / 5);
        assert!(2 * commit <= pages);
        assert!(recent_events as u64 <= limit.bytes / 64);
        assert!(readers as u64 <= mib / 16);
        assert!(16 * entries as u64 <= limit.bytes / 64);
        assert!(
            connections as u64 >= 16 * mib,
            "etcd lives with {connections} at {mib} MiB"
        );
    }
}

#[test]
fn a_page_cache_that_cannot_shrink_takes_from_the_state() {
    let plan = |mib: u64| Plan::new(Limit::find(Some(mib << 20)));
    assert_eq!(plan(1024).resized(plan(128).limit).state, plan(128).state);
    assert_eq!(plan(64).resized(plan(8192).limit).state, plan(8192).state);
    assert_eq!(plan(8192).resized(plan(256).limit).state, plan(256).state - (28 << 20));
}
