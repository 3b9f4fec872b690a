"""Programs that call the memory cache through kvorum_client, and record what they are told."""

from __future__ import annotations

import asyncio
import itertools
import math
import random
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.operations import Consistency
from kvorum_client import InvalidRequestError, KvorumError, ProtocolViolationError
from kvorum_client._calls.cache_templates import Change, Requests
from kvorum_client.errors import NotOfferedError
from kvorum_sim.blocking.host import Host
from kvorum_sim.blocking.threads import in_thread
from kvorum_sim.cache.calls import NEVER, READS, Call, Moment
from kvorum_sim.cache.judge import BASE
from kvorum_sim.linearizability import Outcome
from kvorum_sim.probes import Probe

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from kvorum_sim.world import World

KEYS: Final = (b"a", b"b", b"c", b"d")
"""Of all programs. An episode has keys of its own."""
DIGITS: Final = 20
"""Increments of one counter. Their sum fits into 64 bits."""
RIVALS: Final = 3
"""Adds of one key."""
NEWS: Final = b"news"
"""The key in the store that has the number of a write which has returned."""
WORKERS: Final = 2
"""Of one program. They share its client."""
PAUSE_S: Final = 0.4
PATIENCES_S: Final = (0.002, 0.05, 0.5, 0.5, math.inf, math.inf, math.inf, math.inf)

_WEIGHTS: Final = {
    "plain read": 16,
    "strict read": 6,
    "SET": 6,
    "DELETE": 2,
    "CLEAR": 0.2,
    "INCREMENT_OR_ADD": 4,
    "ADD": 3,
    "tell": 1,
    "ask": 1,
}
_VALUES: Final = Requests(b"values", None, None)
_NUMBERS: Final = Requests(b"numbers", None, None)
"""This cache is never cleared."""
DEFECTS: Final = (InvalidRequestError, NotOfferedError, ProtocolViolationError)


