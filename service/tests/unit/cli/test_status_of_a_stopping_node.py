"""``kvorum status`` tells a node that is stopping from one that cannot be reached."""

from __future__ import annotations

import json

import pytest

from kvorum.cli import status
from kvorum.cli.nodes import Node
from kvorum_client import Member, NodeStatus, UnavailableError

WAITING = {"kubernetes": {"missing_pods": ["kv-0"], "stop_deadline": "2030-01-31T14:05:00Z"}}


@pytest.mark.parametrize(
    ("page", "said"), [({}, "node 2 is stopping\n"), (WAITING, "Bring pod kv-0 back before 2030-01-31T14:05:00Z")]
)
def test_node_whose_client_port_has_closed_is_shown_as_stopping(page, said, capsys):
    """The leader still hears the node, and the node's status page still answers."""
    members = tuple(Member(number, f"kv-{number}:1", None, voter=True, last_contact_ms=1) for number in (1, 2))
    leader = NodeStatus("localhost:1", 1, "leader", 3, 1, "kv-1:1", 9, 9, 0, members, "1", 5)
    nodes = [Node("localhost:1", 1, (), leader), Node("kv-2:1", 2, (), UnavailableError("refused"))]
    pages = {"kv-2:1": {"node_id": 2, "stopping": True} | page}

    status._print_text(nodes, leader, pages, None)
    text = capsys.readouterr().out
    status._print_json(nodes, leader, pages, None)

    assert said in text
    assert [word for word in ("in contact", "unreachable") if word in text] == []
    assert json.loads(capsys.readouterr().out)["nodes"][1]["stopping"] is True
