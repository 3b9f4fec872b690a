"""The guard of `bench against` fails a commit that is slower than the other one."""

import itertools
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from bench import runner
from bench.load import against
from bench.load.comparison import Comparison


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
