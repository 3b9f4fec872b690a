"""A mirror: keys in the program's memory, which are read without a request."""

from __future__ import annotations

import asyncio
import copy
import math
import os
import weakref
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self

from kvorum_client.database._aio.mirror_feed import Feed, Source
from kvorum_client.database._aio.mirror_snapshot import MISSING, MirrorSnapshot
from kvorum_client.results import WatchRange
from kvorum_idl._clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Generator, ItemsView, Iterator, KeysView, ValuesView

    from kvorum_client.subspace import Key

MIRROR_BYTES: Final = 64 * 1024 * 1024
FORK_CHECK_S: Final = 0.001
"""How often reads compare the process id, which can cost more than a read. Servers in C fork without Python's hooks."""


class BaseMirror(Mapping[Any, Any]):
    """The reads of both kinds of mirror."""

    _is_closed = False

    def __init__(self, db: Source, start: Key, prefix: Key, max_bytes: int) -> None:
        if type(max_bytes) is not int or max_bytes <= 0:
            msg = f"max_bytes must be a positive integer, not {max_bytes!r}"
            raise ValueError(msg)
        begin, end = db.space.range(start, prefix=prefix)
        if start != () and prefix is None:
            begin = db.space.pack(start)
        self._process, self._checked_at = os.getpid(), -math.inf
        self._use(Feed(db, WatchRange(begin, end), max_bytes))

    def _use(self, feed: Feed) -> None:
        self._feed = feed
        weakref.finalize(self, feed.close).atexit = False

    def _own_feed(self) -> Feed:
        """The feed of this process. Call it on the event loop."""
        if self._feed.process != os.getpid() and not self._feed.closed:
            self._use(self._feed.forked())
        return self._feed

    def _after_fork(self) -> None:
        raise NotImplementedError

    def snapshot(self) -> MirrorSnapshot:
        """Return an immutable view of the mirror, to read several keys at one version. Nothing is copied."""
        if not 0 <= monotonic() - self._checked_at < FORK_CHECK_S:
            if self._process != os.getpid():
                self._after_fork()
                self._process = os.getpid()
            self._checked_at = monotonic()
        state = self._feed.state
        if isinstance(state, Exception):
            raise copy.copy(state)  # the traceback of one instance would grow with each read
        return state

    @property
    def version(self) -> int:
        """The version of the store that the mirror shows."""
        return self.snapshot().version

    @property
    def age(self) -> float:
        """The mirror's maximum staleness in seconds: it has every write that was acknowledged longer ago."""
        self.snapshot()
        feed = self._feed
        return math.inf if feed.loop is None else feed.loop.time() - feed.refreshed_at

    def get(self, key: Key, default: Any = None) -> Any:
        """Return the value of a key, or ``default`` if the key does not exist. A list or a dict is a copy."""
        return self.snapshot().get(key, default)

    def __getitem__(self, key: Key) -> Any:
        if (value := self.snapshot().get(key, MISSING)) is MISSING:
            raise KeyError(key)
        return value

    def __contains__(self, key: object) -> bool:
        return key in self.snapshot()

    def __iter__(self) -> Iterator[Any]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self.snapshot())

    def __repr__(self) -> str:
        state = self._feed.state  # not `snapshot`, which may raise, or wait after a fork
        summary = state if isinstance(state, Exception) else f"version={state.version}, keys={len(state)}"
        return f"<{type(self).__name__}: {summary}>"

    def __reduce__(self) -> NoReturn:
        msg = "a mirror cannot be copied or pickled: use dict(mirror.snapshot())"
        raise TypeError(msg)

    def keys(self) -> KeysView[Any]:
        """The keys of the present version, in order."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[Any]:
        """The values of the present version, in the order of their keys."""
        return self.snapshot().values()

    def items(self) -> ItemsView[Any, Any]:
        """The keys and values of the present version, in order."""
        return self.snapshot().items()

    def close(self) -> None:
        """End the watch and free the memory. Later reads raise `ClientClosedError`."""
        self._is_closed = True
        self._feed.close()

    async def _refresh(self) -> None:
        if self._feed.loop is not None and self._feed.loop.is_closed() and not self._is_closed:
            self._use(self._feed.anew())
        await self._own_feed().refresh()


class AsyncMirror(BaseMirror):
    """
    A read-only, in-memory mapping of keys that a watch keeps up to date. `AsyncDatabase.mirror` returns one.

    ``await`` or ``async with`` loads the mirror.
    """

    __hash__ = object.__hash__  # `asyncio.gather` and `as_completed` hash what they await

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        await self._refresh()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def refresh(self) -> None:
        """Wait until the mirror has every write that was acknowledged before this call."""
        await self._refresh()

    def _after_fork(self) -> None:
        if self._feed.process != os.getpid() and asyncio._get_running_loop() is None:  # noqa: SLF001 - documented
            msg = "after a fork, the first read of an async mirror must be on the child's event loop"
            raise RuntimeError(msg)
        self._own_feed()
