"""The feed of whole commits."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from kvorum_client._connections.connection import look_at
from kvorum_client.database.values.given import timeout_of
from kvorum_client.database.watches.changes import Change, change_of, watched_range
from kvorum_client.database.watches.commit_position import position_text, read_position
from kvorum_client.database.watches.commit_reader import CommitReader

if TYPE_CHECKING:
    from collections.abc import Coroutine
    from types import TracebackType

    from kvorum_client.database.values.given import Seconds
    from kvorum_client.database.watches.mirror_feed import Source
    from kvorum_client.subspace import Key


class Commit[V = Any](NamedTuple):
    """One step of a feed: a whole commit, or a page of a load. Apply it and save its position in one transaction."""

    changes: list[Change[V]]
    """Apply them in order. Each sets or deletes one key. The list is empty if only the position has moved."""
    position: str
    """Pass it as ``after`` to go on behind this step, in any process."""
    starts_over: bool
    """True if the copy must be emptied before the changes are applied."""
    loading: bool
    """True within a load or a huge clear. Otherwise the copy equals the store at one version after this step."""


class AsyncCommits[V = Any]:
    """A feed: an async iterator of `Commit`. `AsyncDatabase.commits` returns one."""

    _reading: asyncio.Task[None] | None = None
    """It outlasts a timeout, and does not refer to the feed, which a program may drop."""

    def __init__(self, db: Source, start: Key, prefix: Key, after: str | None) -> None:
        self._db = db
        self._range = watched_range(db.space, start, prefix)
        position = None if after is None else read_position(after, *self._range)
        if position is not None and not position.point:  # no node can vouch for it
            position = None
        self._reader = CommitReader(db.client, *self._range, position, "a feed of commits")
        self._closed = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the feed. This ends the iteration, also one that is waiting."""
        self._closed = True
        if self._reading is not None and not self._reading.get_loop().is_closed():
            self._reading.cancel()
        self._reader.hang_up()

    def __del__(self) -> None:
        """End the read of a feed that was left."""
        if self._reading is not None:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._reading.get_loop().call_soon_threadsafe(self._reading.cancel)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Commit[V]:
        """Wait for the next commit."""
        return await self.next()

    async def next(self, timeout: Seconds | None = None) -> Commit[V]:  # noqa: ASYNC109 - the twin of `Commits.next`
        """Wait for the next commit. The rules of `Commits.next` apply, but a closed feed raises StopAsyncIteration."""
        if not await self._wait(timeout_of(timeout)):
            raise StopAsyncIteration
        return self._take()

    async def _wait(self, wait_s: float | None) -> bool:
        """Wait until the reader has a step; False if the feed is closed."""
        loop = asyncio.get_running_loop()
        end = None if wait_s is None else loop.time() + wait_s
        while not self._closed and not self._reader.steps:
            reading = self._read()
            if not reading.done():
                await asyncio.wait((reading,), timeout=None if end is None else end - loop.time())
            if not reading.done():
                msg = "no commit has arrived in time; the feed is still open"
                raise TimeoutError(msg)
            if reading is self._reading:
                self._reading = None
            if not reading.cancelled():
                reading.result()
        return not self._closed

    def _read(self) -> asyncio.Task[None]:
        """The read whose outcome nobody has seen yet, or else a new one."""
        if self._reading is None or self._reading.get_loop().is_closed():
            self._reading = asyncio.create_task(self._read_steps())
            self._reading.add_done_callback(look_at)
        return self._reading

    def _read_steps(self) -> Coroutine[Any, Any, None]:
        return self._reader.read()

    def _change(self, event: Any) -> Change[V]:
        return change_of(event, self._db.space, self._db.codec)

    def _take(self) -> Commit[V]:
        """Safety: a step stays until it is decoded, because the copy would be wrong without it."""
        waiting = self._reader.steps
        steps = [waiting[0]]
        # A page comes together with its changes, so that its position is a young one.
        while steps[-1].position.unloaded and len(steps) < len(waiting) and not waiting[len(steps)].starts_over:
            steps.append(waiting[len(steps)])
        changes = [self._change(event) for step in steps for event in step.events]
        position = steps[-1].position
        commit = Commit(changes, position_text(position, *self._range), steps[0].starts_over, not position.is_whole)
        for _ in steps:
            waiting.popleft()
        return commit
