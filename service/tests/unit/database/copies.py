"""What the tests of feeds, subscriptions and mirrors share."""

from __future__ import annotations

import functools

import pytest

from kvorum.consensus.base.settings import ConsensusSettings, RetentionSettings

RETENTION_S = 3


@pytest.fixture
def short_retention(monkeypatch):
    settings = functools.partial(ConsensusSettings, retention=RetentionSettings(retention_s=RETENTION_S))
    monkeypatch.setattr("kvorum_sim.process.ConsensusSettings", settings)


class Copy:
    """What a program keeps of the keys below "k"."""

    def __init__(self):
        self.pairs, self.position, self.starts = {}, None, 0

    def feed(self, db):
        return db.commits("k", after=self.position)

    async def step(self, feed):
        commit = await feed.next(timeout=60)
        if commit.starts_over:
            self.pairs, self.starts = {}, self.starts + 1
        for change in commit.changes:
            assert not change.cleared
            self.pairs[change.key] = change.value
        self.pairs = {key: value for key, value in self.pairs.items() if value is not None}
        self.position = commit.position
        return commit

    async def catch_up(self, db, feed):
        """Read up to a new write, and compare."""
        await db.set(("k", "mark"), mark := self.pairs.get(("k", "mark"), 0) + 1)
        while (await self.step(feed)).loading or self.pairs.get(("k", "mark")) != mark:
            pass
        assert self.pairs == {key: value async for key, value in db.items("k")}


async def fill(db, count):
    await db.set_many({("k", number): number for number in range(count)})
