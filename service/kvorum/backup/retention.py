"""Decides which backups under a prefix may go, and which pieces of the archive with them."""

from __future__ import annotations

import re
from dataclasses import dataclass
from itertools import takewhile
from typing import TYPE_CHECKING, Final

from kvorum.backup.archive import History
from kvorum.backup.threads import ahead

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from datetime import timedelta

    from kvorum.backup.folders import Folder
    from kvorum.backup.names import Listed

_PROMISE: Final = re.compile(r"keep-for-([0-9]{1,13})s")
_FUTURE_MS: Final = 86_400_000
"""A piece that is so far ahead of all clocks was written by a wrong one, and holds nothing back."""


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

    def promise(self, history: History) -> None:
        """Leave the archiver's age in its archive, where saves with other rules see it."""
        name = self.age and f"keep-for-{self.age.total_seconds():.0f}s"
        there = list(filter(_PROMISE.fullmatch, history.folder.sizes()))
        if name and name not in there:
            history.folder.put(name, b"")
        for other in there:
            if other != name:
                history.folder.delete(other)

    def apply(self, prefix: Folder, backups: Sequence[Listed], saved: Listed, cluster_ms: int) -> Iterator[str]:
        """
        Delete what `expired` says, and the pieces before the oldest backup that stays; yields what was deleted.

        With an archive, an age keeps moments and not backups: the oldest of them needs the backup before it.
        ``cluster_ms`` is the time by the cluster's clock, or 0.
        """
        history, expired = History(prefix, saved.cluster_id, backups), self.expired(backups, saved)
        if self != Retention() and history.shelves:
            ages = [float(found[1]) for found in map(_PROMISE.fullmatch, history.folder.sizes()) if found]
            if age_s := max([*ages, self.age.total_seconds() if self.age else 0]):
                needless = _needless(history, age_s, saved, cluster_ms)
                expired = [each for each in Retention(self.count or 1).expired(backups, saved) if each in needless]
        for old in expired:
            prefix.delete(old.name)
            yield prefix.show(old.name)
        oldest, count = min(each.index for each in history.backups if each not in expired), 0
        for shelf in takewhile(lambda number: number <= oldest, history.shelves):
            folder, pieces = history.folder.below(str(shelf)), history.on_shelf(shelf)
            for _, deleted in ahead(folder.delete, (each.name for each in pieces if each.last < oldest)):
                deleted.result()
                count += 1
            if shelf != history.shelves[-1]:
                folder.prune()
        if count:
            yield f"{count:,} pieces before version {oldest} in {history.folder.show('')}"


def _needless(history: History, age_s: float, saved: Listed, cluster_ms: int) -> list[Listed]:
    """The backups before the last one that is older than the age, both by its saver's clock and by the cluster's."""
    saved_ms = saved.time.timestamp() * 1000
    since_ms, until_ms = min(saved_ms, cluster_ms or saved_ms) - age_s * 1000, max(saved_ms, cluster_ms) + _FUTURE_MS
    kept = next((each.last for each in history.pieces() if since_ms < each.until_ms < until_ms), saved.index)
    old = [each for each in history.backups if each.index <= kept and each.time.timestamp() * 1000 < since_ms]
    return history.backups[: history.backups.index(old[-1])] if old else []


def _order(backup: Listed) -> tuple[int, float]:
    return backup.index, backup.time.timestamp()
