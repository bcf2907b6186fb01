"""The dashboard of one cluster.

A total is 0 while no member can be scraped. A figure of one member is absent then, because it is unknown.
"""

from grafana import Json, Panel, backup_age, dashboard, graph, job_variable, special, stat, thresholds, variable

# With "All", each of the optional variables also matches a series that lacks its label.
CLUSTER = 'job="$job",namespace=~"$namespace",pod=~"$cluster-[0-9]+"'
MEMBERS = CLUSTER + ',instance=~"$instance"'
# The legend of a member. Only Kubernetes has pods, and there the instance is an IP address.
MEMBER = "{{pod}} {{instance}}"

READS = 'operation="get"'
WRITES = 'operation=~"put|delete|txn"'
# The requests whose stages are recorded. The others wait, or are slow by nature.
TIMED = 'operation=~"get|put|delete|txn|lease"'
REQUESTS = "quorate_requests_total"
DURATION = "quorate_request_duration_seconds"


NO_MEMBER = 'label_replace(vector(0), "instance", "none", "", "")'


def series(metric: str, *matchers: str) -> str:
    return f"{metric}{{{','.join([MEMBERS, *matchers])}}}"


def rate(metric: str, *matchers: str) -> str:
    return f"rate({series(metric, *matchers)}[$__rate_interval])"


def total(expr: str) -> str:
    return f"sum({expr}) or vector(0)"


def total_by(label: str, expr: str) -> str:
    return f'sum by ({label}) ({expr}) or on () label_replace(vector(0), "{label}", "none", "", "")'


def by_member(expr: str) -> str:
    return f"sum by (pod, instance) ({expr})"


def quantile(share: float, histogram: str, *matchers: str, by: str = "le") -> str:
    return f"histogram_quantile({share}, sum by ({by}) ({rate(histogram + '_bucket', *matchers)}))"


def member_p99(histogram: str, *matchers: str) -> dict[str, str]:
    return {MEMBER: quantile(0.99, histogram, *matchers, by="le, pod, instance")}


def latency_stat(title: str, operations: str) -> Panel:
    return stat(
        title,
        "From the request's headers to the last byte of the response, for gRPC, the gateway and v2.",
        {"p99": quantile(0.99, DURATION, operations)},
        "s",
        thresholds("green", (0.1, "orange"), (0.5, "red")),
        mappings=[special("nan", "idle", "text")],
    )


def latency_graph(title: str, operations: str) -> Panel:
    queries = {"median": quantile(0.5, DURATION, operations), "p99": quantile(0.99, DURATION, operations)}
    return graph(title, "For gRPC, the gateway and v2. Waiting calls are left out.", queries, "s")


def overview() -> list[list[Panel]]:
    has_leader = f"etcd_server_has_leader{{{CLUSTER}}}"
    members = f"count(count by (Remote) (etcd_network_known_peers{{{CLUSTER}}}))"
    alarms = f"count(count by (alarm_type) (etcd_debugging_server_alarms{{{CLUSTER}}}))"
    failed = f"""sum({rate(REQUESTS, 'outcome=~"failed|refused"')})"""
    requests = f"sum({rate(REQUESTS)})"
    is_hung = f"(quorate_log_sync_pending_seconds{{{CLUSTER}}} > bool 10)"
    return [
        [
            stat(
                "Members with a leader",
                "Members that Prometheus can scrape and that know a leader.",
                {"members": total(has_leader)},
                colors=thresholds("red", (1, "green")),
            ),
            stat(
                "Members down",
                "Members of the cluster that Prometheus can't scrape, that know no leader, or whose disk hangs.",
                {"members": f"clamp_min({members} - sum({has_leader} * (1 - {is_hung} or {has_leader})), 0)"},
                colors=thresholds("green", (1, "red")),
                empty="all",
                empty_color="red",
            ),
            stat(
                "Leader",
                "A leader that is cut off from the others may appear beside the new one for a moment.",
                # In this text mode Grafana shows nothing for no series.
                {MEMBER: f"etcd_server_is_leader{{{CLUSTER}}} == 1 or on () {NO_MEMBER}"},
                colors=thresholds("red", (1, "text")),
                text="name",
            ),
            stat(
                "Alarms",
                "NOSPACE and CORRUPT stop all writes. `quoratectl alarm list` names them.",
                {"alarms": f"{alarms} or 0 * count({has_leader})"},
                colors=thresholds("green", (1, "red")),
            ),
        ],
        [
            stat(
                "Requests per second",
                "Finished requests of all protocols, without watches and keepalives.",
                {"requests": total(rate(REQUESTS))},
                "reqps",
            ),
            stat(
                "Failed or refused",
                "The share of requests that timed out, met an error, or were refused by a limit.",
                {"share": f"{failed} / ({requests} > 0) or 0 * {requests}"},
                "percentunit",
                thresholds("green", (0.01, "orange"), (0.05, "red")),
            ),
            latency_stat("Read latency, p99", READS),
            latency_stat("Write latency, p99", WRITES),
        ],
    ]


