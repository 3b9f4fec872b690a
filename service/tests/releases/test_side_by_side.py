"""The real previous release beside today's: nodes in one cluster, and clients on either's nodes."""

from __future__ import annotations

import asyncio
import contextlib
import json
import subprocess

import pytest

from kvorum.core.cluster_version import NEWEST
from tests.releases import program, shop
from tests.releases.released import PREVIOUS, TODAY, alone, output
from tests.support import fork_server
from tests.support.harness import DEFAULT_SEGMENTS, Writers
from tests.support.waiting import eventually
from tests.support.wire import get


@contextlib.contextmanager
def running(command):
    """A program that goes on until its stdin is closed."""
    with fork_server.spawn(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


async def test_rolling_upgrade_and_rollback_under_load_lose_nothing(make_cluster) -> None:
    """All nodes go to today's release and back, without any setting, such as a pin. An old client counts throughout."""
    cluster = make_cluster(settings=DEFAULT_SEGMENTS, patient=False)
    for node in cluster.nodes:
        node.program = PREVIOUS.program
    await cluster.serve()
    await cluster.all_vote()
    url = "kvorum://" + ",".join(node.endpoint for node in cluster.nodes)

    async def replace(number, by):
        node = cluster.nodes[number]
        assert await asyncio.to_thread(node.stop) == 0
        node.program = by.program
        node.start()
        await cluster.ready()
        await eventually(node.ready, "the readiness for which a rollout waits")
        assert node.page()["version"] == by.name
        await writers.acknowledged(30)

    with running(PREVIOUS.script("program.py", "count", url, PREVIOUS)) as counter:
        assert counter.stdout.readline() == "counting\n"
        async with Writers(cluster.nodes, 2) as writers:
            await replace(2, TODAY)
            await asyncio.to_thread(output, PREVIOUS.script("program.py", "use", url, PREVIOUS))
            await replace(1, TODAY)
            await replace(0, TODAY)
            assert {node.page()["cluster_version"] for node in cluster.nodes} == {NEWEST}
            assert f'version="{TODAY.name}"' in cluster.nodes[0].http("/metrics")[1]
            for number in (2, 1, 0):
                await replace(number, PREVIOUS)
        counted, _ = counter.communicate()
        assert counter.returncode == 0

    await cluster.is_one(writers.outcomes.acknowledged | {b"count": counted.strip().encode()})
    for key in writers.outcomes.refused:
        assert (await cluster.nodes[0].call(get(key))).value is None


@pytest.mark.parametrize("old", ["client", "node"])
async def test_client_and_node_of_different_releases_work_together(old, make_cluster) -> None:
    """A program leaves what it left within the earlier release, and both clients read the same in it."""
    client, node = (PREVIOUS, TODAY) if old == "client" else (TODAY, PREVIOUS)
    url = alone(make_cluster(1), node)

    output(client.script("program.py", "use", url, PREVIOUS))

    by_old = json.loads(output(PREVIOUS.script("program.py", "show", url, PREVIOUS)))
    async with program.opened(url, PREVIOUS.name) as opened:
        assert await program.contents(*opened) == by_old
    expected = PREVIOUS.expected("standalone")["contents"]
    del expected["default"]["b'ready'"]  # written by the harness
    for part in ("default", "accounts", "items"):
        assert by_old.get(part) == expected.get(part)


async def test_previous_release_opens_what_today_wrote(make_cluster) -> None:
    """The way back stays open while the cluster version is pinned: for a node's files, and for the recipes' keys."""
    cluster = make_cluster(1)
    (node,) = cluster.nodes
    node.environment = {"KVORUM_HTTP__ENABLED": "true", "KVORUM_CLUSTER__VERSION_MAX": str(PREVIOUS.cluster_version)}
    url = alone(cluster, TODAY)
    async with program.opened(url, PREVIOUS.name) as (client, db), shop.opened(url) as root:
        await program.begin(client, db)
        await shop.begin(root / "shop")
    output([*TODAY.program, "wal", "compact", "--endpoints", node.endpoint])
    assert node.stop() == 0
    node.start()
    in_shop = json.loads(output(TODAY.script("shop.py", "crash", url)))
    contents = json.loads(output(TODAY.script("program.py", "crash", url, PREVIOUS)))
    node.kill()

    alone(cluster, PREVIOUS)

    assert json.loads(output(PREVIOUS.script("shop.py", "show", url))) == in_shop
    assert json.loads(output(PREVIOUS.script("program.py", "show", url, PREVIOUS))) == contents


def test_previous_release_opens_a_directory_of_today(tmp_path) -> None:
    """`file:` heeds the pin of the cluster version."""
    url = f"file:{tmp_path}"
    write = "import kvorum, sys; kvorum.connect(sys.argv[1]).set('k', 'today')"
    output(TODAY.code(write, url), KVORUM_CLUSTER__VERSION_MAX=str(PREVIOUS.cluster_version))
    read = "import kvorum, sys; print(kvorum.connect(sys.argv[1]).get('k'))"
    assert output(PREVIOUS.code(read, url)).strip() == "today"


@pytest.mark.extended
@pytest.mark.parametrize(("first", "second"), [(PREVIOUS, TODAY), (TODAY, PREVIOUS)], ids=str)
async def test_clients_of_two_releases_share_a_lock(first, second, make_cluster) -> None:
    """One finds it taken, queues, and gets it with a larger token once the other lets go."""
    url = alone(make_cluster(1), TODAY)
    with running(first.script("program.py", "hold", url, PREVIOUS)) as holder:
        assert holder.stdout.readline() == "free\n"
        token = int(holder.stdout.readline())
        with running(second.script("program.py", "hold", url, PREVIOUS)) as waiter:
            assert waiter.stdout.readline() == "taken\n"
            async with program.opened(url, PREVIOUS.name) as (client, _):

                async def queued():
                    return len(await client.get_range(family="kvorum.locks")) == 2

                await eventually(queued, "both stand in one queue")
            holder.communicate()
            assert int(waiter.stdout.readline()) > token
            waiter.communicate()
    assert (holder.returncode, waiter.returncode) == (0, 0)
