"""The keys of a mirror at one version. A snapshot never changes, so threads read it without a lock."""

from __future__ import annotations

import marshal
from bisect import bisect
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.database.values.codecs import JsonCodec, decode_listed
from kvorum_client.database.values.order import has_floats, rank

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from kvorum_client.database.values.codecs import Codec
    from kvorum_client.subspace import Key, Subspace

KEY_OVERHEAD_BYTES: Final = 200
MISSING: Final = object()
_MISSES_CACHED: Final = 1000
_PAGE_KEYS_MAX: Final = 512
_MARSHAL_DEPTH_MAX: Final = 1000
"""How deep `marshal` nests on every platform. A shorter JSON text cannot be deeper."""
_IMMUTABLE: Final = frozenset({str, bytes, int, float, bool, type(None)})


class MirrorSnapshot(Mapping[Any, Any]):
    """The contents of a mirror at one version, as an immutable mapping in key order."""

    def __init__(self, space: Subspace, codec: Codec, version: int = 0) -> None:
        self.version = version
        """The version of the store that the snapshot shows."""
        self._space, self._codec = space, codec
        self._pages: list[dict[bytes, bytes]] = [{}]
        """Neighbouring keys. Later snapshots share the pages that they don't change."""
        self._bounds: list[bytes] = []
        """Where each page but the first begins."""
        self._count = self._bytes = 0
        self._cache: dict[bytes, tuple[Any, Callable[[], Any] | None]] = {}

    def get(self, key: Key, default: Any = None) -> Any:
        """Return the value of a key, or ``default`` if the key does not exist. A list or a dict is a copy."""
        try:
            name = marshal.dumps(key, 2)  # type: ignore[arg-type] # quicker than packing, and tells 1 from True and 1.0
        except ValueError:  # a UUID, an enum or a named tuple
            name = b"\0" + self._space.pack(key)
        value, copy = self._cache.get(name) or self._decode(key, name)
        if copy is not None:
            return copy()
        return default if value is MISSING else value

    def __getitem__(self, key: Key) -> Any:
        if (value := self.get(key, MISSING)) is MISSING:
            raise KeyError(key)
        return value

    def __contains__(self, key: Any) -> bool:
        return self._stored(self._space.pack(key)) is not None

    def __iter__(self) -> Iterator[Any]:
        keys, skip = [key for page in self._pages for key in sorted(page)], len(self._space.prefix)
        if has_floats(keys, skip):
            keys.sort(key=partial(rank, at=skip))
        return map(self._space.unpack, keys)

    def __len__(self) -> int:
        return self._count

    def __repr__(self) -> str:
        return f"<MirrorSnapshot: version={self.version}, keys={len(self)}>"

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_cache": {}}  # a copy of `MISSING` would pass for a value

    def __setstate__(self, state: dict[str, Any]) -> None:
        if "_base" in state:  # 0.6.0 pickled all keys, and the changes since
            merged = state.pop("_base") | state.pop("_recent")
            self._pages = [{key: value for key, value in merged.items() if value is not None}]
            self._bounds = []
        vars(self).update(state)

    def _decode(self, key: Key, name: bytes) -> tuple[Any, Callable[[], Any] | None]:
        """Cache a value that nobody can change, or else the quickest way to a copy of it."""
        stored = self._stored(packed := self._space.pack(key))
        value: Any = MISSING if stored is None else decode_listed(self._codec, key, packed, stored)
        entry: tuple[Any, Callable[[], Any] | None]
        if stored is None or type(value) in _IMMUTABLE:
            entry = value, None
        elif _is_flat(value):
            entry = None, value.copy
        elif type(self._codec) is JsonCodec and len(stored) < _MARSHAL_DEPTH_MAX:
            entry = None, partial(marshal.loads, marshal.dumps(value))
        else:
            entry = None, partial(decode_listed, self._codec, key, packed, stored)
        if len(self._cache) > self._count + _MISSES_CACHED:
            self._cache.clear()
        if stored is not None or len(name) <= KEY_OVERHEAD_BYTES:
            self._cache[name] = entry
        return entry

    def _stored(self, key: bytes) -> bytes | None:
        return self._pages[bisect(self._bounds, key)].get(key)

    def _after(self, events: Iterable[Any], version: int) -> MirrorSnapshot:
        """The snapshot that follows this one after a watch's events. Events that it has already are skipped."""
        new = MirrorSnapshot(self._space, self._codec, max(version, self.version))
        new._pages, new._bounds, new._count, new._bytes = [*self._pages], [*self._bounds], self._count, self._bytes
        copied: set[int] = set()
        for event in events:
            if event.version > self.version:
                for key in new._between(event.key, event.value) if event.type == "clear" else (event.key,):
                    new._put(key, event.value if event.type == "set" else None, copied)
        if not copied:
            new._cache = self._cache
        return new

    def _between(self, begin: bytes, end: bytes | None) -> list[bytes]:
        pages = self._pages[bisect(self._bounds, begin) : bisect(self._bounds, end) + 1 if end else None]
        return [key for page in pages for key in page if begin <= key and (not end or key < end)]

    def _put(self, key: bytes, value: bytes | None, copied: set[int]) -> None:
        """``copied`` has the ids of the pages that no earlier snapshot shares."""
        index = bisect(self._bounds, key)
        if id(page := self._pages[index]) not in copied:
            page = self._pages[index] = page.copy()
            copied.add(id(page))
        for sign, stored in ((-1, page.pop(key, None)), (1, value)):
            if stored is not None:
                self._count += sign
                self._bytes += sign * (len(key) + len(stored) + KEY_OVERHEAD_BYTES)
        if value is not None:
            page[key] = value
        if len(page) > _PAGE_KEYS_MAX:
            upper = sorted(page)[len(page) // 2 :]
            self._pages.insert(index + 1, {each: page.pop(each) for each in upper})
            self._bounds.insert(index, upper[0])
        elif not page and index:
            del self._pages[index], self._bounds[index - 1]


def _is_flat(value: Any) -> bool:
    """Whether it is a dict or a list of immutable values."""
    if type(value) is dict:
        return _IMMUTABLE.issuperset(map(type, value.values()))
    return type(value) is list and _IMMUTABLE.issuperset(map(type, value))
