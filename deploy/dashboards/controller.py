"""The dashboard of the controller.

Only the active replica reports clusters. Without one, their figures are unknown and not 0.
"""

from grafana import Json, Panel, backup_age, dashboard, graph, job_variable, stat, thresholds, variable

REPLICAS = '{job="$job"}'
OBJECTS = 'job="$job",namespace=~"$namespace"'
OBJECT = "{{namespace}}/{{name}}"
ACTIVE = f"quorate_controller_leader{REPLICAS} == 1"
GOOD_IF_ZERO = thresholds("green", (1, "red"))


def by_object(metric: str, *matchers: str) -> str:
    return f"max by (namespace, name) (quorate_controller_{metric}{{{','.join([OBJECTS, *matchers])}}})"


def condition(name: str) -> str:
    return by_object("cluster_condition", f'condition="{name}"')


def count(expr: str) -> str:
    return f"count({expr}) or 0 * count({ACTIVE})"


def problems(title: str, description: str, expr: str) -> Panel:
    return stat(title, description, {"count": count(expr)}, colors=GOOD_IF_ZERO)


def overview() -> list[list[Panel]]:
    wanted = by_object("cluster_members_wanted")
    scaled_to_zero = f"{wanted} == 0"
    return [
        [
            stat(
                "Active replicas",
                "Without an active replica, clusters keep serving, but nothing repairs them.",
                {"replicas": f"count({ACTIVE}) or vector(0)"},
                colors=thresholds("red", (1, "green")),
            ),
            stat("Clusters", "Clusters that the controller manages.", {"count": count(condition("Ready"))}),
            problems(
                "Unavailable",
                "Clusters that accept no writes, or that the controller can't observe.",
                f"{condition('Available')} < 1 unless {scaled_to_zero}",
            ),
            problems("Degraded", "Clusters that lack a healthy member.", f"{condition('Degraded')} == 1"),
            problems("Stalled", "Clusters that wait for you to act.", f"{condition('Stalled')} == 1"),
            problems(
                "Failing backups",
                "QuorateBackups that fail or are overdue.",
                f"{by_object('backup_failing')} == 1",
            ),
        ]
    ]


def clusters() -> list[list[Panel]]:
    wanted = by_object("cluster_members_wanted")
    serving = by_object("cluster_members_serving")
    expiry = by_object("cluster_certificate_not_after_seconds")
    return [
        [
            graph(
                "Ready",
                "1: ready. 0: not ready. `kubectl quorate status` gives the reason.",
                {OBJECT: f"{condition('Ready')} >= 0"},
                empty="no clusters",
            ),
            graph("Members serving", "Members that serve clients.", {OBJECT: serving}, empty="no clusters"),
            graph(
                "Members missing",
                "Desired members that do not serve.",
                {OBJECT: f"clamp_min({wanted} - {serving}, 0)"},
                empty="no clusters",
            ),
        ],
        [
            graph(
                "Time until a certificate expires",
                "The earliest among the cluster's certificates.",
                {OBJECT: f"{expiry} - time()"},
                "s",
                empty="no clusters",
            ),
            backup_age(
                "Of continuous QuorateBackups.",
                {OBJECT: f"time() - {by_object('backup_last_restorable_timestamp_seconds')}"},
            ),
        ],
    ]


def work() -> list[list[Panel]]:
    rounds = f"sum by (outcome) (rate(quorate_controller_rounds_total{REPLICAS}[$__rate_interval]))"
    actions = f"sum by (action, outcome) (quorate_controller_actions_total{REPLICAS})"
    return [
        [
            graph(
                "Reconciliations per second",
                "conflict: an object changed meanwhile. unavailable: the Kubernetes API failed. stalled: you must act.",
                {"{{outcome}}": f'{rounds} or on () label_replace(vector(0), "outcome", "none", "", "")'},
                "cps",
                stacked=True,
            ),
            # Not a rate, which would miss the first action of each kind, because its series begins at 1.
            graph(
                "Actions since the start",
                "Changes that the controller has made to clusters. Each step is an action.",
                {"{{action}} {{outcome}}": actions},
                empty="no actions",
            ),
            graph(
                "Resident memory",
                "Of each replica.",
                {"{{pod}} {{instance}}": f"process_resident_memory_bytes{REPLICAS}"},
                "bytes",
            ),
            graph(
                "CPU",
                "In cores.",
                {"{{pod}} {{instance}}": f"rate(process_cpu_seconds_total{REPLICAS}[$__rate_interval])"},
            ),
        ]
    ]


def build() -> Json:
    variables = [
        job_variable("quorate_controller_leader", "The job that scrapes the controller. It needs honor_labels."),
        variable(
            "namespace",
            "The namespaces of the clusters to show.",
            f"label_values(quorate_controller_cluster_condition{REPLICAS}, namespace)",
            every=".*",
            multi=True,
        ),
    ]
    rows = {"Overview": overview(), "Clusters and backups": clusters(), "The controller": work()}
    return dashboard("quorate-controller", "Quorate controller", variables, rows)
