"""Blocking programs that call both the store and the memory cache."""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

from kvorum_client import KvorumError
from kvorum_sim.cache.programs import DEFECTS, KEYS, Program
from kvorum_sim.linearizability import Kind, Operation, Outcome

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from kvorum.core.ids import NodeId
    from kvorum_sim.cache.programs import Record

STORE_READS: Final = ("get", "getMany", "getRange")
PAUSE_S: Final = 0.1
"""Between two random calls. An idle program would lose its lines."""
INTERRUPTED: Final = 0.1
"""Share of the random calls that are interrupted within a round trip."""

_INSTANT_S: Final = 1e-5
"""A read that begins at the very time when a write returns would count as concurrent."""
_WEIGHTS: Final = dict.fromkeys((*STORE_READS, "store", "SET", "plain read"), 3) | dict.fromkeys(
    ("DELETE", "ADD", "INCREMENT_OR_ADD", "strict read"), 1
)


class Caller(Program):
    """Its calls of the store go into the world's history."""

    def __init__(self, record: Record, number: int, endpoints: Iterable[str]) -> None:
        super().__init__(record, f"caller {number}", [*endpoints], blocks=True)
        self._number = number
        self._direct = self._cache._caller  # noqa: SLF001 - episodes need its lines
        self.nodes = self._direct.nodes

    async def lend_lines(self) -> None:
        """Have the loop lend its idle connections, as it does after each of its calls."""
        assert self._host is not None
        self._direct._lend(self._host)  # noqa: SLF001 - a call for that purpose could hang
        await asyncio.sleep(0)

    async def read(self, method: str, keys: Sequence[bytes], patience_s: float = math.inf) -> None:
        """Read these sorted keys of the store, or one of them with ``get``. The thread is interrupted after a time."""
        world, invoked = self._world, self._world.now()
        try:
            async with asyncio.timeout(None if patience_s == math.inf else patience_s):
                found = await self._run(self._look_up(method, keys))
        except DEFECTS as problem:
            world.violated(f"{method} of {self.place} is refused: {problem!r}")
        except KvorumError, TimeoutError:
            world.outcomes[Outcome.FAILED] += 1
            return
        world.outcomes[Outcome.OK] += 1
        for key, value in found.items():
            world.note(Operation(self._number, key, Kind.GET, None, value, invoked, world.now(), Outcome.OK))

    async def _look_up(self, method: str, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        if method == "get":
            key = self._chance.choice(keys)
            return {key: await self.client.get(key)}
        if method == "getMany":
            return dict(zip(keys, await self.client.get_many(keys), strict=True))
        pairs = await self.client.get_range(keys[0], keys[-1] + b"\0")
        return dict.fromkeys(keys) | {pair.key: pair.value for pair in pairs}

    async def _work(self) -> None:
        chance, world = self._chance, self._world
        while not self._record.stopping:
            await asyncio.sleep(chance.expovariate(1 / PAUSE_S))
            (kind,) = chance.choices([*_WEIGHTS], [*_WEIGHTS.values()])
            round_trip_s = 2 * world.network.delay_s_max
            patience_s = chance.uniform(0, round_trip_s) if chance.random() < INTERRUPTED else math.inf
            if kind in STORE_READS:
                await self.read(kind, KEYS, patience_s)
            elif kind == "store":
                await store(self._record, chance.choice(world.node_ids), chance.choice(KEYS))
            else:
                await self.call(kind, b"" if kind == "ADD" else chance.choice(KEYS), patience_s)


async def store(record: Record, node_id: NodeId, key: bytes) -> None:
    """Write a new value through a node, as client 0. So no caller learns of another leader by it."""
    await record.world.set(0, node_id, key, b"%d" % record.moment().order)
    await asyncio.sleep(_INSTANT_S)
