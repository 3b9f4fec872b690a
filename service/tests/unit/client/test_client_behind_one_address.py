"""What only saves time never harms a program: blocking programs behind a tunnel or a balancer, on virtual time."""

import asyncio
import itertools
import math
import sys
from functools import partial
from random import Random

import pytest

import kvorum
from kvorum.security.accounts import Account, Grant, Right
from kvorum.thrift._spare_room import SpareRoom
from kvorum.thrift.settings import ThriftSettings
from kvorum_client import KvorumClient, PermissionDeniedError, Token
from kvorum_client._base import times
from kvorum_client._calls import direct, witnesses
from kvorum_client._connections import line
from kvorum_sim import edge, sockets
from kvorum_sim.blocking.host import Host, simulated_system
from kvorum_sim.blocking.threads import in_thread
from kvorum_sim.restarts import is_upgraded
from kvorum_sim.world import World

pytestmark = pytest.mark.slow

LIMIT = 12
OFTEN = witnesses.ROUNDS_BEFORE_DIAL + 16


class Site:
    """The nodes, the leader first. The address "one" leads to the next of `behind`."""

    def __init__(self, world):
        self.world, self.sockets = world, world.clients.sockets
        count = len(world.node_ids)
        self.nodes = [(world.leader().node_id + step) % count for step in range(count)]
        self.servers = [world.process(node_id).server for node_id in self.nodes]
        self.behind = itertools.repeat(self.nodes[1 % count])
        self.is_down = False
        self.dials, self.clients = [], []
        self.host = Host(world.loop)

    def client(self, endpoints=("one:9090",), **options):
        chance, connector = Random(len(self.clients)), self.host.lending(self._connect)
        new_id = partial(chance.randbytes, 16)
        options.setdefault("connections_max", 1)
        self.clients.append(
            KvorumClient(endpoints, connector=connector, random=chance, new_client_id=new_id, **options)
        )
        return self.clients[-1]

    def own(self, *places):
        return [f"node-{self.nodes[place]}:9090" for place in places]

    async def _connect(self, factory, host, port):
        self.dials.append(host)
        if host != "one":
            return await self.sockets.connect("program", factory, host, port)
        if self.is_down:
            raise ConnectionRefusedError
        return await self.sockets.connect("tunnel", factory, f"node-{next(self.behind)}", port)

    async def read(self, client, count=OFTEN):
        """Read in a blocking thread; gives how often witnesses have answered."""
        before = self._answers()
        await in_thread(lambda: [self.host.run(client.get(b"k")) for _ in range(count)])
        return self._answers() - before

    def _answers(self):
        return sum(server.edge.witness_method.ok for server in self.servers)

    async def connections(self, after_s=2 * line.LEND_S):
        await asyncio.sleep(after_s)
        return [server.connection_count for server in self.servers]

    def close_access(self, certificate="shop"):
        """The only user is the shop, and the tunnel shows this certificate."""
        shop = Account(grants=(Grant(Right.ADMIN),), certificates=("shop",))

        def opened(enter, connection):
            if connection.caller.address == "tunnel":
                connection.prove(f"certificate:{certificate}")
            return enter(connection)

        for server in self.servers:
            server.edge.access.load({b"shop": shop.encode()}, closed=True)
            server.opened = partial(opened, server.opened)


@pytest.fixture
def nodes():
    return 3


@pytest.fixture
def simulate(monkeypatch, nodes):
    monkeypatch.setattr(edge, "ThriftSettings", partial(ThriftSettings, connections_max=LIMIT))
    monkeypatch.setattr(witnesses, "CROWDED_S", math.inf)
    monkeypatch.setattr(sockets._Flow, "_piece", lambda _, size: size)  # an answer in pieces dismisses its witness
    world = World(1, nodes=nodes, edge=True)
    world.network.delay_s_max = 0.0005

    async def run(story):
        world.start_all()
        await world.until(lambda: world.leader() and is_upgraded(world), within_s=20, what="a leader")
        await asyncio.sleep(2)
        site = Site(world)
        await story(site)
        for client in site.clients:
            await client.close()

    with simulated_system():
        yield lambda story: world.run(run(story))


