"""Real nodes replace their stores while a program writes."""

import asyncio
import itertools
import json
from contextlib import asynccontextmanager

import pytest

from kvorum.admin.client import AdminClient
from kvorum_client import KvorumClient
from tests.support.damage import BY_HAND, fill, flip, flip_value, is_damaged, key_of
from tests.support.harness import ask, kvorum, says, write
from tests.support.waiting import eventually
from tests.support.wire import get

HOLD_COPY = """
import asyncio, os, kvorum.cli
from kvorum.consensus.upkeep.snapshots import Snapshots
store = Snapshots._store
async def held(self, incoming, chunk):
    await store(self, incoming, chunk)
    while incoming.check.rows and not os.path.exists({release!r}):
        await asyncio.sleep(0.02)
Snapshots._store = held
kvorum.cli.main()
"""


async def rebuild(number, asked, *options):
    return await asyncio.to_thread(kvorum, "member", "rebuild", str(number), "--endpoints", asked.endpoint, *options)


async def damage(cluster, node):
    flip_value(cluster.data_directory(cluster.nodes.index(node)), 550)
    assert (await node.call(get(key_of(550), consistency="local"))).code == "INTERNAL"


def stores(cluster, node):
    return [path.name for path in cluster.data_directory(cluster.nodes.index(node)).glob("state*")]


def rebuilds(node):
    return node.text.count("this node has rebuilt its store")


@asynccontextmanager
async def writer(cluster):
    """No call may fail. Afterwards every node holds every write, and `verify` says equal."""
    written, done = {}, asyncio.Event()

    async def keep_writing(client):
        for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            await client.set(key := b"w/%d" % number, key, timeout_s=60)
            written[key] = key
            assert await client.get(key, timeout_s=60) == key
            await asyncio.sleep(0.02)

    async with KvorumClient(cluster.endpoints) as client, asyncio.TaskGroup() as tasks:
        tasks.create_task(keep_writing(client))
        yield written
        done.set()
    await cluster.is_one(written)
    verified = await asyncio.to_thread(kvorum, "verify", "--endpoints", ",".join(cluster.endpoints))
    assert (verified.returncode, "equal" in verified.stdout) == (0, True), verified


@pytest.mark.extended(after=1)
@pytest.mark.parametrize(("algorithm", "is_marked"), [("raft", True), ("paxos", True), ("raft", False)])
async def test_leader_is_rebuilt_through_another_node_and_stays_a_voter(make_cluster, algorithm, is_marked):
    """The members never change."""
    cluster = make_cluster(settings=f'{BY_HAND}[consensus]\nalgorithm = "{algorithm}"', patient=False)
    await cluster.serve()
    await fill(cluster)
    leader, (follower, _) = await cluster.leader(), await cluster.followers()
    before, changes = stores(cluster, leader), follower.metrics()["kvorum_raft_configuration_changes_total"]

    async with writer(cluster):
        if is_marked:
            await damage(cluster, leader)
        done = await rebuild(cluster.nodes.index(leader), follower)
        assert (done.returncode, "has a new store, and is ready" in done.stdout) == (0, True), done
        assert f"`kvorum verify --endpoints {follower.endpoint}`" in done.stdout

    (store,) = stores(cluster, leader)
    assert (store in before, is_damaged(leader)) == (False, False)
    assert follower.metrics()["kvorum_raft_configuration_changes_total"] == changes


