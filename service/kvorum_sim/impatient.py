"""
A client that gives writes up while they are held back on their way, and goes on before they are released.

`abandoned` checks what came of its calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from typing import TYPE_CHECKING, Final

from kvorum_client import InvalidRequestError, KvorumError
from kvorum_sim import sicknesses
from kvorum_sim.abandoned import Step
from kvorum_sim.linearizability import Outcome
from kvorum_sim.restarts import victim
from kvorum_sim.sockets import SERVICE

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from kvorum_sim.world import World

ROUNDS: Final = (1, 1, 2)
"""A second round finds the client as the first one has left it."""
WRITES: Final = (1, 2, 4, 12)
"""How many writes are under way at once."""
PATIENCES_S: Final = (0.001, 0.05, 0.3)
HELD_S: Final = (0.4, 1.0, 1.6)


class Impatient:
    """One such client, with all addresses or with that of the balancer."""

    def __init__(self, world: World) -> None:
        assert world.clients is not None, "a world with an edge"
        self._world, self._sockets, self._ledger = world, world.clients.sockets, world.clients.ledger
        self._place = f"impatient {len(self._ledger.clients)}"
        self._chance = random.Random(f"{world.seed} {self._place}")
        self._steps: list[Step] = []
        self._ledger.clients.append(self._steps)
        known = [f"node-{node_id}:9090" for node_id in world.node_ids]
        endpoints = self._chance.choice((known, known, [f"{SERVICE}:9090"]))
        seed = f"{world.seed} {self._place} client"
        self._client = world.clients.new_client(self._place, endpoints, seed, timeout_s=4.0, attempt_timeout_s=0.5)

    async def run(self) -> bool:
        """Play all rounds; returns whether a write was given up."""
        async with self._client:
            await self._write()
            for _ in range(self._chance.choice(ROUNDS)):
                await asyncio.gather(self._hold_back(), self._flood())
        return any(step.is_write and step.outcome == Outcome.UNKNOWN for step in self._steps)

    async def _hold_back(self) -> None:
        """Keep the next writes on their connection, in a frozen node, or in a log that hangs."""
        seconds, process = self._chance.choice(HELD_S), victim(self._world)
        where = self._chance.choice(("connection", "connection", "frozen", "hung log"))
        if where == "connection" or process is None or self._world.sparing:
            self._sockets.hold(self._place, seconds)
            await asyncio.sleep(seconds)
        else:
            await sicknesses.ALL[where](self._world, process.node_id, seconds)

    async def _flood(self) -> None:
        """Begin several writes at once. The first one is always given up, and a third of the others are awaited."""
        others = range(self._chance.choice(WRITES) - 1)
        await asyncio.gather(
            self._give_up(), *(self._write() if self._chance.random() < 1 / 3 else self._give_up() for _ in others)
        )

    async def _give_up(self) -> None:
        """Give a write up, and go on with a read of its key or with another write. That may be cancelled too."""
        chance, write = self._chance, self._begin()
        patience_s = chance.choice(PATIENCES_S)
        if chance.random() < 0.5:
            await self._end(write, self._client.set(write.key, b"", timeout_s=patience_s))
        else:
            await self._cancel(self._end(write, self._client.set(write.key, b"")), patience_s)
        if chance.random() < 0.3:
            await self._cancel(self._write(), chance.choice(PATIENCES_S))
        if chance.random() < 0.5:
            await self._write()
        else:
            await self._end(self._begin(write.key), self._client.get(write.key))

    @staticmethod
    async def _cancel(call: Awaitable[None], after_s: float) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(call, after_s)

    async def _write(self) -> None:
        write = self._begin()
        await self._end(write, self._client.set(write.key, b""))

    def _begin(self, read: bytes | None = None) -> Step:
        """Note a read of this key, or a write of a new one."""
        key = read or f"{self._place}, write {len(self._steps)}".encode()
        self._steps.append(Step(key, read is None, self._ledger.moment()))
        return self._steps[-1]

    async def _end(self, step: Step, call: Awaitable[bytes | None]) -> None:
        try:
            step.found = await call is not None
            step.outcome = Outcome.OK
        except InvalidRequestError as problem:
            self._world.violated(f"{step} was awaited, and is refused: {problem}")
        except KvorumError as problem:
            step.outcome = Outcome.FAILED if problem.outcome_known else Outcome.UNKNOWN
        finally:
            step.ended = self._ledger.moment()
            self._world.remark(str(step))
