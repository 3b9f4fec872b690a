"""Many programs change one key, on simulated nodes."""

from __future__ import annotations

import asyncio
import collections
import statistics

import pytest

import kvorum
from kvorum.thrift.adapter import contenders
from tests.unit.database.simulation import Site, connect, simulated


async def add_one(tr):
    tr.set("n", await tr.get("n", 0) + 1)


async def play_crowd(site, seed):
    """The wins of the best program, and the time of a program's sixth transaction after the crowd has left."""
    await site.start()
    programs = await asyncio.gather(*(connect(site, f"P{seed}.{number}") for number in range(40)))
    wins = collections.Counter()

    async def work(db):
        while wins.total() < 160:
            await db.run(add_one)
            wins[id(db)] += 1

    await asyncio.gather(*(work(db) for db, _ in programs))
    assert sum(len(counter.methods) for _, counter in programs) < 12 * wins.total()
    assert min(wins.values()) >= 2

    db, _ = programs[0]
    assert await db.get("n") == wins.total()
    for _ in range(6):
        begun = site.world.now()
        await db.run(add_one)
    return max(wins.values()), site.world.now() - begun


@pytest.mark.extended
def test_crowd_wastes_few_attempts_and_everybody_wins():
    """Afterwards a program that is left alone soon stops resting. Rests are random, so the median of seeds counts."""
    outcomes = []
    for seed in range(1, 8):
        site = Site(seed)
        outcomes.append(site.world.run(play_crowd(site, seed)))
    most_wins, alone_s = zip(*outcomes, strict=True)

    assert statistics.median(most_wins) <= 10, outcomes
    assert statistics.median(alone_s) < 0.1, outcomes


@pytest.mark.slow
@simulated
async def test_conflict_counts_recent_rivals_for_the_same_key(site):
    """Each connection counts once, and a key that all only read does not count."""
    a, b, c = [(await connect(site, name))[0].client for name in "ABC"]

    async def lose(client, key, family=None):
        tr = client.transaction()
        await tr.get_many(["shared", key], family=family)
        tr.set(key, "mine", family=family)
        await client.set(key, "theirs", family=family)
        with pytest.raises(kvorum.ConflictError) as error:
            await tr.commit()
        return error.value._contenders

    assert [await lose(client, "hot") for client in (a, a, b, c, a)] == [0, 0, 2, 3, 3]
    assert [await lose(client, "hot", "family") for client in (a, b)] == [0, 2]
    assert await lose(a, "cold") == 0
    await asyncio.sleep(contenders.WINDOW_S)
    assert await lose(a, "hot") == 0


def test_node_remembers_a_bounded_number_of_conflicts(monkeypatch):
    """The oldest go first."""
    monkeypatch.setattr(contenders, "ENTRIES_MAX", 5)
    counts = contenders.Contenders()
    assert max(counts.count([1], connection, 0.0) for connection in range(20)) == 6


def test_one_conflict_forgets_only_a_part_of_a_burst(monkeypatch):
    """The next ones forget the rest. After a quiet time, no old conflict counts."""
    monkeypatch.setattr(contenders, "FORGET_MAX", 4)
    counts = contenders.Contenders()
    for connection in range(20):
        counts.count([1], connection, 0.0 if connection < 10 else 1.0)

    assert [counts.count([1], 19, 2.5) for _ in range(4)] == [16, 12, 10, 10]
    assert counts.count([1], 19, 5.0) == 1
