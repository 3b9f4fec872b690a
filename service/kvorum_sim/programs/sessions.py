"""
Programs that write keys with a time to live, and read them at every consistency.

No key may end before its time. One that ran out during an outage must not be served afterwards.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.expiry import CLOCK_STEP_MS
from kvorum.core.operations import Consistency
from kvorum_client import KvorumError
from kvorum_sim.leases import SKEW_S
from kvorum_sim.linearizability import Outcome
from kvorum_sim.probes import Probe
from kvorum_sim.programs.databases import SPACE, open_database, time_of, versions

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.core.ids import NodeId
    from kvorum_client.database.aio import AsyncDatabase
    from kvorum_sim.model import Reference
    from kvorum_sim.process import Process
    from kvorum_sim.world import World

TTLS_S: Final = (1.0, 2.0, 4.0, 8.0)
LATE_S: Final = CLOCK_STEP_MS / 1000 + 0.5
"""A key may live this much longer than its time."""
ENDED_S: Final = max(TTLS_S) + 8.0
"""While the cluster serves, even slowly, whatever has run out ends within this time."""
LEVELS: Final = (Consistency.READ_INDEX, Consistency.LEADER, Consistency.LOCAL)
READERS: Final[tuple[dict[str, Any], ...]] = (*({"consistency": level} for level in LEVELS), {"max_age_s": 0.2})


@dataclass(slots=True)
class _Session:
    """One key with a time to live."""

    ttl: float
    sent: float
    acknowledged: float = math.inf
    forbidden: float = math.inf
    """It ran out during an outage: no read that begins after this time may show it."""
    locally: bool = False
    """The same holds for local reads."""

    @property
    def over(self) -> float:
        """When its time is certainly over."""
        return self.acknowledged + self.ttl + LATE_S


class Sessions:
    """All keys with a time to live in one history."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.stopping = False
        self._sessions: list[_Session] = []
        self._db = open_database(world, "sessions")

    async def run(self) -> None:
        """Write and read until `stopping`."""
        await asyncio.gather(self._write(), *(self._read(number) for number in range(len(READERS))))

    async def _write(self) -> None:
        world = self._world
        chance = random.Random(f"{world.seed} sessions")
        while not self.stopping:
            session = _Session(chance.choice(TTLS_S), world.now())
            self._sessions.append(session)
            with contextlib.suppress(KvorumError):
                await self._db.set(("session", len(self._sessions) - 1), "valid", ttl=session.ttl)
                session.acknowledged = world.now()
                world.outcomes[Outcome.OK] += 1
            await asyncio.sleep(chance.uniform(0.1, 0.6))
        await self._db.close()

    async def _read(self, number: int) -> None:
        world, options = self._world, READERS[number]
        chance = random.Random(f"{world.seed} reader {number}")
        async with open_database(world, f"reader {number}", strategy="round_robin", **options) as db:
            while not self.stopping:
                await asyncio.sleep(chance.uniform(0.1, 0.8))
                begun = world.now()
                with contextlib.suppress(KvorumError):
                    shown = await _shown(db, chance)
                    world.outcomes[Outcome.OK] += 1
                    self._judge_read(shown, begun, options.get("consistency"), f"a program with {options}")

    def _judge_read(self, shown: Iterable[int], begun: float, level: str | None, reader: str) -> None:
        for number in shown:
            session = self._sessions[number]
            if begun >= session.forbidden and (session.locally or level != Consistency.LOCAL):
                self._world.violated(f"{reader} is served key {number}, which ran out during an outage: {session}")

    def _stored(self, process: Process) -> list[int]:
        """The keys that a node would serve now."""
        found = (process.executor.get(b"", SPACE.pack(("session", number))) for number in range(len(self._sessions)))
        return [number for number, value in enumerate(found) if value is not None]

    # --- for the story ---

    def outage_ends(self, began: float, *, written_after: float, locally: bool) -> None:
        """Forbid the keys that have run out by now; ``locally``: no node has run since it ``began``."""
        now = self._world.now()
        for session in self._sessions:
            if session.sent >= written_after and session.over < now and session.forbidden == math.inf:
                session.forbidden, session.locally = max(began, session.over), locally
                self._world.probes[Probe.KEY_RAN_OUT] += session.sent + session.ttl > began

    async def read_first(self, node_id: NodeId) -> None:
        """Be the first whom a node serves after an outage, at each consistency. Clients pause too long for that."""
        await asyncio.gather(*(self._read_first(node_id, level) for level in LEVELS))

    async def _read_first(self, node_id: NodeId, level: str) -> None:
        world = self._world
        end = world.now() + ENDED_S
        while (begun := world.now()) < end:
            outcome, call = await world.read(node_id, "sessions", self._stored, level)
            if outcome == Outcome.OK and call is not None:
                self._judge_read(call.result, begun, level, f"the first read at {level} of node {node_id}")
                return
            world.outcomes[outcome] -= 1  # polling is no work of a client
            await asyncio.sleep(0.01)
        world.violated(f"node {node_id} serves no read at {level} after an outage")

    async def until_due_keys_end(self) -> None:
        """Check, while the cluster serves, that all keys whose time is over end on every node."""
        world = self._world
        due = [
            SPACE.pack(("session", number))
            for number, session in enumerate(self._sessions)
            if session.over < world.now()
        ]

        def ended() -> bool:
            while due and all(process.executor.get(b"", due[-1]) is None for process in world.alive):
                due.pop()
            return not due

        await world.until(ended, within_s=ENDED_S, what="the end of the keys whose time is over")

    def judge(self, reference: Reference) -> None:
        """Check that no key ended early, and that every one that was written has ended."""
        world = self._world
        for number, session in enumerate(self._sessions):
            changed = versions(reference, ("session", number))
            if not changed and session.acknowledged == math.inf:
                continue
            if len(changed) != 2:
                world.violated(f"key {number} was written or deleted {len(changed)} times: {session}")
            if (early := session.sent + session.ttl - time_of(world, changed[1])) > SKEW_S:
                world.violated(f"key {number} ended {early:.3f} s early: {session}")


async def _shown(db: AsyncDatabase, chance: random.Random) -> list[int]:
    """The keys that a program finds, by themselves or in a transaction."""
    if chance.random() < 0.2:
        return [number for (_, number), _ in await db.run(lambda tr: tr.items("session"))]
    return [number async for (_, number), _ in db.items("session")]
