"""
What takes the space of a store, for the console and for ``kvorum space``.

Nodes send keys with the lengths of their values. The room that writes a key says for which *part* it counts.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.console import tree
from kvorum.console._sessions import blurred
from kvorum.console.paths import show_path
from kvorum_client._base.usage import LOCKS, QUEUES, Home, Use
from kvorum_client._calls.batches import PAGE_KEYS
from kvorum_client.backends._base import subspaces as backends
from kvorum_client.celery import usage as celery
from kvorum_client.database.locks import place as locks
from kvorum_client.queues import usage as queues
from kvorum_client.tasks import inspection as tasks
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    import builtins
    from collections.abc import Callable, Iterable

    from kvorum_client._api.inspection import Inspector

OTHER: Final = "other keys"

STEP_KEYS: Final = 5000
STEP_PAGES: Final = 32
"""A step ends after so many keys, or after so many pages of a mebibyte."""
PREFIXES_MAX: Final = 20
"""Of other keys. The smaller prefixes are added up in one row."""
REST: Final = "(the rest)"
RAW: Final = " (raw)"
"""Ends the label of keys that are no tuples."""

_OF_OTHERS: Final = Use(OTHER)
_OF_LOCKS: Final = Home(locks.LOCKS, lambda _: LOCKS)
_HOMES: Final = {
    pack((home.name,)): home for home in (*backends.HOMES, celery.HOME, queues.HOME, tasks.HOME, _OF_LOCKS)
}
_HOME_NAME: Final = re.compile(rb"(?:%b)(?=[^\xff])" % b"|".join(map(re.escape, _HOMES)))
"""Finds a home below any path. Before 0xff, a zero byte does not end its text."""
_PREFIX: Final = re.compile(rb"\x02?[^\0-\x1f:/]{1,100}[:/]|\x02[^\0]{1,100}\0(?=[^\xff])")
"""Text up to the first colon or slash, or else the first string of a longer tuple."""
_INTEGER: Final = b"|".join(rb"\x%02x.{%d}" % (0x14 + size, abs(size)) for size in range(-8, 9))
_NUMBER: Final = re.compile(rb"(?:%b|(?<=.)\x30.{16})(?=.)" % _INTEGER, re.DOTALL)
"""The first element of a longer tuple, if it is an integer or a UUID. At the top level, text can look like a UUID."""


class Row(NamedTuple):
    """The keys of one part in one place. ``bytes`` counts keys and values."""

    part: str
    where: str
    keys: int
    bytes: int
    place: builtins.bytes = b""
    """What all the keys begin with. Two places can have the same label ``where``."""

    def shown(self) -> dict[str, object]:
        """For JSON."""
        return {"part": self.part, "where": self.where, "keys": self.keys, "bytes": self.bytes}


def _use_of(key: bytes) -> tuple[Use, bytes, bytes] | None:
    """What a room says of a key, the program's path, and the room's home below that path."""
    end = 0
    while found := _HOME_NAME.search(key, end):
        begin, end = found.span()
        if use := _HOMES[found[0]].use_of(key[begin:]):
            return use, key[:begin], key[:end]
    return None


class _Tally:
    """The sums of one step. A *home* is the subspace of a back end, a broker, queues or tasks."""

    def __init__(self, start: bytes) -> None:
        self._start = start
        self._sums: dict[tuple[str, bytes], list[int]] = defaultdict(lambda: [0, 0])
        self._bodies: list[tuple[str, bytes, bytes]] = []
        """The part, home and key of what finished jobs store apart from their entries."""
        self._undecided: dict[bytes, tuple[Callable[[bytes], Use], bytes, bytes, int]] = {}
        """The keys whose values tell their use, each with its path, home and size."""

    def add(self, key: bytes, value_bytes: int) -> None:
        size = len(key) + value_bytes
        if owned := _use_of(key):
            use, path, home = owned
            if use.by_value:
                self._undecided[key] = use.by_value, path, home, size
            else:
                self._count(use, path, home, size)
        else:
            prefix = _NUMBER.match(key, len(self._start)) or _PREFIX.match(key, len(self._start))
            self._count(_OF_OTHERS, b"", key[: prefix.end()] if prefix else b"", size)

    def _count(self, use: Use, path: bytes, place: bytes, size: int) -> None:
        for body in use.bodies:
            self._bodies.append((use.part, place, path + body))
        sums = self._sums[use.part, place]
        sums[0] += 1
        sums[1] += size

    async def count_undecided(self, inspector: Inspector) -> None:
        keys = [*self._undecided]
        while keys:
            described = await inspector.describe(keys[:PAGE_KEYS])
            for key, found in zip(keys, described, strict=False):
                use_of, path, home, size = self._undecided[key]
                self._count(use_of(found.value or b""), path, home, size)
            del keys[: len(described)]

    async def move_bodies(self, inspector: Inspector) -> None:
        """The key of a body does not tell its job's state. So all bodies count for the queues, until this is done."""
        while self._bodies:
            sizes = await inspector.sizes([key for *_, key in self._bodies[:PAGE_KEYS]])
            for (part, home, key), size in zip(self._bodies, sizes, strict=False):
                if size >= 0:
                    self._move(part, home, len(key) + size)
            del self._bodies[: len(sizes)]

    def _move(self, part: str, home: bytes, size: int) -> None:
        for sums, sign in ((self._sums[QUEUES.part, home], -1), (self._sums[part, home], 1)):
            sums[0] += sign
            sums[1] += sign * size

    def rows(self) -> list[Row]:
        return [
            Row(part, self._label(part, place), keys, size, place) for (part, place), (keys, size) in self._sums.items()
        ]

    def _label(self, part: str, place: bytes) -> str:
        """Other keys are ``shop/cart/`` for the tuples that begin with "cart", and ``shop/user:*`` for a text."""
        if part != OTHER:
            return path_of(place)
        if not place:
            return REST
        path = path_of(self._start) + "/" if self._start else ""
        text = place.removeprefix(self._start)
        if not text.startswith(b"\x02") and tree.elements_of(text) and _NUMBER.match(place + b"\0", len(self._start)):
            return f"{path_of(place)}/"
        if text.endswith(b"\0") and text.startswith(b"\x02"):
            return f"{path}{show_path([tree.text_of(text[1:-1])])}/"
        if text.startswith(b"\x02"):
            return f"{path}{tree.text_of(text[1:])}*"
        return f"{path}{tree.text_of(text)}*{RAW}"


