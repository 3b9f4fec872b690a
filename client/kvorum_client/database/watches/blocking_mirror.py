"""`Mirror`: the same as `AsyncMirror` for code without asyncio."""

from __future__ import annotations

from typing import Self

from kvorum_client.database.opening.loop_thread import loop_thread
from kvorum_client.database.watches import mirror_thread
from kvorum_client.database.watches.mirror import BaseMirror


class Mirror(BaseMirror):
    """
    A read-only, in-memory mapping of keys that a watch keeps up to date. `Database.mirror` returns one.

    Any thread may read the mirror, and so may a forked child.
    """

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def refresh(self) -> None:
        """Wait until the mirror has every write that was acknowledged before this call."""
        (mirror_thread if self._has_moved else loop_thread()).call(self._feed.refresh())

    def _catch_up(self) -> None:
        """The loop's own thread cannot wait for that loop."""
        self._client.caller.check_process()
        if self._has_moved or loop_thread().is_current:
            super()._catch_up()
        else:
            loop_thread().call(self._feed.refresh_after_fork())
