"""
Remembers to which history the versions belong that a client has handed out (kvorum/statemachine/DESIGN.md#histories).

A version is only a number, and reverted volumes use it a second time. A watch that begins at a version looks here.
"""

from __future__ import annotations

from typing import Final

VERSION_DIGITS: Final = 16
"""A point of a history begins with its version, in so many hexadecimal digits. The rest names the term."""

VERSIONS_KEPT: Final = 256
"""At least so many of the latest versions are remembered, and at most twice as many."""


def version_of(point: str) -> int:
    """The version of a point."""
    return int(point[:VERSION_DIGITS], 16)


def in_one_term(point: str, other: str) -> bool:
    """Whether no election lies between two points. Then both are of one history."""
    return point[VERSION_DIGITS:] == other[VERSION_DIGITS:]


class Points:
    """For each version, a point of its history. Any thread may use it."""

    def __init__(self) -> None:
        self._newer: dict[int, str] = {}
        self._older: dict[int, str] = {}

    def remember(self, version: int, point: str) -> None:
        """The program is told a version."""
        if len(self._newer) >= VERSIONS_KEPT:
            self._older, self._newer = self._newer, {}
        self._newer[version] = point

    def of(self, version: int, default: str) -> str:
        """The point that was remembered last with this version."""
        return self._newer.get(version, self._older.get(version, default))
