"""Declares a policy of retention in a prefix, and deletes what the catalogue says that no policy keeps."""

from __future__ import annotations

import re
from dataclasses import dataclass
from itertools import takewhile
from typing import TYPE_CHECKING, Final

from kvorum.backup.names import ARCHIVER, Policy
from kvorum.backup.threads import ahead

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import timedelta

    from kvorum.backup.archive import History, Listing
    from kvorum.backup.names import Listed

_PROMISE: Final = re.compile(r"keep-for-([0-9]{1,13})s")
"""An archiver's age in the folder of its cluster: all that release 0.4.0 writes and respects."""


@dataclass(frozen=True, slots=True)
class Retention:
    """The options of one save or archiver. A backup stays if one of the rules keeps it."""

    count: int | None = None
    age: timedelta | None = None

    def __bool__(self) -> bool:
        return self.count is not None or self.age is not None

    def _policy(self, by: str, now_ms: int) -> Policy:
        return Policy(by, self.count or 0, int(self.age.total_seconds()) if self.age else 0, now_ms // 1000)

    def declare(self, listing: Listing, cluster_id: str, by: str, now_ms: int) -> None:
        """Leave the policy in the prefix, and remove those that it replaces. Without a policy, nothing changes."""
        if not self:
            return
        own, there, history = self._policy(by, now_ms), listing.notes.policies, listing.history(cluster_id)
        wanted = own.among(there)
        if by == ARCHIVER:
            promises = _promises(history)
            # Those of 0.4.0 have no date. They get one, so that they lapse like the others.
            dated = {each.age_s for each in (*there, own) if each.by == ARCHIVER}
            wanted += [Policy(ARCHIVER, 0, age_s, own.declared_s) for age_s in promises - dated]
            ages = {each.age_s for each in wanted if each.by == ARCHIVER} - {0}
            for age_s in ages - promises:
                history.folder.put(f"keep-for-{age_s}s", b"")
            for age_s in promises - ages:
                history.folder.delete(f"keep-for-{age_s}s")
        for policy in set(wanted) - set(there):
            listing.folder.put(policy.name, b"")
        for policy in set(there) - set(wanted):
            listing.folder.delete(policy.name)
        listing.notes = listing.notes._replace(policies=wanted)

    def others(self, listing: Listing, by: str, now_ms: int) -> list[str]:
        """The declarations of other policies that keep more than this one, by their full names."""
        own = self._policy(by, now_ms)
        more = (
            each for each in own.among(listing.notes.policies) if each.backups > own.backups or each.age_s > own.age_s
        )
        return [listing.folder.show(each.name) for each in more] if self else []

    def apply(self, listing: Listing, saved: Listed, by: str, now_ms: int, cluster_ms: int) -> Iterator[str]:
        """Delete what `Timeline.expired` says; yields what was deleted. It needs no write, so a full store will do."""
        history, there, policies = listing.history(saved.cluster_id), listing.notes.policies, []
        if self:
            policies = self._policy(by, now_ms).among(there)
            undated = _promises(history) - {each.age_s for each in there if each.by == ARCHIVER}
            policies += [Policy(ARCHIVER, 0, age_s, 0) for age_s in undated]
        expired, oldest = history.timeline.expired(policies, saved, now_ms, cluster_ms)
        for old in expired:  # before their pieces: a reader who misses a piece then sees why
            listing.folder.delete(old.name)
            yield listing.folder.show(old.name)
        count = 0
        for shelf in takewhile(lambda number: number <= oldest, history.shelves):
            folder = history.folder.below(str(shelf))
            names = [each.name for each in history.on_shelf(shelf) if each.last < oldest]
            for _, deleted in ahead(folder.delete, names):
                deleted.result()
            count += len(names)
            if shelf != history.shelves[-1]:
                folder.prune()
        if count:
            yield f"{count:,} pieces before version {oldest} in {history.folder.show('')}"


def _promises(history: History) -> set[int]:
    return {int(found[1]) for found in map(_PROMISE.fullmatch, history.folder.sizes()) if found}
