"""`Mirror`: the same as `AsyncMirror` for code without asyncio."""

from __future__ import annotations

from typing import Final, Self

from kvorum_client._base.interrupts import pass_on
from kvorum_client.database._aio.mirror import BaseMirror
from kvorum_client.database._aio.mirror_feed import REFRESH_S_MAX
from kvorum_client.database._blocking.loop_thread import loop_thread
from kvorum_client.errors import KvorumError

FORK_WAIT_S: Final = 0.25
"""A fork may be hours ago. So long may the first read of a child wait, if its data is older than a mirror gets."""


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
        thread = loop_thread()
        self._feed.caller.check_process()
        if self._feed.age <= REFRESH_S_MAX or thread.is_current:
            self._feed.resume_soon(thread.loop)
            return
        try:
            thread.call(self._feed.open(FORK_WAIT_S))
        except KvorumError as problem:  # the read raises it
            pass_on(problem)
