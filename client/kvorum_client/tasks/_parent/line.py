"""Which waiting jobs a worker claims next, and its wait while there are none."""

from __future__ import annotations

import math
import random
from typing import TYPE_CHECKING, Any, Final

from kvorum_client import WatchRange
from kvorum_client._calls.watch import on_demand
from kvorum_client._jobs import job_clock
from kvorum_client.tasks._parent.crew import GLANCE_S, RANK_MAX
from kvorum_client.tasks._parent.heads import WINDOW_MAX, Heads, first
from kvorum_client.tasks._stored import damage, joins, schema, steps
from kvorum_client.tasks._stored.entries import copy_in
from kvorum_client.tasks._stored.joins import LANE
from kvorum_client.tasks._stored.store import COMMON, NO_LANE, PAGE
from kvorum_client.toolkit import WATCH_WAIT_S, monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from kvorum_client import KvorumClient, Transaction, Watch
    from kvorum_client.tasks._parent.crew import Place
    from kvorum_client.tasks._parent.heads import Entry, Lane
    from kvorum_client.tasks._parent.slots import Rules, Slots
    from kvorum_client.tasks._stored.records import Record
    from kvorum_client.tasks._stored.store import Store

    Parsed = dict[tuple[bytes, bytes], Record | None]

PATIENCE_S_MAX: Final = 0.05
"""How long an idle worker that keeps losing the race for new jobs lets the others go first."""
PATIENCE_S_MIN: Final = 0.001
"""A watch cannot wait for less."""
STALE_S: Final = 1.0
"""What a watch has missed in this time is not worth reading."""


def _in_the_way(ready: dict[Slots, list[tuple[Record, Rules]]], left: set[Slots], chosen: set[str]) -> list[Record]:
    """The jobs of slow, full kinds that would stay in the common lanes."""
    full = [slots for slots in left if slots.free <= slots.wanted and slots.is_slow]
    records = [record for slots in full for record, _ in ready[slots] if damage.is_name(record["task"])]
    return [record for record in records if record["lane"] == COMMON and record["id"] not in chosen]


class _View:
    """What one claim sees at the heads of the lanes."""

    def __init__(self, store: Store, known: Parsed) -> None:
        self._store, self._known = store, known
        self.parsed: Parsed = {}
        """For the next view, which sees many of the same entries."""
        self.jobs: list[Record] = []
        self.ranks: dict[str, bytes] = {}
        self.expired: list[Record] = []
        self.odd: list[tuple[bytes, bytes]] = []
        """Entries that are damaged or misfiled."""
        self.horizons: dict[Slots | None, bytes] = {}
        """The last rank in sight, if more jobs follow: in the own lanes of a kind, or for None in the common ones."""

    def add(self, kind: Slots | None, entries: list[Entry], *, has_more: bool) -> None:
        """Take in the first entries of a group of lanes, as many bytes as a transaction may move."""
        room = self._store.batch_bytes // 2
        for rank, value, prefix in entries:
            entry = prefix + rank, value
            record = self.parsed[entry] = self._known.get(entry) or copy_in(self._store, *entry)
            if record is None or record["id"] in self.ranks:
                self.odd.append(entry)
            else:
                self.ranks[record["id"]] = rank
                (self.expired if joins.is_expired(record) else self.jobs).append(record)
            if (room := room - len(value)) <= 0:
                self.horizons[kind] = rank
                return
        if has_more:
            self.horizons[kind] = entries[-1][0]

    def check(self, lane: Lane) -> None:
        """Look at a lane that is not for this worker. If its first job is damaged, it may be for no worker at all."""
        for rank, value in sorted(lane.jobs.items()):
            if copy_in(self._store, lane.prefix + rank, value) is not None:
                return
            self.odd.append((lane.prefix + rank, value))

    def next_of(
        self, slots: Slots, candidates: list[tuple[Record, Rules]], *, is_clearing: bool
    ) -> list[tuple[Record, Rules]]:
        """
        The candidates that overtake no job which is out of sight.

        A backlog of the other kind in the common lanes does not count, since it would leave these slots idle.
        """
        is_common = is_clearing or any(record["lane"] == COMMON for record, _ in candidates)
        last = min(self.horizons.get(kind, b"\xff") for kind in (slots, None if is_common else slots))
        return [each for each in candidates if self.ranks[each[0]["id"]] <= last]


