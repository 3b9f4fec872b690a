"""Locks and queues, and the subspace of a URL as the bound of everything."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from kvorum.console import api, coordination
from kvorum_client.database.locks.aio import holder_name
from kvorum_client.database.locks.place import LOCKS
from kvorum_client.queues.aio import AsyncQueue
from kvorum_client.queues.jobs import QUEUES
from kvorum_client.tuples import pack
from tests.process.console_page import folder, key, names
from tests.unit.console.conftest import console


async def bury(db, name, value):
    """Make a dead letter; its id."""
    queue = AsyncQueue(db, name)
    await queue.put(value)
    job = await queue.take()
    await queue.fail(job, "it broke", retry=False)
    return job.id


@pytest.mark.slow
async def test_pages_of_locks_leave_no_waiter_out(page, db, monkeypatch) -> None:
    """Also where a line straddles the end of a page, and among keys that no lock has written."""

    async def wait(name):
        async with db.lock(name):
            pass

    await db.client.set(b"\x01junk", b"", family=LOCKS)
    async with contextlib.AsyncExitStack() as held:
        for name in ("a", ("a", 7), "b"):
            await held.enter_async_context(db.lock(name))
        waiters = [asyncio.create_task(wait(name)) for name in (("a", 7), ("a", 7), "b")]
        whole = await page.until("locks", lambda found: sum(len(row["line"]) for row in found["rows"]) == 6)
        assert names(whole) == ["a", "a/7", "b"]
        assert whole["rows"][0]["line"][0]["who"] == holder_name()
        assert whole["rows"][0]["line"][0]["token"] == (await db.lock("a").holder()).token
        for size in (2, 3, 4, 5, 6):
            monkeypatch.setattr(coordination, "PLACES_MAX", size)
            rows, start = [], ""
            while start is not None:
                answer = await page.ask("locks", **{"from": start})
                rows, start = rows + answer["rows"], answer["next"]
            assert rows == whole["rows"], size
    await asyncio.gather(*waiters)


async def test_dead_letters_are_retried_and_discarded(page, db, monkeypatch) -> None:
    """The queue is found below the top, and its counts follow."""
    monkeypatch.setattr(coordination, "LETTERS_MAX", 2)
    ids = [await bury(db / "shop" / "eu", "mail", number) for number in range(3)]
    (found,) = (await page.ask("find-queues"))["queues"]
    assert (found["name"], names({"rows": [found]})) == ("mail", ["shop/eu"])
    queue = found["queue"]
    first = await page.ask("dead-letters", queue=queue)
    second = await page.ask("dead-letters", queue=queue, **{"from": first["next"]})
    assert [(row["id"], row["error"]) for row in first["rows"] + second["rows"]] == [(each, "it broke") for each in ids]
    for name, letter, there in (("retry", 1, True), ("retry", 1, False), ("discard", 0, True)):
        assert await page.ask(name, queue=queue, id=ids[letter]) == {"found": there}
    counts = await page.ask("queue", queue=queue)
    assert (counts["waiting"], counts["dead"], counts["oldest"]["preview"]) == (1, 1, "1")


@pytest.mark.slow
async def test_foreign_keys_in_a_queue_get_a_refusal(page, db) -> None:
    """Anybody who may write can put them there."""
    await AsyncQueue(db, "q").put(1)
    home, queue = (QUEUES, "q"), folder(QUEUES, "q")
    record = b'{"id": "x", "attempts": 1, "due": NaN}'
    for junk in (b"", b"\xff", b"1", b"[]", b"{}", b"[" * 50_000, record):
        for place in (("dead", "x"), ("waiting", None)):
            await db.client.set(pack(home + place), junk)
        for name in ("queue", "dead-letters"):
            assert await page.code(name, queue=queue) == "invalid", junk[:20]
        for name in ("retry", "discard"):
            await page.answer(name, queue=queue, id="x")


@pytest.mark.slow
async def test_subspace_of_the_url_is_all_that_is_seen_or_changed(url, db) -> None:
    """Its neighbours' keys, locks and queues are not."""
    ids = {name: await bury(db / name, "mail", 1) for name in ("shop", "shop2")}
    await db.set_many({("shop", "k"): 1, ("shop2", "k"): 2})
    async with console(url, "shop") as page, (db / "shop").lock("ours"), (db / "shop2").lock("theirs"):
        top = await page.ask("keys")
        assert (top["home"], names(top), names(await page.ask("locks"))) == ("shop", ["k", QUEUES], ["ours"])
        assert [each["queue"] for each in (await page.ask("find-queues"))["queues"]] == [folder("shop", QUEUES, "mail")]
        assert names(await page.ask("keys", **{"from": "ff"})) == []
        tag = (await page.ask("key", key=key("shop", "k")))["value"]["tag"]
        outside = {"key": key("shop2", "k"), "folder": folder("shop2"), "queue": folder("shop2", QUEUES, "mail")}
        outside["app"] = folder("shop2", "kvorum.tasks")
        outside |= {"id": ids["shop2"], "name": "n", "form": "json", "text": "3", "tag": tag, "version": top["version"]}
        for name in {*api.READS, *api.WRITES} - {"session", "locks", "leases", "top"}:
            assert "outside the subspace" in (await page.answer(name, **outside))["error"]["text"], name
        assert await page.code("clear") == await page.code("clear", folder=folder("shop")) == "invalid"
        assert await page.ask("create", name="n", raw=True, form="json", text="3") == {"key": key("shop", "n")}


async def test_search_for_queues_says_that_it_is_incomplete_only_if_it_is(page, db) -> None:
    """Some dozen plain keys neither cause that, nor hide a subspace behind them."""
    await db.set_many({("result", f"job {number}"): 1 for number in range(30)})
    await bury(db / "result" / "last", "mail", 1)
    found = await page.ask("find-queues")
    assert ([each["name"] for each in found["queues"]], found["complete"]) == (["mail"], True)
    await db.set_many({("user", f"user {number}", "name"): 1 for number in range(30)})
    assert not (await page.ask("find-queues"))["complete"]


async def test_a_holder_may_be_any_bytes(page, db) -> None:
    """Other languages need not write JSON."""
    shown = {b"worker-1": "worker-1", b"": "", b"\xff\0": "ff 00", b'"\\ud800"': "\ud800"}
    for place, holder in enumerate(shown, 1):
        await db.client.set(db.space.pack("a") + bytes([0x03, 0x15, place]), holder, family=LOCKS)
    (row,) = (await page.ask("locks"))["rows"]
    assert [each["who"] for each in row["line"]] == [*shown.values()]
