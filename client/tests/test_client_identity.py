"""A client uses no discovered node of another cluster, and follows the cluster that answers at the given addresses."""

from __future__ import annotations

import asyncio
from random import Random

import pytest

import kvorum_idl
from kvorum_client import KvorumClient, NodeStatus, Token, UnavailableError
from kvorum_client._nodes.identity import Identity

OURS, OTHER = "0a" * 16, "0b" * 16
UNAVAILABLE = {"success": False, "error": "later", "error_code": "UNAVAILABLE"}


@pytest.fixture
def tell(nodes, status_of):
    """Have a node name its cluster and a leader; it lists the first two nodes as members."""

    def told(node, cluster_id, leader):
        members = [kvorum_idl.MemberInfo(node_id=n, kv_endpoint=nodes[n].endpoint, voter=True) for n in (0, 1)]
        status = status_of(nodes.index(node), leader.endpoint, role="leader" if node is leader else "follower")
        node.on("getStatus", status | {"cluster_id": cluster_id, "members": members})

    return told


@pytest.mark.parametrize("theirs", [OTHER, ""], ids=["another cluster", "no cluster"])
@pytest.mark.parametrize("strategy", ["leader", "round_robin"])
async def test_foreign_node_gets_nothing_but_the_question_who_it_is(nodes, tell, strategy, theirs):
    """No read, write, renewal, watch or token: neither as a member, nor as the leader, nor when a hint names it."""
    given, foreign, _ = nodes
    tell(given, OURS, foreign)
    tell(foreign, theirs, foreign)
    hint = {"success": False, "error": "there", "error_code": "NOT_LEADER", "leader_endpoint": foreign.endpoint}
    event = kvorum_idl.WatchEvent(version=2, type="set", column_family="default", key=b"k", value=b"v")
    given.on("setKey", [hint, UNAVAILABLE, {"success": True}])
    given.on("renewLease", [hint, {"success": True, "ttl_ms": 1000}])
    given.on("get", {"found": True, "value": b"v"})
    changed = {"success": True, "events": [event], "resume_version": 2}
    given.on("watch", [UNAVAILABLE | {"events": [], "resume_version": 1}, changed])

    async with KvorumClient([given.endpoint], strategy=strategy, token=Token("secret"), random=Random(1)) as client:
        await client.set(b"k", b"v")
        foreign_pool = client.caller.nodes.pools[foreign.endpoint]
        for call in (
            lambda: client.renew_lease(7),
            lambda: anext(client.watch(from_version=1)),
            lambda: client.get("k"),
        ):
            foreign_pool.address.rest_until = 0.0  # or it would not even be looked at
            await call()
        await given.stop()
        with pytest.raises(UnavailableError):
            await client.get(b"k", timeout_s=0.2)

    assert set(foreign.names()) == {"getStatus"}


async def test_discovered_address_is_checked_again_on_each_connection(nodes, tell):
    """Another cluster's node may have taken it over."""
    given, discovered, _ = nodes
    for node in (given, discovered):
        tell(node, OURS, discovered)
    given.on("setKey", UNAVAILABLE | {"leader_endpoint": discovered.endpoint})
    async with KvorumClient([given.endpoint]) as client:
        await client.set(b"k", b"ours")
        await discovered.stop()
        tell(discovered, OTHER, discovered)
        await discovered.start(int(discovered.endpoint.rpartition(":")[2]))
        given.on("setKey", {"success": True})

        with pytest.raises(UnavailableError, match="belongs to another cluster"):
            await client.status(discovered.endpoint)
        await client.set(b"k", b"later")

    assert [request.value for name, request in discovered.calls if name == "setKey"] == [b"ours"]


async def test_cluster_restored_at_the_given_address_is_followed_and_the_old_one_left(nodes, tell):
    """Although the old leader still runs, and the client is connected to it."""
    given, old, new = nodes
    for node in (given, old):
        tell(node, OURS, old)
    given.on("setKey", UNAVAILABLE | {"leader_endpoint": old.endpoint})
    async with KvorumClient([given.endpoint]) as client:
        await client.set(b"k", b"before")
        for node in (given, new):
            tell(node, OTHER, new)
        given.on("setKey", UNAVAILABLE | {"leader_endpoint": new.endpoint})
        while old.connections:
            await client.caller.nodes.look()
            await asyncio.sleep(0.01)

        await client.set(b"k", b"after")

    written = [[request.value for name, request in node.calls if name == "setKey"] for node in (old, new)]
    assert written == [[b"before"], [b"after"]]


def test_only_another_cluster_at_a_given_address_is_a_change():
    """A node that has lost its disk is none; a restore is."""
    identity = Identity()
    said = [
        NodeStatus("a:1", 0, "follower", 3, None, None, 9, 0, 0, (), "", 1, each) for each in (OURS, "", OURS, OTHER)
    ]

    assert [identity.learn(each) for each in said] == [False, False, False, True]
