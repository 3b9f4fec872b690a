"""
Keys as a tree. A key of `kvorum.connect` branches at each element of its tuple; any other key after each ``/``.

A folder is a range of keys, so that a listing can skip it, however many it holds.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from uuid import UUID

from kvorum.console.source import END
from kvorum_client._base.arguments import end_of_prefix
from kvorum_client.subspace import BEHIND_ALL
from kvorum_client.tuples import Versionstamp, pack, unpack

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.console.source import Span
    from kvorum_client._api.inspection import Inspector
    from kvorum_client.tuples import Element

NAME_CHARACTERS_MAX: Final = 200
STEPS_MAX: Final = 32
"""Folders that are named on the way to a key; the rest counts as one name."""


class Folder(NamedTuple):
    """All keys that go on after a prefix."""

    prefix: bytes
    is_raw: bool = False
    """Whether its keys are no tuples."""

    @classmethod
    def of(cls, name: str) -> Folder:
        """Inverse of `id`; raises ValueError."""
        prefix = bytes.fromhex(name[1:])
        if not prefix or not (prefix.endswith(b"/") if name[0] == "r" else name[0] == "t" and elements_of(prefix)):
            raise ValueError(name)
        return cls(prefix, name[0] == "r")

    @property
    def id(self) -> str:
        """The name by which the page refers to this folder."""
        return (self.prefix and ("r" if self.is_raw else "t") + self.prefix.hex()) or ""

    @property
    def span(self) -> Span:
        """The range of this folder's keys, without the prefix itself."""
        if not self.prefix:
            return b"", END
        return self.prefix + b"\0", (end_of_prefix(self.prefix) or END) if self.is_raw else self.prefix + BEHIND_ALL


class Step(NamedTuple):
    """One name on the way to a key."""

    place: Folder
    """The key up to here."""
    name: str
    type: str
    is_folder: bool

    @property
    def end(self) -> bytes:
        """The first key after all that this stands for."""
        return self.place.span[1] if self.is_folder else self.place.prefix + b"\0"

    def shown(self) -> dict[str, Any]:
        """For the page."""
        name = self.name if len(self.name) <= NAME_CHARACTERS_MAX else self.name[:NAME_CHARACTERS_MAX] + "…"
        which = {"folder": self.place.id} if self.is_folder else {"key": self.place.prefix.hex()}
        return {"name": name, "type": self.type, **which}


def elements_of(key: bytes, at: int = 0) -> tuple[Element, ...]:
    """What follows in a key, if `pack` has made it."""
    try:
        found = unpack(key, at)
    except ValueError:
        return ()
    return found if pack(found) == key[at:] else ()


def text_of(data: bytes) -> str:
    """Bytes as text, with escapes for what cannot be seen."""
    text = data.decode(errors="backslashreplace")
    return text if text.isprintable() else "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


def _name(element: Element) -> str:
    if isinstance(element, str) and element.isprintable() and element == element.strip() and element:
        return element
    if isinstance(element, Versionstamp):
        return f"{element.transaction.hex()}.{element.user}"
    return str(element) if isinstance(element, UUID) else repr(element)


def steps(key: bytes, start: Folder, limit: int = STEPS_MAX) -> list[Step]:
    """The first names on the way from a folder to one of its keys."""
    # Text that begins with a digit can happen to be a tuple too.
    is_text = not start.prefix and key.isascii() and key.decode().isprintable()
    return _steps(key, len(start.prefix), limit, is_raw=start.is_raw or is_text)


def _steps(key: bytes, at: int, limit: int, *, is_raw: bool) -> list[Step]:
    found = []
    elements = () if is_raw else elements_of(key, at)
    for element in elements[:limit]:
        at += len(pack((element,)))
        found.append(Step(Folder(key[:at]), _name(element), type(element).__name__, at < len(key)))
    while not elements and at < len(key) and len(found) < limit:
        begin, at = at, key.find(b"/", at) + 1 or len(key)
        found.append(Step(Folder(key[:at], is_raw=True), text_of(key[begin:at]), "raw", at < len(key)))
    return found


def path(key: bytes, start: Folder) -> list[dict[str, Any]]:
    """The way to a key, for the page."""
    found = steps(key, start)
    if not found or found[-1].is_folder:
        found.append(Step(Folder(key), "…" if found else "(the subspace's own key)", "raw", is_folder=False))
    return [step.shown() for step in found]


def path_of_folder(folder: Folder, start: Folder) -> list[dict[str, Any]]:
    """The way to a folder."""
    found = _steps(folder.prefix, len(start.prefix), STEPS_MAX, is_raw=folder.is_raw)
    if found and found[-1].place != folder:
        found.append(Step(folder, "…", found[-1].type, is_folder=True))
    return [step._replace(is_folder=True).shown() for step in found]


def within(spans: Sequence[Span], begin: bytes, end: bytes | None = None) -> list[Span]:
    """What some ranges have in common with another."""
    parts = ((max(low, begin), high if end is None else min(high, end)) for low, high in spans)
    return [(low, high) for low, high in parts if low < high]


async def children(
    inspector: Inspector, folder: Folder, spans: Sequence[Span], version: int, limit: int, folders_max: float = math.inf
) -> list[Step]:
    """The first keys and folders in these parts of a folder: at most one request for each, however large it is."""
    found: list[Step] = []
    position, batch = b"", 4
    for begin, end in spans:
        position, has_more = max(position, begin), True
        while (
            has_more and position < end and len(found) < limit and sum(step.is_folder for step in found) < folders_max
        ):
            keys, has_more = await inspector.keys(position, end, version, batch)
            before = len(found)
            for key in keys:
                if key >= position:
                    found += steps(key, folder, 1)
                    position = found[-1].end
            batch = min(limit, 4 * (len(found) - before))
    return found[:limit]
