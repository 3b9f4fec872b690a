"""`Mirror`: the same as `AsyncMirror` for code without asyncio."""

from __future__ import annotations

from typing import Self

from kvorum_client._base.interrupts import pass_on
from kvorum_client.database._aio.mirror import BaseMirror
from kvorum_client.database._blocking.loop_thread import loop_thread
from kvorum_client.errors import KvorumError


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
        loop_thread().call(self._refresh())

    def _after_fork(self) -> None:
        """The fork may be hours ago, so the child's first read waits. In an outage it gets the parent's snapshot."""
        try:
            self.refresh()
        except KvorumError as problem:
            pass_on(problem)
