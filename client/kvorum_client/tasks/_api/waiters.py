"""
Any number of callers wait for the ends of jobs, on at most `WATCHES_MAX` connections of their client.

The first few callers have a watch each. All others share the last watch, whose ranges change from call to call.
A call and its reply visit only the waiters that are new or have ended.
"""

from __future__ import annotations

import asyncio
import contextvars
import math
import weakref
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from kvorum_client import WatchRange
from kvorum_client._calls.watch import on_demand
from kvorum_client.tasks._stored import damage, joins, schema
from kvorum_client.tasks._stored.records import FINISHED
from kvorum_client.toolkit import WATCH_RANGES_MAX, WATCH_WAIT_S, monotonic

if TYPE_CHECKING:
    from kvorum_client import KvorumClient, Watch
    from kvorum_client.tasks._stored.records import Record
    from kvorum_client.tasks._stored.store import Store

WATCHES_MAX: Final = 4
BRIEF_S: Final = 0.02
BUSY_S: Final = 1.0
"""For so long after a caller has joined others, calls last only `BRIEF_S`, so that the next caller is soon included."""
LINGER_S: Final = 2.0
"""How long a connection without waiters is kept for the next one."""


@dataclass(eq=False)
class _Waiter:
    key: bytes
    version: int
    """Up to this version the job has not finished."""
    end: asyncio.Future[Record | None]
    is_behind: bool = False
    """The version is from before the wait. An end in the first reply may then be undone by a later event."""
    first_call: int = -1


class _SharedWatch:
    def __init__(self, watch: Watch) -> None:
        self.waiters: dict[_Waiter, None] = {}
        self._new: dict[_Waiter, None] = {}
        self._asked: dict[bytes, dict[_Waiter, None]] = {}
        """The other waiters, by key. They have heard all up to `_version`, and `_ranges` covers their keys."""
        self._version = self._calls = 0
        self._ranges: list[WatchRange] = []
        self._watch = watch
        self._task: asyncio.Task[None] | None = None
        self._linger: asyncio.TimerHandle | None = None
        self._busy_until = -math.inf
        self._is_brief = False
        """Whether the call under way ends soon by itself. Any other is given up for a new waiter."""

    async def wait(self, key: bytes, version: int, *, is_behind: bool) -> Record | None:
        waiter = _Waiter(key, version, asyncio.get_running_loop().create_future(), is_behind)
        if self.waiters:
            self._busy_until = monotonic() + BUSY_S
        if self._linger is not None:
            self._linger.cancel()
        self.waiters[waiter] = self._new[waiter] = None
        if self._task is None or self._task.done() or not self._is_brief:
            self._restart()
        try:
            return await waiter.end
        finally:
            self._remove(waiter)
            if not self.waiters and self._task is not None:
                self._task.cancel()
                self._task = None
                self._linger = waiter.end.get_loop().call_later(LINGER_S, self._hang_up)

    def _remove(self, waiter: _Waiter) -> None:
        self.waiters.pop(waiter, None)
        self._new.pop(waiter, None)
        if waiter in (others := self._asked.get(waiter.key, {})):
            del others[waiter]
            if not others:
                del self._asked[waiter.key]

    def _hang_up(self) -> None:
        self._linger = None
        self._watch.hang_up()

    def _restart(self) -> None:
        if self._task is not None:
            self._task.cancel()
        self._is_brief = monotonic() < self._busy_until
        self._task = asyncio.create_task(self._follow(), context=contextvars.Context())

    async def _follow(self) -> None:
        while self.waiters:
            self._admit()
            self._is_brief = monotonic() < self._busy_until
            try:
                wait_s = BRIEF_S if self._is_brief else WATCH_WAIT_S
                events, self._version = await self._watch.poll(self._ranges, self._version, wait_s)
                self._tell(events)
                self._calls += 1
            except Exception as problem:  # noqa: BLE001 - each waiter raises it
                for waiter in [*self.waiters]:
                    self._remove(waiter)
                    if not waiter.end.done():
                        waiter.end.set_exception(problem)

    def _admit(self) -> None:
        """Include the new waiters. Too many for a range each share one, with the jobs between them."""
        new, self._new = self._new, {}
        for waiter in new:
            self._version = min(self._version, waiter.version) if self._asked else waiter.version
            self._asked.setdefault(waiter.key, {})[waiter] = None
            waiter.first_call = self._calls
        if len(self._asked) <= WATCH_RANGES_MAX:
            self._ranges = [WatchRange(key, key + b"\x00") for key in sorted(self._asked)]
        else:
            spans = [*self._ranges, *(WatchRange(each.key, each.key + b"\x00") for each in new)]
            self._ranges = [WatchRange(min(each.begin for each in spans), max(each.end or b"" for each in spans))]

    def _tell(self, events: list[Any]) -> None:
        for event in events:
            if event.type == "clear":
                self._end([*self.waiters], event.version, None, is_last=False)
            elif told := self._asked.get(event.key):
                record = None if event.value is None else damage.load(event.value)
                if record is None or record["state"] in FINISHED:
                    self._end([*told], event.version, record, is_last=event is events[-1])
                elif joins.is_expired(record):  # a stopping worker has put it back
                    self._end([*told], event.version, None, is_last=False)

    def _end(self, told: list[_Waiter], version: int, record: Record | None, *, is_last: bool) -> None:
        for waiter in told:
            if version > waiter.version and not waiter.end.done():
                self._remove(waiter)
                is_unsure = waiter.is_behind and waiter.first_call == self._calls and not is_last
                waiter.end.set_result(None if is_unsure else record)


_watches: Final = weakref.WeakValueDictionary[object, _SharedWatch]()
"""Each is kept alive by its waiters, and then for `LINGER_S`."""


async def end_of(
    client: KvorumClient, store: Store, job_id: str, version: int, *, is_behind: bool = False
) -> Record | None:
    """Wait, on the client's loop, for a job that was unfinished at a version. None: it may be gone, so read it."""
    # A forked process has another loop. Two subspaces share no range, because rights may end between them.
    loop = asyncio.get_running_loop()
    for number in range(WATCHES_MAX):
        if (watch := _watches.get(place := (client, loop, store.space.prefix, number))) is None:
            watch = _watches[place] = _SharedWatch(on_demand(client.watch(from_version=version)))
        if not watch.waiters:
            break
    assert watch is not None
    return await watch.wait(schema.JOB.key(store.space, job_id), version, is_behind=is_behind)
