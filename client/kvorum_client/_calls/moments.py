"""
Reads that may show something a little old, and never go back in time.

They share a version that the whole cluster has agreed on, and any node can answer them at it without asking another
one. A new version is asked for when the last one is older than a read allows, or when this client has read or written
anything newer since.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from kvorum_client._base.inline import on_loop
from kvorum_client._base.retry import Deadline
from kvorum_client.errors import ReadTimeoutError, TransactionTooOldError

if TYPE_CHECKING:
    from kvorum_client._calls.calls import Caller


class Moments:
    """The version that such reads of one client show."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self.forget()

    def forget(self) -> None:
        """Begin anew. The time and the lock belong to one event loop."""
        self._version = 0
        self._asked_at = 0.0
        """When the version was asked for: it holds everything that was acknowledged before."""
        self._news = -1
        """`Caller.news` at that moment."""
        self._asking = asyncio.Lock()

    async def read(self, name: str, fields: dict[str, object], max_age_s: float, timeout_s: float | None) -> Any:
        """
        Make a call that reads at a version, which is added to its fields.

        Args:
            name: snapshotGet or snapshotGetRange.
            fields: Of its request.
            max_age_s: What was acknowledged longer ago than this is in the answer.
            timeout_s: Time budget of everything together; None is the client's.
        """
        deadline = Deadline(self._caller.settings.timeout_s if timeout_s is None else timeout_s)
        self._caller.bind(deadline.loop)
        since, news = deadline.begun - max_age_s, self._caller.news
        if not self._shows(since, news):
            await on_loop(self._ask(since, news, deadline))
        fields["read_version"] = self._version
        try:
            return await self._caller.call(name, fields, timeout_s=deadline.remaining)
        except TransactionTooOldError:
            # Others have written so much, or so long ago, that the version is not kept any more.
            await on_loop(self._ask(deadline.loop.time(), news, deadline))
            fields["read_version"] = self._version
            return await self._caller.call(name, fields, timeout_s=deadline.remaining)

    def _shows(self, since: float, news: int) -> bool:
        return self._asked_at > since and self._news >= news  # a clock may tick only every 16 ms

    async def _ask(self, since: float, news: int, deadline: Deadline) -> None:
        """Get a version that is as new as this; those who want one at the same time share it."""
        try:
            async with asyncio.timeout(deadline.remaining):
                async with self._asking:
                    if self._shows(since, news):
                        return
                    asked_at, news = deadline.loop.time(), self._caller.news
                    fields: dict[str, object] = {"consistency": "read_index"}
                    reply = await self._caller.call(
                        "getReadVersion", fields, timeout_s=deadline.remaining, fenced=False
                    )
                    # In this order: other threads ask `_shows`, and then take the version.
                    self._version, self._asked_at, self._news = int(reply.read_version), asked_at, news
        except TimeoutError:
            text = "no node said in time which version is the newest"
            raise ReadTimeoutError(text) from None