class Record:
    """What the programs of one history have done."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.calls: list[Call] = []
        self.told: dict[tuple[str, int], Moment] = {}
        """See `judge.Judge`."""
        self.stopping = False
        self._order = itertools.count()
        self._increments = itertools.count()
        self._adds = itertools.count()

    def moment(self) -> Moment:
        """Now."""
        return Moment(next(self._order), self.world.now() - self.world.loop.start, self.world.elections)

    def begin(self, program: str, kind: str, key: bytes) -> Call:
        """Note a call. An increment, and an add without a key, get the key whose turn it is."""
        call = Call(len(self.calls), program, kind, key, self.moment())
        if kind == "INCREMENT_OR_ADD":
            counter, digit = divmod(next(self._increments), DIGITS)
            call.key, call.delta = b"counter %d" % counter, BASE**digit
        elif kind == "ADD" and not key:
            call.key = b"lock %d" % (next(self._adds) // RIVALS)
        self.calls.append(call)
        return call


class Program:
    """One client, at a place in the network. One that ``blocks`` calls from threads; by default every second does."""

    def __init__(self, record: Record, place: str, endpoints: list[str], *, blocks: bool | None = None) -> None:
        world = record.world
        assert world.clients is not None, "a world with an edge"
        self.place = place
        self._record, self._world = record, world
        self._chance = random.Random(f"{world.seed} {place}")
        timeout_s, attempt_timeout_s = self._chance.choice(((5.0, 1.5), (5.0, 0.5), (1.5, 0.5)))
        if blocks is None:
            blocks = self._chance.choice((True, False))
        self._host = Host(world.loop) if blocks else None
        times = {"timeout_s": timeout_s, "attempt_timeout_s": attempt_timeout_s}
        self.client = world.clients.new_client(place, endpoints, f"{world.seed} {place} client", self._host, **times)
        self._cache = self.client.cache

    async def _run(self, work: Coroutine[Any, Any, Any]) -> Any:
        host = self._host
        return await (work if host is None else in_thread(lambda: host.run(work)))

    # --- calls of the cache ---

    async def call(self, kind: str, key: bytes = b"", patience_s: float = math.inf) -> Call:
        """Make a call. After ``patience_s`` it is cancelled, and an async program does not wait for its end."""
        call = self._record.begin(self.place, kind, key)
        if patience_s == math.inf:
            await self._make(call)
            return call
        task = asyncio.ensure_future(self._make(call))
        await asyncio.wait((task,), timeout=patience_s)
        if task.cancel():
            if self._host is not None:
                await asyncio.wait((task,))
            self._end(call, Outcome.UNKNOWN)
        else:
            task.result()
        return call

    async def _make(self, call: Call) -> None:
        try:
            call.result = await (self._read(call) if call.kind in READS else self._write(call))
        except DEFECTS as problem:
            self._world.violated(f"{call} is refused: {problem!r}")
        except KvorumError as problem:
            self._world.refusals[problem.code or type(problem).__name__, str(problem)] += 1
            self._end(call, Outcome.FAILED if problem.outcome_known else Outcome.UNKNOWN)
        else:
            self._end(call, Outcome.OK)

    def _end(self, call: Call, outcome: str) -> None:
        assert call.ended is NEVER, f"{call} goes on after it was cancelled"
        call.ended, call.is_ok = self._record.moment(), outcome == Outcome.OK
        self._world.outcomes[outcome] += 1
        self._world.probes[Probe.CACHE_DROPPED] += call.is_dropped
        self._world.remark(str(call))

    async def _read(self, call: Call) -> int | None:
        keys = [call.key]
        if self._chance.random() < 0.2:  # a node reads several keys in a later turn
            keys.append(b"never written")
        fields: dict[str, object] = {"cache": _VALUES.fields["cache"], "keys": keys}
        found = None
        if call.kind == "strict read":
            fields["consistency"] = Consistency.READ_INDEX
        elif self._host is not None:
            found = await in_thread(lambda: self._cache.try_get(_VALUES, keys))
        value = found[0] if found else (await self._run(self._cache.read("cacheGet", fields))).results[0].value
        return None if value is None else int(value)

    async def _write(self, call: Call) -> int | None:
        requests = _NUMBERS if call.key.startswith((b"counter", b"lock")) else _VALUES
        keys = [] if call.kind == "CLEAR" else [call.key]
        values = [b"%d" % call.number] if call.kind in ("SET", "ADD") else []
        change = Change(call.kind, keys, values, None, call.delta)
        host, reply = self._host, None
        if host is not None and call.kind != "CLEAR":
            reply = await in_thread(lambda: self._cache.try_write(requests, change, host.run))
        if reply is None:
            reply = await self._run(self._cache.write(requests.fields | change._asdict()))
        call.is_dropped = bool(reply.dropped)
        result: int | None = reply.number if call.delta else reply.changed
        return result

    # --- news through the store ---

    async def tell(self, write: Call) -> None:
        """Say in the store that a write has returned, as the release of a lock does."""
        if write.is_ok:
            await _unless_it_fails(self._run(self.client.set(NEWS, b"%d" % write.number)))

    async def ask(self) -> Call | None:
        """Look in the store which write has returned."""
        news = await _unless_it_fails(self._run(self.client.get(NEWS)))
        return None if news is None else self._learn(news)

    async def listen(self) -> None:
        """Watch the store, and read the key of each write that is told there. This ends only when it is cancelled."""
        while True:
            await _unless_it_fails(self._follow())
            await asyncio.sleep(PAUSE_S)

    async def _follow(self) -> None:
        async with self.client.watch(NEWS) as watch:
            async for event in watch:
                assert event.value is not None
                await self.call("plain read", self._learn(event.value).key)

    def _learn(self, news: bytes) -> Call:
        write = self._record.calls[int(news)]
        self._record.told.setdefault((self.place, write.number), self._record.moment())
        self._world.probes[Probe.CACHE_TOLD] += write.program != self.place
        return write

    # --- random work ---

    async def run(self) -> None:
        """Make random calls until the record says `stopping`."""
        await asyncio.gather(*(self._work() for _ in range(WORKERS)))

    async def _work(self) -> None:
        chance = self._chance
        while not self._record.stopping:
            await asyncio.sleep(chance.expovariate(1 / PAUSE_S))
            (kind,) = chance.choices([*_WEIGHTS], [*_WEIGHTS.values()])
            if kind == "tell":
                await self.tell(await self.call("SET", chance.choice(KEYS)))
            elif kind != "ask":
                await self.call(kind, b"" if kind == "ADD" else chance.choice(KEYS), chance.choice(PATIENCES_S))
            elif write := await self.ask():
                await self.call("plain read", write.key)


async def _unless_it_fails(call: Coroutine[Any, Any, Any]) -> Any:
    """The result of a call of the store, or None. Other histories check the store's errors."""
    try:
        return await call
    except KvorumError:
        return None
