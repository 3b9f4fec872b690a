"""The metric that tells by how much keys outlive their TTL."""

from __future__ import annotations

import math

import pytest

from kvorum.consensus.metrics import consensus_metrics
from kvorum.statemachine.expiry import expiry
from kvorum_sim.memory_engine import MemoryEngine
from tests.support.alone import Node, put

TTL_MS = 10_000


@pytest.fixture(autouse=True)
def _slow_expiry(monkeypatch):
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)


def lag_s(node):
    (metric,) = (each for each in consensus_metrics(node.subject) if each.name == "kvorum_keys_expiry_lag_seconds")
    ((_, seconds),) = metric.samples
    return seconds


def in_a_mass_expiry(keys):
    """A leader that has deleted the first of many keys with one deadline. A further key has an hour."""
    node = Node()
    node.commit(*(put(b"k%04d" % number, ttl_ms=TTL_MS) for number in range(keys)))
    node.commit(put(b"later", ttl_ms=3_600_000))
    assert lag_s(node) == 0
    node.run_until(lambda: node.state.lifetimes.keys_expired_total)
    return node


def test_lag_grows_with_the_wait_of_the_oldest_key_and_ends_with_the_last_one():
    """A deadline that is still to come is no lag."""
    node = in_a_mass_expiry(600)
    at_first = lag_s(node)

    waited_s = node.run_until(lambda: node.state.lifetimes.keys_expired_total > 500)

    assert waited_s > 1
    assert lag_s(node) == pytest.approx(at_first + waited_s, rel=0.01)
    node.run_until(lambda: node.state.lifetimes.deadlines == 1)
    assert lag_s(node) == 0


def test_former_leader_reports_no_lag():
    """Its clock no longer decides when keys end."""
    node = in_a_mass_expiry(600)
    node.run(0.5)
    assert lag_s(node) > 0

    node.lose_leadership()

    assert lag_s(node) == 0


def test_damaged_deadlines_leave_the_lag_unknown_and_the_scrape_whole(monkeypatch):
    """The other metrics are needed most then."""
    node, damage = in_a_mass_expiry(20), OSError("a wrong checksum")

    def unreadable(*_):
        raise damage

    monkeypatch.setattr(MemoryEngine, "iterate", unreadable)
    monkeypatch.setattr(node.subject.standing.damage, "report_if_damage", lambda error: error is damage)

    assert math.isnan(lag_s(node))


def test_scrape_reads_as_many_rows_behind_many_keys_as_behind_few(monkeypatch):
    """The count covers the engine and its snapshots."""
    nodes, rows = [in_a_mass_expiry(keys) for keys in (20, 2000)], []

    def count_rows(kind):
        iterate = kind.iterate

        def counted(*arguments, **options):
            for row in iterate(*arguments, **options):
                rows.append(row)
                yield row

        monkeypatch.setattr(kind, "iterate", counted)

    def rows_read(node):
        rows.clear()
        lag_s(node)
        return len(rows)

    for kind in {MemoryEngine, type(nodes[0].state.view())}:
        count_rows(kind)

    assert 0 < rows_read(nodes[0]) == rows_read(nodes[1])
