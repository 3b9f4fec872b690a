"""`Mirror`: the same as `AsyncMirror` for code without asyncio."""

from __future__ import annotations

from typing import Self

from kvorum_client.database.opening.loop_thread import loop_thread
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
        loop_thread().call(self._feed.refresh())

    def _resume(self) -> None:
        """A fork may be hours ago, so a child's first read waits for newer data. The loop's own thread cannot wait."""
        feed = self._feed
        if not (feed.is_inherited or feed.is_adrift):
            return
        thread = loop_thread()
        feed.caller.check_process()
        if feed.is_inherited and not thread.is_current:
            thread.call(feed.refresh_after_fork())
        else:
            feed.resume_soon(thread.loop)
