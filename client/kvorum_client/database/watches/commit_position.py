"""The position of a feed of commits, and its text (docs/internals/formats/positions.md)."""

from __future__ import annotations

import hashlib
import re
from typing import Final, NamedTuple

FORMAT: Final = "1"
_CHARACTERS_MAX: Final = 300_000
"""Enough for two keys of 64 KiB, which no node exceeds."""
_TEXT: Final = re.compile(
    rf"{FORMAT}\.(?P<keys>[0-9a-f]{{16}})\.(?P<version>[0-9]{{1,19}})\.(?P<point>(?:[0-9a-f]{{48}})?)"
    r"\.(?P<unloaded>(?:[0-9a-f]{2})*+)(?:-(?P<partly>(?:[0-9a-f]{2})++))?\.(?P<check>[0-9a-f]{16})"
)


class Position(NamedTuple):
    """A copy at this position holds what the store held at ``version``, in the keys before ``unloaded``."""

    version: int
    point: str
    """A point of the history that the version belongs to."""
    unloaded: bytes = b""
    """The key at which the load goes on; empty once it is complete."""
    partly: bytes = b""
    """In the keys before this one, the copy has the next version's commit too."""

    @property
    def is_whole(self) -> bool:
        """Whether the copy equals the store at one version."""
        return not self.unloaded and not self.partly


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _name_of(begin: bytes, end: bytes) -> str:
    return _digest(f"{begin.hex()}.{end.hex()}")


def position_text(position: Position, begin: bytes, end: bytes) -> str:
    """The text of a position in a range of keys."""
    fields = f"{FORMAT}.{_name_of(begin, end)}.{position.version}.{position.point}.{position.unloaded.hex()}"
    if position.partly:
        fields += f"-{position.partly.hex()}"
    return f"{fields}.{_digest(fields)}"


def read_position(text: object, begin: bytes, end: bytes) -> Position:
    """The reverse of `position_text`. A mistake raises, because starting over would wipe the program's copy."""
    if not isinstance(text, str):
        msg = f"after must be the text of a commit.position, or None; not {type(text).__name__}"
        raise TypeError(msg)
    found = _TEXT.fullmatch(text) if len(text) <= _CHARACTERS_MAX else None
    if found is None or found["check"] != _digest(text.rpartition(".")[0]):
        msg = f"after={text[:40]!r} is no commit.position, or is cut off, or of a later release; None starts over"
        raise ValueError(msg)
    if found["keys"] != _name_of(begin, end):
        msg = "after is a position of other keys: check start, prefix and the URL's path; None starts over"
        raise ValueError(msg)
    unloaded, partly = bytes.fromhex(found["unloaded"]), bytes.fromhex(found["partly"] or "")
    return Position(int(found["version"]), found["point"], unloaded, partly)
