"""Real nodes that run Paxos: they lose their leader, a disk and all processes, and keep what was acknowledged."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from tests.support.harness import Cluster, Writers
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

PAXOS = '[consensus]\nalgorithm = "paxos"\n'


async def test_paxos_keeps_every_acknowledged_write_over_failovers(make_cluster: Callable[..., Cluster]) -> None:
    """A killed leader, a member that lost its disk, and a restart of all nodes cost no write that was acknowledged."""
    cluster = make_cluster(settings=PAXOS, patient=False)
    first = await cluster.serve()
    assert "paxos" == first.page()["algorithm"]
    async with Writers(cluster.nodes, 3) as writers:
        await writers.acknowledged(100)
        first.kill()
        await writers.acknowledged(100)
        first.start()
        await cluster.ready()
        victim = (await cluster.followers())[0]
        victim.kill()
        shutil.rmtree(cluster.data_directory(cluster.nodes.index(victim)))
        victim.start()
        await cluster.all_vote()
        await writers.acknowledged(100)
    cluster.kill()
    cluster.start()
    await cluster.is_one(writers.outcomes.acknowledged)


async def test_cluster_keeps_its_algorithm(make_cluster: Callable[..., Cluster]) -> None:
    """A member with another setting does not start, and an empty node with another setting is not taken in."""
    cluster = make_cluster(settings=PAXOS, patient=False)
    await cluster.serve()
    await cluster.all_vote()
    other = (await cluster.followers())[0]
    assert 0 == other.stop()
    other.environment["KVORUM_CONSENSUS__ALGORITHM"] = "raft"

    other.start()
    assert 0 != other.wait()
    assert "belongs to a cluster that runs paxos, and [consensus] algorithm is raft" in other.last_words

    shutil.rmtree(cluster.data_directory(cluster.nodes.index(other)))
    other.start()
    await eventually(lambda: _is_refused(other), "the members refuse the node")
    assert not other.page()["cluster_id"]

    other.environment.clear()
    assert 0 == other.stop()
    other.start()
    await cluster.all_vote()


async def _is_refused(node) -> bool:
    refusals = node.page().get("refused_by", {})
    return any("all nodes of a cluster run the same" in str(reason) for reason in refusals.values())