def traffic() -> list[list[Panel]]:
    stages = rate("quorate_request_stage_seconds_total")
    return [
        [
            graph(
                "Reads per second",
                "Successful gets and ranges, by protocol.",
                {"{{api}}": total_by("api", rate(REQUESTS, READS, 'outcome="ok"'))},
                "reqps",
                stacked=True,
            ),
            graph(
                "Writes per second",
                "Successful puts, deletes and transactions, by protocol. A transaction counts once, whatever it does.",
                {"{{api}}": total_by("api", rate(REQUESTS, WRITES, 'outcome="ok"'))},
                "reqps",
                stacked=True,
            ),
            graph(
                "Requests by operation",
                "Requests of any outcome. `quoratectl top` shows their prefixes and clients.",
                {"{{operation}}": total_by("operation", rate(REQUESTS))},
                "reqps",
                stacked=True,
            ),
            graph(
                "Requests by member",
                "A request counts at the member that the client has called.",
                {MEMBER: by_member(rate(REQUESTS))},
                "reqps",
            ),
        ],
        [
            latency_graph("Read latency", READS),
            latency_graph("Write latency", WRITES),
            graph(
                "Mean time by stage",
                "Where the average read, write or lease request spends its time. See docs/operate/slow-requests.md.",
                {"{{stage}}": f"sum by (stage) ({stages}) / scalar(sum({rate(DURATION + '_count', TIMED)}) > 0)"},
                "s",
                stacked=True,
            ),
            graph(
                "Slow requests by cause",
                "Requests that took more than 100 ms. The member's log has their stages.",
                {"{{cause}}": total_by("cause", rate("quorate_slow_requests_total"))},
                "reqps",
                stacked=True,
            ),
        ],
    ]


def errors() -> list[list[Panel]]:
    return [
        [
            graph(
                "Unsuccessful requests",
                "failed: a timeout, no leader or an internal error. refused: a limit, a quota or overload. "
                "invalid: the client's mistake, or an expected result such as not found. canceled: the client left.",
                {"{{outcome}}": total_by("outcome", rate(REQUESTS, 'outcome!="ok"'))},
                "reqps",
            ),
            graph(
                "Failed requests by member",
                "Timeouts, requests without a leader, and internal errors.",
                {MEMBER: by_member(rate(REQUESTS, 'outcome="failed"'))},
                "reqps",
            ),
            graph(
                "Refusals by limit",
                "Which limit has refused. See QuorateRefusing in docs/runbook.md.",
                {"{{limit}}": total_by("limit", rate("quorate_refusals_total") + " > 0")},
                "reqps",
            ),
            graph(
                "Lost lines and spans",
                "Requests never wait for a log or a collector, so a slow one loses records.",
                {
                    "audit log": total(rate("quorate_audit_dropped_lines_total")),
                    "log": total(rate("quorate_log_dropped_lines_total")),
                    "spans": total(rate("quorate_tracing_dropped_spans_total")),
                },
                "cps",
            ),
        ]
    ]


