"""
Writes the table of values in helm/kvorum/README.md from the comments in values.yaml, and fallback-values.yaml.

A comment that begins with ``# --`` describes the key below it; keys above it give the path. With ``--check`` nothing is
written; the exit code says whether a file is out of date.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

import yaml

CHART = Path(__file__).parent / "kvorum"
BEGIN, END = "<!-- values: begin (make chart-docs) -->\n", "<!-- values: end -->\n"
FALLBACKS_HEAD = "# Written by make chart-docs from values.yaml, for templates/_defaults.tpl.\n"
KEY = re.compile(r"^( *)([A-Za-z]+):(?: (.*))?$")
REMOVED_BY_NULL = (
    "checkConfig",
    "image.pullPolicy",
    "image.repository",  # a published chart has another default, which kvorum.image finds
    "metrics.dashboard.labelValue",
    "metrics.podMonitor.interval",
    "metrics.podMonitor.scrapeTimeout",
    "metrics.serviceMonitor.interval",
    "metrics.serviceMonitor.scrapeTimeout",
    "minReadySeconds",
    "networkPolicy.apiPorts",
    "networkPolicy.egress",
    "podDisruptionBudget.enabled",
    "podSecurityContext",
    "replicaCount",
    "securityContext",
    "service.type",
    "storage.enabled",
    "topologySpreadConstraints",
)
"""The templates do without these values. Only a value of the first chart may stand here or in `EMPTIED_BY_NULL`."""
EMPTIED_BY_NULL = ("networkPolicy.httpFrom", "probes", "resources")
"""The templates need a list or a map here, which may be empty."""


def rows(values: str) -> list[tuple[str, str, str]]:
    """
    Path, default and description of every described key.

    Raises:
        ValueError: A key holds a value but has no description, itself or above it.
    """
    found: list[tuple[str, str, str]] = []
    path: list[str] = []
    described: list[int] = []  # indents of described keys that the present line is below of
    description = None
    for number, line in enumerate(values.splitlines(), 1):
        text = line.strip()
        if text.startswith("# -- "):
            description = text.removeprefix("# -- ")
            continue
        match = KEY.match(line)
        if match is None:
            continue
        indent, key, value = len(match[1]), match[2], match[3] or ""
        described = [other for other in described if other < indent]
        path = [*path[: indent // 2], key]
        if description is not None:
            found.append((".".join(path), value, description))
            described.append(indent)
        elif value and not described:
            text = f"values.yaml:{number}: {'.'.join(path)} has no '# --' above it"
            raise ValueError(text)
        description = None
    return found


def table(values: str) -> str:
    """The values as a Markdown table."""
    lines = ["| value | default | meaning |", "|---|---|---|"]
    for path, default, description in rows(values):
        shown = f"`{default}`" if default else "see values.yaml"
        lines.append(f"| `{path}` | {shown} | {description.replace('|', '&#124;')} |")
    return "\n".join(lines) + "\n"


def fallbacks(defaults: dict[str, Any], above: str = "") -> dict[str, Any]:
    """What stands in for each missing value. A template can't read values.yaml, so the defaults are copied."""
    found = {}
    for key, default in defaults.items():
        path = above + key
        if path in EMPTIED_BY_NULL:
            found[key] = type(default)()
        elif path not in REMOVED_BY_NULL:
            found[key] = fallbacks(default, f"{path}.") if isinstance(default, dict) else default
    return found


def main(arguments: list[str]) -> int:
    """Write the files, or check whether they are up to date."""
    values = (CHART / "values.yaml").read_text()
    head, rest = (CHART / "README.md").read_text().split(BEGIN)
    files = {
        CHART / "README.md": head + BEGIN + table(values) + END + rest.split(END)[1],
        CHART / "fallback-values.yaml": FALLBACKS_HEAD + yaml.safe_dump(fallbacks(yaml.safe_load(values))),
    }
    if arguments == ["--check"]:
        return int(any(path.read_text() != text for path, text in files.items()))
    for path, text in files.items():
        path.write_text(text)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
