"""A mirror: keys in the program's memory, which are read without a request."""

from __future__ import annotations

import asyncio
import copy
import math
import weakref
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self, cast

from kvorum_client.database.opening.owned import OwnedClient
from kvorum_client.database.values.given import timeout_of
from kvorum_client.database.watches import mirror_thread
from kvorum_client.database.watches.changes import watched_range
from kvorum_client.database.watches.mirror_feed import Feed, Source
from kvorum_client.database.watches.mirror_snapshot import MISSING, MirrorSnapshot
from kvorum_client.errors import UnavailableError
from kvorum_client.results import WatchRange
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator, ItemsView, Iterator, KeysView, ValuesView

    from kvorum_client.database.values.given import Seconds
    from kvorum_client.subspace import Key

MIRROR_BYTES: Final = 64 * 1024 * 1024
FORK_CHECK_S: Final = 0.001
"""How often reads compare the process id, which can cost more than a read. Servers in C fork without Python's hooks."""


class BaseMirror(Mapping[Any, Any]):
    """The reads of both kinds of mirror."""

    _begins_moved = False

    def __init__(self, db: Source, start: Key, prefix: Key, max_bytes: int, wait: Seconds | None = None) -> None:
        if type(max_bytes) is not int or max_bytes <= 0:
            msg = f"max_bytes must be a positive integer, not {max_bytes!r}"
            raise ValueError(msg)
        begin, end = watched_range(db.space, start, prefix)
        self._wait_s, self._checked_at = timeout_of(wait), -math.inf
        self._client = db.client
        self._has_moved = self._begins_moved and isinstance(db.client, OwnedClient)
        """Whether its feed runs in `mirror_thread`, with the twin of its client."""
        self._adopt(Feed(db, self._twin if self._has_moved else db.client, WatchRange(begin, end), max_bytes))

    @property
    def _twin(self) -> OwnedClient:
        return cast("OwnedClient", self._client).twin

    def _adopt(self, feed: Feed) -> None:
        self._feed, self._finalizer = feed, weakref.finalize(self, feed.close)
        self._finalizer.atexit = False

    def _resume(self) -> None:
        """The feed may have stood still for hours, so the first read after that waits for newer data."""
        if self._feed.loop is not None and (self._feed.is_adrift or self._feed.is_inherited):
            self._catch_up()

    def _catch_up(self) -> None:
        if self._may_move():
            mirror_thread.call(self._after_move(Feed.refresh_after_fork))

    def _may_move(self) -> bool:
        (caller := self._client.caller).check_process()
        if caller.closed:
            self._feed.close()
        elif isinstance(self._client, OwnedClient):
            return True
        elif caller.loop is not None and caller.loop.is_closed():
            msg = "the event loop of this mirror's client has ended: open the database with connect_async"
            raise RuntimeError(msg)
        return False

    async def _after_move(self, step: Callable[[Feed], Awaitable[None]]) -> None:
        """In `mirror_thread`."""
        self._twin.caller.points = self._client.caller.points
        self._twin.caller.nodes.take_from(self._client.caller.nodes)
        if not self._has_moved:
            self._finalizer.detach()
            self._has_moved = True
            self._adopt(self._feed.hand_over(self._twin))
        await step(self._feed)

    def _state(self) -> MirrorSnapshot | Exception:
        if not 0 <= monotonic() - self._checked_at < FORK_CHECK_S:
            self._resume()
            self._checked_at = monotonic()
        return self._feed.state

    def snapshot(self) -> MirrorSnapshot:
        """Return an immutable view of the mirror, to read several keys at one version. Nothing is copied."""
        if isinstance(state := self._state(), Exception):
            raise copy.copy(state)  # the traceback of one instance would grow with each read
        return state

    @property
    def loaded(self) -> bool:
        """Whether the mirror has data. If not, reads raise an error that says why."""
        return not isinstance(self._state(), Exception)

    @property
    def version(self) -> int:
        """The version of the store that the mirror shows."""
        return self.snapshot().version

    @property
    def age(self) -> float:
        """The mirror's maximum staleness in seconds: it has every write that was acknowledged longer ago."""
        if type(self._state()) is not UnavailableError:  # that says "no data yet", and the age is infinite
            self.snapshot()
        return self._feed.age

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
        state = self._feed.state  # not `snapshot`, which may raise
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
        self._feed.close()

    async def _open(self) -> None:
        await (self._feed.refresh() if self._wait_s is None else self._feed.open(self._wait_s))


class AsyncMirror(BaseMirror):
    """
    A read-only, in-memory mapping of keys that a watch keeps up to date. `AsyncDatabase.mirror` returns one.

    ``await`` or ``async with`` loads the mirror.
    """

    _begins_moved = True  # the program's loop may pause or end at any time
    __hash__ = object.__hash__  # `asyncio.gather` and `as_completed` hash what they await

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        await self._await(lambda _: self._open())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def refresh(self) -> None:
        """Wait until the mirror has every write that was acknowledged before this call."""
        await self._await(Feed.refresh)

    async def _await(self, step: Callable[[Feed], Awaitable[None]]) -> None:
        if not self._may_move():
            return await step(self._feed)
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._after_move(step), mirror_thread.loop()))
