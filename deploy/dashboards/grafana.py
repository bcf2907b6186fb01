"""The few parts of Grafana's dashboard model that the dashboards use."""

from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]
# PromQL expressions by their legend.
Queries = dict[str, str]

DATASOURCE: Json = {"type": "prometheus", "uid": "${datasource}"}
# Without `current`, Grafana takes the first Prometheus and not the default one.
DATASOURCE_VARIABLE: Json = {
    "name": "datasource",
    "type": "datasource",
    "query": "prometheus",
    "current": {"text": "default", "value": "default"},
}
GRID_WIDTH = 24


@dataclass
class Panel:
    kind: str
    title: str
    description: str
    queries: Queries
    defaults: Json
    options: Json


def thresholds(base: str, *steps: tuple[float, str]) -> Json:
    above = [{"color": color, "value": value} for value, color in steps]
    return {"mode": "absolute", "steps": [{"color": base, "value": None}, *above]}


def special(value: str, text: str, color: str) -> Json:
    return {"type": "special", "options": {"match": value, "result": {"text": text, "color": color}}}


def stat(
    title: str,
    description: str,
    queries: Queries,
    unit: str = "none",
    colors: Json | None = None,
    *,
    text: str = "value",
    empty: str = "unknown",
    empty_color: str = "text",
    mappings: list[Json] | None = None,
) -> Panel:
    """The present value. `text` is Grafana's text mode, and `empty` stands for no series."""
    defaults = {
        "unit": unit,
        "noValue": empty,
        "color": {"mode": "thresholds"},
        "thresholds": colors or thresholds("text"),
        # No series must not get the color of a good value.
        "mappings": [*(mappings or []), special("null", empty, empty_color)],
    }
    options = {
        "reduceOptions": {"calcs": ["last"], "fields": "", "values": False},
        "textMode": text,
        "colorMode": "value",
        "graphMode": "none",
        "justifyMode": "auto",
        "orientation": "auto",
    }
    return Panel("stat", title, description, queries, defaults, options)


def backup_age(description: str, queries: Queries) -> Panel:
    # A backup that can restore nothing reports the time 0, which is decades ago.
    nothing = {"type": "range", "options": {"from": 1e9, "to": 1e11, "result": {"text": "nothing", "color": "red"}}}
    colors = thresholds("green", (300, "red"))
    return stat(
        "Age of the last restorable moment",
        description,
        queries,
        "s",
        colors,
        text="value_and_name",
        empty="no continuous backup",
        mappings=[nothing],
    )


def graph(
    title: str,
    description: str,
    queries: Queries,
    unit: str = "short",
    *,
    stacked: bool = False,
    limit: float | None = None,
    empty: str = "No data",
) -> Panel:
    """Values over time. `limit` draws a line at the value from which an alert fires."""
    custom: Json = {"fillOpacity": 30 if stacked else 0, "showPoints": "never"}
    defaults = {"unit": unit, "min": 0, "noValue": empty, "color": {"mode": "palette-classic"}, "custom": custom}
    if stacked:
        custom["stacking"] = {"mode": "normal", "group": "A"}
    if limit is not None:
        custom["thresholdsStyle"] = {"mode": "dashed"}
        defaults["thresholds"] = thresholds("green", (limit, "red"))
    if unit == "percentunit":
        custom["axisSoftMax"] = 1
    options = {
        "legend": {"showLegend": True, "displayMode": "list", "placement": "bottom", "calcs": []},
        "tooltip": {"mode": "multi", "sort": "desc"},
    }
    return Panel("timeseries", title, description, queries, defaults, options)


def variable(name: str, description: str, query: str, *, regex: str = "", every: str = "", multi: bool = False) -> Json:
    """`every` is the regular expression for the choice "All". Without it there is no such choice."""
    result: Json = {
        "name": name,
        "description": description,
        "type": "query",
        "datasource": DATASOURCE,
        "query": query,
        "regex": regex,
        "refresh": 2,
        "sort": 1,
        "multi": multi,
        "includeAll": bool(every),
    }
    if every:
        result["allValue"] = every
        result["current"] = {"text": "All", "value": "$__all"}
    return result


def job_variable(metric: str, description: str) -> Json:
    """Looks back for a week, so that a job whose targets are all down can still be chosen."""
    query = f"query_result(count by (job) (last_over_time({metric}[7d])))"
    return variable("job", description, query, regex='/job="([^"]+)"/')


def place(panel: Panel, position: Json) -> Json:
    is_stat = panel.kind == "stat"
    targets = [
        {"refId": chr(ord("A") + at), "expr": expr, "legendFormat": legend, "instant": is_stat, "range": not is_stat}
        for at, (legend, expr) in enumerate(panel.queries.items())
    ]
    return {
        "type": panel.kind,
        "title": panel.title,
        "description": panel.description,
        "datasource": DATASOURCE,
        # Makes $__rate_interval at least two minutes, which holds two samples at Prometheus's default interval.
        "interval": "30s",
        "gridPos": position,
        "fieldConfig": {"defaults": panel.defaults, "overrides": []},
        "options": panel.options,
        "targets": targets,
    }


def dashboard(uid: str, title: str, variables: list[Json], rows: dict[str, list[list[Panel]]]) -> Json:
    """Each row has lines of panels. The panels of a line share its width."""
    panels: list[Json] = []
    top = 0
    for name, lines in rows.items():
        position = {"h": 1, "w": GRID_WIDTH, "x": 0, "y": top}
        panels.append({"type": "row", "title": name, "collapsed": False, "gridPos": position, "panels": []})
        top += 1
        for line in lines:
            width = GRID_WIDTH // len(line)
            height = 4 if all(panel.kind == "stat" for panel in line) else 8
            for at, panel in enumerate(line):
                panels.append(place(panel, {"h": height, "w": width, "x": at * width, "y": top}))
            top += height
    return {
        "uid": uid,
        "title": title,
        "tags": ["quorate"],
        "schemaVersion": 39,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [DATASOURCE_VARIABLE, *variables]},
        "panels": [{"id": number, **panel} for number, panel in enumerate(panels, start=1)],
    }
