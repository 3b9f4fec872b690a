"""The search for queues, on a store in memory."""

from __future__ import annotations

import asyncio
import time

import pytest

from kvorum.consensus.loop.scheduler import Scheduler
from kvorum.queue_metrics import search as queue_search
from kvorum_client.tuples import pack
from tests.support.waiting import eventually


@pytest.fixture
async def search(store):
    found = queue_search.QueueSearch(store.executor, Scheduler(time.monotonic, asyncio.get_running_loop().call_soon))
    yield found
    found.stop()


def put(store, *tenants):
    """Give each a queue; returns their homes."""
    store.group(*(store.set(pack((tenant, "kvorum.queues", "q", "format")), b"1") for tenant in tenants))
    return {pack((tenant, "kvorum.queues")) for tenant in tenants}


async def searched(search):
    async def is_complete():
        await search.update()
        return search.is_complete

    await eventually(is_complete, "the walk has ended")
    return search.homes


async def test_installed_snapshot_is_searched_anew(store, make_store, search):
    """Its keys were never applied here."""
    assert await searched(search) == set()
    homes = put(other := make_store(), 1, "named")

    store.executor.replace(other.engine)

    assert await searched(search) == homes


async def test_homes_beyond_the_limit_are_found_once_there_is_room(store, search, monkeypatch):
    """Until then, the search says that it has left some out."""
    monkeypatch.setattr(queue_search, "HOMES_MAX", 4)
    await searched(search)
    first, late = put(store, 1, 2, 3, 4), put(store, 5)
    assert (search.homes, search.has_overflowed) == (first, True)

    store.group(*(store.delete(home + pack(("q", "format"))) for home in first))
    search.homes -= first

    assert (await searched(search), search.has_overflowed) == (late, False)


async def test_each_home_of_one_group_is_seen(store, search):
    """Also the home of a subspace whose name begins like the home of the key before."""
    await searched(search)
    first, second = ("kvorum.tasks",), ("kvorum.tasks\0", "kvorum.queues")
    keys = [(*first, "a"), (*first, "b"), (*second, "a"), (1, *first, 2)]

    store.group(*(store.set(pack(key), b"1") for key in keys))

    assert search.homes == {pack(first), pack(second), pack((1, *first))}


async def test_walk_ends_beside_a_writer_of_rising_keys(store, search, monkeypatch):
    """A new last key comes before each read."""
    homes, read, numbers = put(store, 1), search.read, iter(range(1000))

    async def read_after_a_write(*arguments):
        store.group(store.set(pack((2, next(numbers))), b"1"))
        return await read(*arguments)

    monkeypatch.setattr(search, "read", read_after_a_write)

    assert await searched(search) == homes