def disks_and_links() -> list[list[Panel]]:
    round_trip = quantile(0.99, "etcd_network_peer_round_trip_time_seconds", by="le, pod, instance, To")
    peers = f"count by (pod, instance) ({series('etcd_network_known_peers')})"
    linked = by_member(f"{series('etcd_network_active_peers')} and {series('etcd_network_known_peers')}")
    return [
        [
            graph(
                "Sync of the log, p99",
                "Each write waits until a majority has synced it.",
                member_p99("etcd_disk_wal_fsync_duration_seconds"),
                "s",
                limit=0.5,
            ),
            graph(
                "Commit of the store, p99",
                "Commits run in the background. Writes wait for them only when changes pile up.",
                member_p99("etcd_disk_backend_commit_duration_seconds"),
                "s",
            ),
            graph(
                "Volume in use",
                "The file system of the data directory, and that of --wal-dir.",
                {
                    MEMBER + " {{directory}}": f"1 - {series('quorate_volume_available_bytes')}"
                    f" / {series('quorate_volume_size_bytes')}"
                },
                "percentunit",
                limit=0.9,
            ),
        ],
        [
            graph(
                "Round trip between members, p99",
                "`quoratectl member list` has the name of each ID.",
                {MEMBER + " to {{To}}": round_trip},
                "s",
                empty="no peers",
            ),
            graph(
                "Unreachable peers",
                "The other members to which a member has no link.",
                {MEMBER: f"{peers} - 1 - ({linked} or 0 * {peers})"},
            ),
            graph(
                "Sent to peers",
                "The leader sends each write to all other members.",
                {MEMBER: by_member(rate("etcd_network_peer_sent_bytes_total"))},
                "Bps",
                empty="no peers",
            ),
        ],
    ]


def lag() -> list[list[Panel]]:
    revision = "etcd_debugging_mvcc_current_revision"
    # Members are scraped at different moments, so a comparison of the last samples would show lag under any load.
    earlier = f"scalar(max(min_over_time({revision}{{{CLUSTER}}}[$__rate_interval])))"
    return [
        [
            graph(
                "Leadership",
                "1 while the member leads.",
                {MEMBER: series("etcd_server_is_leader")},
                stacked=True,
            ),
            graph(
                "Leader changes in 15 minutes",
                "Each election holds up writes. A member also counts the leader that it finds at its start.",
                {MEMBER: f"increase({series('etcd_server_leader_changes_seen_total')}[15m])"},
            ),
            graph(
                "Revisions behind",
                "Revisions that a member lacks, although another one had them a few scrapes ago.",
                {MEMBER: f"clamp_min({earlier} - ({series(revision)} > 0), 0)"},
            ),
            graph(
                "Pending writes",
                "Writes that a member has accepted and not yet answered.",
                {MEMBER: series("etcd_server_proposals_pending")},
            ),
        ]
    ]


def data() -> list[list[Panel]]:
    in_use = series("etcd_mvcc_db_total_size_in_use_in_bytes")
    revision = series("etcd_debugging_mvcc_current_revision")
    # It is -1 before the first compaction.
    compacted = f"clamp_min({series('etcd_debugging_mvcc_compact_revision')}, 0)"
    return [
        [
            graph(
                "Backend quota in use",
                "At 100 % all members refuse writes. `quoratectl du` shows what fills the store.",
                {MEMBER: f"{in_use} / ({series('etcd_server_quota_backend_bytes')} > 0)"},
                "percentunit",
                limit=0.85,
                empty="no quota",
            ),
            graph(
                "Size of the store",
                "The largest among the members. A defragmentation shrinks the file to the part in use.",
                {"in use": f"max({in_use})", "file": f"max({series('etcd_mvcc_db_total_size_in_bytes')})"},
                "bytes",
            ),
            graph(
                "Keys and history",
                "v3 keys, and the revisions since the last compaction. Without compaction, history fills the quota.",
                {
                    "keys": f"max({series('etcd_debugging_mvcc_keys_total')})",
                    "revisions": f"max({revision} - {compacted})",
                },
            ),
            graph(
                "Prefix quotas in use",
                "`quoratectl limit list` has the prefix of each ID.",
                {"{{quota}} {{resource}}": f"max by (quota, resource) ({series('quorate_prefix_quota_used_ratio')})"},
                "percentunit",
                empty="no quotas",
            ),
        ]
    ]


def watches_and_leases() -> list[list[Panel]]:
    expired = rate("etcd_debugging_server_lease_expired_total")
    return [
        [
            graph(
                "Watchers",
                "v3 watchers. Those that are behind read from history; `quoratectl top` names them.",
                {
                    "all": total(series("etcd_debugging_mvcc_watcher_total")),
                    "behind": total(series("etcd_debugging_mvcc_slow_watcher_total")),
                },
            ),
            graph(
                "Watch events per second",
                "An event counts once for each v3 watcher that gets it.",
                {"events": total(rate("etcd_debugging_mvcc_events_total"))},
                "cps",
            ),
            graph("Leases", "Leases that exist.", {"leases": f"max({series('quorate_leases')})"}),
            graph(
                "Expired leases per second",
                "A burst means that clients have died, or could not renew their leases.",
                {"leases": f"max({expired}) or vector(0)"},
                "cps",
            ),
        ]
    ]


