"""`Commits`: the same as `AsyncCommits` for code without asyncio."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Self

from kvorum_client.database.values.given import timeout_of

if TYPE_CHECKING:
    from types import TracebackType

    from kvorum_client.database.opening.loop_thread import LoopThread
    from kvorum_client.database.values.given import Seconds
    from kvorum_client.database.watches.commits import AsyncCommits, Commit


class Commits[V = Any]:
    """A feed: a blocking iterator of `Commit`, for one thread at a time. `Database.commits` returns one."""

    def __init__(self, commits: AsyncCommits[V], thread: LoopThread) -> None:
        self._commits = commits
        self._thread = thread
        self._closed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the feed. This ends the iteration, also one that is waiting in another thread."""
        self._thread.loop.call_soon_threadsafe(self._commits.close)
        self._closed = True

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Commit[V]:
        """Wait for the next commit."""
        return self.next()

    def next(self, timeout: Seconds | None = None) -> Commit[V]:
        """
        Wait for the next commit, for at most ``timeout`` seconds. None waits without a limit, also in an outage.

        Raises:
            TimeoutError: No commit came in time. The feed stays usable, and loses nothing.
            StopIteration: The feed is closed.
            ValueError: A key or a value of the commit can't be decoded. The feed does not pass that commit.
            PermissionDeniedError: The right to read the keys is missing.
            ClientClosedError: The database is closed.
        """
        commits, wait_s = self._commits, timeout_of(timeout)
        needs_loop = not commits._reader.steps or self._closed or self._thread.process != os.getpid()  # noqa: SLF001 - one class in two faces
        if needs_loop and not self._thread.call(commits._wait(wait_s)):  # noqa: SLF001
            raise StopIteration
        return commits._take()  # noqa: SLF001
