"""
Programs that keep a copy of some keys as the guide says: begin a watch, then read.

Every change must be in what was read or in what the watch gives, at any consistency and over any outage.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.operations import Consistency
from kvorum_client import KvorumError
from kvorum_sim.probes import Probe
from kvorum_sim.programs.databases import CODEC, NEVER, SPACE, open_database

if TYPE_CHECKING:
    from kvorum.core.ids import Index
    from kvorum_client.database.aio import AsyncDatabase
    from kvorum_sim.model import Reference
    from kvorum_sim.world import World

KEEPERS: Final[tuple[tuple[str, dict[str, Any]], ...]] = (
    ("session", {"consistency": Consistency.LOCAL, "strategy": "round_robin"}),
    ("session", {"max_age_s": 2.0, "strategy": "round_robin"}),
    ("fenced", {}),
)
"""What each program copies, and how it reads."""
LIVES_S: Final = (0.3, 0.3, 1.0, 15.0)
"""How long it uses one watch."""
HEARD_S: Final = 20.0
"""After the last fault, every watch must hear of the last write within this time."""


@dataclass(slots=True)
class _Copy:
    """What one watch, and the read after its beginning, have given."""

    keeper: int
    after: Index
    upto: Index
    read: dict[bytes, Any] | None = None
    changes: list[tuple[bytes, Any]] = field(default_factory=list)


class Copies:
    """All programs that watch in one history."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._copies: list[_Copy] = []
        self._newest: dict[int, _Copy] = {}
        self._stopping = False

    async def run(self) -> None:
        """Run all programs until `finish`."""
        await asyncio.gather(*(self._program(number) for number in range(len(KEEPERS))))

    async def _program(self, number: int) -> None:
        world, (start, options) = self._world, KEEPERS[number]
        chance = random.Random(f"{world.seed} keeper {number}")
        async with open_database(world, f"keeper {number}", **options) as db:
            while not self._stopping:
                with contextlib.suppress(KvorumError):  # a watch can't begin during an outage
                    await self._keep(db, number, start, world.now() + chance.choice(LIVES_S))
                await asyncio.sleep(0.1)

    async def _keep(self, db: AsyncDatabase, number: int, start: str, end: float) -> None:
        world, crashes = self._world, self._world.crashes
        async with db.watch(start) as changes:
            assert changes.version is not None
            copy = self._newest[number] = _Copy(number, changes.version, changes.version)
            self._copies.append(copy)
            copy.read = {SPACE.pack(key): value async for key, value in db.items(start)}
            try:
                while not self._stopping and world.now() < end:
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(1.0):
                            change = await anext(changes)
                        copy.changes.append((SPACE.pack(change.key), change.value))
                        world.probes[Probe.WATCH_OUTLASTED] += world.crashes >= crashes + len(world.node_ids)
                        crashes = world.crashes
                    copy.upto = changes.version
            except KvorumError as problem:
                world.violated(f"a watch from version {copy.after} ends with {problem!r}")

    async def finish(self) -> None:
        """Wait until every program has heard of the last write."""
        world = self._world
        last = max(process.executor.last_commit_version for process in world.alive)
        await world.until(
            lambda: sum(copy.upto >= last for copy in self._newest.values()) == len(KEEPERS),
            within_s=HEARD_S,
            what="every watch to hear of the last write",
        )
        self._stopping = True

    def judge(self, reference: Reference) -> None:
        """Check that each watch gave exactly the changes in the log, and that no read was older than its watch."""
        for copy in self._copies:
            begin, end = SPACE.range(KEEPERS[copy.keeper][0])
            later = [
                (version, key, _decoded(value))
                for version, key, value in reference.changes(begin, end, copy.after, NEVER)
            ]
            # The last commit may have been given in part.
            whole = sum(version <= copy.upto for version, _, _ in later)
            expected = [(key, value) for _, key, value in later[: max(whole, len(copy.changes))]]
            if copy.changes != expected:
                self._world.violated(f"a watch from version {copy.after} gave {copy.changes}; the log has {expected}")
            if copy.read is None:
                continue
            for _, key, _ in reference.changes(begin, end, 0, copy.after):
                since = [_decoded(reference.value_at(key, copy.after)), *(v for _, k, v in later if k == key)]
                if copy.read.get(key) not in since:
                    self._world.violated(
                        f"{KEEPERS[copy.keeper]} neither read nor watched {key!r} of version {copy.after}"
                    )


def _decoded(value: bytes | None) -> Any:
    return None if value is None else CODEC.decode(value)
