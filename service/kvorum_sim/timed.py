"""Clients that write, read and watch at a steady pace, and note how long each call and each event took."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_client import KvorumError, WatchRange
from kvorum_sim.linearizability import Kind, Operation, Outcome

if TYPE_CHECKING:
    from kvorum_client import Watch
    from kvorum_sim.world import World

KEY: Final = b"timed"
BUSY_PAUSE_S: Final = 0.1
CALM_PAUSE_S: Final = 1.0
"""Between two calls. Waiting for a node to return would otherwise be most of a history's cost."""
WRITES_MIN: Final = 2
"""The first write may precede the start of the watch."""
HEARD_S: Final = 10.0
"""At the end, the watch has this long to hear of the last write."""


class Wait(NamedTuple):
    """A call, or an event on its way from the first node that applied it."""

    what: str
    begun: float
    ended: float

    @property
    def seconds(self) -> float:
        """How long it took."""
        return self.ended - self.begun


class TimedClient:
    """One client with the default settings. None of its calls may fail."""

    def __init__(self, world: World, place: str, endpoints: list[str]) -> None:
        assert world.clients is not None, "a world with an edge"
        self._world = world
        self._place = place
        self._client = world.clients.new_client(place, endpoints, f"{world.seed} {place}")
        self._watch: Watch | None = None
        self._heard: set[bytes | None] = set()
        self.pause_s = BUSY_PAUSE_S
        self.stopping = False
        self.last_call = 0.0
        """When a call last succeeded."""
        self.waits: list[Wait] = []

    @property
    def watched_at(self) -> str | None:
        """The endpoint at which its watch waits."""
        return None if self._watch is None else self._watch.endpoint

    async def run(self) -> None:
        """Go on until `stopping`."""
        await asyncio.gather(self._call(), self._follow())

    async def _call(self) -> None:
        world = self._world
        value, writes = None, 0
        while not self.stopping or writes < WRITES_MIN:
            writes += 1
            value = f"{self._place} {len(self.waits)}".encode()
            for kind, argument in ((Kind.SET, value), (Kind.GET, None)):
                begun = world.now()
                try:
                    result = await (self._client.set(KEY, value) if argument else self._client.get(KEY))
                except KvorumError as problem:
                    world.violated(f"a {kind} of {self._place} fails: {problem}")
                self.waits.append(Wait(f"a {kind} of {self._place}", begun, world.now()))
                self.last_call = world.now()
                world.outcomes[Outcome.OK] += 1
                world.note(Operation(0, KEY, kind, argument, result, begun, world.now(), Outcome.OK))
                await asyncio.sleep(self.pause_s * world.chance.uniform(0.5, 1.5))
        await world.until(lambda: value in self._heard, within_s=HEARD_S, what=f"the last event for {self._place}")
        await self._client.close()

    async def _follow(self) -> None:
        world = self._world
        self._watch = self._client.watch(ranges=[WatchRange(KEY, KEY + b"\x00")])
        try:
            async with self._watch as watch:
                async for event in watch:
                    self._heard.add(event.value)
                    self.waits.append(
                        Wait(f"an event for {self._place}", world.first_applied[event.version], world.now())
                    )
        except KvorumError as problem:
            if not self.stopping:
                world.violated(f"the watch of {self._place} ends: {problem}")
