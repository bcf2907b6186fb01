"""Writes the Grafana dashboards into the charts: python3 -B deploy/dashboards/write.py [FOLDER]

Run deploy/render afterwards. A test fails if the files are out of date.
"""

import json
import sys
from pathlib import Path

import controller
import node


def main() -> None:
    charts = Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).resolve().parents[2] / "charts"
    for chart, dashboard in {"quorate": node.build(), "quorate-operator": controller.build()}.items():
        path = charts / chart / "files/dashboard.json"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(dashboard, indent=2) + "\n")


if __name__ == "__main__":
    main()
