"""A back end that uses the memory cache: its sessions go to the store, and all other entries to the leader's memory."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum_client.backends._base.session_keys import SessionName

if TYPE_CHECKING:
    import re
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from kvorum_client.backends._caches.interface import CacheEntries
    from kvorum_client.backends.values import Name


def _split(names: Iterable[Name]) -> tuple[list[Name], list[Name]]:
    """The keys of sessions, and the others."""
    sessions: list[Name] = []
    others: list[Name] = []
    for name in names:
        (sessions if isinstance(name, SessionName) else others).append(name)
    return sessions, others


class Tiers:
    """Routes each key, by its class, to the memory cache or to the store. It has the methods of `CacheEntries`."""

    def __init__(self, memory: CacheEntries, durable: Callable[[], CacheEntries], sessions: re.Pattern[str]) -> None:
        self._memory = memory
        self._durable = durable
        self._sessions = sessions
        self.stats = memory.stats

    def _tier_of(self, name: Name) -> CacheEntries:
        return self._durable() if isinstance(name, SessionName) else self._memory

    async def get_many(self, names: Sequence[Name]) -> list[bytes | None]:
        """The values; None for each that is missing."""
        if len(names) == 1:
            return await self._tier_of(names[0]).get_many(names)
        sessions, others = _split(names)
        found = dict(zip(others, await self._memory.get_many(others), strict=True))
        if sessions:
            found.update(zip(sessions, await self._durable().get_many(sessions), strict=True))
        return [found[name] for name in names]

    async def exists(self, name: Name) -> bool:
        """Whether there is such a value."""
        return await self._tier_of(name).exists(name)

    async def deadline(self, name: Name) -> float | None:
        """When a value ends: infinite if it has no timeout, and None if it is missing."""
        return await self._tier_of(name).deadline(name)

    async def names(self, start: str) -> list[str]:
        """The text keys that begin with ``start``, in order. Of the keys in the store, only sessions count."""
        in_memory, stored = await self._memory.names(start), await self._durable().names(start)
        return sorted({*in_memory, *filter(self._sessions.search, stored)})

    async def set_many(self, values: Mapping[Name, bytes], until: float) -> set[Name]:
        """Write values; returns the keys of those that were dropped."""
        sessions, others = _split(values)
        if sessions:
            await self._durable().set_many({name: values[name] for name in sessions}, until)
            values = {name: values[name] for name in others}
        return await self._memory.set_many(values, until)

    async def add(self, name: Name, value: bytes, until: float) -> bool:
        """Write a value if its key is missing; returns whether it did."""
        return await self._tier_of(name).add(name, value, until)

    async def touch(self, name: Name, until: float) -> bool:
        """Give a value another deadline; returns whether there is one."""
        return await self._tier_of(name).touch(name, until)

    async def increment(self, name: Name, delta: Any, until: float | None) -> Any:
        """Add to a number, and return the sum. A missing key gives None, or with ``until`` begins at 0."""
        return await self._tier_of(name).increment(name, delta, until)

    async def remove_many(self, names: Sequence[Name]) -> int:
        """Delete values; returns how many there were."""
        sessions, others = _split(names)
        count = await self._durable().remove_many(sessions) if sessions else 0
        return count + await self._memory.remove_many(others)

    async def clear(self) -> None:
        """Delete all values, also sessions, and what the durable cache has left."""
        await self._memory.clear()
        await self._durable().clear()
