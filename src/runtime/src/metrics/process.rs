//! Metrics of the process, read at scrape time, and the `go_*` families, which dashboards and etcd's own
//! tests expect. There is no Go runtime here, so the `go_*` families have the closest real figure (anonymous memory for
//! the heap, tasks for goroutines), or the value of an idle Go program.

use quorate_os::process::{self, Stats, Status};

use super::{Kind, Page, Source};

pub(super) struct ProcessSource;

impl Source for ProcessSource {
    fn write(&self, page: &mut Page) {
        let Stats {
            status,
            limits,
            times,
            octets,
            open_fds,
        } = process::stats();

        let mut gauge = |name, help, value| page.single(name, help, Kind::Gauge, value);
        gauge("os_fd_limit", "Descriptors this process may open.", limits.open_files);
        gauge("os_fd_used", "Descriptors this process has open.", open_fds);
        gauge(
            "process_max_fds",
            "Descriptors this process may open.",
            limits.open_files,
        );
        gauge("process_open_fds", "Descriptors this process has open.", open_fds);
        gauge("process_resident_memory_bytes", "Memory in RAM.", status.resident);
        gauge(
            "process_start_time_seconds",
            "Unix time at which the process started.",
            times.started,
        );
        gauge(
            "process_virtual_memory_bytes",
            "Address space in use.",
            status.virtual_size,
        );
        gauge(
            "process_virtual_memory_max_bytes",
            "Address space this process may use.",
            limits.address_space,
        );
        let mut counter = |name, help, value| page.single(name, help, Kind::Counter, value);
        counter(
            "process_cpu_seconds_total",
            "User and system CPU time spent.",
            times.cpu,
        );
        counter(
            "process_network_receive_bytes_total",
            "Bytes received in the network namespace.",
            octets.received,
        );
        counter(
            "process_network_transmit_bytes_total",
            "Bytes sent in the network namespace.",
            octets.sent,
        );

        write_go(page, &status);
    }
}

fn write_go(page: &mut Page, status: &Status) {
    let tasks = tokio::runtime::Handle::try_current().map_or(0, |handle| handle.metrics().num_alive_tasks());
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let heap = status.anonymous;

    let help = "Pauses for garbage collection: none.";
    page.family("go_gc_duration_seconds", help, Kind::Summary)
        .empty_summary(&[0.0, 0.25, 0.5, 0.75, 1.0]);
    let help = "Compatibility: the release etcd is built with.";
    page.family("go_info", help, Kind::Gauge)
        .sample(r#"version="go1.26""#, 1.0);
    let mut gauge = |name, help, value| page.single(name, help, Kind::Gauge, value);
    gauge("go_gc_gogc_percent", "Compatibility: Go's default.", 100.0);
    gauge("go_gc_gomemlimit_bytes", "Compatibility: no limit.", i64::MAX as f64);
    gauge(
        "go_goroutines",
        "Asynchronous tasks, plus one for the process.",
        (tasks + 1) as f64,
    );
    gauge("go_sched_gomaxprocs_threads", "CPUs this process may use.", cpus as f64);
    gauge("go_threads", "Threads of this process.", status.threads);

    const ANONYMOUS: &str = "Anonymous memory in RAM.";
    for name in ["alloc", "heap_alloc", "heap_inuse", "heap_sys"] {
        page.family(format!("go_memstats_{name}_bytes"), ANONYMOUS, Kind::Gauge)
            .sample("", heap);
    }
    page.single("go_memstats_sys_bytes", "Memory in RAM.", Kind::Gauge, status.resident);
    page.single(
        "go_memstats_stack_inuse_bytes",
        "Stack of the main thread.",
        Kind::Gauge,
        status.stack,
    );
    page.single(
        "go_memstats_stack_sys_bytes",
        "Stack of the main thread.",
        Kind::Gauge,
        status.stack,
    );
    // Go reports all bytes ever allocated. That is a counter, which must never fall, so the peak stands in for it.
    let help = "High-water mark of memory in RAM.";
    page.single("go_memstats_alloc_bytes_total", help, Kind::Counter, status.peak);
    const NONE: &str = "Compatibility: not known here.";
    for name in ["frees_total", "mallocs_total"] {
        page.family(format!("go_memstats_{name}"), NONE, Kind::Counter)
            .sample("", 0.0);
    }
    for name in [
        "buck_hash_sys_bytes",
        "gc_sys_bytes",
        "heap_idle_bytes",
        "heap_objects",
        "heap_released_bytes",
        "last_gc_time_seconds",
        "mcache_inuse_bytes",
        "mcache_sys_bytes",
        "mspan_inuse_bytes",
        "mspan_sys_bytes",
        "next_gc_bytes",
        "other_sys_bytes",
    ] {
        page.family(format!("go_memstats_{name}"), NONE, Kind::Gauge)
            .sample("", 0.0);
    }
}
