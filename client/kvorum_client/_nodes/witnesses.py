"""Which followers a blocking caller asks beside the leader (kvorum/cluster/DESIGN.md#one-round-trip). Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from kvorum_client._nodes.topology import Topology
    from kvorum_client.results import NodeStatus

type _Addresses = dict[int | None, str]
"""By node id."""


class Choice(NamedTuple):
    """Either witnesses, or the addresses that may bring some."""

    marks: dict[str, str]
    """By the address of each witness. Together with the target they are a quorum."""
    wanted: list[str]


def choose(topology: Topology, now: float) -> Choice:
    """Take as few followers as a quorum needs, and dial only those that are lacking."""
    fit = {endpoint: status for endpoint, status in topology.fit(now).items() if _mark(status)}
    target = fit.get(topology.target or "")
    if target is None:
        return Choice({}, [])
    followers = _voters(target)
    needed = len(followers) // 2
    leader = followers.pop(target.leader_id, None)
    if leader is None or not needed:
        return Choice({}, [])
    if target.role != "leader":
        return _dialling(topology, [leader], now)
    ways = _ways(topology, fit, followers)
    if len(ways) < needed:
        return _dialling(topology, _next_follower(topology, followers, ways), now)
    return Choice({endpoint: _mark(fit[endpoint]) for endpoint in [*ways.values()][:needed]}, [])


def _voters(status: NodeStatus) -> _Addresses:
    return {member.node_id: member.kv_endpoint for member in status.members if member.voter}


def _mark(status: NodeStatus) -> str:
    """Empty from a node that takes no witnesses."""
    return getattr(status, "_witness_mark", None) or ""


def _ways(topology: Topology, fit: dict[str, NodeStatus], followers: _Addresses) -> _Addresses:
    """One address for each follower that can serve, the best first. After a failure, it must give a new status."""
    addresses = [topology.addresses[endpoint] for endpoint in fit]
    ways: _Addresses = {}
    for address in sorted(addresses, key=lambda each: (each.dismissed_at, each.took_s)):
        node_id = fit[address.endpoint].node_id
        if node_id in followers and topology.nodes[node_id].status_at > address.dismissed_at:
            ways.setdefault(node_id, address.endpoint)
    return ways


def _next_follower(topology: Topology, followers: _Addresses, ways: _Addresses) -> list[str]:
    """One follower's own address. A follower that the client has not met comes first: the other may have failed."""
    new = [node_id for node_id, own in followers.items() if node_id not in ways and own not in topology.addresses]
    topology.random.shuffle(new)
    return [followers[min(new, key=topology.nodes.__contains__)]] if new else []


def _dialling(topology: Topology, wanted: list[str], now: float) -> Choice:
    """An answer that is awaited may bring a witness. And after slow handshakes or overload, a dial can wait."""
    waits = any(each.asking or now < each.paced_until for each in topology.addresses.values())
    return Choice({}, [] if waits else wanted)
