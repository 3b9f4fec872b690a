"""What a watch of a database tells."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from kvorum_client.database._aio.codecs import decode_pair, decode_value
from kvorum_client.errors import ClientClosedError, HistoryGoneError, TransactionTooOldError
from kvorum_client.results import WatchRange

if TYPE_CHECKING:
    from types import TracebackType

    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.watch import Watch
    from kvorum_client.database._aio.codecs import Codec
    from kvorum_client.results import KeyValue, WatchEvent
    from kvorum_client.subspace import Key, Subspace

PAGE_PAIRS: Final = 1000
PAGE_BYTES: Final = 8 * 1024 * 1024
"""How much of the present values is read at once, judging by the page before."""


class Change(NamedTuple):
    """What one commit did to one key."""

    key: Any
    value: Any
    """The new value; None if the key was deleted."""
    expired: bool = False
    """Nobody deleted the key: its time, or that of its lease, had ended."""
    cleared: bool = False
    """Many keys were deleted at once: those that begin with ``key``, or some of them. Read them anew."""


class _Present:
    """The pairs of a range at one version, page by page. A call that is cancelled loses nothing."""

    def __init__(self, client: KvorumClient, begin: bytes, end: bytes) -> None:
        self._transaction = client.transaction()
        self._begin, self._end = begin, end
        self._limit = 16
        self.pairs: deque[KeyValue] = deque()

    async def read_ahead(self) -> int:
        """Have two pairs at hand unless there are no more, so that the last one is known as that; give the version."""
        while len(self.pairs) < 2 and self._begin < self._end:
            try:
                page = await self._transaction.snapshot.get_range(self._begin, self._end, limit=self._limit)
            except TransactionTooOldError as problem:
                msg = f"the present values were taken too slowly: begin a new watch ({problem})"
                raise HistoryGoneError(msg, code=problem.code, endpoint=problem.endpoint) from problem
            self.pairs += page
            self._begin = page[-1].key + b"\x00" if len(page) == self._limit else self._end
            largest = max((len(key) + len(value) for key, value in page), default=1)
            self._limit = min(PAGE_PAIRS, PAGE_BYTES // largest + 1)
        return await self._transaction.get_read_version()


class AsyncChanges:
    """
    The changes of keys that begin with one key, as `AsyncDatabase.watch` gives them.

    It starts before any later call of the same database. ``async with`` waits until it has started, and closes it.
    """

    def __init__(
        self,
        client: KvorumClient,
        space: Subspace,
        codec: Codec,
        start: Key,
        from_version: int | None,
        *,
        prefix: Key = None,
        initial: bool = False,
    ) -> None:
        if initial and from_version is not None:
            msg = "a watch begins with the present values (initial), or goes on after from_version: give one of them"
            raise ValueError(msg)
        self._client = client
        self._space = space
        self._codec = codec
        self._start = start
        begin, end = space.range(start, prefix=prefix)
        if start != () and prefix is None:
            begin = space.pack(start)  # stands directly before those below it
        self._range = WatchRange(begin, end)
        self._present = _Present(client, begin, end) if initial else None
        self._watch: Watch | None = None if initial else client.watch(ranges=[self._range], from_version=from_version)
        """None until the present values were handed out."""
        self._closed = False
        self.beyond = 0
        """How many changes after `version` were handed out: the first ones of a commit that has more."""

    @property
    def version(self) -> int | None:
        """
        Every change up to here was handed out; a later watch goes on from it.

        None before the beginning, and until the last of the present values was handed out.
        """
        return None if self._watch is None else self._watch.version

    async def __aenter__(self) -> Self:
        if self._present is not None:
            await self._take_present(self._present, 0)
        if self._watch is not None:
            await self._watch.__aenter__()
        return self

    async def _take_present(self, present: _Present, count: int) -> list[KeyValue]:
        """Take no pair or one; after the last, the changes since their version follow."""
        version = await present.read_ahead()
        if self._present is None:  # closed meanwhile
            return []
        taken = [present.pairs.popleft() for _ in range(min(count, len(present.pairs)))]
        if not present.pairs:
            self._present, self._watch = None, self._client.watch(ranges=[self._range], from_version=version)
        return taken

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """End the iteration, also one that waits."""
        self._closed = True
        self._present = None
        if self._watch is not None:
            self._watch.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        """Wait for the next change."""
        try:
            if self._present is not None and (taken := await self._take_present(self._present, 1)):
                return Change(*decode_pair(self._space, self._codec, *taken[0]))
            if self._watch is None:
                raise StopAsyncIteration
            event = await anext(self._watch)
        except ClientClosedError:
            if self._closed:
                raise StopAsyncIteration from None
            raise
        self.beyond = 0 if (self._watch.version or 0) >= event.version else self.beyond + 1
        return self._change(event)

    def _change(self, event: WatchEvent) -> Change:
        if event.type == "clear":
            return Change(self._cleared(event), None, cleared=True)
        key = self._space.unpack(event.key)
        value = None if event.value is None else decode_value(self._codec, key, event.value)
        return Change(key, value, expired=event.expired)

    def _cleared(self, event: WatchEvent) -> Key:
        """The longest key that every deleted one begins with, as far as the bounds tell; at least what is watched."""
        stem = event.key[:-1]
        try:
            key = self._space.unpack(stem)
        except ValueError:
            return self._start
        return key if (event.key, event.end) == self._space.range(key) else self._start
