"""The campaign tells a missed time from a fault."""

from types import SimpleNamespace

import pytest

from abuse.campaign import conclude
from abuse.harness import GROWTH_MIB_MAX, Cluster


def _problems(*, elections=0, growth_mib=0, log=""):
    """Of a cluster whose only node has gone through this since the mark."""
    node = SimpleNamespace(node_id=0, running=True, text=log, status=lambda: {"term": 1 + elections})
    return Cluster.problems(SimpleNamespace(_nodes=SimpleNamespace(nodes=[node]), _term=1, growth_mib=[growth_mib]))


def test_an_election_is_a_missed_time(capsys):
    """It fails the run unless times are only reported."""
    found = {"flood": _problems(elections=1)}

    assert conclude(found, report_times=True) == []
    assert capsys.readouterr().out == "MISSED  flood: 1 elections\n"
    assert conclude(found, report_times=False) == ["flood: 1 elections"]


@pytest.mark.parametrize(
    ("harm", "words"), [({"growth_mib": GROWTH_MIB_MAX + 1}, "memory"), ({"log": "Traceback"}, "defect")]
)
def test_a_missed_time_hides_no_fault(harm, words):
    """The nodes have also had an election."""
    (failure,) = conclude({"flood": _problems(elections=1, **harm)}, report_times=True)

    assert words in failure
