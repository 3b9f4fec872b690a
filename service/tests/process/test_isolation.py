"""
Nodes that are there but cannot be heard (SIGSTOP), and clusters that have lost their quorum.

How soon they answer is judged in sim/test_time_bounds.py.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

from kvorum_client import KvorumClient, UnavailableError
from tests.support.harness import Cluster, Writers
from tests.support.waiting import PATIENCE_S, eventually
from tests.support.wire import delete_key, get, get_cluster_health, get_read_version, get_status, ping, set_key

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Node
    from tests.support.wire import Call

LEADER_WAIT_S = 4.0
PATIENT = "[reads]\nmax_staleness_ms = 60000\n"


@pytest.mark.extended
async def test_paused_follower_catches_up_without_an_election(make_cluster: Callable[..., Cluster]) -> None:
    """A follower stopped for longer than the election timeout gets what it missed and does not depose the leader."""
    cluster = make_cluster(settings="[consensus]\nelection_timeout_ms = 2000\n")
    leader = await cluster.serve()
    follower, other = await cluster.followers()
    before = await leader.status()

    follower.pause()
    async with Writers([leader, other]) as writers:
        await writers.acknowledged(3000)
        await asyncio.sleep(4.5)
        outcomes = await writers.finish()
    follower.resume()
    await cluster.holds(outcomes.acknowledged)

    after = await leader.status()
    assert not outcomes.refused
    assert not outcomes.unknown
    assert before is not None
    assert after is not None
    assert (after.text(5), after.number(6)) == ("leader", before.number(6))


async def test_paused_leader_is_replaced_and_serves_nothing_stale_afterwards(
    make_cluster: Callable[..., Cluster],
) -> None:
    """A leader that slept through its own deposition answers a linearizable read with what was written meanwhile."""
    cluster = make_cluster(patient=False)
    leader = await cluster.serve()
    others = await cluster.followers()
    await leader.call(set_key(b"k", b"old"))

    async with await leader.connect() as connection:
        leader.pause()
        sleeping_read = connection.submit(get(b"k"))
        sleeping_write = connection.submit(set_key(b"asleep", b"1"))
        await eventually(lambda: _acknowledges(others, set_key(b"k", b"new")), "a write through the others")
        leader.resume()
        read = await asyncio.wait_for(sleeping_read, PATIENCE_S)
        write = await asyncio.wait_for(sleeping_write, PATIENCE_S)

    # The read arrived at a socket before the write was acknowledged, but was received after it: only `new` is right
    # if it is answered at all, since the leader's round cannot be confirmed in its old term.
    assert read.code in {None, "UNAVAILABLE", "TIMEOUT"}
    if read.code is None:
        assert read.value == b"new"
    assert write.ok or write.code in {"UNAVAILABLE", "TIMEOUT"}
    await cluster.same_state()
    there = (await leader.call(get(b"asleep"))).value is not None
    if write.ok:
        assert there
    elif write.code == "UNAVAILABLE":
        assert not there


async def _acknowledges(nodes: list[Node], call: Call) -> bool:
    return any([(await node.call(call)).ok for node in nodes])  # each is asked, so that each forwards


@pytest.mark.parametrize("survivor", ["leader", "follower"])
async def test_two_nodes_down_refuse_writes_and_serve_local_reads(
    make_cluster: Callable[..., Cluster], survivor: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    The last node answers every write with UNAVAILABLE, or TIMEOUT if it was proposed.

    Local reads, diagnostics and pings go on; a linearizable read is refused; and once one more node is
    back everything works again, refused writes are absent and unknown ones were decided equally everywhere.
    """
    cluster = make_cluster(settings=PATIENT, patient=False)
    leader = await cluster.serve()
    last = leader if survivor == "leader" else (await cluster.followers())[0]
    await last.call(set_key(b"k", b"v"))
    # The leader goes last: two followers would elect between the two kills.
    down = sorted((node for node in cluster.nodes if node is not last), key=lambda node: node is leader)
    for node in down:
        node.kill()

    # Some while the leader still believes it leads, the others when it has noticed; each on a connection of its own.
    calls = [set_key(b"down%d" % i, b"x") for i in range(10)] + [delete_key(b"k-never")]
    first = asyncio.gather(*(last.call(call) for call in calls))
    local = await last.call(get(b"k", "local"))
    await eventually(lambda: _knows_no_leader(last), "it has noticed that nobody leads")
    # kvorum_client says what is wrong, early and at the end, while another write waits.
    monkeypatch.setattr("kvorum_client._nodes.survey.HEARD_MS", 500)  # else only the call's last look may see it
    told: list[str] = []
    everybody = [node.endpoint for node in cluster.nodes]
    async with KvorumClient(everybody, timeout_s=LEADER_WAIT_S, on_wait=told.append) as client:
        waiting = asyncio.create_task(client.set(b"late", b"x"))
        late = await last.call(set_key(b"late", b"x"))
        with pytest.raises(UnavailableError, match="^no quorum: 1 of 3 nodes answers; ") as caught:
            await waiting
    assert all(node.endpoint in str(caught.value) for node in down)
    assert told[-1].startswith("no quorum: 1 of 3 nodes answers; ")
    read = await last.call(get(b"k"))
    local_late = await last.call(get(b"k", "local"))
    echo = await last.call(ping(b"hello"))
    health = await last.call(get_cluster_health())
    status = await last.call(get_status())

    writes = await first
    for reply in writes:
        assert reply.code in {"UNAVAILABLE", "TIMEOUT"}, f"{reply}"
    assert late.code == "UNAVAILABLE"
    assert read.code in {"UNAVAILABLE", "TIMEOUT"}
    assert (local.value, local_late.value) == (b"v", b"v")
    assert echo.fields[1] == b"hello"
    assert health.ok
    assert status.ok

    down[0].start()
    await eventually(lambda: _acknowledges([last, down[0]], set_key(b"again", b"1")), "writes with two of three")
    down[1].start()
    await cluster.same_state()
    for number, reply in enumerate(writes[:10]):
        there = (await last.call(get(b"down%d" % number))).value
        assert there is None or reply.code == "TIMEOUT", f"write {number} was {reply.code}, yet it took effect"
    assert (await last.call(get(b"late"))).value is None


