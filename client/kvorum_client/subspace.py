"""A subspace: all keys whose tuples begin alike."""

from __future__ import annotations

from kvorum_client._base.arguments import end_of_prefix
from kvorum_client.tuples import Element, Versionstamp, pack, unpack
from kvorum_idl.values import BEHIND_ALL as BEHIND_ALL  # noqa: PLC0414 - imported from here by the command line and console

type Key = Element
"""A key: a tuple, or a single element, which stands for the tuple of that one element."""


class Subspace:
    """
    A namespace of keys with a common tuple prefix.

    It works like a subspace of FoundationDB.
    ``Subspace(("app",))`` does not contain the keys of ``Subspace(("app2",))``.
    """

    __slots__ = ("prefix",)

    def __init__(self, path: tuple[Element, ...] = (), prefix: bytes = b"") -> None:
        self.prefix = pack(path, prefix)
        """The bytes that all keys of the subspace begin with."""

    def __truediv__(self, part: Element) -> Subspace:
        """Return the nested subspace of the keys that continue with ``part``."""
        return Subspace(_items(part), self.prefix)

    def pack(self, key: Key) -> bytes:
        """Encode a key to bytes, with the subspace's prefix."""
        return pack(key if type(key) is tuple else _items(key), self.prefix)

    def unpack(self, key: bytes) -> Key:
        """Decode bytes that `pack` produced. Raises ValueError if they are outside the subspace or no packed tuple."""
        if not key.startswith(self.prefix):
            msg = f"the key {key!r} is not in this subspace"
            raise ValueError(msg)
        items = unpack(key, len(self.prefix))
        return items[0] if len(items) == 1 and type(items[0]) is not tuple else items

    def range(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> tuple[bytes, bytes]:
        """
        Return the byte range (begin, end) of the keys that begin with ``start``, excluding ``start`` itself.

        Args:
            start: Whole elements that the keys begin with.
            begin: The lower bound of the keys, inclusive.
            end: The upper bound of the keys, exclusive.
            prefix: A key whose last element, a string or bytes, is matched as a prefix.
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
