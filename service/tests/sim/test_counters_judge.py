"""The judge of compare_and_set, which can take several requests."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from kvorum_client import UnavailableError
from kvorum_sim.model import Lookup
from kvorum_sim.programs.counters import KINDS, Counters, _Call
from kvorum_sim.programs.databases import CODEC


@pytest.mark.parametrize(
    ("conditions", "answer", "is_right"),
    [
        ([False], None, True),
        ([False, True], True, True),
        ([False, True], False, False),
        ([True, True], True, False),
        ([True], None, False),
    ],
)
def test_only_a_met_condition_is_an_effect(conditions, answer, is_right):
    """The answer None stands for an error which says that nothing was written."""
    violations = []
    judge = Counters(SimpleNamespace(violated=violations.append, first_applied={1: 1.0}))
    error = UnavailableError("no leader") if answer is None else None
    log = [Lookup(1, b"a", KINDS["compare_and_set"], CODEC.encode(7), met, is_timed=False) for met in conditions]
    judge._judge_write(_Call("compare_and_set", "a", 7, 0.0, 2.0, answer, error), log)
    assert (not violations) is is_right
