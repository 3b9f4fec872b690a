"""Values in chunks: what every back end for a framework stores with."""

import asyncio
import math
import time

import pytest

import kvorum
from kvorum_client.backends import values as module
from kvorum_client.backends.connection import Connection
from kvorum_client.backends.values import Values

KEY = ("page",)


@pytest.fixture
def values(kvorum_async_db, monkeypatch):
    monkeypatch.setattr(module, "CHUNK_BYTES", 10)
    monkeypatch.setattr(module, "COMMIT_BYTES", 25)
    return Values(kvorum_async_db)


async def until_count(values, count):
    async with asyncio.timeout(60):
        while await values.db.count() != count:
            await asyncio.sleep(0.02)


@pytest.mark.parametrize(("size", "keys"), [(0, 1), (10, 1), (11, 4), (20, 4), (95, 12)])
async def test_a_value_replaces_the_chunks_of_the_one_before(values, size, keys):
    """Then only its own keys are left, and none once it is deleted."""
    await values.write({KEY: b"o" * 50})
    await values.write({KEY: bytes(range(size))})
    assert await values.get_many([KEY, ("other",)]) == [bytes(range(size)), None]
    assert await values.db.count() == keys
    assert await values.remove_many([KEY, KEY, ("other",)]) == 1
    assert await values.db.count() == 0


async def test_small_values_that_exceed_a_commit_together_arrive_in_one(values):
    """Those that do not fit are uploaded first."""
    written = {(number,): bytes([number]) * 10 for number in range(5)}
    await values.write(written)
    assert await values.db.count("chunks") == 6
    assert await values.get_many([*written]) == [*written.values()]


@pytest.mark.slow
async def test_readers_never_see_a_mix_of_writers(values):
    """Nor do writers that overlap leave chunks behind."""

    async def write(letter):
        for size in (35, 5, 45, 25):
            await values.write({KEY: letter * size})

    await values.write({KEY: b"a" * 25})
    writers = asyncio.gather(*map(write, (b"b", b"c", b"d")))
    seen = set()
    while not writers.done():
        seen.add(await values.get(KEY))
    await writers
    assert len(seen) > 1
    assert all(len({*value}) == 1 and len(value) in (5, 25, 35, 45) for value in seen)
    assert await values.db.count() == 5


async def test_chunks_of_a_writer_that_died_go_away_and_published_ones_stay(values, monkeypatch):
    """Both were uploaded with the same TTL."""

    async def die(tr):
        raise SystemError

    await values.write({KEY: b"o" * 30})
    assert {await values.db.ttl(key) async for key, _ in values.db.items()} == {math.inf}
    monkeypatch.setattr(module, "UPLOAD_TTL_S", 0.1)
    with pytest.raises(SystemError):
        await values.write({KEY: b"n" * 50}, choose=die)
    await until_count(values, 5)
    assert await values.get(KEY) == b"o" * 30


async def test_chunks_end_with_their_value_also_after_a_touch(values):
    """The value is gone at its deadline, before the cluster deletes its keys."""
    await values.write({KEY: b"o" * 30}, time.time() + 1000)
    assert await values.touch(KEY, time.time() + 5000)
    assert all([4000 < await values.db.ttl(key) < 5100 async for key, _ in values.db.items()])
    assert await values.touch(KEY, time.time())
    assert await values.get(KEY) is None
    assert not await values.touch(KEY, math.inf)
    await until_count(values, 0)


async def test_a_refused_write_takes_its_chunks_back(values):
    """The value that is there keeps its own."""
    assert await values.set_if(KEY, b"o" * 30, math.inf, exists=False)
    assert not await values.set_if(KEY, b"n" * 50, math.inf, exists=False)
    assert not await values.set_if(("other",), b"n" * 50, math.inf, exists=True)
    assert (await values.get(KEY), await values.db.count()) == (b"o" * 30, 5)


