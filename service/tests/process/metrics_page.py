"""The metrics that the manual lists, and those that nodes export."""

from __future__ import annotations

import re
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "docs/operations/metrics.md"


def documented(page: str) -> dict[str, tuple[str, frozenset[str]]]:
    """Type and labels of every row of the tables."""
    rows = re.findall(r"^\| `(kvorum_\w+)` \| (\w+) \| (.*?) \|", page, re.MULTILINE)
    return {name: (kind, frozenset(re.findall(r"`(\w+)`", labels))) for name, kind, labels in rows}


def exported(pages: list[str]) -> dict[str, tuple[str, frozenset[str]]]:
    """Type and labels of every family of kvorum's own on any of these scrapes."""
    text = "\n".join(pages)
    kinds = dict(re.findall(r"^# TYPE (kvorum_\w+) (\w+)$", text, re.MULTILINE))
    labels: dict[str, set[str]] = {name: set() for name in kinds}
    for name, found in re.findall(r"^(kvorum_\w+)(?:\{(.*)\})? ", text, re.MULTILINE):
        family = name if name in kinds else name.rpartition("_")[0]
        labels[family] |= set(re.findall(r'(\w+)="', found)) - {"le"}
    return {name: (kind, frozenset(labels[name])) for name, kind in kinds.items()}
