"""A function that usually commits reads without a quorum round, and nothing outdated comes of it."""

from __future__ import annotations

import asyncio
import contextlib
import sys

import pytest

import kvorum
from kvorum.statemachine.expiry import expiry
from tests.unit.database.simulation import connect, simulated


@pytest.fixture(autouse=True)
def _deposed_leader_keeps_its_clients(monkeypatch):
    monkeypatch.setattr("kvorum.thrift.adapter.aside.Aside.sends_away", lambda *_: False)


async def writes(tr, value):
    tr.set("copy", value)
    return value


async def only_reads(tr, value):
    return value


async def cancels(tr, value):
    tr.set("copy", value)
    tr.cancel()
    return value


async def raises(tr, value):
    raise LookupError(value)


async def raises_ours(tr, value):
    raise kvorum.InvalidRequestError(value)


async def exits(tr, value):
    sys.exit(value)


async def reads_snapshot(tr, value):
    return await writes(tr, await tr.snapshot.get("other"))


async def catches(tr, value):
    with contextlib.suppress(kvorum.ConflictError):
        await tr.snapshot.items()
    return value


ENDINGS = [writes, only_reads, cancels, raises, raises_ours, exits, reads_snapshot, catches]


async def run(db, ending):
    """What one function returns or raises with this ending, and what each of its attempts has read."""
    seen = []

    async def function(tr):
        seen.append(await tr.get("key"))
        return await ending(tr, seen[-1])

    try:
        return await db.run(function), seen
    except (LookupError, kvorum.InvalidRequestError, SystemExit) as problem:
        return problem.args[0], seen


async def used_to_commit(site):
    db, counter = await connect(site, "A")
    await db.set_many({"key": "old", "other": "old"})
    await run(db, writes)
    return db, counter


async def depose(site, changed):
    """Another leader changes keys, while the old one believes that it leads."""
    old = site.world.leader()
    old.routing._is_current = lambda now: True
    site.world.network.partition([old.node_id], set(site.world.node_ids) - {old.node_id})
    await site.until(lambda: site.world.leader() not in (None, old))
    await site.connect("B").set_many(dict.fromkeys(changed, "new"))


@pytest.mark.slow
@pytest.mark.essential(cases=2)
@pytest.mark.parametrize("ending", ENDINGS)
@simulated
async def test_function_that_read_from_a_deposed_leader_runs_again(site, ending):
    """However it ends, the caller gets what the new leader has."""
    db, _ = await used_to_commit(site)
    await depose(site, ["key", "other"])
    assert await run(db, ending) == ("new", ["old", "new"])


@simulated
async def test_snapshot_read_is_current_and_causes_no_second_run(site):
    """No commit checks it, so the transaction first moves on to a confirmed version."""
    db, _ = await used_to_commit(site)
    await depose(site, ["other"])
    assert await run(db, reads_snapshot) == ("new", ["old"])


@simulated
async def test_snapshot_read_beside_the_first_read_is_current(site):
    """The deposed leader's answer comes first, and must not fix the version."""

    async def function(tr):
        found = await asyncio.gather(tr.get("key"), (tr.snapshot if loosely else tr).get("other"))
        return await writes(tr, found)

    (db, _), loosely = await used_to_commit(site), False
    await db.run(function)
    await depose(site, ["other"])
    loosely = True
    assert await db.run(function) == ["old", "new"]


@pytest.mark.parametrize("ending", [only_reads, raises])
@simulated
async def test_unusual_ending_is_confirmed_once_and_runs_once(site, ending):
    """Writes to other keys are no reason to run again. The next run is one request, as for any reader."""
    db, counter = await used_to_commit(site)

    async def beside_a_write(tr, value):
        await db.set("other", "new")
        return await ending(tr, value)

    assert await counter.of(run(db, beside_a_write)) == ["get", "setKey", "getReadVersion", "watch"]
    assert await counter.of(run(db, ending)) == ["get"]


@pytest.mark.slow
@pytest.mark.parametrize("ending", [only_reads, raises])
@simulated
async def test_unconfirmed_read_gives_no_result_without_a_quorum(site, ending):
    """The caller gets the outage instead."""
    db, _ = await used_to_commit(site)
    site.world.network.partition(*([node] for node in site.world.node_ids))
    with pytest.raises(kvorum.UnavailableError):
        await run(db, ending)


@pytest.mark.slow
@pytest.mark.parametrize("ending", [raises, raises_ours])
@simulated
async def test_error_after_a_caught_outage_rests_on_no_outdated_read(site, ending):
    """The function does without its second read, and judges by the first."""
    db, _ = await used_to_commit(site)
    await depose(site, ["key"])

    async def after_an_outage(tr, value):
        site.cut("A")
        with pytest.raises(kvorum.UnavailableError):
            await tr.get("other")
        site.cut("A", "heal")
        await ending(tr, value)

    assert await run(db, after_an_outage) == ("new", ["old", "new"])


@pytest.mark.slow
@pytest.mark.parametrize("ending", [only_reads, reads_snapshot])
@simulated
async def test_deposed_leader_shows_no_key_that_has_expired_behind_a_backlog(site, ending, monkeypatch):
    """No watch tells of that key before it is deleted."""

    async def then_returns(tr, value):
        await ending(tr, value)
        tr.cancel()  # a commit would wait for the deletion
        return value

    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)
    db, _ = await used_to_commit(site)
    await db.set_many(dict.fromkeys(range(1000), 0), ttl=1)
    await db.set("key", "old", ttl=1.2)
    await depose(site, ["other"])
    await site.until(lambda: site.world.leader().executor.get(b"", db.space.pack("key")) is None)

    assert await run(db, then_returns) == (None, ["old", None])
    assert site.world.leader().executor.lifetimes.deadlines > 100, "the backlog has lasted"
