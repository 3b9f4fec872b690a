"""The transactions of a sweep, which bring a cache's values and its ledger within a budget."""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client.backends._caches.durable.budget import SMALL_BYTES, TINY_BYTES
from kvorum_client.backends._caches.durable.ledger import Ledger, size_of
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum_client.backends._caches.durable.budget import Budget
    from kvorum_client.backends.values import Head, Name, Values
    from kvorum_client.database import AsyncTransaction

type Strays = tuple[str, Any]
"""Where to search for entries without a row, as releases before 0.7.0 write them: how the cache's names begin, and the
pattern of the sessions among them."""

WALK_KEYS: Final = 50
"""So many values without a row are read in one transaction."""
WALK_PAUSE_S: Final = 10.0
"""The search pauses after it has found nothing."""


class Progress(NamedTuple):
    """What one round has done."""

    evicted: int
    recent_bytes: int
    has_more: bool


@dataclass
class Sweep:
    """One sweep. Each of its rounds is a transaction."""

    values: Values
    book: Name
    """The subspace of the ledger."""
    strays: Strays | None
    budget: Budget
    oldest_version: int
    expired_bytes: int
    """Of this process's writes, those whose rows have expired since its last sweep."""
    began_at: int | None = None
    """The version that the first attempt has read."""

    async def round(self) -> Progress:
        """Count a page of new rows. If those were the last ones, evict up to a page."""
        progress = await self.values.db.run(self._attempt)
        self.expired_bytes = 0
        return progress

    async def _attempt(self, tr: AsyncTransaction) -> Progress:
        book = tr / self.book
        ledger = Ledger(book, await book.get("state"))
        version = await tr.client.get_read_version()
        if ledger.has_counted(version):
            await self._note_imported(tr, ledger, version)
            ledger.save()
            return Progress(0, ledger.recent_bytes, has_more=True)
        if self._is_done_by_others(ledger):
            return Progress(0, ledger.recent_bytes, has_more=False)
        self.began_at = self.began_at or version
        is_counted = await ledger.count_new(version, self.oldest_version)
        ledger.add_recent(self.expired_bytes)
        if not is_counted:
            ledger.save()  # nothing is evicted yet: the next page may show that an old entry was written again
            return Progress(0, ledger.recent_bytes, has_more=True)
        recent_bytes = ledger.recent_bytes
        oldest = await ledger.take_oldest(self.budget)
        # Safety: a row that is appended after a newer write of its entry would hide that write.
        self._conflict_with_writes(tr, ledger.spared)
        unfit = await self._adopt_strays(tr, ledger, but=oldest)
        await self._evict(tr, [*oldest, *unfit])
        ledger.save()
        return Progress(len(oldest) + len(unfit), recent_bytes, has_more=bool(oldest) and ledger.exceeds(self.budget))

    def _is_done_by_others(self, ledger: Ledger) -> bool:
        """Whether the sweeps of other processes have dealt with all that was written before this one began."""
        if self.began_at is None or self.expired_bytes:
            return False
        return ledger.has_counted(self.began_at) and not ledger.exceeds(self.budget)

    async def round_at_quota(self, walked: Any) -> tuple[int, Any]:
        """
        Evict a page whatever the budget is. Returns how many entries that were, and the next ``walked``.

        Only deletes pass, so the state is deleted, and the caller keeps the place of the search for strays.
        """

        async def attempt(tr: AsyncTransaction) -> tuple[int, Any]:
            book = tr / self.book
            book.delete("state")
            ledger = Ledger(book, None)
            ledger.state.walked = walked
            strays = await self._next_strays(tr, ledger)
            names: set[str | bytes] = {name for name, head in strays.items() if head.size > TINY_BYTES}
            names.update(await ledger.take_page())
            await self._evict(tr, [*names])
            return len(names), ledger.state.walked

        return await self.values.db.run(attempt)

    async def _evict(self, tr: AsyncTransaction, names: Sequence[str | bytes]) -> None:
        self._conflict_with_writes(tr, names)  # an entry that was just written again is not the oldest
        await self.values.discard(tr, [(name,) for name in names])

    def _conflict_with_writes(self, tr: AsyncTransaction, names: Sequence[str | bytes]) -> None:
        for name in names:
            tr.client.add_read_conflict_key(tr.space.pack(("value", name)))

    async def _heads(self, tr: AsyncTransaction, names: Sequence[Any]) -> dict[Any, Head]:
        """The heads of those values that exist."""
        heads = await self.values.heads(tr, [(name,) for name in names])
        return {name: head for name, head in zip(names, heads, strict=True) if head is not None}

    async def _note_imported(self, tr: AsyncTransaction, ledger: Ledger, version: int) -> None:
        """Replace imported rows, which would stay the newest for ever. Their values may have changed meanwhile."""
        rows = await ledger.take_imported(version, WALK_KEYS)
        is_spared = {row.name: row.is_spared for row in rows}
        for name, head in (await self._heads(tr, [*is_spared])).items():
            is_tiny = head.size <= TINY_BYTES
            ledger.adopt(name, size_of(name, head.size), head.until, is_spared=is_spared[name] and is_tiny)

    async def _adopt_strays(self, tr: AsyncTransaction, ledger: Ledger, but: Sequence[str | bytes]) -> list[str]:
        """
        Give rows to the next few entries that lack one. Returns the large ones that don't fit into the budget.

        With rows, those would count as the newest entries, and push out what has just been written.
        """
        _, held_bytes = ledger.held()
        unfit = []
        for name, head in (await self._next_strays(tr, ledger)).items():
            size = size_of(name, head.size)
            if name in but:
                continue
            if head.size > SMALL_BYTES and held_bytes + size > self.budget.size:
                unfit.append(name)
            else:
                ledger.adopt(name, size, head.until, is_spared=head.size <= TINY_BYTES)
                held_bytes += size
        return unfit

    async def _next_strays(self, tr: AsyncTransaction, ledger: Ledger) -> dict[str, Head]:
        """Look at the next few values, and return those that lack a row. After the last ones come the first again."""
        state = ledger.state
        is_paused = 0 < state.walks_at - wall() <= WALK_PAUSE_S  # a later time was set by a wrong clock
        if self.strays is None or is_paused:
            return {}
        start, session = self.strays
        begin = None if state.walked is None else (*state.walked, True)
        span = tr.space.range("value", prefix=("value", start), begin=begin)
        keys: list[Any] = [tr.space.unpack(key) for key in await tr.client.get_keys(*span, limit=WALK_KEYS)]
        state.walked = keys[-1] if len(keys) == WALK_KEYS else None
        names = await ledger.lack_rows([key[1] for key in keys])
        names = [*itertools.filterfalse(session.search, names)]
        state.walks_at = 0 if names else wall() + WALK_PAUSE_S
        return await self._heads(tr, names)