async def test_a_session_is_created_and_saved_with_one_request_each(values, monkeypatch):
    """Also by another request of the site, which has loaded it."""
    await values.db.ping()
    await values.get(KEY)
    caller, methods = values.db.client.caller, []
    call = caller.call
    monkeypatch.setattr(caller, "call", lambda *given, **options: methods.append(given[0]) or call(*given, **options))
    assert await values.set_if(KEY, b"1", math.inf, exists=False)
    assert await values.set_if(KEY, b"2", math.inf, exists=True)
    other = Values(values.db)
    assert await other.get(KEY) == b"2"
    assert await other.set_if(KEY, b"3", math.inf, exists=True)
    assert [method for method in methods if method != "get"] == ["atomicCommit"] * 3
    assert await values.get(KEY) == b"3"


@pytest.mark.parametrize("change", ["deleted", "ended", "changed", "split"])
async def test_a_save_sees_what_has_happened_since_the_load(values, monkeypatch, change):
    """A session that was deleted or has ended does not come back, and no chunks are left."""
    other, now = Values(values.db), time.time()
    await other.set_many({KEY: b"old"}, now + 1000)
    await values.get(KEY)
    if change == "deleted":
        await other.remove_many([KEY])
    elif change == "ended":
        monkeypatch.setattr(time, "time", lambda: now + 2000)
    else:
        await other.set_many({KEY: b"n" * (30 if change == "split" else 3)})
    exists = change in ("changed", "split")
    assert await values.set_if(KEY, b"saved", math.inf, exists=True) == exists
    assert (await other.get(KEY), await values.db.count("chunks")) == (b"saved" if exists else None, 0)
    assert await values.set_if(KEY, b"new", math.inf, exists=False) != exists


async def test_a_write_without_a_read_leaves_no_chunks_of_the_older_value(values):
    """What goes with the value is written once."""
    await values.write({KEY: b"o" * 30})
    await values.overwrite({KEY: b"n"}, math.inf, lambda tr: tr.set_versionstamped_key("log", b""))
    assert (await values.get(KEY), await values.db.count()) == (b"n", 2)


@pytest.mark.parametrize("clears", [1, 3])
async def test_an_upload_that_was_cleared_is_never_published(values, clears):
    """It is made again, up to three times."""
    left = [*range(clears)]

    async def after_a_clear(tr):
        if left:
            left.pop()
            await values.clear()
        return [KEY]

    if clears == 3:
        with pytest.raises(kvorum.UnavailableError, match="nothing was written"):
            await values.write({KEY: b"n" * 30}, choose=after_a_clear)
    else:
        await values.write({KEY: b"n" * 30}, choose=after_a_clear)
    assert await values.get(KEY) == (None if clears == 3 else b"n" * 30)


async def test_a_write_that_meets_the_quota_takes_its_chunks_back(values):
    """They would fill the store for ten minutes; the old value stays."""

    async def full(tr):
        raise kvorum.QuotaExceededError(KEY)

    await values.write({KEY: b"o" * 30})
    with pytest.raises(kvorum.QuotaExceededError):
        await values.write({KEY: b"n" * 50, ("other",): b"n" * 20}, choose=full)
    assert (await values.get(KEY), await values.db.count()) == (b"o" * 30, 5)


async def test_a_value_without_one_of_its_chunks_is_an_error(values):
    """It is not returned short."""
    await values.write({KEY: b"o" * 30})
    await values.db.delete([key async for key in values.db.keys("chunks")][-1])
    with pytest.raises(ValueError, match="1 of the value's 3 chunks"):
        await values.get(KEY)


async def test_clearing_one_name_leaves_those_that_begin_like_it(values):
    """Names are whole elements, also with a zero byte."""
    await values.set_many({(name, "key"): b"v" * 15 for name in ("a", "a\0", "ab")})
    await values.clear(("a",))
    assert await values.children(()) == ["a\0", "ab"]
    assert await values.db.count() == 8


def test_a_connection_serves_threads_and_one_event_loop_after_another(kvorum_db):
    """Frameworks make their back ends before any loop runs."""
    connection = Connection(kvorum_db)
    assert connection.run(connection.db.increment("n")) == 1
    assert [asyncio.run(connection.arun(connection.db.increment("n"))) for _ in range(2)] == [2, 3]


async def test_an_async_database_refuses_blocking_calls(kvorum_async_db):
    """They would wait for their own loop."""
    connection = Connection(kvorum_async_db)
    with pytest.raises(TypeError, match="only the async methods"):
        connection.run(connection.db.ping())