def memory_and_cpu() -> list[list[Panel]]:
    state = f"{series('quorate_state_memory_bytes')} / {series('quorate_state_memory_quota_bytes')}"
    resident = series("process_resident_memory_bytes")
    return [
        [
            graph("Resident memory", "Caches fill up in normal operation.", {MEMBER: resident}, "bytes"),
            graph(
                "Memory limit in use",
                "The limit is --memory-limit, that of the control group, or the memory of the machine.",
                {MEMBER: f"{resident} / {series('quorate_memory_limit_bytes')}"},
                "percentunit",
            ),
            graph(
                "Memory quota in use",
                "Keys, revisions, leases and users. At 100 % the member refuses writes.",
                {MEMBER + " {{part}}": state},
                "percentunit",
                limit=0.85,
            ),
        ],
        [
            graph("CPU", "In cores.", {MEMBER: rate("process_cpu_seconds_total")}),
            graph(
                "Waiting for a CPU",
                "The mean number of threads that could run, but have no CPU.",
                {MEMBER: rate("quorate_cpu_wait_seconds_total")},
            ),
        ],
    ]


def declared_faults(metric: str) -> str:
    return f'max by (namespace, name) (increase({metric}{{namespace=~"$namespace"}}[1h]))'


def backups_and_standbys() -> list[list[Panel]]:
    # A backup has no label of its cluster.
    own = '{instance=~"$backup"}'
    declared = 'quorate_controller_backup_last_restorable_timestamp_seconds{namespace=~"$namespace"}'
    return [
        [
            backup_age(
                "The backups of the variable `backup`, and the continuous QuorateBackups of the namespace.",
                {
                    "{{instance}}": f"time() - quorate_backup_last_restorable_timestamp_seconds{own}",
                    "{{namespace}}/{{name}}": f"time() - max by (namespace, name) ({declared})",
                },
            ),
            graph(
                "Backup errors and gaps in an hour",
                "Of the same backups. The moments in a gap can't be restored.",
                {
                    "{{instance}} errors": f"increase(quorate_backup_errors_total{own}[1h])",
                    "{{instance}} gaps": f"increase(quorate_backup_gaps_total{own}[1h])",
                    "{{namespace}}/{{name}} errors": declared_faults("quorate_controller_backup_errors_total"),
                    "{{namespace}}/{{name}} gaps": declared_faults("quorate_controller_backup_gaps_total"),
                },
                empty="no backup",
            ),
            graph(
                "Standby lag",
                "The time since this cluster last had all writes of its source.",
                {MEMBER: series("quorate_standby_lag_seconds")},
                "s",
                limit=60,
                empty="not a standby",
            ),
        ]
    ]


def variables() -> list[Json]:
    return [
        job_variable("quorate_build_info", "The job that scrapes the cluster."),
        variable(
            "namespace",
            "Needed only if the job has several clusters.",
            'label_values(quorate_build_info{job="$job"}, namespace)',
            every=".*",
        ),
        variable(
            "cluster",
            "The name of the StatefulSet. Needed only if the job has several clusters.",
            'label_values(quorate_build_info{job="$job",namespace=~"$namespace"}, pod)',
            regex="/(.*)-[0-9]+$/",
            # The bar ends the alternative before the pod's ordinal.
            every=".*|",
        ),
        variable(
            "instance",
            "The members to show. The first line is always about the whole cluster.",
            f"label_values(quorate_build_info{{{CLUSTER}}}, instance)",
            every=".*",
            multi=True,
        ),
        variable(
            "backup",
            "The processes of `quoratectl backup run` to show.",
            "label_values(quorate_backup_last_restorable_timestamp_seconds, instance)",
            every=".*",
            multi=True,
        ),
    ]


def build() -> Json:
    rows = {
        "Overview": overview(),
        "Traffic and latency": traffic(),
        "Errors and refusals": errors(),
        "Disks and links": disks_and_links(),
        "Leadership and lag": lag(),
        "Data and quotas": data(),
        "Watches and leases": watches_and_leases(),
        "Memory and CPU": memory_and_cpu(),
        "Backups and standbys": backups_and_standbys(),
    }
    return dashboard("quorate", "Quorate", variables(), rows)
