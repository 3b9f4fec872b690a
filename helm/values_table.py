"""
Writes the table of values in helm/kvorum/README.md from the comments in values.yaml, and added-values.yaml.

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
KEY = re.compile(r"^( *)([A-Za-z]+):(?: (.*))?$")
ADDED = (
    "access",
    "backup",
    "cache",
    "closed",
    "console",
    "jobs",
    "metrics.prometheusRule.runbookUrl",
    "networkPolicy.apiTo",
    "networkPolicy.storeTo",
    "restore",
    "reviewTokens",
    "storage.quotaShare",
    "tls",
    "upgrade",
)
"""The values that the first chart did not have. A template can't read values.yaml, so their defaults are copied."""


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


def added(values: str) -> str:
    """The defaults of the values in `ADDED`, as YAML."""
    found: dict[str, Any] = {}
    for path in ADDED:
        source, target = yaml.safe_load(values), found
        *parents, key = path.split(".")
        for parent in parents:
            source, target = source[parent], target.setdefault(parent, {})
        target[key] = source[key]
    return "# Written by make chart-docs from values.yaml, for templates/_defaults.tpl.\n" + yaml.safe_dump(found)


def main(arguments: list[str]) -> int:
    """Write the files, or check whether they are up to date."""
    values = (CHART / "values.yaml").read_text()
    head, rest = (CHART / "README.md").read_text().split(BEGIN)
    files = {
        CHART / "README.md": head + BEGIN + table(values) + END + rest.split(END)[1],
        CHART / "added-values.yaml": added(values),
    }
    if arguments == ["--check"]:
        return int(any(path.read_text() != text for path, text in files.items()))
    for path, text in files.items():
        path.write_text(text)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