class Line:
    """``rules`` gives those of a task, or None if this worker does not have it. ``kinds`` are the slots in use."""

    def __init__(
        self,
        client: KvorumClient,
        store: Store,
        queues: Sequence[str],
        rules: Callable[[str], Rules | None],
        kinds: Collection[Slots],
    ) -> None:
        self._client, self._store, self._rules, self._kinds = client, store, rules, kinds
        self._heads = Heads(client, store, queues)
        self._random = random.Random(job_clock.new_id())
        self._spread = 1.0
        """Among how many batches at the head it picks one; this grows with conflicts."""
        self._patience_s = 0.0
        self._looked_at = -math.inf
        self._parsed: Parsed = {}
        self._ranges = [WatchRange(*span) for span in self._heads.spans]
        self._watch: Watch | None = None
        self._claim: Transaction | None = None
        self._is_current = False
        """The watch has just brought the heads up to date."""
        self._is_clearing = False
        """The last claim has moved jobs aside or dropped them, and more may follow."""
        self._seen: set[Slots] = set()
        """Kinds of which the last claim has found jobs. The free slots of the other don't lengthen the next read."""
        self._dry: set[Slots] = set()
        """Kinds with nothing in sight to claim."""
        self.backlog: set[Slots] = set()
        """Kinds of which the last claim has left jobs, unless it has lost its race."""
        self.is_moving = False
        """Jobs are left of a kind whose slots turn over. So the next claim comes soon, and no watch is needed."""

    @property
    def has_work(self) -> bool:
        """Whether a kind with room may have a job to claim."""
        return any(slots not in self._dry and slots.wanted for slots in self._kinds)

    def rest_s(self, places: dict[Slots, Place]) -> float | None:
        """The time until its next look, if workers ahead in these places watch for all jobs that it could begin."""
        hungry = [places[slots] for slots in self._kinds if slots.free > 0]
        if any(slots.wanted for slots in self.backlog) or any(not each.is_taken or each.is_in_front for each in hungry):
            return None
        return self._looked_at + GLANCE_S * min((len(each.ahead) for each in hungry), default=RANK_MAX) - monotonic()

    async def choose(self, tr: Transaction) -> list[tuple[Record, Rules]]:
        """The jobs to claim. Those that would block the common lane are moved to their task's own."""
        limit = self._window()
        is_current, self._is_current = self._is_current, False
        self._claim, self._dry = tr, set()
        lanes = await self._heads.update(tr, limit, is_current=is_current)
        self._looked_at = monotonic()
        view = await self._first(tr, lanes, limit)
        if view.expired and not self._is_clearing:  # they may hide the urgent jobs of a task with a limit
            self._is_clearing = True
            view = await self._first(tr, lanes, WINDOW_MAX)
        if view.odd:
            self._is_clearing = True
            await steps.refile(self._store, tr, view.odd)
            self._heads.forget()
            return []
        ready, aside = await self._sort(tr, view.jobs)
        chosen = self._select(view, ready, aside)
        self._depend(tr, chosen, aside[:PAGE])
        await steps.set_aside(self._store, tr, aside[:PAGE])
        if expired := self._store.batch(view.expired):
            self._is_clearing, self._dry = True, set()
            for record in expired:
                tr.add_read_conflict_key(self._store.entry(record))
            await self._store.drop_all(tr, expired, joins.EXPIRED)
        return chosen

    def _select(
        self, view: _View, ready: dict[Slots, list[tuple[Record, Rules]]], aside: list[Record]
    ) -> list[tuple[Record, Rules]]:
        """Pick the jobs of each kind, add those in the way to ``aside``, and plan the next claim."""
        has_more = view.horizons
        self._seen = {*ready}
        chosen: list[tuple[Record, Rules]] = []
        left: set[Slots] = set()
        for slots, candidates in ready.items():
            picked = self._pick(slots, view.next_of(slots, candidates, is_clearing=bool(aside)))
            chosen += picked
            if len(candidates) > len(picked) or slots in has_more:
                left.add(slots)
        if None in has_more:  # jobs of either kind may be out of sight
            hungry = {k for k in {*self._kinds} - left if max(k.free, k.wanted) > len(ready.get(k, ()))}
            if hungry:
                aside += _in_the_way(ready, left, {record["id"] for record, _ in chosen})
            left = ({*self._kinds} - hungry) | {*ready}
        self._plan(left, len(aside), is_cut_short=None in has_more)
        return chosen

    def _window(self) -> int:
        """How many jobs at the head of each lane to look at."""
        if self._is_clearing:
            return WINDOW_MAX
        count = sum(slots.wanted for slots in self._kinds if slots in self._seen or not self._seen)
        return min((count + 1) * int(self._spread), WINDOW_MAX)

    def _plan(self, left: set[Slots], aside: int, *, is_cut_short: bool) -> None:
        """Note what the next claim can expect. ``left`` are the kinds that may still have jobs."""
        self._is_clearing = aside > PAGE or (aside > 0 and is_cut_short)
        self._dry = set() if self._is_clearing else {*self._kinds} - left
        self.backlog = left
        self.is_moving = not all(slots.is_stalled for slots in left)

    async def _first(self, tr: Transaction, lanes: list[Lane], limit: int) -> _View:
        """The first jobs of the common lanes, and those of each kind's own."""
        view, groups = _View(self._store, self._parsed), dict["Slots | None", dict["Lane", int]]()
        for lane in lanes:
            if lane.name == COMMON:
                groups.setdefault(None, {})[lane] = limit
            elif lane.name == NO_LANE or (rules := self._rules(task := lane.name.removesuffix(LANE))) is None:
                view.check(lane)
            elif (free := await self._free(tr, task, rules)) > 0:
                may_drop = self._is_clearing and lane.name.endswith(LANE)  # an expired job needs no slot of the limit
                groups.setdefault(rules.slots, {})[lane] = limit if may_drop else int(min(free, limit))
        for kind, group in groups.items():
            entries, has_more = await first(tr, group, limit)
            view.add(kind, entries, has_more=has_more)
        self._parsed = view.parsed
        view.jobs.sort(key=lambda record: view.ranks[record["id"]])
        return view

    async def _sort(
        self, tr: Transaction, found: list[Record]
    ) -> tuple[dict[Slots, list[tuple[Record, Rules]]], list[Record]]:
        """The jobs that may run, by kind; and those of the common lanes that may not."""
        ready: dict[Slots, list[tuple[Record, Rules]]] = {}
        aside: list[Record] = []
        known = {task: self._rules(task) for task in dict.fromkeys([record["task"] for record in found])}
        free = {task: await self._free(tr, task, rules) for task, rules in known.items() if rules}
        for record in found:
            if (rules := known[task := record["task"]]) and free[task] > 0:
                free[task] -= 1
                ready.setdefault(rules.slots, []).append((record, rules))
            elif record["lane"] == COMMON:
                aside.append(record)
        return ready, aside

    async def _free(self, tr: Transaction, task: str, rules: Rules) -> float:
        """How many more jobs of a task may run."""
        if rules.options.limit is None:
            return math.inf
        if self._heads.taken(task) is None:
            await self._heads.read_slots(tr)
        return rules.options.limit - (self._heads.taken(task) or 0)

    def _pick(self, slots: Slots, candidates: list[tuple[Record, Rules]]) -> list[tuple[Record, Rules]]:
        """One of the first batches, but never a job behind one of a higher priority."""
        start, count = 0, slots.wanted
        if self._patience_s and len(candidates) > count > 0:
            equals = sum(record["priority"] == candidates[0][0]["priority"] for record, _ in candidates)
            start = self._random.randrange(0, equals, count)
        picked = candidates[start : start + count]
        for index in range(max(slots.free, 0), len(picked)):
            record, rules = picked[index]
            if rules.options.limit or rules.is_once or "suspect" in record or record["arguments"] is True:
                slots.ahead = 0  # such a job is never claimed ahead
                return picked[:index]
        return picked

    def _depend(self, tr: Transaction, chosen: list[tuple[Record, Rules]], aside: list[Record]) -> None:
        """The claim conflicts with a pause, and with any other that takes these jobs or a slot of their limits."""
        store = self._store
        for record in [record for record, _ in chosen] + aside:
            tr.add_read_conflict_key(store.entry(record))
        for queue in {record["queue"] for record, _ in chosen}:
            tr.add_read_conflict_key(store.pause_key(queue))
        for task in {record["task"] for record, rules in chosen if rules.options.limit}:
            tr.add_read_conflict_range(*schema.SLOT.range(store.space, task))

    def raced(self, *, won: bool) -> None:
        """Hear whether the claim has committed."""
        if won:
            self._spread = max(self._spread * 0.9, 1)
            self._patience_s = 0 if self._spread < 2 else self._patience_s / 2
        else:
            self._spread, self._dry, self.backlog = min(self._spread * 2, WINDOW_MAX), set(), set()
            self._patience_s = min(self._patience_s * 2 + PATIENCE_S_MAX / 16, PATIENCE_S_MAX)

    async def wait(self) -> None:
        """
        Wait until there may be a job to claim. It may be cancelled.

        A worker that has lost races watches a little longer. It then sees the winner's claim, and makes none itself.
        """
        if monotonic() > self._looked_at + STALE_S:
            return
        watch = self._watch = self._watch or on_demand(
            self._client.watch(ranges=self._ranges, from_version=self._heads.version)
        )
        news: set[bytes] = set()
        while not await self._follow(watch, news, WATCH_WAIT_S):
            pass
        self._dry = set()
        until = monotonic() + self._patience_s * self._random.uniform(0.5, 1)
        while news and (left_s := until - monotonic()) >= PATIENCE_S_MIN:
            await self._follow(watch, news, left_s)
        self._is_current = True

    async def _follow(self, watch: Watch, news: set[bytes], wait_s: float) -> bool:
        """Apply the next changes. ``news`` has the keys that are worth a look; returns whether there are any."""
        heads = self._heads
        if self._claim and self._claim.committed_version == heads.version + 1:  # nobody else has written in between
            changes, heads.version = _writes_in(self._claim, heads.spans), heads.version + 1
        else:
            events, heads.version = await watch.poll(self._ranges, heads.version, wait_s)
            changes = [(event.key, event.value) for event in events if event.type != "clear"]
            if len(changes) < len(events) or len(events) > 2 * WINDOW_MAX:  # reading the heads anew is cheaper
                heads.forget()
                return True
        for key, value in changes:
            if self._is_news(key, value):
                news.add(key)
            elif value is None:  # a worker has taken the job
                news.discard(key)
        return bool(news)

    def _is_news(self, key: bytes, value: bytes | None) -> bool:
        """Apply a change to the heads, and say whether to look at them."""
        if (lane := self._heads.apply(key, value)) is None:
            return not self._heads.is_whole
        if value is None:  # a slot of this task is free
            return self._is_wanted(lane, lane)
        record = copy_in(self._store, key, value)
        return record is None or self._is_wanted(record["task"], lane)

    def _is_wanted(self, task: str, lane: str) -> bool:
        if (rules := self._rules(task)) is None or (self._heads.taken(task) or 0) >= (rules.options.limit or math.inf):
            return lane == COMMON
        self._dry.discard(rules.slots)
        return bool(rules.slots.wanted) or not rules.slots.is_slow

    def close(self) -> None:
        """Give up the watch, and what it knew of the store."""
        if self._watch is not None:
            self._watch.close()
        self._watch = None
        self._heads.forget()
        self._is_current, self._dry = False, set()


def _writes_in(tr: Transaction, spans: list[tuple[bytes, bytes]]) -> list[tuple[bytes, Any]]:
    """The keys that a transaction sets in these ranges, with their values; and those that it deletes, with None."""
    return [pair for span in spans for pair in tr.overlay.between("default", *span)]
