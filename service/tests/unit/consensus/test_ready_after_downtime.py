"""Readiness while a leader ends the keys that ran out during downtime (docs/design.md#downtime)."""

from __future__ import annotations

from tests.support.alone import Node, put


def test_leader_is_not_ready_until_it_has_ended_a_backlog():
    """At no moment does it say ready while a read would have to wait."""
    node = Node()
    node.commit(*(put(b"k%04d" % number, ttl_ms=60_000) for number in range(9000)))
    assert failing(node) == []
    node.down_for(90)
    node.run_until(lambda: node.subject.timekeeper.has_backlog)
    assert failing(node) == ["caught_up"]

    node.run_until(lambda: not failing(node))

    assert node.state.lifetimes.deadlines == 0
    assert node.subject.timekeeper.is_current(node.loop.now)


def failing(node):
    return [name for name, holds in node.subject.status.readiness() if not holds]
