"""The client against real nodes on virtual time: slow links, connections that die without a word, outages."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import math
from collections import deque
from random import Random

import pytest

from kvorum.core.cluster_version import EXTENDED_OPERATIONS
from kvorum_client import KvorumClient, ReadTimeoutError, UnavailableError
from kvorum_sim.world import World

MB = 1_000_000


class Tunnel(asyncio.Protocol):
    """One connection through a proxy that takes any amount at once, and passes it on at the rate of its link."""

    def __init__(self, link: Link, protocol: asyncio.Protocol) -> None:
        self.link, self.protocol = link, protocol
        self.dead = False
        self.up, self.down = deque(), deque()

    def connection_made(self, transport) -> None:
        self.transport = transport
        self.abort, self.get_extra_info = transport.abort, transport.get_extra_info
        self.is_closing = transport.is_closing
        self.protocol.connection_made(self)

    def connection_lost(self, exc) -> None:
        self.dead = True
        self.protocol.connection_lost(exc)

    def write(self, data: bytes) -> None:
        self._carry(self.up, data, self.transport.write)

    def data_received(self, data: bytes) -> None:
        self.link.received += len(data)
        self._carry(self.down, data, self.protocol.data_received)

    def _carry(self, queue: deque, data: bytes, deliver) -> None:
        def book() -> None:
            self.link.world.loop.call_later(len(queue[0]) / self.link.bytes_per_s, arrive)

        def arrive() -> None:
            if not self.dead:
                deliver(queue[0])
            queue.popleft()
            if queue:
                book()

        was_idle = not queue
        queue.extend(data[at : at + 50_000] for at in range(0, len(data), 50_000))
        if was_idle:
            book()


class Link:
    """What lies between clients and a world's nodes."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.bytes_per_s = math.inf
        self.received = 0
        self.tunnels: list[Tunnel] = []
        self.clients: list[KvorumClient] = []
        self.full = False

    def client(self, *node_ids: int, **options) -> KvorumClient:
        chance = Random(len(self.clients))
        endpoints = [f"node-{node_id}:9090" for node_id in node_ids or self.world.node_ids]
        made = KvorumClient(
            endpoints, connector=self._connect, random=chance, new_client_id=lambda: chance.randbytes(16), **options
        )
        self.clients.append(made)
        return made

    async def _connect(self, factory, host: str, port: int):
        if self.full:
            raise ConnectionResetError
        sockets = self.world.clients.sockets
        _, tunnel = await sockets.connect("client", lambda: Tunnel(self, factory()), host, port)
        self.tunnels.append(tunnel)
        return tunnel, tunnel.protocol

    def forget_connections(self) -> None:
        """As a NAT does: nothing passes any more, and nobody is told. New connections work."""
        for tunnel in self.tunnels:
            tunnel.dead = True

    async def fill_pools(self, client: KvorumClient) -> None:
        while sum(not tunnel.dead for tunnel in self.tunnels) < 8:
            await asyncio.gather(*(client.get(b"k") for _ in range(20)))

    async def outage(self, seconds: float) -> None:
        for node_id in self.world.node_ids:
            self.world.crash(node_id, power=True)
        await asyncio.sleep(seconds)
        self.world.start_all()


def simulated(nodes: int):
    """Run an async test in a world of so many nodes; its first argument is the `Link`."""

    def wrap(story):
        @functools.wraps(story)
        def test(**arguments) -> None:
            world = World(1, nodes=nodes, edge=True)
            world.network.delay_s_max = 0.002

            async def run() -> None:
                world.start_all()
                able = lambda: (it := world.leader()) and it.executor.cluster_version >= EXTENDED_OPERATIONS  # noqa: E731
                await world.until(able, within_s=10, what="a leader that knows leases")
                link = Link(world)
                async with asyncio.timeout(1000):
                    await story(link, **arguments)
                for client in link.clients:
                    await client.close()

            world.run(run())

        test.__signature__ = inspect.Signature([*inspect.signature(story).parameters.values()][1:])
        return test

    return wrap