async def test_local_read_without_contact_becomes_stale(make_cluster: Callable[..., Cluster]) -> None:
    """A follower that has heard of no leader for longer than max_staleness_ms refuses local reads with STALE."""
    cluster = make_cluster(settings="[reads]\nmax_staleness_ms = 3000\n", patient=False)
    await cluster.serve()
    last, *_ = await cluster.followers()
    await last.call(set_key(b"k", b"v"))
    for node in cluster.nodes:
        if node is not last:
            node.kill()

    fresh = await last.call(get(b"k", "local"))
    assert fresh.value == b"v"

    async def stale() -> bool:
        reply = await last.call(get(b"k", "local"))
        if reply.code is None:
            assert reply.value == b"v"
            return False
        assert (reply.ok, reply.code) == (False, "STALE"), f"{reply}"
        return True

    await eventually(stale, "the read is refused")


async def test_short_deadline_is_kept_without_a_quorum(make_cluster: Callable[..., Cluster]) -> None:
    """A request's own deadline_ms shortens every wait: those of the nodes would outlast the test."""
    endless = "[limits]\nrequest_timeout_ms = 600000\n[cluster]\nleader_discovery_timeout_ms = 600000\n"
    cluster = make_cluster(settings=endless, patient=False)
    leader = await cluster.serve()
    for node in cluster.nodes:
        if node is not leader:
            node.pause()

    reply = await leader.call(set_key(b"k", b"v", deadline_ms=700))

    assert reply.code in {"UNAVAILABLE", "TIMEOUT"}
    for node in cluster.nodes:
        node.resume()
    await eventually(lambda: _has_quorum(cluster), "a leader again")


async def _knows_no_leader(node: Node) -> bool:
    status = await node.call(get_status())
    return status.text(5) != "leader" and 7 not in status.fields


async def _has_quorum(cluster: Cluster) -> bool:
    return (await cluster.nodes[0].call(get_read_version())).ok
