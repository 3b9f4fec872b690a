"""A back end that uses the memory cache: its sessions go to the store, and all other entries to the leader's memory."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from kvorum_client.backends._entries import Entries
    from kvorum_client.backends._memory import MemoryEntries
    from kvorum_client.backends.values import Name


class SessionName(tuple[Any, ...]):
    """The key of a session. The stored key may not show that, because a site can hash its keys."""

    __slots__ = ()


def _split(names: Iterable[Name]) -> tuple[list[Name], list[Name]]:
    """The keys of sessions, and the others."""
    sessions: list[Name] = []
    others: list[Name] = []
    for name in names:
        (sessions if isinstance(name, SessionName) else others).append(name)
    return sessions, others


class Tiers:
    """It has the methods of `Entries`. Each key says by its class whether it ``is_kept``."""

    def __init__(self, memory: MemoryEntries, durable: Callable[[], Entries]) -> None:
        self.memory = memory
        self._durable = durable
        self.stats = memory.stats

    def _tier_of(self, name: Name) -> Entries | MemoryEntries:
        return self._durable() if isinstance(name, SessionName) else self.memory

    def try_get(self, name: Name) -> tuple[bytes | None, ...]:
        """See `MemoryEntries.try_get`."""
        return () if isinstance(name, SessionName) else self.memory.try_get(name)

    def try_set(self, name: Name, value: bytes, until: float) -> bool:
        """See `MemoryEntries.try_set`."""
        return not isinstance(name, SessionName) and self.memory.try_set(name, value, until)

    async def get_many(self, names: Sequence[Name]) -> list[bytes | None]:
        """The values; None for each that is missing."""
        if len(names) == 1:
            return await self._tier_of(names[0]).get_many(names)
        sessions, others = _split(names)
        found = dict(zip(others, await self.memory.get_many(others), strict=True))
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
        """The text keys that begin with ``start``, without those of sessions."""
        return await self.memory.names(start)

    async def set_many(self, values: Mapping[Name, bytes], until: float, **_: bool) -> set[Name]:
        """Write values; returns the keys of those that were dropped."""
        sessions, others = _split(values)
        if sessions:
            await self._durable().set_many({name: values[name] for name in sessions}, until, is_kept=True)
            values = {name: values[name] for name in others}
        return await self.memory.set_many(values, until)

    async def write(self, values: Mapping[Name, bytes], until: float, **_: bool) -> bool:
        """Write one value if its key is missing; returns whether it did."""
        ((name, value),) = values.items()
        if isinstance(name, SessionName):
            return await self._durable().write(values, until, exists=False, is_kept=True)
        return await self.memory.add(name, value, until)

    async def touch(self, name: Name, until: float, **_: bool) -> bool:
        """Give a value another deadline; returns whether there is one."""
        if isinstance(name, SessionName):
            return await self._durable().touch(name, until, is_kept=True)
        return await self.memory.touch(name, until)

    async def increment(self, name: Name, delta: Any, codec: Any, until: float | None = None) -> Any:
        """Add to a number, and return the sum. A missing key gives None, or with ``until`` begins at 0."""
        if isinstance(name, SessionName):
            return await self._durable().increment(name, delta, codec, until)
        return await self.memory.increment(name, delta, until)

    async def remove_many(self, names: Sequence[Name]) -> int:
        """Delete values; returns how many there were."""
        sessions, others = _split(names)
        count = await self._durable().remove_many(sessions) if sessions else 0
        return count + await self.memory.remove_many(others)

    async def clear(self) -> None:
        """Delete all values, also sessions, and what the durable cache has left."""
        await self.memory.clear()
        await self._durable().clear()
