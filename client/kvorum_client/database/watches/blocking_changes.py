"""`Changes`: the same as `AsyncChanges` for code without asyncio."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Self

from kvorum_client._base.interrupts import is_interrupt
from kvorum_client.database.values.given import timeout_of

if TYPE_CHECKING:
    from types import TracebackType

    from kvorum_client.database.opening.loop_thread import LoopThread
    from kvorum_client.database.values.given import Seconds
    from kvorum_client.database.watches.changes import AsyncChanges, Change


class Changes:
    """A watch: a blocking iterator of `Change` events. `Database.watch` returns one."""

    def __init__(self, changes: AsyncChanges, thread: LoopThread) -> None:
        self.changes = changes
        self._thread = thread
        self._closed = False

    @property
    def version(self) -> int | None:
        """
        The version up to which all changes were yielded. Pass it as ``from_version`` to resume the watch.

        The version also moves between reads, past the changes of other keys. So resume only a watch of the same keys.
        """
        return self.changes.version

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the watch. This ends the iteration, also one that is waiting in another thread."""
        self._thread.loop.call_soon_threadsafe(self.changes.close)
        self._closed = True

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        """Wait for the next change."""
        return self.next()

    def next(self, timeout: Seconds | None = None) -> Change:
        """
        Wait for the next change, for at most ``timeout`` seconds. None waits without a limit.

        With a timeout of 0 or less, only a change that has reached this process is returned. A change that was just
        committed may still be on its way. Changes that were committed while an earlier change was unread are fetched
        first, which can outlast the timeout by one round trip, and by half a second at most.

        Raises:
            TimeoutError: No change came in time, also in an outage. A timeout loses no change, and costs no request.
            StopIteration: The watch is closed, and has no change left. Catch this in a generator if another thread may
                close the watch.
            UnavailableError: An outage keeps a watch with ``initial`` from reading the existing keys. Call again.
            ClientClosedError: The database is closed.
        """
        changes, thread = self.changes, self._thread
        wait_s = timeout_of(timeout)
        began = thread.loop.time()
        entries = changes._backlog.entries  # noqa: SLF001 - one class in two faces
        taken: list[Any] = []
        try:
            while not taken:
                needs_loop = not entries or self._closed or thread.process != os.getpid()
                if needs_loop and not thread.call(changes._wait(wait_s, began)):  # noqa: SLF001
                    break
                # Pop an entry if there is one, in a single step that no thread and no signal handler can divide.
                taken += map(list.pop, filter(None, [entries]))
            else:
                return changes._change(taken[0][2])  # noqa: SLF001
        except BaseException as error:
            if not isinstance(error, Exception) or is_interrupt(error):
                entries += taken  # only an event that cannot be decoded is skipped
            raise
        raise StopIteration
