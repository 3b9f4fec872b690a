"""The one interface of both caches: `BlockingCache` for the adapters, and `CacheEntries` below it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, Self

from kvorum_idl.clock import wall

if TYPE_CHECKING:
    import re
    from collections.abc import Callable, Coroutine, Mapping, Sequence

    from kvorum_client.backends._caches.durable.eviction import Strays
    from kvorum_client.backends._caches.durable.sweeper import CacheStats
    from kvorum_client.backends.values import Name, Values


class CacheSetup(NamedTuple):
    """What an adapter says of its cache."""

    values: Values
    limits: tuple[float, float]
    """In entries and in bytes."""
    codec: Any
    """Has the adapter's ``loads`` and ``dumps``, for numbers."""
    run: Callable[[Coroutine[Any, Any, Any]], Any]
    ignored: tuple[type[Exception], ...] = ()
    """After these errors, a read is a miss and a write is dropped."""
    scope: str | None = None
    """Tells apart the caches of one subspace. Each has its own budget."""
    sessions: re.Pattern[str] | None = None
    """Finds the sessions among stored keys. Without it there are none, and a memory cache leaves the store alone."""
    strays: Strays | None = None
    prefix: str = ""
    """What warnings call a cache that has no ``scope``."""


class CacheEntries(Protocol):
    """The logic of a cache. Each method does what that of `BlockingCache` says."""

    stats: CacheStats

    async def get_many(self, names: Sequence[Name], /) -> list[bytes | None]: ...
    async def exists(self, name: Name, /) -> bool: ...
    async def deadline(self, name: Name, /) -> float | None: ...
    async def names(self, start: str, /) -> list[str]: ...
    async def set_many(self, values: Mapping[Name, bytes], until: float, /) -> set[Name]: ...
    async def add(self, name: Name, value: bytes, until: float, /) -> bool: ...
    async def touch(self, name: Name, until: float, /) -> bool: ...
    async def increment(self, name: Name, delta: Any, until: float | None, /) -> Any: ...
    async def remove_many(self, names: Sequence[Name], /) -> int: ...
    async def clear(self) -> None: ...


class BlockingCache:
    """
    A cache of bytes. Each call returns its final result, so a subclass can give any call a quicker way.

    ``until`` is in seconds since 1970, or infinite. A value under a `SessionName` is durable, and is never evicted.
    """

    def __init__(self, setup: CacheSetup, logic: CacheEntries) -> None:
        self.setup = setup
        self.logic = logic
        self.stats = logic.stats

    def _run[T](self, work: Coroutine[Any, Any, T], in_outage: T) -> T:
        try:
            result: T = self.setup.run(work)
        except self.setup.ignored:
            return in_outage
        return result

    def reaching(self, scope: str) -> Self:  # noqa: ARG002 - in the store, the scopes share their keys
        """The cache that lists and removes the keys of another scope."""
        return self

    def get(self, name: Name) -> bytes | None:
        """A value, or None."""
        missing: list[bytes | None] = [None]
        return self._run(self.logic.get_many([name]), missing)[0]

    def get_many(self, names: Sequence[Name]) -> list[bytes | None]:
        """The values; None for each that is missing."""
        missing: list[bytes | None] = [None] * len(names)
        return self._run(self.logic.get_many(names), missing)

    def exists(self, name: Name) -> bool:
        """Whether there is such a value. It counts as neither a hit nor a miss."""
        return self._run(self.logic.exists(name), in_outage=False)

    def deadline(self, name: Name) -> float | None:
        """When a value ends: infinite if it has no timeout, and None if it is missing."""
        return self._run(self.logic.deadline(name), None)

    def names(self, start: str) -> list[str]:
        """The text keys that begin with ``start``, in order."""
        return self._run(self.logic.names(start), [])

    def set_many(self, values: Mapping[Name, bytes], until: float) -> set[Name]:
        """Write values; returns the keys of those that were dropped."""
        return self._run(self.logic.set_many(values, until), {*values})

    def set(self, name: Name, value: bytes, until: float) -> bool:
        """Write a value; returns False if it was dropped."""
        return not self._run(self.logic.set_many({name: value}, until), {name})

    def add(self, name: Name, value: bytes, until: float) -> bool:
        """Write a value if its key is missing; returns whether it did."""
        if until <= wall():  # the value would end at once
            return not self._run(self.logic.exists(name), in_outage=True)
        return self._run(self.logic.add(name, value, until), in_outage=False)

    def touch(self, name: Name, until: float) -> bool:
        """Give a value another deadline, in the future; returns whether there is a value."""
        return self._run(self.logic.touch(name, until), in_outage=False)

    def increment(self, name: Name, delta: Any, until: float | None = None) -> Any:
        """Add to a number, and return the sum. A missing key gives None, or with ``until`` begins at 0."""
        return self._run(self.logic.increment(name, delta, until), None)

    def remove_many(self, names: Sequence[Name]) -> int | None:
        """Delete values; returns how many there were, or None after an ignored error."""
        return self._run(self.logic.remove_many(names), None)

    def clear(self) -> None:
        """Delete all values of the subspace, also sessions and those of other scopes."""
        self._run(self.logic.clear(), None)
