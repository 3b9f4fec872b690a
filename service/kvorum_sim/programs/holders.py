"""
Programs that hold locks and leases, write under them, give up waiting, and die; and an operator who revokes leases.

The log says who held a lock at each version: the first in its queue, or the first few if it is a semaphore. Whatever a
program was told must agree with that.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from kvorum_client import KvorumError, LeaseLostError
from kvorum_client.recipes import AsyncSemaphore
from kvorum_client.subspace import Subspace
from kvorum_sim.probes import Probe
from kvorum_sim.programs.databases import CODEC, NEVER, SPACE, TIMEOUT_S, open_database, time_of, versions

if TYPE_CHECKING:
    from kvorum.core.ids import Index
    from kvorum_client.database.aio import AsyncDatabase, AsyncTransaction
    from kvorum_client.database.locks.aio import AsyncLease, AsyncLock
    from kvorum_client.subspace import Key
    from kvorum_sim.model import Reference
    from kvorum_sim.world import World

WANTED: Final = ("a", "a", "a", "b", "b", "", "s", "s", "s", "s")
"""The lock that each program asks for; without a name it takes plain leases."""
PERMITS: Final = {"s": 2}
"""The names that are semaphores."""
TTLS_S: Final = (1.0, 2.0, 4.0)
TIMEOUTS_S: Final = (None, None, None, 0.0, 0.5, 2.0)
TIMEOUT_SLACK_S: Final = 1.1
"""A wait may end this much after its timeout: a very short one is rounded up, and the program leaves the queue."""
ONE_TRY_S: Final = 5 * TIMEOUT_S
"""The timeout 0 allows one try, whose calls have the timeout of the client."""
FREE_S: Final = 25.0
"""Without faults a lock changes hands within this time, even if its holder is dead and all connections are too."""
DEATH_SHARE: Final = 0.1
MEDDLING_SHARE: Final = 0.3
"""How often another task of a program writes under its lock, whether that is held yet, or still, or not."""


@dataclass(slots=True, eq=False)
class _Claim:
    """One ``async with`` block of a lock or a lease."""

    name: Key
    lock_name: str
    ttl: float
    timeout: float | None
    asked: float
    entered: float = 0.0
    token: int = 0
    believed: float = 0.0
    """When it was last seen inside of its block, and not ``lost``."""
    writing: Key | None = None
    """The key of the transaction that is under way."""
    dead: bool = False

    def __str__(self) -> str:
        what = f"lock {self.lock_name!r}, timeout={self.timeout}" if self.lock_name else "lease"
        return f"{self.name!r} ({what}, ttl={self.ttl}, asked at {self.asked:.3f} s)"


class _Queue:
    """The history of one lock, by the tokens of those who stood in line. Its keys are those of every release."""

    def __init__(self, reference: Reference, name: str) -> None:
        space = Subspace(prefix=(SPACE / name).prefix + (b"\x04" if name in PERMITS else b"\x03"))
        self.got: dict[int, Index] = {}
        self.left: dict[int, Index] = {}
        line: set[int] = set()
        for version, key, value in reference.changes(*space.range(), 0, NEVER):
            token = space.unpack(key)
            assert isinstance(token, int)
            if value is None:
                line.discard(token)
                self.left[token] = version
            else:
                line.add(token)
            for holder in sorted(line)[: PERMITS.get(name, 1)]:
                self.got.setdefault(holder, version)

    def holds(self, token: int, version: Index) -> bool:
        """Whether this token held the lock at a version."""
        return self.got.get(token, NEVER) <= version < self.left.get(token, NEVER)


class Holders:
    """All programs with locks and leases in one history."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.stopping = False
        self._running = len(WANTED)
        self._claims: list[_Claim] = []
        self._waiting: list[_Claim] = []
        self._inside: dict[_Claim, AsyncLock | AsyncLease] = {}
        self._entries: Counter[str] = Counter()
        self._fenced: dict[Key, str] = {}
        """Keys of transactions that call ``confirm``, with the name of the lock."""
        self._told: dict[Key, KvorumError | None] = {}
        """What became of them, as far as the program heard; None if the commit was acknowledged."""
        self._revoked: set[Index] = set()
        self._operator = open_database(world, "operator")

    async def run(self) -> None:
        """Run all programs until `finish`."""
        await asyncio.gather(self._observe(), *(self._program(number) for number in range(len(WANTED))))

    async def _observe(self) -> None:
        while self._running:
            now = self._world.now()
            for claim, held in self._inside.items():
                if not held.lost:
                    claim.believed = now
            for claim in self._waiting:
                if claim.timeout is not None and now > claim.asked + (claim.timeout or ONE_TRY_S) + TIMEOUT_SLACK_S:
                    self._world.violated(f"{claim} still waits")
            await asyncio.sleep(0.05)

    # --- the programs ---

    async def _program(self, number: int) -> None:
        world, place, lock_name = self._world, f"holder {number}", WANTED[number]
        chance = random.Random(f"{world.seed} {place}")
        db = open_database(world, place)
        while not self.stopping:
            ttl, timeout = chance.choice(TTLS_S), chance.choice(TIMEOUTS_S) if lock_name else None
            claim = _Claim(("claim", len(self._claims)), lock_name, ttl, timeout, world.now())
            self._claims.append(claim)
            if lock_name:
                lock = (
                    AsyncSemaphore(db, lock_name, PERMITS[lock_name], ttl=ttl).permit(timeout=timeout)
                    if lock_name in PERMITS
                    else db.lock(lock_name, ttl=ttl, timeout=timeout)
                )
                beside = [self._meddle(db, lock, claim, chance)] if chance.random() < MEDDLING_SHARE else []
                work = [self._contend(db, lock, claim, chance), *beside]
            else:
                work = [self._announce(db, claim, chance)]
            if chance.random() < DEATH_SHARE:
                work.append(self._die(db, claim, chance))
            await asyncio.gather(*work)
            if claim.dead:
                db = open_database(world, place, len(self._claims))
            await asyncio.sleep(chance.uniform(0.1, 1.0))
        await db.close()
        self._running -= 1

    async def _die(self, db: AsyncDatabase, claim: _Claim, chance: random.Random) -> None:
        """Say nothing more to the cluster."""
        await asyncio.sleep(chance.uniform(0, 1.0))
        claim.dead = True
        self._world.probes[Probe.HOLDER_DIED] += claim in self._inside
        await db.close()

    def _enter(self, claim: _Claim, held: AsyncLock | AsyncLease) -> None:
        claim.entered = self._world.now()
        self._inside[claim] = held
        self._entries[claim.lock_name] += 1
        self._world.outcomes["ok"] += 1
        self._world.remark(f"{claim} enters with token {claim.token}")

    async def _announce(self, db: AsyncDatabase, claim: _Claim, chance: random.Random) -> None:
        """Keep a key alive for a while."""
        with contextlib.suppress(KvorumError):
            async with db.lease(claim.ttl) as lease:
                await db.set(claim.name, "here", lease=lease)
                self._enter(claim, lease)
                try:
                    await asyncio.sleep(chance.uniform(0, 3 * claim.ttl))
                finally:
                    del self._inside[claim]

    async def _contend(self, db: AsyncDatabase, lock: AsyncLock, claim: _Claim, chance: random.Random) -> None:
        """Wait for the lock, and write under it."""
        world = self._world
        self._waiting.append(claim)
        try:
            async with lock:
                self._waiting.remove(claim)
                claim.token = lock.token
                self._enter(claim, lock)
                try:
                    for _ in range(chance.randrange(1, 5)):
                        await asyncio.sleep(chance.expovariate(5))
                        claim.writing = self._new_key(claim)
                        await self._write(db, lock, claim.writing, chance)
                        claim.writing = None
                finally:
                    del self._inside[claim]
        except TimeoutError:
            if claim.timeout is None or claim.entered or world.now() < claim.asked + claim.timeout:
                world.violated(f"{claim} gets a TimeoutError")
            world.probes[Probe.WAITER_TIMED_OUT] += world.leader() is None
        except KvorumError as problem:
            world.remark(f"{claim} ends with {problem!r}")
            if claim.writing is not None:
                self._told[claim.writing] = problem
            if claim.timeout is None and not claim.entered and not claim.dead:
                world.violated(f"{claim} gives up waiting: {problem!r}")
        if not claim.entered:
            self._waiting.remove(claim)

    async def _meddle(self, db: AsyncDatabase, lock: AsyncLock, claim: _Claim, chance: random.Random) -> None:
        await asyncio.sleep(chance.uniform(0, 1.0))
        self._world.probes[Probe.WAITER_CONFIRMED] += not claim.entered
        key = self._new_key(claim)
        try:
            await self._write(db, lock, key, chance)
        except KvorumError as problem:
            self._told[key] = problem

    def _new_key(self, claim: _Claim) -> Key:
        key = ("fenced", len(self._fenced))
        self._fenced[key] = claim.lock_name
        return key

    async def _write(self, db: AsyncDatabase, lock: AsyncLock, key: Key, chance: random.Random) -> None:
        """Write the lock's token in a transaction that calls ``confirm``, and sometimes forgets to await it."""
        awaits, pause_s = chance.random() < 0.8, chance.choice((0, 0, 0.3))

        async def fenced(tr: AsyncTransaction) -> None:
            confirmed = lock.confirm(tr)
            if awaits:
                await confirmed
            tr.set(key, lock.token)
            await asyncio.sleep(pause_s)

        await db.run(fenced)
        self._told[key] = None
        self._world.outcomes["ok"] += 1

    # --- for the story ---

    async def revoke(self) -> bool:
        """Revoke some lease, as ``kvorum lease revoke`` does; returns whether that was acknowledged."""
        client = self._operator.client
        with contextlib.suppress(KvorumError):
            if leases := await client.list_leases():
                lease_id = self._world.chance.choice(leases).lease_id
                self._revoked.add(lease_id)
                await client.revoke_lease(lease_id)
                return True
        return False

    async def until_locks_are_taken(self) -> None:
        """Check, while there is no fault, that each lock for which somebody waits changes hands."""
        waiters, before = [claim for claim in self._waiting if claim.timeout is None], self._entries.copy()

        def served(claim: _Claim) -> bool:
            return claim not in self._waiting or self._entries[claim.lock_name] > before[claim.lock_name]

        await self._world.until(lambda: all(map(served, waiters)), within_s=FREE_S, what="a waiter to get a free lock")

    async def finish(self) -> None:
        """Ask for no more locks, and check that everybody who waits is served."""
        self.stopping = True
        await self._world.until(lambda: not self._running, within_s=2 * FREE_S, what="every waiter to get its lock")
        await self._operator.close()

    # --- the end ---

    def judge(self, reference: Reference, outages: list[tuple[float, float]]) -> None:
        """Compare what the programs were told with the log."""
        world = self._world
        queues = {name: _Queue(reference, name) for name in WANTED if name}
        revoked = {reference.ended.leases.get(lease_id) for lease_id in self._revoked}
        for queue in queues.values():
            for token, version in queue.left.items():
                world.probes[Probe.HOLDER_REVOKED if token in queue.got else Probe.WAITER_REVOKED] += version in revoked
        for claim in self._claims:
            if not claim.entered:
                continue
            if claim.lock_name:
                queue = queues[claim.lock_name]
                if time_of(world, queue.got.get(claim.token, NEVER)) > claim.entered:
                    world.violated(f"{claim} entered at {claim.entered:.3f} s with {claim.token}, but did not hold it")
                end = queue.left[claim.token]
                outlasted = any(claim.asked < began < ended - claim.ttl < claim.entered for began, ended in outages)
                world.probes[Probe.WAITER_OUTLASTED] += outlasted
            else:
                end = versions(reference, claim.name)[-1]
            # Of a revocation it hears with its next renewal, or by not getting one.
            if claim.believed > time_of(world, end) + (claim.ttl if end in revoked else 0):
                world.violated(f"{claim} ended at {time_of(world, end):.3f} s, was not lost at {claim.believed:.3f} s")
        for key, lock_name in self._fenced.items():
            self._judge_write(reference, key, queues[lock_name])

    def _judge_write(self, reference: Reference, key: Key, queue: _Queue) -> None:
        world, written, problem = self._world, versions(reference, key), self._told.get(key)
        if len(written) > 1 or (not written and problem is None):
            world.violated(f"the transaction of {key!r} was committed {len(written)} times and ended with {problem!r}")
        if not written:
            return
        if problem is not None and problem.outcome_known:
            world.violated(f"the transaction of {key!r} was committed, but {problem!r} has outcome_known")
        world.probes[Probe.LOST_BUT_COMMITTED] += isinstance(problem, LeaseLostError)
        token = CODEC.decode(reference.value_at(SPACE.pack(key), written[0]) or b"")
        if not queue.holds(token, written[0]):
            world.violated(f"the transaction of {key!r} was committed with confirm, but {token} did not hold the lock")