@simulated(nodes=1)
async def test_node_names_its_cluster(link):
    """As text, which every old client can skip."""
    status = await link.client().status()

    assert status.cluster_id == link.world.leader().consensus.standing.cluster_id.hex()


# --- slow links ---


@pytest.mark.slow
@pytest.mark.parametrize("what", ["write", "read", "behind a read", "watch"])
@simulated(nodes=3)
async def test_transfer_that_takes_most_of_the_timeout_is_made_once(link, what):
    """Twenty seconds of 25, far beyond the time of an attempt and of a watch's wait."""
    client = link.client(timeout_s=25, connections_max=1)
    version = await client.get_read_version()
    value = bytes(MB)
    await client.set(b"k", b"" if what == "write" else value)
    link.bytes_per_s = MB / 20

    match what:
        case "write":
            await client.set(b"k", value)
            assert [len(attempts) for attempts in link.world.clients.attempts.values()] == [1, 1]
        case "read":
            assert await client.get(b"k") == value
        case "behind a read":
            assert await asyncio.gather(client.get(b"k"), client.get(b"none")) == [value, None]
        case "watch":
            async with client.watch(from_version=version) as events:
                assert (await anext(events)).value == value
    assert link.received < 1.1 * MB


@simulated(nodes=1)
async def test_progress_does_not_lengthen_the_timeout(link):
    """A reply that trickles for longer ends the call on time."""
    client = link.client(timeout_s=8)
    await client.set(b"k", bytes(MB))
    link.bytes_per_s = MB / 20
    begun = link.world.now()

    with pytest.raises(ReadTimeoutError):
        await client.get(b"k")
    assert link.world.now() - begun == pytest.approx(8, abs=0.1)


# --- dead connections ---


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, MB])
@pytest.mark.parametrize("given", [(0,), (0, 1, 2)])
@simulated(nodes=3)
async def test_connections_that_died_together_cost_one_attempt(link, given, size):
    """Also for a write so large that it might only be slow."""
    client = link.client(*given)
    await link.fill_pools(client)
    link.forget_connections()
    begun = link.world.now()

    await client.set(b"k", bytes(size))
    for _ in range(5):
        await asyncio.gather(*(client.get(b"other") for _ in range(10)))

    assert link.world.now() - begun < 5.5 + 2


@simulated(nodes=1)
async def test_dead_connections_are_found_although_the_program_cancels_its_calls(link):
    """Its own timeout is shorter than an attempt, so it never sees one end."""
    client = link.client()
    await link.fill_pools(client)
    link.forget_connections()
    answered = []
    for _ in range(10):
        with contextlib.suppress(TimeoutError):
            answered.append(await asyncio.wait_for(client.get(b"k"), 2))

    assert len(answered) == 9


# --- renewals ---


@pytest.mark.slow
@pytest.mark.parametrize("busy_with", ["large writes", "large reads", "a full connection"])
@simulated(nodes=3)
async def test_renewals_wait_for_no_other_call(link, busy_with):
    """The one connection that the client may have is taken for many times the life of the lease."""
    client = link.client(timeout_s=60, connections_max=1, in_flight_max=1 if busy_with == "a full connection" else 256)
    await client.set(b"k", bytes(MB))
    lease = await client.grant_lease(1)
    link.bytes_per_s = MB / 5
    calls = [client.set(b"k", bytes(MB)) if busy_with == "large writes" else client.get(b"k") for _ in range(2)]
    busy = asyncio.gather(*calls)
    watching = asyncio.ensure_future(anext(client.watch(b"nothing")))

    renewals = 0
    while not busy.done():
        await asyncio.sleep(0.3)
        assert await client.renew_lease(lease, timeout_s=0.2) == 1
        renewals += 1
    await busy
    watching.cancel()
    assert renewals > 25


