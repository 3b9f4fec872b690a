"""Text and buffers as keys and values, and text where a number belongs."""

from __future__ import annotations

import asyncio

import pytest

from kvorum_client import InvalidRequestError, KvorumClient, WatchRange
from kvorum_client.database import connect_async

FORMS = {"str": bytes.decode, "bytearray": bytearray, "memoryview": memoryview}
A, B, C = ("ä".encode(), "äb".encode(), "äc".encode())


@pytest.fixture
async def real():
    """A client of a node in this process."""
    async with connect_async("memory:") as db:
        yield db.client


@pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)
async def test_every_form_names_the_same_key_as_its_bytes(real, form):
    """In calls, ranges, watches, conflicts and a transaction's own reads; results are bytes."""
    watches = [real.watch(form(A)), real.watch(ranges=iter([WatchRange(form(A), form(B))]))]
    await real.set(form(A), form(C))
    await real.set(C, b"")
    assert [await real.get(A), await real.get(form(A), max_age_s=1)] == [C, C]
    assert await real.get_range(form(A), form(C)) == [pair async for pair in real.scan(form(A), form(C))] == [(A, C)]
    for watch in watches:
        async with watch:
            assert (await anext(watch))[3:5] == (A, C)

    async with real.transaction() as tr:
        tr.set(form(B), form(A))
        tr.append_if_fits(form(B), form(A))
        tr.delete(form(A))
        tr.clear_range(form(C), None)
        found = [await tr.get(B), await tr.get(form(B)), await tr.get(A), await tr.get(C)]
        assert found == [A + A, A + A, None, None]
        assert await tr.get_range(form(A), form(C)) == [(B, A + A)]
    assert {type(value) for value in found[:2]} == {bytes}
    assert await real.get_range() == [(B, A + A)]
    assert (await real.set_versionstamped_key(form(A + bytes(10)), form(A))).startswith(A)
    await real.delete(form(B))
    assert await real.get(B) is None


async def test_buffer_that_changes_after_the_call_changes_nothing(real):
    """Neither a write under way, nor one that waits for its commit, nor a scan that has not begun."""
    buffer = bytearray(b"a")
    write = asyncio.create_task(real.set(buffer, memoryview(buffer)))
    await asyncio.sleep(0)
    buffer[:] = b"b"
    async with real.transaction() as tr:
        tr.set(memoryview(buffer), buffer)
        scan = real.scan(buffer)
        buffer[:] = b"c"
        assert await tr.get(b"b") == b"b"
    await write

    assert await real.get_range() == [(b"a", b"a"), (b"b", b"b")]
    assert [pair async for pair in scan] == [(b"b", b"b")]


async def test_text_that_is_no_unicode_is_refused(client):
    """File names can be like that."""
    with pytest.raises(InvalidRequestError, match="key cannot be written as UTF-8"):
        await client.get("\udcff")


async def test_time_given_as_text_is_refused_by_name(nodes, client):
    """It comes so from environment variables."""
    for name in ("timeout_s", "attempt_timeout_s", "connect_timeout_s", "max_age_s"):
        with pytest.raises(TypeError, match=f"^{name} must be a number of seconds, not str$"):
            KvorumClient([nodes[0].endpoint], **{name: "5"})
    for call in (
        client.get(b"k", max_age_s="5"),
        client.get(b"k", max_age_s=5, timeout_s="5"),
        client.set(b"k", b"v", timeout_s="5"),
        client.renew_lease(7, attempt_s="5"),
        client.run(lambda tr: tr.get(b"k"), timeout_s="5"),
    ):
        with pytest.raises(TypeError, match="must be a number of seconds, not str"):
            await call
    assert not nodes[0].calls
