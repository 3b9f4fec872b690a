"""No write of the memory cache is done twice, whatever becomes of its reply. Three real nodes run on virtual time."""

from __future__ import annotations

import asyncio
import math
import pickle

import pytest

import kvorum
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.machine import TransferAsked
from kvorum_client import UnavailableError
from kvorum_client.backends._caches.choice import open_cache
from kvorum_client.backends._caches.interface import CacheSetup
from kvorum_client.backends.values import Values
from kvorum_client.toolkit import codec_named
from kvorum_sim.blocking.host import Host, simulated_system
from kvorum_sim.blocking.threads import in_thread
from kvorum_sim.sockets import SERVICE
from kvorum_sim.world import World
from tests.support.worlds import settled

FOREVER = math.inf
KEY = ("price",)
LATE_S = 0.1
ONE, FIVE = pickle.dumps(1), pickle.dumps(5)

WRITES = {
    # name: the call, the value before it, its result, and its result if it is dropped
    "set": (("set", KEY, FIVE, FOREVER), None, True, False),
    "set_many": (("set_many", {KEY: FIVE}, FOREVER), None, set(), {KEY}),
    "add": (("add", KEY, FIVE, FOREVER), None, True, False),
    "increment": (("increment", KEY, 4), b"1", 5, None),
    "increment or add": (("increment", KEY, 5, FOREVER), None, 5, 5),
    "touch": (("touch", KEY, FOREVER), FIVE, True, False),
}


class Site:
    """A program that reaches one node. Its coroutines run in the caller's thread, or else on the loop."""

    def __init__(self, world, place, node_id, *, on_loop=False, ignored=()):
        self.place, self.sockets, host = place, world.clients.sockets, Host(world.loop)
        self.sockets.tunnels[place] = node_id
        client = world.clients.new_client(place, [f"{SERVICE}:9090"], place, host, timeout_s=2)
        db = kvorum.AsyncDatabase(client, kvorum.Subspace(("shop",)), codec_named("bytes"))
        self.run = host.call if on_loop else host.run
        setup = CacheSetup(Values(db), (FOREVER, FOREVER), pickle, self._run, ignored)
        self.cache = open_cache(setup, is_in_memory=True)

    def _run(self, work):
        return self.run(work)

    async def call(self, method, *arguments):
        return await in_thread(lambda: getattr(self.cache, method)(*arguments))

    async def warm_up(self):
        for _ in range(2):
            await asyncio.sleep(LATE_S)
            await self.call("set", ("warm",), ONE, FOREVER)

    async def begin_unanswered(self, *call):
        """The first request arrives at once, and any further one late."""
        self.sockets.cut(self.sockets.tunnels[self.place], self.place)
        write = asyncio.ensure_future(self.call(*call))
        await asyncio.sleep(LATE_S / 10)
        self.sockets.hold(self.place, 2 * LATE_S)
        await asyncio.sleep(LATE_S)
        return write

    def heal(self):
        self.sockets.heal(self.sockets.tunnels[self.place], self.place)


def play(story, **options):
    """Run a story with a writer at the leader, and another program at a follower."""
    world = World(1, nodes=3, edge=True)
    world.network.delay_s_max = 0.001

    async def run():
        await settled(world)
        leader = world.leader().node_id
        writer, other = Site(world, "writer", leader, **options), Site(world, "other", (leader + 1) % 3)
        await writer.warm_up()
        await story(world, writer, other)

    with simulated_system():
        world.run(run())


async def change_leader(world):
    old = world.leader()
    old.consensus.manager.feed(TransferAsked((old.node_id + 1) % 3))
    await world.until(lambda: world.leader() not in (old, None), within_s=5, what="the next leader")


