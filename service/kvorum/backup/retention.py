"""Decides which backups under a prefix may go."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.backup.names import Listed

_UNIT_S: Final = {"s": 1, "m": 60, "h": 3600, "d": 86400, "w": 7 * 86400}


def parse_age(text: str) -> timedelta:
    """
    Read ``30d`` or ``1d12h``.

    Raises:
        ValueError: It is something else, or zero.
    """
    parts = re.findall(r"(\d+)(.)", text) if re.fullmatch(r"([0-9]{1,6}[smhdw]){1,5}", text.strip()) else []
    if seconds := sum(int(count) * _UNIT_S[unit] for count, unit in parts):
        return timedelta(seconds=seconds)
    message = f"{text!r} is no time: give a number above 0 and s, m (minutes), h, d or w, for example 30d"
    raise ValueError(message)


@dataclass(frozen=True, slots=True)
class Retention:
    """A backup stays if one of the rules keeps it."""

    count: int | None = None
    age: timedelta | None = None

    def expired(self, backups: Iterable[Listed], saved: Listed) -> list[Listed]:
        """
        What may go, now that a good backup was saved; oldest first.

        Only earlier backups of the same cluster may: a cluster that was formed empty by mistake, or shares the prefix,
        must not push out the backups of another. Earlier is by index, which a wrong clock cannot change.
        """
        if self.count is None and self.age is None:
            return []
        own = [each for each in backups if each.cluster_id == saved.cluster_id]
        earlier = sorted((each for each in own if _order(each) < _order(saved)), key=_order, reverse=True)
        beyond = earlier[(self.count or 1) - 1 :]
        return [each for each in reversed(beyond) if self.age is None or saved.time - each.time > self.age]


def _order(backup: Listed) -> tuple[int, float]:
    return backup.index, backup.time.timestamp()
