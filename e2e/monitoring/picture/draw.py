"""
Draw the chart's dashboard into build/dashboard. Needs prometheus, npm and chromium on the PATH.

    PYTHONPATH=e2e .venv/bin/python -m monitoring.picture.draw [NAME ...]

The first run records a cluster; delete build/dashboard/recording to record again.
top-MOMENT.png is the first screen at a moment of the recording, and row-ID.png is a row over all of the recording.
"""

from __future__ import annotations

import json
import math
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from cluster.prometheus import Prometheus, legend, substituted, variables_of
from monitoring.picture.record import NAMESPACE, SCRAPE_S, record

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
FOLDER = ROOT / "build/dashboard"
RECORDING = FOLDER / "recording"

Json = dict[str, Any]


def _series(prometheus: Prometheus, target: Json, start: int, end: int) -> list[Json]:
    """What Grafana's data source makes of a query: a name for each series, and None where a step has no number."""
    query = substituted(target["expr"], variables_of(NAMESPACE, "kvorum", range_s=end - start, step_s=SCRAPE_S))
    steps = range(end if target.get("instant") else start, end + 1, SCRAPE_S)
    series = []
    for found in prometheus.ask("query_range", query=query, start=steps[0], end=end, step=SCRAPE_S)["result"]:
        numbers = {moment: float(text) for moment, text in found["values"] if math.isfinite(float(text))}
        name = legend(target, found["metric"])
        series.append({"name": name, "times": [1000 * step for step in steps], "values": [*map(numbers.get, steps)]})
    return series


def _picture(prometheus: Prometheus, name: str, panels: list[Json], start: int, end: int) -> Json:
    top = panels[0]["gridPos"]["y"]
    filled = [
        panel
        | {"gridPos": panel["gridPos"] | {"y": panel["gridPos"]["y"] - top}}
        | {"series": [each for target in panel.get("targets", []) for each in _series(prometheus, target, start, end)]}
        for panel in panels
    ]
    return {"name": name, "panels": filled, "from": 1000 * start, "to": 1000 * end}


def _pictures(prometheus: Prometheus, names: list[str]) -> list[Json]:
    rows: list[list[Json]] = []
    for panel in json.loads((ROOT / "helm/kvorum/files/dashboard.json").read_bytes())["panels"]:
        if panel["type"] == "row":
            rows.append([])
        rows[-1].append(panel)
    moments = json.loads((RECORDING / "moments.json").read_bytes())
    moments = {name: moment - moment % SCRAPE_S for name, moment in moments.items()}
    start, end = min(moments.values()) - 4 * SCRAPE_S, max(moments.values())
    known = {f"top-{name}": (rows[0], start, moment) for name, moment in moments.items()}
    known |= {f"row-{row[0]['id']}": (row, start, end) for row in rows}
    if unknown := set(names) - set(known):
        sys.exit(f"there is no picture {', '.join(unknown)}; there are {', '.join(known)}")
    return [_picture(prometheus, name, *known[name]) for name in names or known]


def main() -> None:
    """Record and install what is missing, and draw."""
    if missing := [tool for tool in ("prometheus", "npm", "chromium") if not shutil.which(tool)]:
        sys.exit(f"install {' and '.join(missing)} first")
    tools = FOLDER / "tools"
    shutil.copytree(HERE, tools, dirs_exist_ok=True)
    subprocess.run(
        ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"], cwd=tools, check=True
    )
    if not (RECORDING / "moments.json").exists():
        record(RECORDING)
    prometheus = Prometheus(RECORDING, {})
    try:
        prometheus.wait()
        pictures = json.dumps(_pictures(prometheus, sys.argv[1:]))
    finally:
        prometheus.end()
    command = ["node", "shoot.mjs", str(shutil.which("chromium")), str(FOLDER)]
    subprocess.run(command, input=pictures, text=True, cwd=tools, check=True)
    print(f"the pictures are in {FOLDER}")


if __name__ == "__main__":
    main()