@pytest.mark.parametrize(
    ("url", "dials"), [("kvorum://one", False), ("kvorum://one?witnesses=true", True), ("kvorums://one", True)]
)
async def test_url_says_whether_witnesses_may_dial(url, dials):
    """A plain address may be an encrypted tunnel."""
    db = kvorum.connect_async(url)
    assert db.client._settings.dial_witnesses is dials
    await db.close()


@pytest.mark.parametrize("place", [0, 1], ids=["to the leader", "to a follower"])
def test_plain_program_stays_in_its_tunnel(simulate, place):
    """A program that may dial has witnesses, and so has one that names all members."""

    async def story(site):
        site.behind = itertools.repeat(site.nodes[place])
        assert await site.read(site.client()) == 0
        assert {*site.dials} == {"one"}
        assert await site.read(site.client(dial_witnesses=True), 3 * OFTEN) > 0
        assert await site.read(site.client(site.own(0, 1, 2))) > 0

    simulate(story)


@pytest.mark.parametrize("options", [{"dial_witnesses": True}, {"strategy": "round_robin"}], ids=str)
@pytest.mark.parametrize("token", [None, Token("of nobody")], ids=["anonymous", "useless token"])
def test_program_returns_to_the_tunnel_that_logs_in(simulate, options, token):
    """No call fails, whatever has led the program to the members' own addresses."""

    async def story(site):
        site.close_access()
        client = site.client(token=token, **options)
        await site.read(client)
        client.caller.seek_leader()
        await site.read(client)
        assert {*site.dials} > {"one"}
        site.dials.clear()
        await asyncio.sleep(times.REFRESH_S)
        await site.read(client)
        assert {*site.dials} <= {"one"}
        assert site.sockets.open_at("program") == 0

    simulate(story)


@pytest.mark.parametrize("nodes", [1, 3])
def test_calls_and_watches_wait_for_a_tunnel_that_restarts(simulate):
    """Meanwhile the members' own addresses refuse them."""

    async def story(site):
        site.close_access()
        client = site.client()
        async with client.watch(b"k") as watch:
            await client.set(b"k", b"1")
            await anext(watch)
            site.is_down = True
            site.sockets.reset("tunnel")
            site.world.loop.call_later(3, setattr, site, "is_down", False)
            event, _ = await asyncio.gather(anext(watch), client.set(b"k", b"2"))
        assert event.value == b"2"
        assert {*site.dials} > {"one"}

    simulate(story)


def test_login_that_every_address_refuses_fails_at_once(simulate):
    """The client does not go back and forth until its timeout."""

    async def story(site):
        site.close_access("stranger")
        client = site.client()
        client.caller.seek_leader()
        for _ in range(3):
            await asyncio.sleep(1)
            with pytest.raises(PermissionDeniedError):
                await asyncio.wait_for(client.get(b"k"), 0.5)

    simulate(story)


def test_program_waits_for_no_address_that_adds_no_login(simulate):
    """Its given address is gone, and its first call at a member's own address is forbidden."""

    async def story(site):
        everybody = Account(grants=(Grant(Right.READ),))
        for server in site.servers:
            server.edge.access.load({b"anonymous": everybody.encode()}, closed=True)
        client = site.client()
        await client.get(b"k")
        site.is_down = True
        site.sockets.reset("tunnel")
        await asyncio.sleep(0.1)
        with pytest.raises(PermissionDeniedError):
            await asyncio.wait_for(client.set(b"k", b"1"), 0.5)
        await asyncio.wait_for(client.get(b"k"), 0.5)

    simulate(story)


def test_program_with_public_rights_waits_for_no_tunnel(simulate):
    """Its given address is gone, and the members' own addresses serve its reads."""

    async def story(site):
        site.close_access()
        everybody = Account(grants=(Grant(Right.READ),))
        for server in site.servers:
            server.edge.access.load({b"anonymous": everybody.encode()}, closed=True)
        client = site.client()
        await client.get(b"k")
        site.is_down = True
        site.sockets.reset("tunnel")
        for _ in range(3):
            await site.read(client, 1)
            with pytest.raises(PermissionDeniedError):
                await asyncio.wait_for(client.set(b"k", b"1"), 0.5)

    simulate(story)


