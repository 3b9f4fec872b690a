"""How soon the client follows an election, and how many requests that takes. All times are those of the idle clock."""

from __future__ import annotations

import asyncio
from random import Random

import pytest

import kvorum_idl
from kvorum_client import KvorumClient, OutcomeUnknownError
from kvorum_client._connections.dialling import connect_tcp

OK = {"success": True}


async def hang(_):
    await asyncio.Future()


def now():
    return asyncio.get_running_loop().time()


class Cluster:
    """The scripted nodes. Like real ones, they hold a write until there is a leader."""

    def __init__(self, nodes, status_of):
        self.nodes, self._status_of = nodes, status_of
        self.has_leader, self.changed = asyncio.Event(), asyncio.Event()
        self.has_leader.set()
        self.gone = set()
        for node in nodes:
            node.on("setKey", self._write)
            node.on("watch", self._watch)

    async def _write(self, _):
        await self.has_leader.wait()
        return OK

    async def _watch(self, request):
        if request.from_version >= 2:
            await asyncio.Future()
        await self.changed.wait()
        event = kvorum_idl.WatchEvent(version=2, type="set", column_family="default", key=b"k", value=b"v")
        return OK | {"events": [event], "resume_version": 2}

    async def connect(self, factory, host, port):
        if f"{host}:{port}" in self.gone:
            await asyncio.Future()
        return await connect_tcp(factory, host, port)

    def client(self, seed=1, **options):
        endpoints = [node.endpoint for node in self.nodes]
        return KvorumClient(endpoints, connector=self.connect, random=Random(seed), **options)

    def freeze(self):
        self.has_leader.clear()
        for method in ("setKey", "getStatus", "ping", "watch"):
            self.nodes[0].on(method, hang)

    def elect(self):
        for number in (1, 2):
            status = self._status_of(number, self.nodes[1].endpoint, role="leader" if number == 1 else "follower")
            self.nodes[number].on("getStatus", status | {"term": 9})
        self.has_leader.set()

    def elect_in(self, seconds):
        asyncio.get_running_loop().call_later(seconds, self.elect)

    def count(self, method):
        return sum(node.count(method) for node in self.nodes)


@pytest.fixture
def cluster(nodes, status_of):
    return Cluster(nodes, status_of)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("refuses", [True, False], ids=["port closed", "machine gone"])
async def test_writer_follows_the_election_after_a_crash(cluster, seed, refuses):
    """No write waits for a pause, or for a dial to the dead node."""
    async with cluster.client(seed) as client:
        await client.set(b"k", b"v")
        await asyncio.sleep(1)
        cluster.has_leader.clear()
        if not refuses:
            cluster.gone.add(cluster.nodes[0].endpoint)
        await cluster.nodes[0].stop()
        cluster.elect_in(0.03)

        for _ in range(60):
            began = now()
            await client.set(b"k", b"v")
            assert now() - began < 0.07
            await asyncio.sleep(0.005)

        assert client.caller.nodes.leader == cluster.nodes[1].endpoint


@pytest.mark.parametrize("start", range(6))  # the name of a test decides where its clock starts
@pytest.mark.parametrize(("election_s", "limit_s"), [(0.5, 0.85), (0.7, 0.85), (0.9, 1.0), (1.6, 2.0)])
async def test_writer_leaves_a_frozen_leader_with_the_election(cluster, election_s, limit_s, start):
    """The write goes once to each of the two leaders."""
    async with cluster.client() as client:
        await client.set(b"k", b"1")
        await asyncio.sleep(1)
        cluster.freeze()
        cluster.elect_in(election_s)
        began = now()

        await client.set(b"k", b"2")

        assert now() - began < limit_s
    assert [node.count("setKey") for node in cluster.nodes] == [2, 1, 0]


@pytest.mark.slow
async def test_long_outage_slows_the_questions_down(cluster):
    """After the first seconds, a follower is asked about once a second."""
    async with cluster.client(timeout_s=30, attempt_timeout_s=30) as client:
        await client.set(b"k", b"1")
        cluster.freeze()
        write = asyncio.create_task(client.set(b"k", b"2"))
        await asyncio.sleep(10)
        first = cluster.nodes[1].count("getStatus")
        with pytest.raises(OutcomeUnknownError):
            await write

    assert first < 50
    assert cluster.nodes[1].count("getStatus") - first < 25


@pytest.mark.parametrize(("reply_s", "questions"), [(0.4, 0), (0.9, 15), (1.1, 30)])
async def test_slow_leader_gets_each_write_once(cluster, reply_s, questions):
    """Its status is as slow as its writes, and the followers say that they hear it."""

    def slowly(answer):
        return lambda _: asyncio.sleep(reply_s, answer)

    leader = cluster.nodes[0]
    members = [kvorum_idl.MemberInfo(node_id=0, kv_endpoint=leader.endpoint, voter=True, last_contact_ms=100)]
    for node in cluster.nodes[1:]:
        node.on("getStatus", node.scripts["getStatus"] | {"members": members})
    async with cluster.client(timeout_s=30, attempt_timeout_s=10) as client:
        await client.set(b"k", b"1")
        leader.on("getStatus", slowly(leader.scripts["getStatus"]))
        leader.on("setKey", slowly(OK))
        await asyncio.sleep(0.1)
        before = cluster.count("getStatus")
        for _ in range(2):
            await client.set(b"k", b"2")

    assert [node.count("setKey") for node in cluster.nodes] == [3, 0, 0]
    assert cluster.count("getStatus") - before <= questions


async def test_watches_leave_a_frozen_node_without_any_other_call(cluster):
    """A program that only watches learns of the frozen node too."""
    async with cluster.client() as client:
        watches = [client.watch(from_version=1) for _ in range(12)]
        cluster.nodes[0].on("watch", hang)
        events = asyncio.gather(*map(anext, watches))
        await asyncio.sleep(1.3)
        assert cluster.nodes[0].count("watch")
        cluster.freeze()
        cluster.elect_in(0.7)
        cluster.changed.set()
        began = now()

        assert len(await events) == 12
        assert now() - began < 2


async def test_idle_watches_share_one_question_in_three_seconds(cluster):
    """They stay where they are, however long nothing changes."""
    async with cluster.client() as client:
        events = asyncio.gather(*(anext(client.watch(from_version=1)) for _ in range(30)))
        await asyncio.sleep(2.5)
        before = cluster.count("getStatus")
        await asyncio.sleep(6)

        assert cluster.count("getStatus") - before == 2
        assert cluster.count("watch") == 30
        cluster.changed.set()
        await events
