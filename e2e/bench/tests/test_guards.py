"""The published figures pass their guards, and regressions of those figures fail."""

import itertools
import re
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from bench import against, guards, runner
from bench.comparison import Comparison
from bench.machine import ROOT
from bench.verdicts import at_least

PUBLISHED = [
    # The guard; in docs/performance.md the section, the row and the cells; by which factor a regression is worse.
    (guards.PEAK_RATE, "The peak", "writes a second", [3], 2),
    (guards.PACED_P99, "2,000 writes a second", "p99", [3], 4),  # etcd's own p99 has varied fourfold
    (guards.PACED_CPU, "2,000 writes a second", "CPU time", [3], 1.5),
    (guards.PACED_WRITTEN, "2,000 writes a second", "written to disk", [3], 2),
    (guards.TASK_TIME, "Tasks", "latency", [5], 2),
    (guards.CELERY_RATE, "Celery", "tasks a second, from a backlog", [3], 2),
    (guards.CELERY_TIME, "Celery", "time of one task, from sending to result", [3], 2),
    (guards.CELERY_COMMITS, "Celery", "commits for a task of a backlog", [1], 1.4),  # less than one commit more
    (guards.CELERY_REQUESTS, "Celery", "requests for a task among eight idle workers", [1], 1.5),
    (guards.CACHE_RATES["page"], "The cache", "a page", [1, 2], 2),
    (guards.CACHE_RATES["reading-page"], "The cache", "a page that only reads", [1, 2], 2.5),  # it varies most
    (guards.CACHE_RATES["page-many"], "The cache", "a page with `get_many` and `set_many`", [1, 2], 2),
    (guards.CACHE_RATES["get"], "The cache", "`get` of 2 kB", [1, 2], 2),
    (guards.CACHE_RATES["set-2k"], "The cache", "`set` of 2 kB", [1, 2], 2),
    (guards.CACHE_RATES["set-100k"], "The cache", "`set` of 100 kB", [1, 2], 2),
    (guards.SOCKETS_TIME, "Websockets", "time until a message has reached 1,000 websockets", [3], 1.5),
]


def published(section, row, cells):
    """The first number of each of these cells."""
    _, text = (ROOT / "docs/performance.md").read_text(encoding="utf-8").split(f"# {section}\n")
    line = next(line for line in text.splitlines() if line.startswith(f"| {row} |"))
    return [float(re.search(r"[\d.]+", line.split("|")[1 + cell])[0]) for cell in cells]


def passes(guard, figures):
    return all(guard.judge("the figure", figure).ok for figure in figures)


@pytest.mark.parametrize(("guard", "section", "row", "cells", "factor"), PUBLISHED)
def test_a_published_figure_passes_and_its_regression_fails(guard, section, row, cells, factor):
    """So a guard follows when better figures are published."""
    figures = published(section, row, cells)
    worse = 1 / factor if guard.criterion is at_least else factor

    assert passes(guard, figures)
    assert not passes(guard, [worse * figure for figure in figures])


def test_a_page_may_not_take_twice_its_share_of_the_nodes_time():
    """The share is that of the durable cache's time."""
    one, four, durable_one, durable_four = published("The cache", "the nodes' CPU time for a page, in ms", [1, 2, 3, 4])
    shares = [one / durable_one, four / durable_four]

    assert passes(guards.PAGE_CPU, shares)
    assert not passes(guards.PAGE_CPU, [2 * share for share in shares])


@pytest.mark.parametrize(("rate", "holds"), [(800, True), (700, False)])
def test_a_commit_must_keep_up_with_the_one_that_it_is_compared_with(tmp_path, rate, holds):
    """The runs are replayed, so the machine's speed doesn't matter."""
    against.add_options(parser := runner.Parser("against", ""))
    harness = runner.Harness("against", parser.parse_args(["HEAD~1"]), tmp_path, ExitStack())
    usual = {"requests": 1, "p50_ms": 1, "p99_ms": 1}
    harness.generator = SimpleNamespace(run=lambda cluster, *_, **__: usual | {"rate_per_s": cluster.rate})
    seconds = itertools.count()
    clusters = [
        SimpleNamespace(name=name, rate=own_rate, leader=name, cpu_seconds=lambda: [next(seconds)])
        for name, own_rate in (("kvorum", rate), ("earlier", 1000))
    ]

    Comparison(harness, *clusters).cell("put", 64)

    assert [verdict.ok for verdict in harness.verdicts] == [holds]
