"""A subspace: all keys whose tuples begin alike."""

from __future__ import annotations

from typing import TypeAlias

from kvorum_client._base.arguments import end_of_prefix
from kvorum_client.tuples import Element, Versionstamp, pack, unpack
from kvorum_idl.values import BEHIND_ALL as BEHIND_ALL  # noqa: PLC0414 - imported from here by the command line and console

Key: TypeAlias = Element
"""A tuple, or one of what a tuple may hold, which stands for the tuple of that alone."""


class Subspace:
    """
    Keys below a prefix; `FoundationDB's subspace <https://apple.github.io/foundationdb/developer-guide.html>`_.

    ``Subspace(("app",))`` does not contain the keys of ``Subspace(("app2",))``.
    """

    __slots__ = ("prefix",)

    def __init__(self, path: tuple[Element, ...] = (), prefix: bytes = b"") -> None:
        self.prefix = pack(path, prefix)
        """How all its keys begin."""

    def __truediv__(self, part: Element) -> Subspace:
        """The subspace of this one whose keys go on with this."""
        return Subspace(_items(part), self.prefix)

    def pack(self, key: Key) -> bytes:
        """The bytes of a key."""
        return pack(key if type(key) is tuple else _items(key), self.prefix)

    def unpack(self, key: bytes) -> Key:
        """Inverse of `pack`; raises ValueError for a key that is not in here, or that no tuple has made."""
        if not key.startswith(self.prefix):
            msg = f"the key {key!r} is not in this subspace"
            raise ValueError(msg)
        items = unpack(key, len(self.prefix))
        return items[0] if len(items) == 1 and type(items[0]) is not tuple else items

    def range(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> tuple[bytes, bytes]:
        """
        First bytes, and the end, of all keys that go on after ``start``; it is not among them itself.

        Args:
            start: Whole elements with which the keys begin.
            begin: Only keys from this one on.
            end: Only keys before this one.
            prefix: Only keys that begin like this one, whose last element is the beginning of a string or of bytes.
        """
        stem = pack(_items(start), self.prefix)
        low, high = stem + b"\x00", stem + BEHIND_ALL
        if begin is not None:
            low = max(low, self._bound("begin", begin, start))
        if end is not None:
            high = min(high, self._bound("end", end, start))
        if prefix is not None:
            if not any(isinstance(last, str | bytes) for last in _items(prefix)[-1:]):
                msg = f"prefix must be a string or bytes, or a tuple that ends with one, not {prefix!r}"
                raise TypeError(msg)
            unfinished = self._bound("prefix", prefix, start)[:-1]
            low, high = max(low, unfinished), min(high, end_of_prefix(unfinished) or high)
        return low, max(low, high)

    def _bound(self, name: str, key: Key, start: Key) -> bytes:
        packed = self.pack(key)
        if not packed.startswith(self.pack(start)):
            msg = f"{name}={key!r} does not begin with {start!r}: give the whole key, such as {(*_items(start), key)!r}"
            raise ValueError(msg)
        return packed

    def __repr__(self) -> str:
        return f"Subspace(prefix={self.prefix!r})"


def _items(part: Element) -> tuple[Element, ...]:
    if isinstance(part, tuple | list) and type(part) is not Versionstamp:
        return tuple(part)
    if part is None:
        msg = "None is no key: is a variable not set? Inside a tuple it may stand"
        raise TypeError(msg)
    return (part,)
