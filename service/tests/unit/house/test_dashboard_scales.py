"""
No panel draws an index or a moment as it is.

An index is near 1.8e15, and a moment near 1.8e9. Grafana draws a flat line for such numbers, so a query must subtract
one from another. Both are 0 on an empty pod, so the query must first drop the zeros with ``> 0``.
"""

from __future__ import annotations

import ast
import json
import re
from enum import IntEnum
from pathlib import Path

import pytest

DASHBOARD = json.loads((Path(__file__).parents[4] / "helm/kvorum/files/dashboard.json").read_text(encoding="utf-8"))
PANELS = [each for panel in DASHBOARD["panels"] for each in (panel, *panel.get("panels", [])) if "targets" in each]


class Size(IntEnum):
    SMALL = 0
    LAG = 1
    """Small, but a whole index while a pod of 0.7.0 or earlier is empty."""
    HUGE = 2
    HUGE_OR_ZERO = 3


METRICS = {
    r"_lag_entries$": Size.LAG,
    r"_start_time_seconds$": Size.HUGE,
    r"_(index|revision|timestamp_seconds)$": Size.HUGE_OR_ZERO,
}
NO_PYTHON = r'"[^"]*"|\{.*?}|\[.*?]|\b(by|without|on|ignoring|group_left|group_right) \(.*?\)|offset \S?\w+|@ \w+\(\)'


def _size_of_query(query):
    """Without its selectors and modifiers, PromQL is Python."""
    text = re.sub(r"[<>=!]=? bool", "is", re.sub(NO_PYTHON, "", query)).replace(" unless ", " and not ")
    return _size(ast.parse(re.sub(r"(, )+\)", ")", text).replace(":", "_"), mode="eval").body)


def _size(node):
    match node:
        case ast.Name(name):
            return next((size for pattern, size in METRICS.items() if re.search(pattern, name)), Size.SMALL)
        case ast.Call(ast.Name("group" | "count" | "changes")) | ast.Compare(ops=[ast.Is()]):
            return Size.SMALL
        case ast.Call(ast.Name("time" | "timestamp")):
            return Size.HUGE
        case ast.BoolOp(ast.And(), [ast.Call(ast.Name("irate")), ast.Compare(ast.Call(ast.Name("idelta"))), *_]):
            return Size.SMALL  # a step that is less than the index did not begin at 0
        case ast.Compare(left, [ast.Gt()], [ast.Constant(0)]):
            return min(_size(left), Size.HUGE)
        case ast.Compare(left, _, [right]) | ast.BoolOp(ast.And(), [left, right, *_]):
            guarded = _size(left) == Size.LAG and _size(right) >= Size.HUGE
            return Size.SMALL if guarded else _size(left)
        case ast.BinOp(left, ast.Sub(), right) if _size(left) == _size(right) == Size.HUGE:
            return Size.SMALL
    return max(map(_size, ast.iter_child_nodes(node)), default=Size.SMALL)


@pytest.mark.parametrize(
    ("query", "size"),
    [
        ('max by (pod) (kvorum_raft_commit_index{pod=~"$pod"})', Size.HUGE_OR_ZERO),
        ("kvorum_wal_first_index > 0", Size.HUGE),
        ("rate(kvorum_raft_commit_index[1m])", Size.HUGE_OR_ZERO),
        ("kvorum_raft_commit_index - kvorum_raft_applied_index", Size.HUGE_OR_ZERO),
        ("time() - kvorum_last_backup_timestamp_seconds", Size.HUGE_OR_ZERO),
        ("up or kvorum_raft_apply_lag_entries", Size.LAG),
        ("(kvorum_raft_commit_index > 0) - on (pod) (kvorum_raft_applied_index > 0)", Size.SMALL),
    ],
)
def test_sizes_of_known_queries(query, size):
    """The next test is worth as much as its reading of PromQL."""
    assert _size_of_query(query) == size


def test_no_panel_draws_a_huge_number():
    """Only a tile that shows a date may have one."""
    huge = [
        (panel["title"], size.name)
        for panel in PANELS
        for target in panel["targets"]
        if (size := _size_of_query(target["expr"]))
        and not panel["fieldConfig"]["defaults"]["unit"].startswith("dateTime")
    ]

    assert huge == []


def test_graphs_have_one_line_for_a_pod():
    """A pod that starts again has another address, and so other series. Only an aggregation joins them."""
    split = [
        panel["title"]
        for panel in PANELS
        for target in panel["targets"]
        if panel["type"] == "timeseries" and "{{" in target["legendFormat"]
        if not re.match(r"[\w(., ]*(sum|min|max|group)( by \(|\()|time\(\) - max by", target["expr"])
    ]

    assert split == []


def _fixed_colour(panel, series):
    colours = [
        each["value"]["fixedColor"]
        for override in panel["fieldConfig"].get("overrides", [])
        if re.search(override["matcher"]["options"].strip("/"), series)
        for each in override["properties"]
        if each["id"] == "color"
    ]
    return colours[-1] if colours else None


def test_no_healthy_pod_has_the_colour_of_failures():
    """The fifth colour of Grafana's palette is red. A line for a pod's failure moves a lower pod to that place."""
    at_risk = {"{{pod}}": [4], "{{pod}}{{state}}": range(5)}
    colours = {
        (panel["title"], ordinal): _fixed_colour(panel, f"kvorum-{ordinal}")
        for panel in PANELS
        if panel["type"] == "timeseries" and len(panel["targets"]) == 1
        for ordinal in at_risk.get(panel["targets"][0]["legendFormat"], [])
    }

    assert ("Commit index per pod", 4) in colours
    assert [line for line, colour in colours.items() if colour is None or "red" in colour] == []