def path_of(subspace: bytes) -> str:
    """A subspace as ``--subspace`` takes it: ``shop/eu``, or ``tenant/[42]`` with an element that is no string."""
    elements = tree.elements_of(subspace)
    return tree.text_of(show_path(elements).encode() if elements else subspace)


async def step(inspector: Inspector, start: bytes, begin: bytes, end: bytes) -> tuple[list[Row], bytes | None]:
    """
    Count the first keys of a range. Returns their rows, and where to go on; None at the end.

    The prefixes of other keys follow ``start``. A row can be negative, if it corrects one of another step.
    """
    pairs: list[tuple[bytes, int]] = []
    position: bytes | None = blurred(begin)
    following, pages = position, 0
    while position is not None and (following == blurred(begin) or (len(pairs) < STEP_KEYS and pages < STEP_PAGES)):
        keys, sizes, position = await inspector.sized_keys(position, end)
        pairs += zip(keys, sizes, strict=True)
        following, pages = position and blurred(position), pages + 1
    tally = _Tally(start)
    for key, size in pairs:
        if following is None or key < following:
            tally.add(key, size)
    await tally.count_undecided(inspector)
    await tally.move_bodies(inspector)
    return added(tally.rows(), begin, following), following


def added(rows: Iterable[Row], *cuts: bytes | None) -> list[Row]:
    """
    One row for each part and place, the largest first. Small prefixes share a row.

    The count was interrupted at the keys ``cuts``. Their prefixes keep their rows, because another step adds to them.
    """
    ordered = _summed(rows)
    prefixes = [row for row in ordered if row.part == OTHER and row.place]
    small = {row for row in prefixes[PREFIXES_MAX:] if not any(cut and cut.startswith(row.place) for cut in cuts)}
    return _summed(row._replace(where=REST, place=b"") if row in small else row for row in ordered)


def _summed(rows: Iterable[Row]) -> list[Row]:
    sums: dict[tuple[str, bytes], Row] = {}
    for row in rows:
        earlier = sums.get((row.part, row.place), Row(row.part, row.where, 0, 0))
        sums[row.part, row.place] = row._replace(keys=earlier.keys + row.keys, bytes=earlier.bytes + row.bytes)
    return sorted(sums.values(), key=lambda row: -row.bytes)
