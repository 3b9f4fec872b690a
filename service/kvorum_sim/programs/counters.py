"""
Programs that share a few keys through calls that answer: increments, conditions, and changes of a time to live.

Each answer must be the one that the log gives, at a moment within its call; and no call may take effect twice.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import random
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.operations import Consistency, MutationKind
from kvorum_client import KvorumError
from kvorum_sim.programs.databases import CODEC, SPACE, open_database, time_of

if TYPE_CHECKING:
    from kvorum_client.database.aio import AsyncDatabase
    from kvorum_sim.model import Lookup, Reference
    from kvorum_sim.world import World

PROGRAMS: Final = 2
KEYS: Final = ("a", "b")
TTLS_S: Final = (None, 0.5, 2.0)
KINDS: Final = {
    "increment": (MutationKind.INCREMENT,),
    "set_if_absent": (MutationKind.IF_ABSENT, MutationKind.SET),
    "compare_and_set": (MutationKind.IF_EQUAL, MutationKind.SET_KEEP_TTL),
    "remove": (MutationKind.REMOVE,),
    "expire": (MutationKind.EXPIRE,),
    "persist": (MutationKind.EXPIRE,),
    "ttl": (),
}
"""The calls, and the operations of their commits."""
NUMBERED: Final = ("increment", "set_if_absent", "compare_and_set")
"""These write or add a number that no other call has."""


@dataclass(slots=True)
class _Call:
    name: str
    key: str
    number: int
    sent: float
    returned: float = math.inf
    answer: Any = None
    error: KvorumError | None = None


class Counters:
    """All programs with such calls in one history."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.stopping = False
        self._calls: list[_Call] = []
        self._numbers = itertools.count(1)

    async def run(self) -> None:
        """Run all programs until `stopping`."""
        await asyncio.gather(*map(self._program, range(PROGRAMS)))

    async def _program(self, number: int) -> None:
        world = self._world
        chance = random.Random(f"{world.seed} counter {number}")
        async with open_database(world, f"counter {number}", consistency=Consistency.READ_INDEX) as db:
            while not self.stopping:
                name = chance.choice(("increment", *KINDS))
                call = _Call(name, chance.choice(KEYS), next(self._numbers), world.now())
                try:
                    call.answer = await _make(db / "counter", call, chance.choice(TTLS_S))
                except KvorumError as problem:
                    call.error = problem
                call.returned = world.now()
                self._calls.append(call)
                await asyncio.sleep(chance.uniform(0.05, 0.6))

    def judge(self, reference: Reference) -> None:
        """Check each call against the log, and what the nodes hold in the end."""
        for name in KEYS:
            key = SPACE.pack(("counter", name))
            lookups = [each for each in reference.lookups if each.key == key]
            for call in (call for call in self._calls if call.key == name):
                if call.name != "ttl":
                    self._judge_write(call, lookups)
                elif call.error is None:
                    self._judge_ttl(call, key, lookups, reference)
            for process in self._world.alive:
                if (value := process.executor.get(b"", key)) != reference.final().get(key):
                    self._world.violated(f"node {process.node_id} holds {value!r} for counter {name}, unlike the log")

    def _judge_write(self, call: _Call, lookups: list[Lookup]) -> None:
        found = [each for each in lookups if each.kinds == KINDS[call.name]]
        if call.name in NUMBERED:
            found = [each for each in found if CODEC.decode(each.operand) == call.number]
            self._judge_effects(call, found)
        if call.error is None:
            self._judge_answer(call, found)

    def _judge_answer(self, call: _Call, found: list[Lookup]) -> None:
        world = self._world
        within = [each for each in found if call.sent <= time_of(world, each.version) <= call.returned]
        if not any(each.answer == call.answer for each in within):
            world.violated(f"{call} got a wrong answer: the log has {within}")

    def _judge_effects(self, call: _Call, commits: list[Lookup]) -> None:
        allowed = call.error is None or not call.error.outcome_known
        if call.name == "compare_and_set":  # after an unmet condition it reads, and may then fail or try again
            commits = [each for each in commits if each.answer]
            allowed = allowed and call.answer is not False
        if len(commits) > allowed:
            self._world.violated(f"{call} took effect {len(commits)} times")

    def _judge_ttl(self, call: _Call, key: bytes, lookups: list[Lookup], reference: Reference) -> None:
        """The answer must say rightly whether the key was missing, stayed for ever, or had a time."""
        applied = self._world.first_applied
        first = max((version for version, time in applied.items() if time < call.sent), default=0)
        states = set()
        for version in (first, *(version for version, time in applied.items() if call.sent <= time <= call.returned)):
            exists = reference.value_at(key, version) is not None
            states.add([each.is_timed for each in lookups if each.version <= version][-1] if exists else None)
        if (None if call.answer is None else call.answer < math.inf) not in states:
            self._world.violated(f"{call} got a wrong answer: by the log, whether the key had a time is in {states}")


async def _make(db: AsyncDatabase, call: _Call, ttl: float | None) -> Any:
    match call.name:
        case "increment":
            return await db.increment(call.key, call.number, ttl=ttl)
        case "set_if_absent":
            return await db.set_if_absent(call.key, call.number, ttl=ttl)
        case "compare_and_set":
            seen = await db.get(call.key, 0)
            return await db.compare_and_set(call.key, seen, call.number, keep_ttl=True)
        case "expire":
            return await db.expire(call.key, ttl or 1.0)
        case _:
            return await getattr(db, call.name)(call.key)
