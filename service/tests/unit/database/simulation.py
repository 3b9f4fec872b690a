"""Programs that use the real `AsyncDatabase`, on three simulated nodes and virtual time."""

from __future__ import annotations

import asyncio
import functools
import inspect
import random

import kvorum
from kvorum.core.cluster_version import NEWEST
from kvorum_client import KvorumClient, Observer
from kvorum_client.database.values.codecs import codec_named
from kvorum_sim.world import World


class Site:
    """A cluster, and programs that use it."""

    def __init__(self, seed=1):
        self.world = World(seed, edge=True)
        self.inside = []
        """Names of the programs that are in their block."""
        self.entered = []

    async def start(self):
        for node in self.world.node_ids:
            self.world.start(node)
        await self.until(lambda: (leader := self.world.leader()) and leader.executor.cluster_version == NEWEST)

    def stop(self):
        for node in self.world.node_ids:
            self.world.crash(node)

    async def copy_volumes(self):
        self.stop()
        copies = {node: self.world.disk(node).copy() for node in self.world.node_ids}
        await self.start()
        return copies

    async def revert_volumes(self, copies):
        """Committed entries vanish, so the world's own checks must end."""
        self.stop()
        for node, copied in copies.items():
            self.world.restore(node, copied)
        self.world.violated = lambda *_: None
        self.world._inspectors.clear()
        await self.start()

    async def until(self, condition, within_s=10):
        await self.world.until(condition, within_s=within_s, what=inspect.getsource(condition))

    def connect(self, name):
        chance = random.Random(name)
        client = KvorumClient(
            [f"node-{node}:9090" for node in self.world.node_ids],
            connector=functools.partial(self.world.clients.sockets.connect, name),
            random=chance,
            new_client_id=lambda: chance.randbytes(16),
        )
        return kvorum.AsyncDatabase(client, kvorum.Subspace(), codec_named("json"))

    def cut(self, name, how="cut"):
        for node in self.world.node_ids:
            getattr(self.world.clients.sockets, how)(name, node)
            getattr(self.world.clients.sockets, how)(node, name)

    async def ask(self, name, **options):
        """Start a program that holds the lock until its task is cancelled."""

        async def hold():
            async with self.connect(name).lock("job", **options):
                self.entered.append(name)
                self.inside.append(name)
                try:
                    assert self.inside == [name]
                    await asyncio.Event().wait()
                finally:
                    self.inside.remove(name)

        task = asyncio.create_task(hold())
        await asyncio.sleep(0.8)
        return task

    async def queue(self):
        async with self.connect(f"operator at {self.world.now()}") as db:
            return await db.client.get_range(family="kvorum.locks")


class Counter(Observer):
    def __init__(self):
        self.methods = []

    def call_begun(self, method, family):
        self.methods.append(method)

    async def of(self, call):
        self.methods.clear()
        await call
        return self.methods.copy()


async def connect(site, name, **options):
    """A database that has heard of the cluster, and what counts its requests."""
    chance, counter = random.Random(name), Counter()
    client = KvorumClient(
        [f"node-{node}:9090" for node in site.world.node_ids],
        connector=functools.partial(site.world.clients.sockets.connect, name),
        random=chance,
        new_client_id=lambda: chance.randbytes(16),
        observer=counter,
        **options,
    )
    await client.ping()
    await asyncio.sleep(0.1)
    return kvorum.AsyncDatabase(client, kvorum.Subspace(), codec_named("json")), counter


def simulated(story):
    """Run an async test on a site of its own."""

    def test(**parameters):
        async def played():
            await site.start()
            await story(site, **parameters)

        site = Site()
        site.world.run(played())

    test.__doc__ = story.__doc__
    test.__signature__ = inspect.Signature([*inspect.signature(story).parameters.values()][1:])
    test.is_simulated = True
    return test
