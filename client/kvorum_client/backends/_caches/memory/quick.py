"""The memory cache for blocking callers. The usual calls first try a way without a coroutine."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Self

from kvorum_client._calls.cache_templates import Change, Written
from kvorum_client.backends._base.session_keys import SessionName
from kvorum_client.backends._caches.interface import BlockingCache
from kvorum_client.backends._caches.memory.entries import _NO_SUM, MemoryEntries, _is_counter, _key, _ttl_ms
from kvorum_client.backends._caches.memory.tiers import Tiers
from kvorum_client.errors import KvorumError
from kvorum_idl.cache import KEYS_MAX
from kvorum_idl.clock import patched_wall_ms, wall

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from kvorum_client.backends._caches.interface import CacheEntries, CacheSetup
    from kvorum_client.backends.values import Name


def _quick_keys(names: Collection[Name]) -> list[bytes]:
    """The keys for the quick way. Empty if a session, a test's date or their number needs the general way."""
    if SessionName in map(type, names) or len(names) > KEYS_MAX or patched_wall_ms():
        return []
    return [*map(_key, names)]


class MemoryCache(BlockingCache):
    """A call that the quick way does not answer goes on as in `BlockingCache`."""

    def __init__(self, setup: CacheSetup, durable: Callable[[], CacheEntries]) -> None:
        """``durable`` makes the cache for the sessions."""
        memory = MemoryEntries(setup.values.db, setup.scope, setup.limits, setup.codec, setup.prefix)
        super().__init__(setup, Tiers(memory, durable, setup.sessions) if setup.sessions else memory)
        self._memory, self._durable = memory, durable

    def reaching(self, scope: str) -> Self:
        """In memory, each scope is a cache of its own."""
        return type(self)(self.setup._replace(scope=scope), self._durable)

    def get(self, name: Name) -> bytes | None:
        """A value, or None."""
        return self.get_many((name,))[0]

    def get_many(self, names: Sequence[Name]) -> list[bytes | None]:
        """The values; None for each that is missing."""
        memory, keys = self._memory, _quick_keys(names)
        values = memory.db.client.cache.try_get(memory.requests, keys) if keys else None
        if values is None:
            return super().get_many(names)
        for position, value in enumerate(values):
            if value is None:
                self.stats.misses += 1
            else:
                self.stats.hits += 1
                values[position] = memory.in_own_form(value)
        if len(values) < len(keys):
            values += super().get_many(names[len(values) :])
        return values

    def _try_write(
        self, kind: str, names: Collection[Name], values: Sequence[bytes] = (), until: float = math.inf, delta: int = 0
    ) -> Any:
        """Gives the fields of `Written`, or None if nothing was sent."""
        memory, keys = self._memory, _quick_keys(names)
        if not keys or until <= wall() or str in map(type, values):  # a serializer of Flask may give text
            return None
        change = Change(kind, keys, values, _ttl_ms(until), delta)
        try:
            reply = memory.db.client.cache.try_write(memory.requests, change, self.setup.run)
        except self.setup.ignored:
            return Written(changed=None, dropped=range(len(keys)))
        if reply is not None:
            self.stats.evictions += reply.evicted or 0
            if reply.dropped and values:
                memory.count_dropped(len(reply.dropped))
        return reply

    def set_many(self, values: Mapping[Name, bytes], until: float) -> set[Name]:
        """Write values; returns the keys of those that were dropped."""
        names = [*values]
        reply = self._try_write("SET", names, [*values.values()], until)
        if reply is None:
            return super().set_many(values, until)
        return {names[position] for position in reply.dropped or ()}

    def set(self, name: Name, value: bytes, until: float) -> bool:
        """Write a value; returns False if it was dropped."""
        reply = self._try_write("SET", (name,), (value,), until)
        return super().set(name, value, until) if reply is None else not reply.dropped

    def add(self, name: Name, value: bytes, until: float) -> bool:
        """Write a value if its key is missing; returns whether it did."""
        reply = self._try_write("ADD", (name,), (value,), until)
        return super().add(name, value, until) if reply is None else bool(reply.changed)

    def touch(self, name: Name, until: float) -> bool:
        """Give a value another deadline, in the future; returns whether there is a value."""
        reply = self._try_write("TOUCH", (name,), until=until)
        return super().touch(name, until) if reply is None else bool(reply.changed)

    def remove_many(self, names: Sequence[Name]) -> int | None:
        """Delete values; returns how many there were, or None after an ignored error."""
        reply = self._try_write("DELETE", names)
        return super().remove_many(names) if reply is None else reply.changed

    def increment(self, name: Name, delta: Any, until: float | None = None) -> Any:
        """Add to a number, and return the sum. A missing key gives None, or with ``until`` begins at 0."""
        kind, end = ("INCREMENT", math.inf) if until is None else ("INCREMENT_OR_ADD", until)
        try:
            reply = self._try_write(kind, (name,), until=end, delta=delta) if _is_counter(delta) else None
        except KvorumError as problem:
            if problem.code not in _NO_SUM:
                raise
            return self._run(self._memory.increment(name, delta, until, was_refused=True), None)
        if reply is None:
            return super().increment(name, delta, until)
        self._memory.count_dropped(reply.number is not None and not reply.changed)
        return reply.number
