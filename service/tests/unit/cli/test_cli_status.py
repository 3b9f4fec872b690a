"""What ``kvorum status`` concludes from the answers of several nodes."""

from __future__ import annotations

from kvorum.cli.status import two_leaders
from kvorum_client import Member, NodeStatus


def leader(endpoint: str, node_id: int, term: int, members: dict[int, str]) -> NodeStatus:
    seats = tuple(Member(number, place, None, voter=True, last_contact_ms=None) for number, place in members.items())
    return NodeStatus(endpoint, node_id, "leader", term, node_id, endpoint, 9, 9, 0, seats, "1", 5)


def test_node_that_runs_alone_behind_the_endpoint_of_a_member_is_told_from_a_deposed_leader():
    """A member that lost its disk and was started without a list serves clients of the cluster from another store."""
    three = {0: "a:1", 1: "b:1", 2: "c:1"}
    new, old = leader("a:1", 0, 7, three), leader("b:1", 1, 6, three)
    alone = leader("b:1", 0, 2, {0: "b:1"})

    assert two_leaders({"a:1": new, "b:1": old}) is None
    assert "a:1 and b:1 both lead, and have no member in common" in (two_leaders({"a:1": new, "b:1": alone}) or "")
    assert "both lead in term 7" in (two_leaders({"a:1": new, "b:1": leader("b:1", 1, 7, three)}) or "")
    first = leader("a:1", 0, 2, {0: "a:1"})
    assert "a:1 runs alone" in (two_leaders({"a:1": first, "b:1": old}) or "")
