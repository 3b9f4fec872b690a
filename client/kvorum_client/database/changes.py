"""What a watch of a database tells."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Self

from kvorum_client.database.codecs import decode_value
from kvorum_client.errors import ClientClosedError
from kvorum_client.results import WatchRange

if TYPE_CHECKING:
    from types import TracebackType

    from kvorum_client.client import KvorumClient
    from kvorum_client.database.codecs import Codec
    from kvorum_client.results import WatchEvent
    from kvorum_client.subspace import Key, Subspace


class Change(NamedTuple):
    """What one commit did to one key."""

    key: Any
    value: Any
    """The new value; None if the key was deleted."""
    expired: bool = False
    """Nobody deleted the key: its time, or that of its lease, had ended."""
    cleared: bool = False
    """Many keys were deleted at once: those that begin with ``key``, or some of them. Read them anew."""


class AsyncChanges:
    """
    The changes of keys that begin with one key, as `AsyncDatabase.watch` gives them.

    It starts before any later call of the same database. ``async with`` waits until it has started, and closes it.
    """

    def __init__(
        self, client: KvorumClient, space: Subspace, codec: Codec, start: Key, from_version: int | None
    ) -> None:
        self._space = space
        self._codec = codec
        self._start = start
        ranges = [WatchRange(*space.range(start))]
        if start != ():
            own = space.pack(start)
            ranges.append(WatchRange(own, own + b"\x00"))
        self._watch = client.watch(ranges=ranges, from_version=from_version)
        self._closed = False

    @property
    def version(self) -> int | None:
        """Every change up to here was handed out; a later watch goes on from it. None before the beginning."""
        return self._watch.version

    async def __aenter__(self) -> Self:
        await self._watch.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """End the iteration, also one that waits."""
        self._closed = True
        self._watch.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        """Wait for the next change."""
        try:
            event = await anext(self._watch)
        except ClientClosedError:
            if self._closed:
                raise StopAsyncIteration from None
            raise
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
