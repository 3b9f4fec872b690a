"""
Clients of every kind that call one unsound node. What they are told goes into the world's history.

A node is wrong before a scan has found that. So until `Callers.is_decided`, they keep to the busy keys, and to watches.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.operations import Consistency
from kvorum_client import KvorumError
from kvorum_sim.blocking.host import Host
from kvorum_sim.blocking.threads import in_thread
from kvorum_sim.cache.programs import DEFECTS
from kvorum_sim.calls import UNKNOWN_CODES
from kvorum_sim.copies.keys import BUSY, GHOST, KEPT
from kvorum_sim.linearizability import Kind, Operation, Outcome
from kvorum_sim.plain_thrift import IDL, PlainClient
from kvorum_sim.probes import CopyProbe
from kvorum_sim.sockets import SERVICE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_client import KvorumClient
    from kvorum_sim.world import World

    Found = dict[bytes, bytes | None]

PAUSE_S: Final = 0.3
TIMEOUT_S: Final = 2.0
WATCH_MS: Final = 3000
LEVELS: Final = (Consistency.LOCAL, Consistency.LEADER, Consistency.READ_INDEX)
_CLIENT: Final = 200


class Callers:
    """Simulated clients that call one unsound node, and record its answers in the world's history."""

    def __init__(self, world: World, node_id: NodeId, lost: bytes) -> None:
        assert world.clients is not None, "a world with an edge"
        self._world, self._clients, self._chance = world, world.clients, world.chance
        self._node_id, self._lost = node_id, lost
        self._values = (b"caller %d" % number for number in itertools.count())
        self.is_decided = False
        self.is_stopping = False

    async def run(self) -> None:
        """Call until `is_stopping`."""
        self._clients.sockets.tunnels["tunnel"] = self._node_id
        everybody = [f"node-{node_id}:9090" for node_id in self._world.node_ids]
        await asyncio.gather(
            self._run_plain(self._plain_read),
            self._run_plain(self._plain_write),
            self._run_plain(self._plain_watch),
            self._run_program("tunnel", [f"{SERVICE}:9090"]),
            self._run_program("behind a balancer", [f"{SERVICE}:9090"]),
            self._run_program("with one address", [f"node-{self._node_id}:9090"]),
            self._run_program("blocking", everybody, Host(self._world.loop)),
            self._run_watcher(),
        )

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        while not self.is_stopping:
            await asyncio.sleep(self._chance.expovariate(1 / PAUSE_S))
            await step()

    def _note_reads(self, invoked: float, found: Found) -> None:
        for key, value in found.items():
            self._world.note(Operation(_CLIENT, key, Kind.GET, None, value, invoked, self._world.now(), Outcome.OK))

    def _note_write(self, invoked: float, key: bytes, value: bytes, outcome: str) -> None:
        returned = math.inf if outcome == Outcome.UNKNOWN else self._world.now()
        self._world.note(Operation(_CLIENT, key, Kind.SET, value, None, invoked, returned, outcome))

    # --- clients that know only the IDL ---

    async def _run_plain(self, step: Callable[[PlainClient], Awaitable[None]]) -> None:
        client = PlainClient(self._clients.sockets, "plain", self._node_id)
        await self._repeat(partial(step, client))
        client.close()

    def _has_succeeded(self, reply: Any) -> bool:
        if reply is not None and reply.error and b"outvoted" in reply.error:
            self._world.probes[CopyProbe.CALL_REFUSED] += 1
        return reply is not None and not reply.error

    async def _plain_read(self, client: PlainClient) -> None:
        """A kept key is older than any lag, so even a `local` read must find it."""
        invoked, chance = self._world.now(), self._chance
        key, level = (self._lost, chance.choice(LEVELS)) if self.is_decided else (BUSY[0], Consistency.READ_INDEX)
        method = chance.choice(("get", "getRange", "snapshotGet")) if self.is_decided else "get"
        fields: dict[str, object] = {"key": key, "consistency": level}
        if method == "getRange":
            fields = {"begin_key": key, "end_key": key + b"\0", "consistency": level}
        elif method == "snapshotGet":
            fields = {"key": key, "read_version": self._world.inspector.committed.last}
        if self._has_succeeded(reply := await client.call(method, **fields)):
            values = [pair.value for pair in reply.key_values] if method == "getRange" else [reply.value or None]
            self._note_reads(invoked, {key: next(iter(values), None)})

    async def _plain_write(self, client: PlainClient) -> None:
        invoked, key, value = self._world.now(), self._chance.choice(BUSY), next(self._values)
        if self.is_decided and self._chance.random() < 0.5:
            await self._write_ghost(client)
            return
        reply = await client.call("setKey", key=key, value=value)
        if self._has_succeeded(reply):
            self._note_write(invoked, key, value, Outcome.OK)
        elif reply is None or reply.error_code.decode() in UNKNOWN_CODES:
            self._note_write(invoked, key, value, Outcome.UNKNOWN)
        else:
            self._note_write(invoked, key, value, Outcome.FAILED)

    async def _write_ghost(self, client: PlainClient) -> None:
        """Only a store that lacks the lost key accepts this commit. Through a sound node, it feeds the watches."""
        invoked, sockets = self._world.now(), self._clients.sockets
        operations = [IDL.Operation("IF_ABSENT", self._lost), IDL.Operation("set", GHOST, GHOST)]
        other = PlainClient(sockets, "plain", self._chance.choice(self._world.node_ids))
        for each in (client, other):
            reply = await each.call("atomicCommit", read_version=0, operations=operations, read_conflict_keys=[])
            if self._has_succeeded(reply) and reply.unmet is None:
                self._note_reads(invoked, {self._lost: None})
        other.close()

    async def _plain_watch(self, client: PlainClient) -> None:
        invoked, version = self._world.now(), self._world.inspector.committed.last
        ranges = [IDL.WatchRange(GHOST, GHOST + b"\0")]
        reply = await client.call("watch", ranges=ranges, from_version=version, timeout_ms=WATCH_MS)
        if self._has_succeeded(reply):
            self._note_reads(invoked, {event.key: event.value for event in reply.events or ()})

    # --- kvorum_client ---

    def _new_client(self, place: str, endpoints: list[str], host: Host | None = None) -> KvorumClient:
        return self._clients.new_client(place, endpoints, f"{self._world.seed} {place}", host, timeout_s=TIMEOUT_S)

    async def _run_program(self, place: str, endpoints: list[str], host: Host | None = None) -> None:
        """With a ``host``, the program blocks, and asks witnesses."""
        client = self._new_client(place, endpoints, host)

        async def step() -> None:
            work = self._chance.choice((self._read, self._write))(client)
            await (work if host is None else in_thread(lambda: host.run(work)))

        await self._repeat(step)
        await client.close()

    async def _read(self, client: KvorumClient) -> None:
        invoked, chance = self._world.now(), self._chance
        keys = [*KEPT, GHOST] if self.is_decided else [chance.choice(BUSY)]
        try:
            if chance.random() < 0.5:
                values = await client.get_many(keys)
            else:
                transaction = client.transaction()
                values = [await transaction.get(key) for key in keys]
        except DEFECTS:
            raise
        except KvorumError:
            return
        self._note_reads(invoked, dict(zip(keys, values, strict=True)))

    async def _write(self, client: KvorumClient) -> None:
        invoked, key, value, outcome = self._world.now(), self._chance.choice(BUSY), next(self._values), Outcome.OK
        try:
            await client.set(key, value)
        except DEFECTS:
            raise
        except KvorumError as problem:
            outcome = Outcome.FAILED if problem.outcome_known else Outcome.UNKNOWN
        self._note_write(invoked, key, value, outcome)

    async def _run_watcher(self) -> None:
        client = self._new_client("tunnel", [f"{SERVICE}:9090"])

        async def step() -> None:
            invoked = self._world.now()
            try:
                async with asyncio.timeout(WATCH_MS / 1000), client.watch(GHOST) as watch:
                    async for event in watch:
                        self._note_reads(invoked, {event.key: event.value})
            except DEFECTS:
                raise
            except KvorumError, TimeoutError:
                return

        await self._repeat(step)
        await client.close()
