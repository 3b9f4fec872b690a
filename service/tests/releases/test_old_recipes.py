"""Today's programs go on with the queues, schedules and other recipes that an earlier release left, or exported."""

from __future__ import annotations

import pytest

import kvorum
from kvorum_client._jobs import job_clock
from kvorum_client.recipes import rate_limiter, subscription
from tests.releases import shop
from tests.releases.old_data import command, keeping_ttls
from tests.releases.released import FIXTURES, since

pytestmark = pytest.mark.parametrize("release", since("0.3.0"), ids=str)


@pytest.fixture
async def db(release, tmp_path, monkeypatch):
    """The shop in the `file:` database, with its TTLs and leases in force."""
    release.extract("file", tmp_path)
    for name, value in keeping_ttls(release).items():
        monkeypatch.setenv(name, value)
    async with shop.opened(f"file:{tmp_path}/data") as root:
        yield root / "shop"


def written_at(expected: dict) -> float:
    return expected["shop"]["oldest"][3]


async def end_leases(db) -> None:
    for lease in await db.client.list_leases():
        await db.client.revoke_lease(lease.lease_id)


async def taken(queue, count: int) -> list:
    """Finishes so many jobs, and sees that no other is due."""
    found = []
    for _ in range(count):
        job = await queue.take(120)
        found.append((job.value, job.attempt, job.error))
        await queue.finish(job)
    assert await queue.take(0) is None
    return found


async def is_worked_off(db, expected: dict, monkeypatch) -> None:
    """Each job comes once, at its time and in its place; keys keep duplicates out; the schedule catches up."""
    async with shop.orders(db) as queue:
        assert [await queue.put("again", key=key) for key in ("done", "dead", "waiting")] == [None] * 3
        with monkeypatch.context() as patch:
            patch.setattr(job_clock, "wall", lambda: written_at(expected))
            due = await taken(queue, 3)
        assert due == [
            ("running", 2, "its worker died, or lost the cluster"),
            ("waiting", 1, None),
            (shop.LARGE, 1, None),
        ]
        assert await taken(queue, 2) == [("failed once", 2, "try later"), ("delayed", 1, None)]
        assert await queue.retry(expected["shop"]["dead"][0][0])
        assert [value for value, *_ in await taken(queue, 1)] == ["dead"]
        assert (await queue.stats())[:5] == (0, 0, 0, 0, 7)
    await shop.nightly(db).tick()
    assert (await kvorum.AsyncQueue(db, "reports").stats()).waiting == 2


async def test_queue_is_worked_off(release, db, monkeypatch) -> None:
    """The running job comes back with the end of its worker's lease."""
    await end_leases(db)

    await is_worked_off(db, release.expected("file"), monkeypatch)


async def test_leader_and_permit_are_held_until_their_leases_end(release, db) -> None:
    """Their successors get larger tokens."""
    election = kvorum.AsyncElection(db, "scheduler", ttl=600)
    permit = kvorum.AsyncSemaphore(db, "exports", 1, ttl=600).permit(timeout=0)
    assert not await election.campaign("next", timeout=0)
    assert not await permit.acquire()

    await end_leases(db)

    expected = release.expected("file")["shop"]
    async with election.leading("next", timeout=0), permit:
        assert election.token > expected["leader"][1]
        assert permit.token > expected["permits"][0]


async def test_rate_limiter_and_subscription_go_on(release, db, monkeypatch) -> None:
    """Two of five hits were taken, and one of two changes was handled. From 0.9.0 on, the position has a history."""
    history = await db.client.get((db.space / "prices").pack("history"), family=subscription.FAMILY)
    assert bool(history) is release.is_since("0.9.0")
    monkeypatch.setattr(rate_limiter, "wall", lambda: written_at(release.expected("file")))

    assert (await shop.logins(db).hit("ana")).remaining == 2
    assert await shop.follow(db, "wine") == {"wine": 9}


async def test_export_is_imported_whole(release, tmp_path, monkeypatch) -> None:
    """It has nothing that belongs to a lease, so the worker is gone and its job comes back."""
    expected, url = release.expected("cluster"), f"file:{tmp_path}/data"

    command("import", str(FIXTURES / release.name / "shop.jsonl"), "--url", url, "--subspace", "new", "--keep-expired")

    async with shop.opened(url) as root:
        without_leases = {"leader": None, "permits": [], "counts": [2, 2, 1, 1, 1, 0]}
        assert await shop.contents(root / "new") == expected["shop"] | without_leases
        await is_worked_off(root / "new", expected, monkeypatch)
