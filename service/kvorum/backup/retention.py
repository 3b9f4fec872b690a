"""Declares a policy of retention in a prefix, and deletes what the catalogue says that no policy keeps."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from typing import TYPE_CHECKING, Final

from kvorum.backup.archive import Listing
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.names import ARCHIVER, Policy

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import timedelta

    from kvorum.backup.archive import History
    from kvorum.backup.names import Listed

_PROMISE: Final = re.compile(r"keep-for-([0-9]{1,13})s")
"""
An archiver's age, as releases up to 0.12.0 have left it in the folder of its cluster.

An empty object is a policy of its own. Any other one only repeats a policy's note, and ends with that note.
"""

HOW_TO_END: Final = "To end such a policy, delete the file or object of that name."


@dataclass(frozen=True, slots=True)
class Retention:
    """The options of one save or archiver. A backup stays if one of the rules keeps it."""

    count: int | None = None
    age: timedelta | None = None

    def __bool__(self) -> bool:
        return self.count is not None or self.age is not None

    def _policy(self, by: str, now_ms: int) -> Policy:
        return Policy(by, self.count or 0, int(self.age.total_seconds()) if self.age else 0, now_ms // 1000)

    def declare(self, listing: Listing, cluster_id: str, by: str, now_ms: int) -> str | None:
        """Leave the policy in the prefix, and remove those that have lapsed. Returns a remark if the store refuses."""
        if not self:
            return None
        own, there, history = self._policy(by, now_ms), listing.notes.policies, listing.history(cluster_id)
        wanted = own.among(there)
        promises = _promises(history) if by == ARCHIVER else {}
        ages: set[int] = set()
        if by == ARCHIVER:
            # Those of 0.4.0 have no date. They get one, so that they lapse like the others.
            dated = {each.age_s for each in (*there, own) if each.by == ARCHIVER}
            wanted += [Policy(ARCHIVER, 0, age_s, own.declared_s) for age_s in _binding(promises) - dated]
            ages = {each.age_s for each in wanted if each.by == ARCHIVER} - {0}
        try:
            for policy in set(wanted) - set(there):
                listing.folder.put(policy.name, b"")
        except SnapshotFileError as problem:
            return f"other saves and archivers may not honour this policy of retention: {problem}"
        listing.notes = listing.notes._replace(policies=wanted)
        with suppress(SnapshotFileError):  # a bucket may lock young objects; a later declaration tries again
            history.folder.delete(*(f"keep-for-{age_s}s" for age_s in promises.keys() - ages))
            for policy in sorted(set(there) - set(wanted), key=lambda each: each.declared_s):
                listing.folder.delete(policy.name)
        return None

    def others(self, listing: Listing, by: str, now_ms: int, cluster_id: str) -> list[str]:
        """The full names of all objects that declare a policy which keeps more than this one."""
        if not self:
            return []
        own, there, history = self._policy(by, now_ms), listing.notes.policies, listing.history(cluster_id)
        more = {each[:3] for each in own.among(there) if each.backups > own.backups or each.age_s > own.age_s}
        lapsed = {each.age_s for each in there if each.by == ARCHIVER and each[:3] not in more}
        ages = sorted(age_s for age_s in _binding(_promises(history)) - lapsed if age_s > own.age_s)
        notes = [listing.folder.show(each.name) for each in sorted(there) if each[:3] in more]
        return notes + [history.folder.show(f"keep-for-{age_s}s") for age_s in ages]

    def apply(self, listing: Listing, saved: Listed, by: str, now_ms: int, cluster_ms: int) -> Iterator[str]:
        """
        Delete what `Timeline.expired` says; yields what was deleted. It needs no write, so a full store will do.

        A listing may omit a policy, a backup or a piece. So only that goes which a second listing lets go as well.
        """
        expired, oldest = self._expired(listing, saved, by, now_ms, cluster_ms)
        history = listing.history(saved.cluster_id)
        early = takewhile(lambda number: number <= oldest, history.shelves)
        if not expired and not any(each.last < oldest for shelf in early for each in history.on_shelf(shelf)):
            return
        confirmed, needed = self._expired(Listing(listing.folder), saved, by, now_ms, cluster_ms)
        oldest = min(oldest, needed)
        for old in filter(confirmed.__contains__, expired):  # before their pieces: a reader who misses one sees why
            listing.folder.delete(old.name)
            yield listing.folder.show(old.name)
        count = 0
        for shelf in takewhile(lambda number: number <= oldest, history.shelves):
            folder = history.folder.below(str(shelf))
            names = [each.name for each in history.on_shelf(shelf) if each.last < oldest]
            folder.delete(*names)
            count += len(names)
            if shelf != history.shelves[-1]:
                folder.prune()
        if count:
            yield f"{count:,} pieces before version {oldest} in {history.folder.show('')}"

    def _expired(
        self, listing: Listing, saved: Listed, by: str, now_ms: int, cluster_ms: int
    ) -> tuple[list[Listed], int]:
        history, there, policies = listing.history(saved.cluster_id), listing.notes.policies, []
        if saved not in history.backups:
            return [], 0
        if self:
            policies = self._policy(by, now_ms).among(there)
            undated = _binding(_promises(history)) - {each.age_s for each in there if each.by == ARCHIVER}
            policies += [Policy(ARCHIVER, 0, age_s, 0) for age_s in undated]
        return history.timeline.expired(policies, saved, now_ms, cluster_ms)


def _promises(history: History) -> dict[int, int]:
    """The size of each, by its age."""
    return {int(found[1]): size for name, size in history.folder.sizes().items() if (found := _PROMISE.fullmatch(name))}


def _binding(promises: dict[int, int]) -> set[int]:
    """The ages that count without a note."""
    return {age_s for age_s, size in promises.items() if not size}
