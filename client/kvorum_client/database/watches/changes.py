"""What a watch of a database tells."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from kvorum_client._calls.read_ahead import NO_CHANGE, PAUSE_S_MIN, Backlog
from kvorum_client._calls.watch import watch_request
from kvorum_client._connections.connection import look_at
from kvorum_client.database.values.codecs import decode_listed
from kvorum_client.database.values.given import timeout_of
from kvorum_client.database.watches.cleared_keys import watch_keys
from kvorum_client.errors import HistoryGoneError, TransactionTooOldError
from kvorum_client.results import WatchEvent, WatchRange

if TYPE_CHECKING:
    from types import TracebackType

    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.watch import Watch
    from kvorum_client.database.values.codecs import Codec
    from kvorum_client.database.values.given import Seconds
    from kvorum_client.results import KeyValue
    from kvorum_client.subspace import Key, Subspace

PAGE_PAIRS: Final = 1000
PAGE_BYTES: Final = 2 * 1024 * 1024
"""How much of the present values is asked for, judging by the page before. A node ends any page at 8 MiB."""


class Change[V = Any](NamedTuple):
    """A watch event: what one commit did to one key."""

    key: Any
    value: V
    """The new value; None if the key was deleted."""
    expired: bool = False
    """True if the key was deleted because its TTL or its lease ended."""
    cleared: bool = False
    """True if the keys that begin with ``key`` must be forgotten. Only a subscription gives such a change."""


def watched_range(space: Subspace, start: Key, prefix: Key) -> tuple[bytes, bytes]:
    """Unlike the range of `items`, it holds the key ``start`` too, which stands directly before those below it."""
    begin, end = space.range(start, prefix=prefix)
    return space.pack(start) if start != () and prefix is None else begin, end


def change_of(event: Any, space: Subspace, codec: Codec) -> Change:
    """Decode an event that sets or deletes one key."""
    key = space.unpack(event.key)
    value = None if event.value is None else decode_listed(codec, key, event.key, event.value)
    return Change(key, value, expired=bool(event.expired))


class _Pages:
    """The pairs of a range at one version, page by page."""

    def __init__(self, client: KvorumClient, begin: bytes, end: bytes) -> None:
        self._client = client
        self._transaction = client.transaction()
        self._range = self._begin, self._end = begin, end
        self._limit = 16
        self._pairs: list[KeyValue] = []

    @property
    def history(self) -> str:
        """A point of the history in which the first page was read; empty if the node has named none."""
        return self._transaction.history or ""

    async def read_page(self) -> tuple[list[WatchEvent], int | None]:
        """The next pairs as events. Only the last batch has their version; a pair is kept back for that batch."""
        version = await self._transaction.get_read_version()
        while len(self._pairs) < 2 and self._begin < self._end:
            fields: dict[str, object] = {"begin_key": self._begin, "end_key": self._end, "limit": self._limit}
            try:
                reply = await self._transaction._reader.read("snapshotGetRange", fields)  # noqa: SLF001 - a raw page
            except TransactionTooOldError as problem:
                msg = f"the present values were taken too slowly: begin a new watch ({problem})"
                raise HistoryGoneError(msg, code=problem.code, endpoint=problem.endpoint) from problem
            self._pairs += reply.key_values
            self._begin = reply.next_key if reply.has_more else self._end
            largest = max((len(key) + len(value) for key, value in reply.key_values), default=1)
            self._limit = min(PAGE_PAIRS, PAGE_BYTES // largest + 1)
        events = [WatchEvent(version, "set", "", key, value) for key, value in self._pairs]
        del self._pairs[:-1]
        return (events[:-1], None) if self._begin < self._end else (events, version)

    def _move_to(self, version: int) -> None:
        history, self._transaction = self.history, self._client.transaction()
        self._transaction.set_read_version(version)
        self._transaction.history = history


class _Present(_Pages):
    """The same for a mirror. Changes come between the pages of a long read, so that its version stays a young one."""

    _moved_at: float | None = None

    async def read_page(self) -> tuple[list[WatchEvent], int | None]:
        """Apply the events in order. After the last batch, the pairs are those of its version."""
        clock = asyncio.get_running_loop().time
        self._moved_at = self._moved_at or clock()
        events, last = await super().read_page()
        if last is not None or clock() < self._moved_at + PAUSE_S_MIN:
            return events, last
        version, loaded = await self._transaction.get_read_version(), WatchRange(self._range[0], self._begin)
        reply = await self._client.caller.call("watch", watch_request([loaded], version, 0, history=self.history))
        self._move_to(max(reply.resume_version, version))
        if not reply.has_more:
            self._moved_at = clock()
        return [*events, WatchEvent(version, "set", "", *self._pairs.pop()), *reply.events], None


class _WatchedPresent(_Pages):
    """
    The pairs at one version, with a watch from the first page on.

    The pairs are equal at all versions before the watch's first change. So the pages of a slow reader move on to a
    later version when theirs has left the history.
    """

    def __init__(self, client: KvorumClient, begin: bytes, end: bytes) -> None:
        super().__init__(client, begin, end)
        self._version = 0
        self._closed = False
        self.watch: Watch | None = None

    def close(self) -> None:
        self._closed = True
        if self.watch is not None:
            self.watch.close()

    async def read(self) -> tuple[list[WatchEvent], int | None]:
        """Like `read_page`; an empty batch once it is closed."""
        if self.watch is None:
            return await self._read_first()
        while not self._closed:
            try:
                return await self.read_page()
            except HistoryGoneError:
                later = await self.watch.ahead.unchanged_until(self._version)
                if later <= self._version and not self._closed:
                    raise
            self._version = later
            self._move_to(later)
        return [], None

    async def _read_first(self) -> tuple[list[WatchEvent], int | None]:
        self._version = await self._transaction.get_read_version()
        batch = await self.read_page()
        if not self._closed:
            self.watch = watch_keys(self._client, *self._range, self._version)
            self.watch.calls.history = self.history
            await self.watch.__aenter__()
        return batch


class AsyncChanges:
    """
    A watch: an async iterator of `Change` events. `AsyncDatabase.watch` returns one.

    The watch starts before any later call on the same database. ``async with`` waits until the watch has started, and
    closes it at the end of the block.
    """

    _reading: asyncio.Future[tuple[list[Any], int | None]] | None = None
    """The read of the next page. All who wait share it. A task does the read if it must outlast a timeout."""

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
        self._space = space
        self._codec = codec
        begin, end = watched_range(space, start, prefix)
        self._source: _WatchedPresent | Watch
        if initial:
            self._source = _WatchedPresent(client, begin, end)
            self._backlog = Backlog(None)
        else:
            self._source = watch_keys(client, begin, end, from_version)
            self._backlog = self._source.ahead.backlog
        self._closed = False

    @property
    def version(self) -> int | None:
        """
        The version up to which all changes were yielded. Pass it as ``from_version`` to resume the watch.

        The version also moves between reads, past the changes of other keys. So resume only a watch of the same keys.

        None until the watch has started. With ``initial``, None until the last existing key was yielded.
        """
        version = self._backlog.position[0]
        if not isinstance(self._source, _Pages):
            self._source.remember(version)
        return version

    @property
    def beyond(self) -> int:
        """The number of changes already yielded after `version`, from a commit that is only partly yielded."""
        version, count = self._backlog.position
        return 0 if version is None else count

    async def __aenter__(self) -> Self:
        if not isinstance(self._source, _Pages):
            await self._source.__aenter__()
        elif not self._backlog.entries and not self._closed:
            await self._receive(self._source, None)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the watch. This ends the iteration, also one that is waiting."""
        self._closed = True
        if self._reading is not None:
            self._reading.cancel()
            self._reading = None
        self._source.close()
        if self._backlog.position[0] is None:  # the rest of the present values is not handed out
            self._backlog.version = None
            self._backlog.entries.clear()

    def __del__(self) -> None:
        """End the read of a watch that was left."""
        if self._reading is not None and not self._reading.get_loop().is_closed():
            self._reading.get_loop().call_soon_threadsafe(self._reading.cancel)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        """Wait for the next change."""
        return await self.next()

    async def next(self, timeout: Seconds | None = None) -> Change:  # noqa: ASYNC109 - the twin of `Changes.next`
        """
        Wait for the next change. Raises TimeoutError after ``timeout`` seconds; the watch then stays usable.

        The rules of `Changes.next` apply, but a closed watch raises StopAsyncIteration.
        """
        wait_s = timeout_of(timeout)
        if not self._backlog.entries and not await self._wait(wait_s, asyncio.get_running_loop().time()):
            raise StopAsyncIteration
        return self._change(self._backlog.entries.pop()[2])

    async def _wait(self, wait_s: float | None, began: float) -> bool:
        """Wait until the backlog has an event; False if the watch is closed and has none."""
        if self._reading is not None and self._reading.cancelled():  # by the end of its loop
            self._reading = None
        end = None if wait_s is None else began + wait_s
        while not self._backlog.entries and not self._closed:
            if not isinstance(self._source, _Pages):
                return await self._source.ahead.fill(end)
            await self._receive(self._source, None if end is None else end - asyncio.get_running_loop().time())
        return bool(self._backlog.entries)

    async def _receive(self, present: _WatchedPresent, wait_s: float | None) -> None:
        """Wait for the next page, which may be empty. The first waiter that wakes adds it to the backlog."""
        reading = self._reading
        if reading is None and wait_s is None:
            reading = await self._read_here(present)
        elif reading is None:
            reading = self._reading = asyncio.create_task(present.read())
            reading.add_done_callback(look_at)
        if not reading.done():
            await asyncio.wait((reading,), timeout=wait_s)
        if not reading.done():
            raise TimeoutError(NO_CHANGE)
        if reading is self._reading:
            self._reading = None
            self._backlog.add(*reading.result())
            if present.watch is not None and self._backlog.version is not None:
                self._source = present.watch
                present.watch.ahead.hand_over(self._backlog)

    async def _read_here(self, present: _WatchedPresent) -> asyncio.Future[Any]:
        """Read in the caller's task, which spares two turns of the loop. If that fails, another waiter reads anew."""
        reading = self._reading = asyncio.get_running_loop().create_future()
        try:
            batch = await present.read()
        except BaseException:
            self._reading = None
            reading.cancel()
            raise
        if not reading.done():  # `close` cancels it
            reading.set_result(batch)
        return reading

    def _change(self, event: Any) -> Change:
        return change_of(event, self._space, self._codec)
