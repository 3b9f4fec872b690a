"""Computes the state hash of this node for `kvorum verify` and for `comparison`, in short steps on the event loop."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import StorageFailedError
from kvorum.statemachine.upkeep.hashing import hash_state
from kvorum.storage.rocksdb import IteratorView

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable

    from kvorum.consensus.base.applier import Applier
    from kvorum.consensus.loop.scheduler import Scheduler
    from kvorum.core.ids import Index
    from kvorum.core.ports import OwnedView
    from kvorum.statemachine.executor import KvStoreExecutor

WAIT_S: Final = 5.0
"""How long a request waits for this node to apply the index it asks for."""

ANSWER_S: Final = 0.1
"""Time to tell the caller that the store is damaged, before the process ends."""

ASKED_MAX: Final = 8
"""Requests at one time, including the one in progress."""


class StateHasher:
    """
    Answers `GET /state-hash`.

    Writes go on meanwhile: the applier stops at the wanted index only to take a view, from which the hash is computed.
    """

    def __init__(
        self,
        executor: KvStoreExecutor,
        applier: Applier,
        scheduler: Scheduler,
        fail: Callable[[BaseException], None],
        report: Callable[[BaseException], object] = lambda _: None,
        table_ends: Callable[[], list[tuple[bytes, int]]] = list,
        take_view: Callable[[], OwnedView] | None = None,
    ) -> None:
        """``report`` hears of a failed read at once. ``fail`` hears of it after the caller, and may end the process."""
        self._report = report
        self._fail = fail
        self._executor = executor
        self._take_view = take_view or executor.view
        self._applier = applier
        self._scheduler = scheduler
        self._busy = asyncio.Lock()
        self._asked = 0
        self._table_ends = table_ends
        self._tables: list[tuple[bytes, int]] = []
        """The last key and the size of each table that the latest hash reads."""
        self._position = b""
        self.slices_total = 0

    @property
    def is_busy(self) -> bool:
        """Whether a hash is under way."""
        return self._busy.locked()

    def progress(self) -> dict[str, int]:
        """How far the hash under way is. The bytes are those of whole tables, but ``slices`` shows every advance."""
        return {
            "slices": self.slices_total,
            "bytes": sum(size for last_key, size in self._tables if last_key <= self._position),
            "total_bytes": sum(size for _, size in self._tables),
        }

    async def at(self, wanted: Index | None) -> tuple[Index, str] | None:
        """
        Hash the state at an applied index, by default at the present one.

        Returns:
            The applied index and the hash. None if the node did not reach that index in time, is past it, or is busy
            with other requests.

        Raises:
            StorageFailedError: The store is damaged.
        """
        if self._asked >= ASKED_MAX:
            return None
        self._asked += 1
        try:
            async with self._busy:
                return await self._hash(wanted)
        except StorageFailedError as error:
            self._report(error)
            asyncio.get_running_loop().call_later(ANSWER_S, self._fail, error)
            raise
        finally:
            self._asked -= 1

    async def _hash(self, wanted: Index | None) -> tuple[Index, str] | None:
        self._tables, self._position = [], b""
        # Only now: a view keeps the store from dropping what was overwritten since, and a hash may take minutes.
        view = self._take_view() if wanted is None else await self._view_at(wanted)
        if view is None:
            return None
        with closing(view):
            self._tables = self._table_ends()
            steps = hash_state(view)
            while (found := await self._scheduler.next_of(steps, None)) is None:
                self.slices_total += 1
                if isinstance(view, IteratorView):
                    self._position = view.position()
        return found

    async def slices_at(self, wanted: Index) -> AsyncGenerator[tuple[Index, str] | None]:
        """
        As `hash_state`; nothing if this node misses the index.

        It waits for no other hash, or the writes meanwhile would take this node past the index.
        """
        if (view := await self._view_at(wanted)) is not None:
            with closing(view):
                steps = hash_state(view)
                while (found := await self._scheduler.next_of(steps, None)) is None:
                    self.slices_total += 1
                    yield None
            yield found

    async def _view_at(self, wanted: Index) -> OwnedView | None:
        if self._executor.applied_index == wanted:
            return self._take_view()
        if self._executor.applied_index > wanted:
            return None
        reached: asyncio.Future[OwnedView] = asyncio.get_running_loop().create_future()

        def take() -> None:
            if not reached.done():
                reached.set_result(self._take_view())

        self._applier.stop_at(wanted, take)
        try:
            return await asyncio.wait_for(reached, WAIT_S)
        except TimeoutError:
            return None
        finally:
            self._applier.forget_stop(take)
