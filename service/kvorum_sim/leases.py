"""
Clients that hold leases and write keys with a time to live. Checks when these end.

A lease must last its full time, counted from when the last acknowledged renewal was sent. It ends when the first node
applies the entry that ends it.
"""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from kvorum.core.codec import encode_operation
from kvorum.core.errors import ErrorCode
from kvorum.core.operations import GrantLease, Mutation, MutationKind, RevokeLease, bound
from kvorum_sim.linearizability import Outcome
from kvorum_sim.probes import Probe
from kvorum_sim.process import WALL_SKEW_MS

if TYPE_CHECKING:
    from kvorum.core.ids import Index, NodeId
    from kvorum_sim.model import Reference
    from kvorum_sim.world import World

HOLDERS: Final = 2
TTLS_S: Final = (1.0, 1.5, 3.0)
NEAR_S: Final = 0.04
"""Sometimes a client renews its lease only this long before the end."""

SKEW_S: Final = 2 * WALL_SKEW_MS / 1000
"""Wall clocks measure the time without a leader, so a key may end as much too early as right ones differ."""

ENDED_S: Final = 16.0
"""Without faults, everything that isn't renewed ends within this time: three seconds, and what a new leader adds."""


@dataclass(slots=True)
class _Promise:
    """When one lease, or one key with a time to live, may end."""

    what: str
    until: float
    """It must not end before this time."""
    revoked: bool = False
    """A client has revoked it."""
    terms: set[int] = field(default_factory=set)
    """The terms of the leaders that renewed it."""


class Holders:
    """All clients with leases in one history."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.stopping = False
        self._leases: dict[Index, _Promise] = {}
        self._keys: dict[Index, _Promise] = {}
        """Keys with a time to live, by the version of the write."""

    async def client(self, number: int) -> None:
        """Run one client, which takes one lease after the other. It renews and revokes some, and lets others end."""
        chance = random.Random(f"{self.world.seed} holder {number}")
        count = 0
        while not self.stopping:
            await asyncio.sleep(chance.uniform(0.01, 0.3))
            count += 1
            if chance.random() < 0.4:
                await self._write_timed(chance, b"timed-%d-%d" % (number, count % 7))
            else:
                await self._hold(chance, b"leased-%d-%d" % (number, count))

    def _node(self, chance: random.Random) -> NodeId | None:
        """A random node."""
        able = [each.node_id for each in self.world.alive]
        return chance.choice(able) if able else None

    async def _write(self, chance: random.Random, what: str, operation: object) -> Index:
        """Write through a random node; returns the version, 0 if the write failed or its outcome is unknown."""
        node_id = self._node(chance)
        if node_id is None:
            return 0
        outcome, call = await self.world.write(node_id, what, encode_operation(operation))  # type: ignore[arg-type]
        return call.index if outcome == Outcome.OK and call is not None else 0

    async def _write_timed(self, chance: random.Random, key: bytes) -> None:
        ttl_s = chance.choice(TTLS_S)
        sent = self.world.now()
        write = bound(Mutation(MutationKind.SET, b"", key, b"%f" % sent), ttl_ms=int(1000 * ttl_s))
        version = await self._write(chance, f"set {key!r} for {ttl_s} s", write)
        if version:
            self._keys[version] = _Promise(f"{key!r} of version {version}", sent + ttl_s - SKEW_S)

    async def _hold(self, chance: random.Random, key: bytes) -> None:
        ttl_s = chance.choice(TTLS_S)
        sent = self.world.now()
        lease = await self._write(chance, f"grant {ttl_s} s", GrantLease(int(1000 * ttl_s)))
        if not lease:
            return
        promise = self._leases[lease] = _Promise(f"lease {lease} of {ttl_s} s", sent + ttl_s)
        for part in range(chance.randrange(1, 4)):
            write = bound(Mutation(MutationKind.SET, b"", key + b"-%d" % part, b"held"), lease_id=lease)
            await self._write(chance, f"set {key!r} with lease {lease}", write)
        if chance.random() < 0.3:
            await self._write(chance, f"take {key!r} over", Mutation(MutationKind.SET, b"", key + b"-0", b"free"))
        for _ in range(chance.choice((0, 2, 6))):
            await self._wait_to_renew(chance, promise, ttl_s)
            if self.stopping or not await self._renew(chance, lease, promise, ttl_s):
                return
        if chance.random() < 0.3:
            promise.revoked = True
            await self._write(chance, f"revoke {lease}", RevokeLease(lease))

    async def _wait_to_renew(self, chance: random.Random, promise: _Promise, ttl_s: float) -> None:
        """Wait until the next renewal: usually early enough, sometimes almost or slightly too late."""
        left = promise.until - self.world.now()
        pause = (
            left * chance.random() if chance.random() < 0.6 else left + 0.002 * ttl_s + chance.uniform(-1, 3) * NEAR_S
        )
        await asyncio.sleep(max(0.0, pause))

    async def _renew(self, chance: random.Random, lease: Index, promise: _Promise, ttl_s: float) -> bool:
        """Renew through a random node; False if the lease has ended."""
        world, node_id = self.world, self._node(chance)
        if node_id is None:
            return True
        sent = world.now()
        outcome, call = await world.renew(node_id, lease)
        if outcome == Outcome.OK and call is not None:
            if call.result != int(1000 * ttl_s):
                world.violated(f"{promise.what} is renewed for {call.result} ms")
            promise.until = max(promise.until, sent + ttl_s)
            promise.terms.add(call.process.consensus.standing.term)
        return call is None or call.refusal is None or call.refusal.code != ErrorCode.LEASE_NOT_FOUND

    # --- the end ------------------------------------------------------------------------------------------------------

    async def finish(self) -> None:
        """Stop renewing, and wait until every lease and key has ended on every node."""

        def gone() -> bool:
            held = [process.executor.lifetimes for process in self.world.alive]
            return not any(lifetimes.leases or lifetimes.deadlines for lifetimes in held)

        await self.world.until(gone, within_s=ENDED_S, what="the end of all leases and of all keys with a time to live")

    def judge(self, reference: Reference) -> None:
        """Check that nothing ended too early."""
        world, ended = self.world, reference.ended
        for kept, promises in ((ended.leases, self._leases), (ended.keys, self._keys)):
            for name, promise in promises.items():
                at = world.first_applied.get(kept.get(name, 0))
                if at is not None and at < promise.until and not promise.revoked:
                    world.violated(f"{promise.what} ended {promise.until - at:.4f} s early, at {at:.4f} s")
        world.probes[Probe.LEASE_ENDED] += sum(
            not self._leases[each].revoked for each in ended.leases if each in self._leases
        )
        world.probes[Probe.LEASE_OUTLIVED_LEADER] += sum(len(each.terms) > 1 for each in self._leases.values())
        world.probes[Probe.KEY_ENDED] += len(ended.keys)