def test_witnesses_give_way_to_later_clients(simulate):
    """The readers go on at their given address, and have witnesses again when there is room."""

    async def story(site):
        site.behind = itertools.cycle(site.nodes[1:])
        readers = [site.client(dial_witnesses=True) for _ in range(8)]
        for reader in readers:
            await site.read(reader)
        assert await site.connections() == [LIMIT // 2, 4, 4]

        newcomers = [site.client(site.own(0)) for _ in range(LIMIT)]
        for newcomer in newcomers:
            await asyncio.gather(newcomer.get(b"k"), *(site.read(reader, 1) for reader in readers))
        assert (site.servers[0].connections_refused, site.servers[0].connections_displaced) == (0, LIMIT // 2)

        for newcomer in newcomers:
            await newcomer.close()
        await asyncio.sleep(times.SHUN.first_s)
        await site.read(readers[-1])
        await asyncio.sleep(times.REFRESH_S)
        assert await site.read(readers[-1]) > 0

    simulate(story)


def test_program_that_needs_the_leader_needs_no_spare_room(simulate):
    """The memory cache and the waiters for locks are such programs."""

    async def story(site):
        for _ in range(LIMIT // 2):
            await site.client(site.own(0)).get(b"k")
        client = site.client(dial_witnesses=True)
        await site.read(client)
        assert await site.connections() == [LIMIT // 2, 1, 0]
        client.caller.seek_leader()
        assert await site.connections() == [LIMIT // 2 + 1, 1, 0]

    simulate(story)


def test_node_that_says_nothing_of_its_room_gets_no_further_connection(simulate, monkeypatch):
    """Nodes of 0.9.0 could not take the room back. A URL with all members needs no room."""
    monkeypatch.setattr(SpareRoom, "is_offered", None)

    async def story(site):
        await site.read(site.client(dial_witnesses=True))
        assert {*site.dials} == {"one"}
        assert await site.read(site.client(site.own(0, 1, 2))) > 0

    simulate(story)


def test_threads_leave_one_connection_behind(simulate):
    """That one serves the witness."""

    async def story(site):
        client = site.client(dial_witnesses=True, connections_max=4)
        await asyncio.gather(*(site.read(client, 7) for _ in range(4)))
        assert (await site.connections())[1] > 2
        await asyncio.gather(*(site.read(client) for _ in range(4)))
        assert (await site.connections())[1:] == [1, 0]
        assert await site.read(client) > 0

    simulate(story)


class AlarmError(Exception):
    """As from a signal handler."""


def test_kept_exception_holds_no_connection(simulate):
    """A read with a witness is interrupted at the start of each function that deals with lines."""
    files = {module.__file__ for module in (direct, witnesses, line)}
    kept, struck = [], set()

    def interrupt(frame, *_):
        place = frame.f_code.co_name, frame.f_back.f_code.co_name
        if frame.f_code.co_filename in files and place not in struck:
            struck.add(place)
            raise AlarmError(place)

    def is_interrupted(site, client):
        sys.settrace(interrupt)
        try:
            site.host.run(client.get(b"k"))
        except AlarmError as alarm:
            kept.append(alarm)
            return True
        finally:
            sys.settrace(None)
        return False

    async def story(site):
        client = site.client(site.own(0, 1, 2))
        await site.read(client)
        while await in_thread(partial(is_interrupted, site, client)):
            was_waiting = kept[-1].args[0][0] in {"exchange", "receive"}
            await asyncio.sleep(line.LEND_S + (0 if was_waiting else line.STUCK_S + line.LEND_S))
            opened = [each for pool in client.caller.nodes.pools.values() for each in pool.all_connections]
            assert not any(each.lent for each in opened), kept[-1]
            assert await site.read(client, 8) > 0
        assert {("receive", "confirms"), ("give_back", "confirms"), ("give_back", "_exchange")} <= struck

    simulate(story)
