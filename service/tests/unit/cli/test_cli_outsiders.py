"""Which endpoints lead to no member, if the nodes' HTTP ports don't answer."""

from dataclasses import replace

from kvorum.cli._outsiders import find_outsiders, warn_of_former_members
from kvorum.cli.nodes import Node
from kvorum_client import Member, NodeStatus

MEMBERS = tuple(Member(number, f"kv-{number}:9090", None, True, 50) for number in range(3))


def node(endpoint, node_id, members, index=9):
    """A node that knows these members."""
    status = NodeStatus(endpoint, node_id, "follower", 3, 0, "kv-0:9090", index, index, 0, members, "1", 5)
    return Node(endpoint, node_id, (), replace(status, cluster_id="c1"))


def test_member_behind_a_tunnel_is_no_outsider():
    """Unlike a second node that was started with a member's id."""
    twin = node("twin:9090", 1, (replace(MEMBERS[1], kv_endpoint="twin:9090"),))
    assert list(find_outsiders([node("tunnel:9090", 1, MEMBERS), twin], {}, MEMBERS)) == ["twin:9090"]


def test_removed_node_is_named_although_it_still_lists_itself(capsys):
    """The newest list of members decides."""
    warn_of_former_members([node("kv-2:9090", 2, MEMBERS, index=8), node("kv-1:9090", 1, MEMBERS[:2])])
    (warning,) = capsys.readouterr().err.splitlines()
    assert "kv-2:9090 is no longer a member" in warning
