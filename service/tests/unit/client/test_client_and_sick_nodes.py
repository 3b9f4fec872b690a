"""What programs feel while one of three real nodes is sick, on virtual time, with all addresses and with one."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections import Counter, defaultdict
from functools import partial
from random import Random

import pytest

import kvorum
from kvorum.cluster.changes import Action
from kvorum_client import KvorumClient, WatchRange
from kvorum_client._base import times
from kvorum_client._connections.connection import Connection
from kvorum_client.database.values.codecs import codec_named
from kvorum_sim import process, sicknesses
from kvorum_sim.restarts import is_upgraded
from kvorum_sim.world import World
from tests.support.worlds import made, votes

SICK_S = 3
ALL, ONE, HIDDEN = "all addresses", "one address", "one address and no names"


async def cut_from_clients(world, node_id, seconds):
    for way in ("cut", "heal"):
        getattr(world.clients.sockets, way)("client", node_id)
        getattr(world.clients.sockets, way)(node_id, "client")
        await asyncio.sleep(seconds if way == "cut" else 0)


def cut_from_peers(*, inward, outward):
    async def cut(world, node_id, seconds):
        peers = [peer for peer in world.node_ids if peer != node_id]
        pairs = [(peer, node_id) for peer in peers if inward] + [(node_id, peer) for peer in peers if outward]
        for pair in pairs:
            world.cut(*pair)
        await asyncio.sleep(seconds)
        for pair in pairs:
            world.heal(*pair)

    return cut


CUTS = {
    "frozen": sicknesses.SILENT["frozen"],
    "no power": sicknesses.SILENT["no power"],
    "cut from clients": cut_from_clients,
    "cut from peers": cut_from_peers(inward=True, outward=True),
    "deaf": cut_from_peers(inward=True, outward=False),
    "mute": cut_from_peers(inward=False, outward=True),
}
SICKNESSES = sicknesses.SLOW | sicknesses.STUCK | CUTS


class Programs:
    """Each program has a client of its own. The balancer leads to the sick node at first, and later to each in turn."""

    def __init__(self, world, addresses, sick):
        self.world, self.addresses = world, addresses
        self.balanced = itertools.repeat(sick)
        self.sick = sick
        self.longest = defaultdict(float)
        self.written, self.seen = {}, []
        self.dials = []
        self._seeds = itertools.count()

    def client(self, **options):
        chance = Random(next(self._seeds))
        endpoints = [f"node-{each}:9090" for each in self.world.node_ids] if self.addresses == ALL else ["one:9090"]
        return KvorumClient(
            endpoints, connector=self._connect, random=chance, new_client_id=lambda: chance.randbytes(16), **options
        )

    def db(self):
        return kvorum.AsyncDatabase(self.client(), kvorum.Subspace(), codec_named("json"))

    async def _connect(self, factory, host, port):
        self.dials.append(host)
        if host == "one":
            host = f"node-{next(self.balanced)}"
        elif self.addresses == HIDDEN:
            await asyncio.Future()
        return await self.world.clients.sockets.connect("client", factory, host, port)

    def note(self, what, since):
        self.longest[what] = max(self.longest[what], self.world.now() - since)

    async def write(self):
        async with self.client() as client:
            for number in itertools.count():
                began = self.world.now()
                await client.set(b"hot", b"%d" % number)
                self.written[number] = self.world.now()
                self.note("call", began)
                await asyncio.sleep(0.05)

    async def watch(self):
        """The watch begins at the sick node."""
        async with self.client() as client:
            while True:
                async with client.watch(b"hot") as watch:
                    await anext(watch)
                    if watch.calls._connection.node_id == self.sick:
                        self.watching = watch
                        async for event in watch:
                            self.seen.append(int(event.value))
                            self.note("event", self.written.get(self.seen[-1], self.world.now()))
                    watch.calls._connection.abort()

    async def hold(self):
        async with self.db() as db, db.lock("held", ttl=4):
            await asyncio.Future()

    async def take_turns(self, freed):
        async with self.db() as db:
            while True:
                async with db.lock("turns"):
                    self.note("turn", freed.pop() if freed else self.world.now())
                    await asyncio.sleep(0.2)
                    freed.append(self.world.now())

    async def come_new(self):
        while True:
            began = self.world.now()
            async with self.client() as client:
                await client.get(b"hot")
            self.note("new", began)
            await asyncio.sleep(0.5)

    @contextlib.asynccontextmanager
    async def running(self, *names):
        """A program that raises, as after a failed call or a lost lock, fails the test."""
        freed = []
        works = [self.take_turns(freed) if name == "take_turns" else getattr(self, name)() for name in names]
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(work) for work in works]
            await asyncio.sleep(1)
            self.longest.clear()
            yield
            for task in tasks:
                task.cancel()


def simulate(story, role, addresses, seed=1):
    world = World(seed, nodes=3, edge=True)
    world.network.delay_s_max = 0.001

    async def run():
        world.start_all()
        await world.until(lambda: world.leader() and is_upgraded(world), within_s=20, what="a leader")
        await asyncio.sleep(1)
        return await story(Programs(world, addresses, (world.leader().node_id + (role == "follower")) % 3))

    return world.run(run())


def longest_waits(role, sickness, addresses, seed=1):
    """The longest of each kind, from the beginning of the sickness until after its end."""

    async def story(programs):
        async with programs.running("write", "watch", "hold", "take_turns", "take_turns", "come_new"):
            assert programs.seen
            programs.balanced = itertools.cycle(programs.world.node_ids)
            await SICKNESSES[sickness](programs.world, programs.sick, SICK_S)
            await asyncio.sleep(1)
        assert programs.seen == [*range(programs.seen[0], programs.seen[-1] + 1)]
        assert programs.seen[-1] >= len(programs.written) - 2
        return programs.longest

    return simulate(story, role, addresses, seed)


@pytest.mark.extended(after=3)
@pytest.mark.slow
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize(
    ("role", "sickness", "addresses", "call_s", "turn_s"),
    [
        ("leader", "slow log", ONE, 1, 1),
        ("leader", "hung log", ALL, 1, 1),
        ("leader", "full disk", ONE, 1, 1),
        ("leader", "frozen", ONE, 2, 2),
        ("leader", "frozen", HIDDEN, 3, 3),
        ("leader", "cut from peers", ALL, 2, 2),
        ("leader", "cut from clients", ALL, 2, 2),
        ("leader", "cut from clients", ONE, 2, 2),
        ("follower", "frozen", ALL, 0.3, 0.3),
        ("follower", "no power", ONE, 1, 0.3),
        ("follower", "cut from clients", ONE, 2, 0.3),
    ],
)
def test_sick_node_costs_little(role, sickness, addresses, call_s, turn_s):
    """No call fails, no lock is lost, and no event is missed or a second late."""
    longest = longest_waits(role, sickness, addresses)

    assert max(longest["call"], longest["new"]) < call_s
    assert longest["turn"] < turn_s
    assert longest["event"] < 1


@pytest.mark.slow
@pytest.mark.parametrize(("sickness", "addresses"), [("hung log", ALL), ("cut from peers", ALL), ("mute", ONE)])
def test_client_leaves_a_follower_that_does_not_step_aside(monkeypatch, sickness, addresses):
    """A node of release 0.5.0 never does."""
    monkeypatch.setattr(process, "ConsensusSettings", partial(process.ConsensusSettings, steps_aside=False))
    longest = longest_waits("follower", sickness, addresses)

    assert max(longest.values()) < 1
    assert longest["turn"] < 0.3


@pytest.mark.slow
@pytest.mark.parametrize(("addresses", "dialled"), [(ONE, {"one"}), (ALL, {"node-0", "node-1", "node-2"})])
def test_healthy_cluster_moves_nothing(addresses, dialled):
    """The watch keeps its connection over several rounds, and one address stays the only one."""

    async def story(programs):
        async with programs.running("write", "watch"):
            connection = programs.watching.calls._connection
            await asyncio.sleep(11)
            assert programs.watching.calls._connection is connection
        assert {*programs.dials} == dialled

    simulate(story, "follower", addresses)


@pytest.mark.parametrize("addresses", [ALL, ONE])
def test_idle_watcher_leaves_a_silent_node_within_four_seconds(addresses):
    """The node freezes at the worst moment: just after it has answered."""

    async def story(programs):
        world = programs.world
        async with programs.client() as client, client.watch(b"hot") as watch, programs.client() as writer:
            event = asyncio.ensure_future(anext(watch))
            await asyncio.sleep(1)
            connection, since = watch.calls._connection, world.now()
            await world.until(lambda: connection.heard_at > since, within_s=4, what="a probe")
            programs.balanced = itertools.cycle(world.node_ids)
            world.pause(connection.node_id)
            async with asyncio.timeout(4):
                await writer.set(b"hot", b"news")
                assert (await event).value == b"news"

    simulate(story, "follower", addresses)


def test_search_for_the_leader_ends_with_the_call():
    """The client would wait for the silent nodes for longer than the call's timeout."""

    async def story(programs):
        for node_id in programs.world.node_ids:
            programs.world.clients.sockets.cut("client", node_id)
        async with programs.client() as client:
            began = programs.world.now()
            with pytest.raises(kvorum.UnavailableError):
                await client.set(b"hot", b"1", timeout_s=0.1)
            assert programs.world.now() - began < 0.15

    simulate(story, "leader", ALL)