@simulated(nodes=1)
async def test_renewals_share_a_connection_at_a_node_that_takes_no_more(link):
    """Better behind other calls than never."""
    client = link.client()
    lease = await client.grant_lease(1)
    link.full = True

    for _ in range(10):
        await asyncio.sleep(0.3)
        assert await client.renew_lease(lease, timeout_s=0.2) == 1


# --- watches ---


@pytest.mark.parametrize("age_s", [0, 0.1, 11])
@pytest.mark.parametrize("resumed", [False, True])
@simulated(nodes=1)
async def test_watch_of_any_age_outlasts_an_outage(link, resumed, age_s):
    """Also before its first reply, and before its first request."""
    client = link.client(timeout_s=2)
    async with client.watch(from_version=await client.get_read_version() if resumed else None) as events:
        waiting = asyncio.ensure_future(anext(events))
        if age_s:
            await asyncio.sleep(age_s)
        await link.outage(20)
        await link.client().set(b"after", b"1")

        assert (await waiting).key == b"after"


@pytest.mark.slow
@simulated(nodes=1)
async def test_watch_outlasts_an_outage_that_is_longer_than_history_is_kept(link):
    """Writes to other keys have moved the cluster beyond the watch's position just before."""
    client = link.client()
    async with client.watch(b"after") as events:
        waiting = asyncio.ensure_future(anext(events))
        for _ in range(5):
            await client.set(b"other", b"1")
            await asyncio.sleep(1)
        await link.outage(400)
        await asyncio.sleep(30)
        await client.set(b"after", b"1")

        assert (await waiting).key == b"after"


@simulated(nodes=1)
async def test_watch_of_a_client_that_never_reached_its_cluster_says_so(link):
    """A wrong address is no outage."""
    async with link.client(7, timeout_s=2).watch(from_version=1) as events:
        with pytest.raises(UnavailableError, match="cannot connect"):
            await anext(events)


@pytest.mark.parametrize("resumed", [False, True])
@pytest.mark.parametrize("how", [{"consistency": "local"}, {"max_age_s": 30}], ids=str)
@simulated(nodes=3)
async def test_read_after_a_watch_is_not_older_than_its_start(link, how, resumed):
    """One follower lags, and reads go to each node in turn."""
    world = link.world
    writer, reader = link.client(), link.client(strategy="round_robin", **how)
    leader = world.leader().node_id
    lagging = (leader + 1) % 3
    for value in (b"1", b"2"):
        for _ in range(6):
            await reader.get(b"k")
        world.cut(leader, lagging)
        world.loop.call_later(0.3, world.heal, leader, lagging)
        await writer.set(b"k", value)

        events = reader.watch(from_version=await writer.get_read_version() if resumed else None)
        assert [await reader.get_range(b"k") for _ in range(3)] == [[(b"k", value)]] * 3
        events.close()
        await asyncio.sleep(1)


@simulated(nodes=3)
async def test_local_reads_need_no_leader_once_a_node_has_caught_up_with_a_watch(link):
    """The check is made once on each connection."""
    world = link.world
    follower = (world.leader().node_id + 1) % 3
    client = link.client(follower, consistency="local", connections_max=1, timeout_s=1)
    await client.set(b"k", b"v")
    async with client.watch():
        await client.get(b"k")
        for node_id in world.node_ids:
            if node_id != follower:
                world.crash(node_id)

        assert await client.get(b"k") == b"v"


@pytest.mark.slow
@simulated(nodes=1)
async def test_watch_that_is_not_read_holds_two_replies(link):
    """The rest waits in the cluster."""
    client = link.client()
    async with client.watch() as events:
        for _ in range(12):
            await client.set(b"k", bytes(MB))
            if not link.received // MB:
                await anext(events)
        await asyncio.sleep(5)

        assert 2 * MB < link.received < 3 * MB
