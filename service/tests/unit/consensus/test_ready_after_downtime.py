"""Readiness while a leader ends the keys that ran out during downtime (docs/design.md#downtime)."""

from __future__ import annotations

from tests.unit.consensus.test_downtime import Node, put


def test_leader_stays_ready_while_it_ends_a_backlog():
    """Otherwise a rollout could replace the one pod that all others wait for."""
    node = Node()
    node.commit(*(put(b"k%04d" % number, ttl_ms=60_000) for number in range(9000)))
    node.down_for(90)
    node.run_until(lambda: node.subject.timekeeper.has_backlog)
    assert [name for name, holds in node.subject.status.readiness() if not holds] == []
