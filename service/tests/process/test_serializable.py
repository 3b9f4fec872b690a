"""Transactions of many clients through real nodes are strictly serializable, while leader after leader is killed."""

from __future__ import annotations

import asyncio
import collections
import itertools
import math
import os
import random
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import pytest

from kvorum_client import KvorumClient, KvorumError
from kvorum_sim.linearizability import Outcome
from kvorum_sim.serializability import (
    AnomalyError,
    Transaction,
    check_appends,
    check_bank,
    check_ring,
    replay,
    settle,
)
from tests.support.waiting import PATIENCE_S, eventually
from tests.support.wire import (
    ConnectionLost,
    atomic_commit,
    get,
    get_read_version,
    snapshot_get,
    snapshot_get_range,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from tests.support.harness import Cluster
    from tests.support.wire import Call, Connection, Reply

TRANSACTIONS = int(os.environ.get("KVORUM_TEST_TRANSACTIONS", "1000"))
"""How many must succeed. docs/internals/testing.md has the command for a long run."""
LEADER_KILLS = max(2, TRANSACTIONS // 4000)
CLIENTS = 20
"""Every second one uses kvorum_client, the others make the calls of the contract by hand."""

ACCOUNTS = [b"account/%02d" % number for number in range(20)]
DEPOSIT = 100
RING = [b"ring/%02d" % number for number in range(20)]
LISTS = 30
ELEMENTS_MAX = 100
"""A list that has had so many appends is left alone, and another one takes its place."""

Step = tuple[str, bytes, bytes]


class RefusedError(Exception):
    """The transaction had no effect."""


class UnknownError(Exception):
    """The transaction may have taken effect."""


class Store(Protocol):
    """One attempt of a transaction, through whatever client."""

    async def begin(self) -> int:
        """Fix what the reads show; returns the version."""

    async def get(self, key: bytes) -> bytes | None:
        """Read a key at that version."""

    async def get_range(self, begin: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        """Read a range at that version."""

    async def get_newest(self, key: bytes) -> bytes | None:
        """Read a key without a transaction."""

    async def commit(self, steps: Sequence[Step]) -> int:
        """Write, unless something read has changed; returns the version."""


class ThroughLibrary:
    """A transaction of kvorum_client, which repeats calls whose reply is lost."""

    def __init__(self, client: KvorumClient) -> None:
        self._client = client
        self._transaction = client.transaction()

    async def begin(self) -> int:
        return await self._transaction.get_read_version()

    async def get(self, key: bytes) -> bytes | None:
        return await self._transaction.get(key)

    async def get_range(self, begin: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        return [(pair.key, pair.value) for pair in await self._transaction.get_range(begin, end)]

    async def get_newest(self, key: bytes) -> bytes | None:
        return await self._client.get(key)

    async def commit(self, steps: Sequence[Step]) -> int:
        write = {
            "set": self._transaction.set,
            "APPEND_IF_FITS": self._transaction.append_if_fits,
            "SET_VERSIONSTAMPED_VALUE": self._transaction.set_versionstamped_value,
        }
        for kind, key, value in steps:
            write[kind](key, value)
        return await self._transaction.commit()


class ByHand:
    """The same with the plain calls of the contract, on one connection; nothing is repeated."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._version = 0
        self._read: list[bytes] = []

    async def _ask(self, call: Call) -> Reply:
        try:
            reply = await self._connection.call(call)
        except ConnectionLost as error:
            raise RefusedError(str(error)) from None
        if reply.code is not None:
            raise RefusedError(reply.code)
        return reply

    async def begin(self) -> int:
        self._version = (await self._ask(get_read_version())).number(1)
        return self._version

    async def get(self, key: bytes) -> bytes | None:
        self._read.append(key)
        return (await self._ask(snapshot_get(key, self._version))).value

    async def get_range(self, begin: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        pairs = (await self._ask(snapshot_get_range(begin, end, self._version))).pairs
        self._read += [key for key, _ in pairs]
        return pairs

    async def get_newest(self, key: bytes) -> bytes | None:
        return (await self._ask(get(key))).value

    async def commit(self, steps: Sequence[Step]) -> int:
        if not steps:
            return 0
        try:
            reply = await self._connection.call(atomic_commit(steps, read_version=self._version, read=self._read))
        except ConnectionLost as error:
            raise UnknownError(str(error)) from None
        if reply.code is not None:
            raise (UnknownError if reply.code == "TIMEOUT" else RefusedError)(reply.code)
        return reply.number(4)


class Attempt:
    """A transaction under way, and what it has read and will write."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.read_version = 0
        self.reads: dict[bytes, bytes | None] = {}
        self.sets: dict[bytes, bytes] = {}
        self.appends: dict[bytes, bytes] = {}

    async def get(self, key: bytes) -> int:
        """Read a key that holds a number."""
        await self.see(key)
        return int(self.reads[key] or 0)

    async def see(self, key: bytes) -> None:
        """Read a key."""
        self.read_version = self.read_version or await self._store.begin()
        self.reads[key] = await self._store.get(key)

    async def see_newest(self, key: bytes) -> None:
        """Read a key without a transaction."""
        self.reads[key] = await self._store.get_newest(key)

    async def see_all(self, keys: Sequence[bytes]) -> None:
        """Read all these neighbours."""
        self.read_version = self.read_version or await self._store.begin()
        found = await self._store.get_range(keys[0], keys[-1] + b"\0")
        self.reads |= {**dict.fromkeys(keys), **dict(found)}

    async def commit(self, number: int) -> int:
        """Write it all, with a mark by which it can be found."""
        steps = [("set", key, value) for key, value in self.sets.items()]
        steps += [("APPEND_IF_FITS", key, element + b",") for key, element in self.appends.items()]
        if steps:
            steps.append(("SET_VERSIONSTAMPED_VALUE", b"mark/%08d" % number, bytes(10)))
        return await self._store.commit(steps)


class Recorder:
    """Clients that run transactions, and what they saw."""

    def __init__(self, cluster: Cluster) -> None:
        self.history: list[Transaction] = []
        self.succeeded = 0
        self._cluster = cluster
        self._numbers = itertools.count(1)
        self._stop = asyncio.Event()
        self._appended = [0] * LISTS
        self.lists: set[bytes] = set()

    # --- what a transaction does ---

    async def change_lists(self, attempt: Attempt, chance: random.Random) -> None:
        """Read up to two lists and append to up to two, which may be the same."""
        slots = chance.sample(range(LISTS), 3)
        keys = [b"list/%02d/%06d" % (slot, self._appended[slot] // ELEMENTS_MAX) for slot in slots]
        self.lists.update(keys)
        for key in keys[: chance.randint(0, 2)]:
            await attempt.see(key)
        for slot, key in list(zip(slots, keys, strict=True))[chance.randint(0, 2) :][: chance.randint(0, 2)]:
            self._appended[slot] += 1
            attempt.appends[key] = b"%d" % next(self._numbers)

    async def look_at_list(self, attempt: Attempt, chance: random.Random) -> None:
        """Read one list with a plain get."""
        if self.lists:
            await attempt.see_newest(chance.choice(sorted(self.lists)[-LISTS:]))

    async def transfer(self, attempt: Attempt, chance: random.Random) -> None:
        """Move money between two accounts."""
        payer, payee = chance.sample(ACCOUNTS, 2)
        has, had = await attempt.get(payer), await attempt.get(payee)
        amount = chance.randint(0, has)
        attempt.sets = {payer: b"%d" % (has - amount), payee: b"%d" % (had + amount)}

    async def audit(self, attempt: Attempt, _: random.Random) -> None:
        """Read all accounts."""
        await attempt.see_all(ACCOUNTS)

    async def turn_ring(self, attempt: Attempt, chance: random.Random) -> None:
        """Swap two neighbours of the ring, behind a third one."""
        first = chance.randrange(len(RING))
        second = await attempt.get(RING[first])
        third = await attempt.get(RING[second])
        fourth = await attempt.get(RING[third])
        attempt.sets = {RING[first]: b"%d" % third, RING[third]: b"%d" % second, RING[second]: b"%d" % fourth}

    async def tour(self, attempt: Attempt, _: random.Random) -> None:
        """Read the whole ring."""
        await attempt.see_all(RING)

    async def prepare(self, attempt: Attempt, _: random.Random) -> None:
        """Write accounts and ring."""
        attempt.sets = dict.fromkeys(ACCOUNTS, b"%d" % DEPOSIT)
        attempt.sets |= {key: b"%d" % ((place + 1) % len(RING)) for place, key in enumerate(RING)}

    async def see_everything(self, attempt: Attempt, _: random.Random) -> None:
        """Read all that the checks look at."""
        for keys in (ACCOUNTS, RING, sorted(self.lists)):
            await attempt.see_all(keys)

    # --- clients ---

    async def once(
        self,
        client: int,
        store: Store,
        body: Callable[[Attempt, random.Random], Awaitable[None]],
        chance: random.Random,
    ) -> str:
        """Run one transaction and note what its client saw; the outcome."""
        attempt, number, version = Attempt(store), next(self._numbers), 0
        invoked = time.monotonic()
        try:
            await body(attempt, chance)
            version = await attempt.commit(number)
            outcome = Outcome.OK
        except (RefusedError, UnknownError, KvorumError) as problem:
            refused = isinstance(problem, RefusedError) or getattr(problem, "outcome_known", False)
            outcome = Outcome.FAILED if refused else Outcome.UNKNOWN
        returned = math.inf if outcome == Outcome.UNKNOWN else time.monotonic()
        writes = attempt.sets or attempt.appends
        self.history.append(
            Transaction(
                number, client, invoked, returned, outcome, attempt.read_version, version if writes else 0,
                attempt.reads, attempt.sets, attempt.appends,
            )
        )  # fmt: skip
        self.succeeded += outcome == Outcome.OK
        return outcome

    async def run(self, client: int) -> None:
        """One client: one transaction at a time, until told to stop."""
        bodies = [self.change_lists, self.look_at_list, self.transfer, self.audit, self.turn_ring, self.tour]
        chance = random.Random(client)
        nodes = self._cluster.nodes
        turned = [node.endpoint for node in (*nodes[client % 3 :], *nodes[: client % 3])]
        strategy = ("leader", "round_robin")[client // 2 % 2]

        async def work(store: Callable[[], Store]) -> None:
            (body,) = chance.choices(bodies, [50, 10, 15, 5, 15, 5])
            outcome = await self.once(client, store(), body, chance)
            if outcome != Outcome.OK:
                await asyncio.sleep(0.02 * chance.random())

        if client % 2:
            async with KvorumClient(turned, strategy=strategy) as library:
                while not self._stop.is_set():
                    await work(lambda: ThroughLibrary(library))
            return
        for turn in itertools.count(client):
            if self._stop.is_set():
                return
            try:
                connection = await nodes[turn % len(nodes)].connect()
            except OSError, TimeoutError:
                await asyncio.sleep(0.02)
                continue
            async with connection:
                while not connection.lost and not self._stop.is_set():
                    await work(lambda connection=connection: ByHand(connection))  # type: ignore[misc]

    async def reach(self, count: int) -> None:
        """Wait until so many transactions have succeeded."""

        async def enough() -> bool:
            return self.succeeded >= count

        await eventually(enough, f"{count} transactions", PATIENCE_S + TRANSACTIONS / 20)

    async def record(self, disturb: Callable[[], Awaitable[None]]) -> list[Transaction]:
        """Run all clients and the disturbance; the settled history, with a look at everything at the end."""
        chance = random.Random(0)
        async with KvorumClient([node.endpoint for node in self._cluster.nodes], timeout_s=PATIENCE_S) as library:
            assert await self.once(-1, ThroughLibrary(library), self.prepare, chance) == Outcome.OK
            async with asyncio.TaskGroup() as group:
                for client in range(CLIENTS):
                    group.create_task(self.run(client))
                await disturb()
                self._stop.set()
            assert await self.once(-1, ThroughLibrary(library), self.see_everything, chance) == Outcome.OK
            marks = {
                int(pair.key[5:]): int.from_bytes(pair.value[:8], "big")
                for pair in await library.get_range(b"mark/", b"mark0")
            }
        return settle(self.history, marks)


def check(history: Sequence[Transaction]) -> str:
    """Check a settled history in every way; what was compared."""
    return (
        f"{replay(history)} values as they were, {check_appends(history)} relations without a cycle, "
        f"{check_bank(history, ACCOUNTS, DEPOSIT * len(ACCOUNTS))} sums and {check_ring(history, RING)} rings right"
    )


async def test_transactions_are_strictly_serializable_while_leaders_die(make_cluster: Callable[..., Cluster]) -> None:
    """Every check accepts the history of 20 clients, whose transactions overlap and conflict all the time."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    recorder = Recorder(cluster)

    async def kill_leaders() -> None:
        for kill in range(1, LEADER_KILLS + 1):
            await recorder.reach(TRANSACTIONS * kill // (LEADER_KILLS + 1))
            leader = await cluster.leader()
            leader.kill()
            await recorder.reach(recorder.succeeded + 100)
            leader.start()
        await recorder.reach(TRANSACTIONS)

    began = time.monotonic()
    history = await recorder.record(kill_leaders)
    took = time.monotonic() - began
    compared = await asyncio.to_thread(check, history)

    told = collections.Counter(each.outcome for each in recorder.history)
    committed = sum(each.writes and each.outcome == Outcome.OK for each in history)
    sys.stdout.write(
        f"{told[Outcome.OK]} transactions of {CLIENTS} clients succeeded in {took:.0f} s, {committed} commits among "
        f"them; {told[Outcome.FAILED]} were refused and {told[Outcome.UNKNOWN]} had no reply; {LEADER_KILLS} leaders "
        f"killed; {compared}\n"
    )
    assert told[Outcome.OK] >= TRANSACTIONS
    assert committed > TRANSACTIONS / 3
    await cluster.same_state()


@pytest.mark.extended
async def test_conflicts_that_nodes_miss_are_noticed(make_cluster: Callable[..., Cluster]) -> None:
    """The same clients on nodes with a seeded bug: the history has no serial order."""
    cluster = make_cluster(patient=False)
    paths = os.pathsep.join(str(Path(__file__).resolve().parents[3] / folder) for folder in ("service", "client"))
    for node in cluster.nodes:
        node.program = [sys.executable, "-m", "kvorum_sim.seeded_bugs.command", "conflicts inside a group missed"]
        node.environment["PYTHONPATH"] = paths
    await cluster.serve()
    recorder = Recorder(cluster)
    with pytest.raises(AnomalyError):
        check(await recorder.record(lambda: recorder.reach(1000)))