@pytest.mark.extended
async def test_two_stuck_nodes_rebuild_by_themselves_in_turn_and_once_a_day(make_cluster):
    """The day counts across a restart. The command still works then."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    await fill(cluster)
    stuck = await cluster.followers()

    async def add(transaction):
        transaction.add(key_of(550), 1)

    async with writer(cluster), KvorumClient(cluster.endpoints) as client:
        for node in stuck:
            flip_value(cluster.data_directory(cluster.nodes.index(node)), 550)
        await client.run(add, timeout_s=60)
        await eventually(lambda: all(rebuilds(node) == 1 and node.ready() for node in stuck), "both are rebuilt")
    assert all("takes no more writes" in node.text for node in stuck)

    node, number = stuck[0], cluster.nodes.index(stuck[0])
    node.stop()
    await cluster.serve()
    flip_value(cluster.data_directory(number), 300)
    await node.call(get(key_of(300)))
    await says(node, "less than a day ago")
    assert is_damaged(node)
    assert node.metrics()["kvorum_node_last_rebuild_timestamp_seconds"] > 0
    assert (await rebuild(number, node)).returncode == 0


@pytest.mark.extended
async def test_node_votes_during_its_rebuild_when_a_healthy_follower_dies(make_cluster, tmp_path):
    """The copy stands still until the test lets it go on. Meanwhile no second rebuild begins."""
    cluster = make_cluster(settings=BY_HAND, patient=False)
    damaged, release = cluster.nodes[2], tmp_path / "release"
    damaged.program = [damaged.program[0], "-c", HOLD_COPY.format(release=str(release))]
    await cluster.serve()
    await fill(cluster)
    await damage(cluster, damaged)
    await ask(cluster.nodes[0], "leader/move", node_id=0)
    leader, follower, _ = cluster.nodes

    async with writer(cluster) as written:
        command = asyncio.create_task(rebuild(2, leader))
        await says(damaged, "this node rebuilds its store")
        assert "one node may do so at a time" in (await rebuild(1, leader)).stderr
        follower.kill()
        count = len(written)
        await eventually(lambda: len(written) > count + 20, "writes with the vote of the damaged node")
        release.touch()
        assert (await command).returncode == 0
        await cluster.serve()


@pytest.mark.extended
async def test_refused_rebuild_changes_nothing_and_names_the_way(make_cluster):
    """Nobody has noticed the damage in the log before."""
    cluster = make_cluster(patient=False)
    leader = await cluster.serve()
    written = await write(leader, 5)
    await cluster.same_state()
    first, second, third = cluster.nodes
    before = [stores(cluster, node) for node in cluster.nodes]

    flip(cluster.data_directory(1).glob("log/*"), min(written))
    assert "replace the node's volume" in (await rebuild(1, first)).stderr
    assert "is no member" in (await rebuild(7, first)).stderr
    second.kill()
    assert "node 1 does not answer" in (await rebuild(1, first)).stderr
    third.kill()
    assert "no healthy leader exists" in (await rebuild(0, first)).stderr

    assert [stores(cluster, node) for node in cluster.nodes] == before
    assert json.loads(first.http("/status")[1])["rebuild"]["phase"] == "refused"


@pytest.mark.extended
async def test_reclaim_waits_for_a_rebuild(make_cluster, tmp_path):
    """The new store may hold deleted values too."""
    cluster = make_cluster(patient=False)
    node, release = cluster.nodes[2], tmp_path / "release"
    node.program = [node.program[0], "-c", HOLD_COPY.format(release=str(release))]
    await cluster.serve()
    await fill(cluster)
    await ask(node, "members/rebuild", node_id=2)
    await says(node, "this node rebuilds its store")

    def release_when_named(progress):
        if "a rebuild" in (progress["waits_for"] or ""):
            release.touch()

    AdminClient([node.http_endpoint], 60).post_long("/admin/reclaim", {"timeout_s": 60}, release_when_named)
    assert (release.exists(), len(stores(cluster, node))) == (True, 1)


async def test_option_to_trust_the_leader_reaches_another_node(make_cluster):
    """The request between the nodes differs from that of a plain rebuild."""
    cluster = make_cluster()
    await cluster.serve()
    node, asked = await cluster.followers()
    done = await rebuild(cluster.nodes.index(node), asked, "--trust-leader")
    assert (done.returncode, rebuilds(node)) == (0, 1), done
