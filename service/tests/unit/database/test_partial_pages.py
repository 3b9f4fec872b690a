"""A node answers a range with much to skip in partial pages. Programs see whole pages, each from one snapshot."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.statemachine.commits import clearing
from kvorum.statemachine.expiry import expiry
from kvorum.statemachine.reads import ranges
from tests.unit.database.simulation import connect, simulated

pytestmark = pytest.mark.slow
KEYS = [b"k%03d" % number for number in range(90)]
KEPT = KEYS[14::15]


@pytest.fixture(autouse=True)
def _short_walks(monkeypatch):
    monkeypatch.setattr(ranges, "SLICE_ROWS", 2)
    monkeypatch.setattr(ranges, "SLICE_SKIPPED_ROWS", 4)
    monkeypatch.setattr(ranges, "DEAR_SLICES_MAX", 4)
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 1)


async def thinned(site):
    """Most keys have expired behind a backlog. Gives a client, what counts its requests, and the version."""
    db, counter = await connect(site, "program")
    await db.set_many({("visit", number): 0 for number in range(900)}, ttl=1)
    await asyncio.gather(*(db.client.set(key, b"old", ttl_s=2) for key in KEYS))
    for key in KEPT:
        await db.client.set(key, key, ttl_s=1000 if key in KEPT[::2] else None)
    await site.until(lambda: site.world.leader().executor.get(b"", KEYS[0]) is None)
    return db.client, counter, (await db.client.caller.read_version("read_index")).read_version


@pytest.mark.extended
@simulated
async def test_reads_give_what_whole_pages_would(site):
    """Each kind of read joins the parts, in both directions and with any limit."""
    client, counter, _ = await thinned(site)
    for reverse in (False, True):
        for limit in (None, 1, 4, len(KEPT)):
            expected, span = sorted(KEPT, reverse=reverse)[:limit], {"limit": limit, "reverse": reverse}
            pages = [page async for page in client.scan_pages(b"k", b"l", **span) if page]
            assert pages == [[(key, key) for key in expected]]
            assert await client.get_keys(b"k", b"l", **span) == expected
            assert await client.transaction().get_range(b"k", b"l", **span) == pages[0]
    assert await client.count(b"k", b"l") == len(KEPT)
    assert len(await counter.of(client.get_range(b"k", b"l"))) > len(KEPT)


@simulated
async def test_parts_of_a_page_are_from_one_snapshot(site):
    """A key that is deleted between two parts is still in the page."""
    client, counter, _ = await thinned(site)
    counter.methods.clear()
    read = asyncio.create_task(client.get_range(b"k", b"l"))
    while len(counter.methods) < 2:
        await asyncio.sleep(0.0001)
    await client.delete(KEPT[-1])

    assert not read.done()
    assert [key for key, _ in await read] == KEPT


@pytest.mark.parametrize("is_cleared", [False, True])
@simulated
async def test_joined_page_keeps_sizes_and_lifetimes_with_their_keys(site, monkeypatch, is_cleared):
    """A lifetime names its key by an index, which moves when parts are joined."""
    client, _, version = await thinned(site)
    fields = {"begin_key": b"k", "end_key": b"l", "read_version": version}
    if is_cleared:
        monkeypatch.setattr(clearing, "TOMBSTONES_MAX", 3)
        tr = client.transaction()
        tr.clear_range(b"k", b"l")
        await tr.commit()

    page = await client.caller.call("snapshotGetRange", fields | {"with_lifetimes": True})
    assert [page.key_values[each.index].key for each in page.lifetimes] == KEPT[::2]
    page = await client.caller.call("getKeys", fields | {"with_sizes": True})
    assert (page.keys, page.sizes, page.count, page.has_more) == (KEPT, [4] * len(KEPT), len(KEPT), False)


@simulated
async def test_only_a_client_that_asks_gets_a_partial_page(site):
    """Earlier clients take an empty page for the end. Nobody could tell how much of an offset is left."""
    client, _, version = await thinned(site)
    call, fields = client.caller.call, {"begin_key": b"k", "end_key": b"l", "read_version": version}

    page = await call("snapshotGetRange", fields | {"partial": True})
    assert (page.key_values, page.has_more, page.partial) == ([], True, True)
    assert (await call("getKeys", fields | {"partial": None})).keys == KEPT
    for skipped, partial in (0, None), (1, True):
        page = await call("snapshotGetRange", fields | {"partial": partial, "begin_offset": skipped})
        assert ([key for key, _ in page.key_values], page.has_more) == (KEPT[skipped:], False)