@pytest.mark.parametrize("on_loop", [False, True])
@pytest.mark.parametrize("mishap", ["late reply", "lost reply", "failover"])
@pytest.mark.parametrize("name", WRITES)
def test_write_that_another_program_has_undone_stays_undone(name, mishap, on_loop):
    """The leader that has done it gives its result. Under the next leader it is dropped."""
    call, before, result, if_dropped = WRITES[name]

    async def story(world, writer, other):
        if before:
            await other.call("set", KEY, before, FOREVER)
        write = await writer.begin_unanswered(*call)
        assert await other.call("get", KEY) == FIVE
        await other.call("remove_many", [KEY])
        if mishap == "failover":
            await change_leader(world)
        if before:
            await other.call("set", KEY, b"1", FOREVER)
        if mishap != "late reply":
            writer.sockets.reset(writer.place)
        writer.heal()

        assert await write == (if_dropped if mishap == "failover" else result)
        assert await other.call("get", KEY) == (before and ONE)

    play(story, on_loop=on_loop)


@pytest.mark.parametrize("call", [("set", KEY, FIVE, FOREVER), ("remove_many", [KEY]), ("clear",)])
def test_write_in_doubt_leaves_no_older_value_at_the_next_leader(call):
    """The writer cannot know that its first attempt has met that leader, and did nothing."""

    async def story(world, writer, other):
        await change_leader(world)
        await other.call("set", KEY, ONE, FOREVER)
        write = await writer.begin_unanswered(*call)
        writer.sockets.reset(writer.place)
        writer.heal()
        await write

        assert await other.call("get", KEY) is None

    play(story)


def test_first_set_under_a_new_leader_is_stored_although_its_reply_is_late():
    """That reply says that nothing was done."""

    async def story(world, writer, other):
        await change_leader(world)
        write = await writer.begin_unanswered("set", KEY, FIVE, FOREVER)
        writer.heal()

        assert (await write, await other.call("get", KEY)) == (True, FIVE)

    play(story)


@pytest.mark.parametrize("name", ["set", "add"])
@pytest.mark.parametrize("is_at_leader", [True, False])
def test_write_that_begins_after_the_leader_was_killed_is_stored(name, is_at_leader):
    """An idle connection that has ended puts no write in doubt."""

    async def story(world, writer, other):
        site = writer if is_at_leader else other
        await site.warm_up()
        world.crash(world.leader().node_id, power=True)
        writer.sockets.tunnels[writer.place] = other.sockets.tunnels[other.place]
        await asyncio.sleep(LATE_S / 10)

        assert (await site.call(name, KEY, FIVE, FOREVER), await other.call("get", KEY)) == (True, FIVE)

    play(story)


def test_leader_that_steps_aside_does_not_deny_a_write_that_it_has_done():
    """The write waits for its quorum when the node sends its clients away."""

    async def story(world, writer, other):
        old = world.leader()
        followers = [node_id for node_id in world.node_ids if node_id != old.node_id]
        for follower in followers:
            world.cut(follower, old.node_id)
        write = await writer.begin_unanswered("set", KEY, FIVE, FOREVER)
        old.server.step_aside(lambda: Refusal(ErrorCode.UNAVAILABLE, "this node has stepped aside"))
        old.server.step_aside(None)
        for follower in followers:
            world.heal(follower, old.node_id)
        assert await other.call("remove_many", [KEY]) == 1
        await change_leader(world)
        writer.heal()

        assert (await write, await other.call("get", KEY)) == (False, None)

    play(story)


def test_set_that_a_breaker_does_not_finish_never_overtakes_the_next_write():
    """Its prepared request is still on its way, and the site ignores the error."""

    def refuse(work):
        work.close()
        text = "not tried"
        raise UnavailableError(text)

    async def story(_, writer, other):
        usual, writer.run = writer.run, refuse
        writer.sockets.hold(writer.place, 3 * LATE_S)
        await writer.call("set", KEY, FIVE, FOREVER)
        writer.run = usual
        await writer.call("remove_many", [KEY])
        await asyncio.sleep(3 * LATE_S)

        assert await other.call("get", KEY) is None

    play(story, ignored=(UnavailableError,))