@pytest.mark.slow
def test_idle_programs_cost_few_requests_and_connections(monkeypatch):
    """Behind one address. The time includes a round, which comes sooner here."""
    monkeypatch.setattr(times, "IDLE_S", 15)
    replies, received = Counter(), Connection._answer
    monkeypatch.setattr(Connection, "_answer", lambda each, reply: replies.update([each]) or received(each, reply))

    async def hold(db):
        async with db.lock("held"):
            await asyncio.Future()

    async def story(programs):
        programs.balanced = itertools.cycle(programs.world.node_ids)
        watcher, holder = dbs = programs.db(), programs.db()
        _tasks = [asyncio.ensure_future(each) for each in (anext(watcher.watch("hot")), hold(holder))]
        await asyncio.sleep(1)
        replies.clear()
        programs.dials.clear()
        await asyncio.sleep(20)
        for db, most in zip(dbs, (8, 10), strict=True):
            (pool,) = db.client.caller.nodes.pools.values()
            assert 5 <= sum(replies[each] for each in pool.all_connections) <= most
        assert len(programs.dials) <= 1  # for renewals

    simulate(story, "follower", ONE)


@pytest.mark.slow
@pytest.mark.parametrize(("addresses", "pause_s"), [(ALL, 5), (ALL, 3600), (ONE, 2)])
def test_quiet_program_follows_a_cluster_that_moves(addresses, pause_s):
    """The old nodes stay for five seconds, as the guarantees ask. The one address leads to an old node."""

    async def story(programs):
        world = programs.world

        async def write():
            while True:
                await client.set(b"k", b"v")
                await asyncio.sleep(pause_s)

        async with programs.client() as client:
            writing = asyncio.ensure_future(write())
            await asyncio.sleep(1)
            for _ in range(3):
                new = world.add_node()
                assert (await made(world, 0, Action.ADD, new)).ok
                await votes(world, new)
            await asyncio.sleep(5 if addresses == ALL else 5 + pause_s)
            writing.cancel()
            for old in sorted(range(3), key=lambda each: each == world.leader().node_id):
                world.clients.sockets.cut(old, "client")  # no closed connection tells the client
                assert (await made(world, new, Action.REMOVE, old)).ok
                world.retire(old)
            await client.set(b"k", b"moved")

    simulate(story, "leader", addresses)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_dial_to_a_frozen_leader_ends_as_soon_as_it_is_given_up(seed):
    """A waiter for a lock dials the leader like this. The seeds vary the time of the election."""

    async def story(programs):
        async with programs.client() as client:
            version = await client.get_read_version()
            await client.set(b"k", b"v")
            await asyncio.sleep(0.5)
            address = client.caller.nodes.pools[f"node-{programs.sick}:9090"].address
            frozen = asyncio.ensure_future(SICKNESSES["frozen"](programs.world, programs.sick, SICK_S))
            await asyncio.sleep(0)
            events, _ = await client.watch(from_version=version).poll([WatchRange(b"k")], version, 10)

            assert events
            assert asyncio.get_running_loop().time() - address.dials_left_at < times.USUAL_REPLY_S
            await frozen

    simulate(story, "leader", ALL, seed)
