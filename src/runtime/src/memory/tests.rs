use super::*;
use tempfile::TempDir;

const MACHINE: u64 = 8 << 30;
const VERSION_1: &str = "36 23 0:33 /docker/ab /sys/fs/cgroup/memory rw,relatime master:3 - cgroup cgroup rw,memory";
const VERSION_2: &str = "30 23 0:27 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate";

/// A root directory with `files`, and a `/proc/meminfo` of 8 GiB.
fn machine(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let memory = format!("MemTotal:       {} kB\nMemFree:        1234 kB\n", MACHINE >> 10);
    for (path, text) in files.iter().copied().chain([("proc/meminfo", memory.as_str())]) {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

fn found(files: &[(&str, &str)]) -> (u64, Source) {
    let Limit { bytes, source } = Limit::find_in(machine(files).path(), None);
    (bytes, source)
}

#[test]
fn a_setting_says_it_all() {
    let root = machine(&[
        ("proc/self/cgroup", "0::/\n"),
        ("proc/self/mountinfo", VERSION_2),
        ("sys/fs/cgroup/memory.max", "1000"),
    ]);
    let limit = Limit::find_in(root.path(), Some(5000));
    assert_eq!((limit.bytes, limit.source), (5000, Source::Setting));
}

#[test]
fn version_2_in_a_container() {
    let group = |max, high| {
        found(&[
            ("proc/self/cgroup", "0::/\n"),
            ("proc/self/mountinfo", VERSION_2),
            ("sys/fs/cgroup/memory.max", max),
            ("sys/fs/cgroup/memory.high", high),
        ])
    };
    assert_eq!(group("134217728\n", "max\n"), (128 << 20, Source::ControlGroup));
    assert_eq!(group("134217728\n", "104857600\n"), (100 << 20, Source::ControlGroup));
    assert_eq!(group("max\n", "max\n"), (MACHINE, Source::Machine));
    assert_eq!(group("99999999999999\n", "max\n"), (MACHINE, Source::Machine));
}

#[test]
fn the_tightest_of_nested_groups_holds() {
    let nested = |outer, inner| {
        found(&[
            ("proc/self/cgroup", "0::/pod.slice/own.scope\n"),
            ("proc/self/mountinfo", VERSION_2),
            ("sys/fs/cgroup/pod.slice/memory.max", outer),
            ("sys/fs/cgroup/pod.slice/own.scope/memory.max", inner),
        ])
    };
    assert_eq!(nested("1000000", "2000000"), (1_000_000, Source::ControlGroup));
    assert_eq!(nested("2000000", "1000000"), (1_000_000, Source::ControlGroup));
    assert_eq!(nested("1000000", "max"), (1_000_000, Source::ControlGroup));
}

#[test]
fn version_1_in_a_container_that_is_told_the_hosts_path() {
    let group = |path: &str, limit| {
        found(&[
            (
                "proc/self/cgroup",
                &format!("5:cpu,cpuacct:/docker/ab\n4:memory:{path}\n0::/\n"),
            ),
            ("proc/self/mountinfo", VERSION_1),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", limit),
        ])
    };
    assert_eq!(group("/docker/ab", "67108864\n"), (64 << 20, Source::ControlGroup));
    assert_eq!(group("/elsewhere", "67108864\n"), (64 << 20, Source::ControlGroup));
    assert_eq!(group("/docker/ab", "9223372036854771712\n"), (MACHINE, Source::Machine));
}

#[test]
fn both_versions_at_once() {
    let unified = "42 32 0:39 / /sys/fs/cgroup/uni\\040fied rw - cgroup2 cgroup2 rw";
    let files = |name| {
        found(&[
            ("proc/self/cgroup", "4:memory:/docker/ab/own\n0::/own\n"),
            ("proc/self/mountinfo", &format!("{VERSION_1}\n{unified}\n")),
            (name, "67108864"),
        ])
    };
    let limited = (64 << 20, Source::ControlGroup);
    assert_eq!(files("sys/fs/cgroup/memory/own/memory.limit_in_bytes"), limited);
    assert_eq!(files("sys/fs/cgroup/uni fied/own/memory.max"), limited);
    assert_eq!(
        files("sys/fs/cgroup/memory/other/memory.limit_in_bytes"),
        (MACHINE, Source::Machine)
    );
}

#[test]
fn a_machine_that_says_nothing_counts_as_large() {
    let root = tempfile::tempdir().unwrap();
    let limit = Limit::find_in(root.path(), None);
    assert_eq!(limit.source, Source::Unknown);
    let large = Limit {
        bytes: 64 << 30,
        source: Source::Machine,
    };
    assert_eq!(Plan::new(limit).values, Plan::new(large).values);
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
            commit,
            pending,
            log,
            entries,
            writes,
            requests,
            answers,
            events,
            connections,
        } = Plan::new(limit);
        let caches = (values + pages + log) as u64;
        let all = caches + (commit + pending + writes + requests + answers + 2 * events) as u64;
        assert!(caches <= limit.bytes * 15 / 100, "{caches} of {mib} MiB");
        assert!(all <= limit.bytes * 6 / 10, "{all} of {mib} MiB");
        assert!(caches + (state + v2_history) as u64 <= limit.bytes * 6 / 10);
        assert!(v2_keys < state && v2_keys as u64 > limit.bytes / 5);
        assert!(2 * commit <= pages);
        assert!(16 * entries as u64 <= limit.bytes / 64);
        assert!(
            connections as u64 >= 16 * mib,
            "etcd lives with {connections} at {mib} MiB"
        );
    }
}
