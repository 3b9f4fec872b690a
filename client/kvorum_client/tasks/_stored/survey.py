"""Checks the followers from time to time. It writes nothing for a follower that only waits."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kvorum_client._jobs import job_clock
from kvorum_client.tasks._stored import joins, schema
from kvorum_client.tasks._stored.records import FINISHED
from kvorum_client.tasks._stored.store import PAGE
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from kvorum_client import Transaction
    from kvorum_client.tasks._stored.records import Record
    from kvorum_client.tasks._stored.store import Store

PAGES_APART_S: Final = (0.5, 10.0)
SHARE: Final = 0.05
"""Within those bounds, checks take this share of the time. So they slow down when the worker or the cluster is busy."""
PREDECESSORS: Final = 2000
"""A page ends once its followers have so many."""


class Survey:
    """
    Walks through the followers that `joins.review` has listed, a page at a time.

    It asks for a review of a follower that has missed an end. It also deletes what a follower has left that is done or
    gone. The older the youngest follower is, the rarer the rounds are.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._first, self._end = schema.REVIEW.range(store.space, schema.microseconds(joins.NEVER))
        self._begin, self._youngest = self._first, -math.inf
        self._rests_until = -math.inf

    async def tick(self, tr: Transaction) -> float:
        """Check the next page; returns when to go on. A page whose commit fails waits for the next round."""
        store, began = self._store, monotonic()
        if began < self._rests_until:  # a new follower has brought the chore forward
            return job_clock.wall() + self._rests_until - began
        keys = [key for key, _ in await tr.snapshot.get_range(self._begin, self._end, limit=PAGE)]
        count, followers = await self._clear_ended(tr, keys)
        for job_id in await self._behind(tr, followers):
            joins.review_at(store, tr, job_id)
        now = job_clock.wall()
        if count < len(keys) or count == PAGE:
            self._begin = keys[count - 1] + b"\x00"
            rest_s = min(max((monotonic() - began) / SHARE, PAGES_APART_S[0]), PAGES_APART_S[1])
            rest_s *= (len(followers) / count) ** 2  # clearing up must keep pace with new followers
            self._rests_until = monotonic() + rest_s
            return now + rest_s
        age_s, self._begin, self._youngest = now - self._youngest, self._first, -math.inf
        return now + min(max(age_s, joins.REVIEW_S[0]), joins.REVIEW_S[1])

    async def _clear_ended(self, tr: Transaction, keys: list[bytes]) -> tuple[int, list[Record]]:
        """Returns how many of the keys make the page, and their followers that are neither done nor gone."""
        ids = [self._store.parse(key).id for key in keys]
        found, followers, width = await joins.read(self._store, tr, ids), list["Record"](), 0
        for count, (key, job_id) in enumerate(zip(keys, ids, strict=True), 1):
            if (job := found[job_id]) is None or job["state"] == "done":
                width += await joins.clear(self._store, tr, job_id)
                tr.delete(key)
            else:
                followers.append(job)
                width += len(job.get("after", ()))
                self._youngest = max(self._youngest, job["enqueued"])
            if width >= PREDECESSORS:
                return count, followers
        return len(keys), followers

    async def _behind(self, tr: Transaction, followers: list[Record]) -> list[str]:
        """The ids of the followers that a review would change."""
        store = self._store
        pairs = [(job["id"], each) for job in followers for each in joins.may_await(job)]
        links = await tr.snapshot.get_many(schema.AWAITED.key(store.space, *pair) for pair in pairs)
        awaited: dict[str, list[str]] = {}
        for (job_id, each), link in zip(pairs, links, strict=True):
            if link is not None:
                awaited.setdefault(job_id, []).append(each)
        found = await joins.read(store, tr, sorted(set[str]().union(*awaited.values())))
        return [job["id"] for job in followers if _is_behind(job, [found[each] for each in awaited.get(job["id"], ())])]


def _is_behind(follower: Record, awaited: list[Record | None]) -> bool:
    present = [*filter(None, awaited)]
    if any(job["state"] == "done" or "followed" not in job for job in present) or joins.is_stuck(follower):
        return True
    unfinished = sum(job["state"] not in FINISHED for job in present)
    return joins.is_held(follower) and not 0 < unfinished == len(awaited)
