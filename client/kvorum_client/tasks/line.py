"""One worker's view of the waiting jobs: which to claim next, and its wait while there are none."""

from __future__ import annotations

import asyncio
import json
import math
import random
from typing import TYPE_CHECKING, Final

from kvorum_client import WatchRange
from kvorum_client.recipes import jobs
from kvorum_client.tasks.records import urgency
from kvorum_client.tasks.store import COMMON, PAGE
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum_client import KvorumClient, Transaction, Watch, WatchEvent
    from kvorum_client.tasks.records import Options, Record
    from kvorum_client.tasks.store import Store

WINDOW_MAX: Final = 256
"""How far behind the head of a lane a worker looks, to keep out of the way of others."""
PATIENCE_S_MAX: Final = 0.05
"""How long an idle worker that keeps losing the race for new jobs lets the others go first."""
ALONE_S: Final = 0.001
"""A job that comes after such a wait is taken to be the only one."""
STALE_S: Final = 1.0
"""What a watch has missed in this time is not worth reading."""


class Line:
    """``rules`` gives the options of a task, or None if this worker does not take its jobs."""

    def __init__(
        self, client: KvorumClient, store: Store, queues: Sequence[str], rules: Callable[[str], Options | None]
    ) -> None:
        self._client, self._store, self._queues, self._rules = client, store, queues, rules
        self._random = random.Random(jobs.new_id())
        self._spread = 1.0
        """Among how many batches at the head it picks one; this grows with conflicts."""
        self._patience_s = 0.0
        self._looked = 0
        """The version at which it last read the lanes."""
        self._looked_at = -math.inf
        self._paused: set[str] = set()
        self._limited = False
        """Whether a job waits for a slot."""
        self._watch: Watch | None = None
        self._watched_at = -math.inf
        self._announced: WatchEvent | None = None
        self.dry = False
        """There is nothing to claim but what `wait` will hear of."""

    async def choose(self, tr: Transaction, count: int) -> list[Record]:
        """The next jobs that this worker may run. Those that would block the common lane are moved to their own."""
        event, self._announced = self._announced, None
        if event is not None and event.value is not None:
            tr.set_read_version(event.version)
            found, self.dry, self._looked = [json.loads(event.value)], True, event.version
        else:
            found = await self._read(tr, count)
        chosen: list[Record] = []
        aside: list[Record] = []
        free: dict[str, float] = {}
        for record in found:
            if (task := record["task"]) not in free:
                free[task] = await self._free(tr, task)
            if free[task] > 0:
                free[task] -= 1
                chosen.append(record)
            elif record["lane"] == COMMON and len(aside) < PAGE:
                aside.append(record)
        if aside:
            self._spread = WINDOW_MAX / (count + 1)  # so that many are moved aside at once
        self._looked_at = monotonic()
        self.dry = not aside and (not chosen or (self.dry and len(chosen) <= count))
        chosen = self._pick(chosen, count)
        for record in chosen + aside:
            tr.add_read_conflict_key(self._store.entry(record))
        for queue in {record["queue"] for record in chosen}:
            tr.add_read_conflict_key(self._store.pause_key(queue))
        self._store.move(tr, [(record, record | {"lane": record["task"]}) for record in aside])
        return chosen

    async def _read(self, tr: Transaction, count: int) -> list[Record]:
        limit, found = min((count + 1) * int(self._spread), WINDOW_MAX), list["Record"]()
        self._paused, self._limited, self.dry = set(), False, True
        for queue in self._queues:
            if (lanes := await self._store.lanes(tr, queue, limit)) is None:
                self._paused.add(queue)
            for lane, pairs in (lanes or {}).items():
                if lane == COMMON or self._rules(lane) is not None:
                    found += [json.loads(value) for _, value in pairs]
                    self.dry &= len(pairs) < limit
        self._looked = await tr.get_read_version()
        return sorted(found, key=urgency)

    async def _free(self, tr: Transaction, task: str) -> float:
        """How many more jobs of a task may run. The claim conflicts with any other that takes a slot meanwhile."""
        if (options := self._rules(task)) is None or options.limit is None:
            return 0 if options is None else math.inf
        self._limited = True
        return options.limit - len(await tr.get_range(*self._store.space.range(("slot", task))))

    def _pick(self, records: list[Record], count: int) -> list[Record]:
        """One of the first batches, but never a job behind one of a higher priority."""
        first = 0
        if self._patience_s and len(records) > count:
            equals = sum(record["priority"] == records[0]["priority"] for record in records)
            first = self._random.randrange(0, equals, count)
        return records[first : first + count]

    def raced(self, *, won: bool) -> None:
        """Hear whether the claim has committed."""
        if won:
            self._spread = max(self._spread * 0.9, 1)
            self._patience_s = 0 if self._spread < 2 else self._patience_s / 2
        else:
            self._spread, self.dry = min(self._spread * 2, WINDOW_MAX), False
            self._patience_s = min(self._patience_s * 2 + PATIENCE_S_MAX / 16, PATIENCE_S_MAX)

    async def wait(self) -> None:
        """Wait until there may be a job to claim."""
        store, began, self.dry = self._store, monotonic(), False
        if began > self._looked_at + STALE_S:
            return
        if self._watch is None or began > self._watched_at + STALE_S:
            self.close()
            spans = [store.space.range("slot"), *(store.span(queue, "waiting") for queue in self._queues)]
            self._watch = self._client.watch(ranges=[WatchRange(*span) for span in spans], from_version=self._looked)
        async for event in self._watch:
            if event.version > self._looked and self._is_news(event):
                self._watched_at = monotonic()
                if self._patience_s:
                    await asyncio.sleep(self._patience_s * self._random.uniform(0.5, 1))
                elif event.value and event.value != b"true" and monotonic() > began + ALONE_S and self._is_last(event):
                    self._announced = event
                return

    def _is_last(self, event: WatchEvent) -> bool:
        """Whether its commit has brought no other job, which might have a higher priority."""
        return self._watch is not None and (self._watch.version or 0) >= event.version

    def _is_news(self, event: WatchEvent) -> bool:
        if event.type == "clear":
            return True
        parts = self._store.parts(event.key)
        if parts[0] == "slot":
            return self._limited and event.value is None
        if (lane := parts[3]) is None:  # paused or resumed
            return True
        is_ours = parts[1] not in self._paused and (lane == COMMON or self._rules(lane) is not None)
        return event.value is not None and is_ours

    def close(self) -> None:
        """Give up the watch."""
        if self._watch is not None:
            self._watch.close()
        self._watch, self._announced, self.dry = None, None, False
