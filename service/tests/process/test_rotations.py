"""Credentials that change under a running program, on a real node."""

import asyncio
import contextlib

import pytest

import kvorum
from kvorum_client._calls import refusals
from tests.process import closed_node
from tests.support.harness import administer
from tests.support.waiting import eventually

closed, shop = closed_node.closed, closed_node.shop


@contextlib.asynccontextmanager
async def followers(db):
    """Gives a mirror, and the tasks of a watch and a subscription. Those end when they see the value "last"."""

    async def watch():
        async for change in changes:
            if change.value == "last":
                return

    async def handle(tr, change):
        begun.set()
        if change.value == "last":
            subscription.stop()

    subscription, begun = kvorum.AsyncSubscription(db, "follower", "k"), asyncio.Event()
    async with db.watch("k") as changes, db.mirror("k") as mirror:
        tasks = [asyncio.create_task(each) for each in (watch(), subscription.run(handle))]
        await begun.wait()
        try:
            yield mirror, tasks
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


async def test_rotation_without_a_pause_fails_no_call(shop):
    """Neither many calls at once, nor that of a blocking caller on its own connection."""
    with kvorum.connect(shop.url) as blocking:
        async with kvorum.connect_async(shop.url) as db:
            for turn in range(2):
                assert [await asyncio.to_thread(blocking.increment, ("own", turn)) for _ in range(3)] == [1, 2, 3]
                assert max(await asyncio.gather(*(db.increment(("many", turn)) for _ in range(50)))) == 50
                if not turn:
                    shop.file.write_text(await shop.new_token())


async def test_what_lives_long_waits_for_a_late_token(shop, caplog):
    """The file is even gone meanwhile. A single call fails, and the mirror stays readable."""
    async with kvorum.connect_async(shop.url) as db:
        await db.set("k", "first")
        async with followers(db) as (mirror, tasks):
            token = await shop.new_token()
            shop.file.unlink()
            with pytest.raises(kvorum.PermissionDeniedError):
                await mirror.refresh()
            await eventually(lambda: "a watch waits: UNAUTHENTICATED" in caplog.text or tasks[0].done())
            assert mirror["k"] == "first"

            shop.file.write_text(token)
            await db.set("k", "last")
            await asyncio.gather(*tasks)
            await eventually(lambda: mirror["k"] == "last")


@pytest.mark.parametrize("is_removed", [False, True])
async def test_what_lives_long_ends_with_its_right(shop, is_removed, monkeypatch):
    """A revoked right ends it at once. A removed user looks like a late token, until the time for that is over."""
    monkeypatch.setattr(refusals, "ROTATION_S", 1.5 if is_removed else 1e9)
    command = ("user", "remove", shop.name) if is_removed else ("revoke", shop.name, "read", shop.name)
    async with kvorum.connect_async(shop.url) as db, followers(db) as (mirror, tasks):
        await administer(shop.node, *command)
        for task in tasks:
            with pytest.raises(kvorum.PermissionDeniedError, match="the right to|belongs to nobody"):
                await task
        await eventually(lambda: "the right to read" in repr(mirror) or "belongs to nobody" in repr(mirror))


async def test_token_that_never_worked_is_not_waited_for(shop, monkeypatch):
    """It is a mistake in the program's settings."""
    monkeypatch.setattr(refusals, "ROTATION_S", 1e9)
    shop.file.write_text("kvorum_wrong")
    async with kvorum.connect_async(shop.url) as db:
        with pytest.raises(kvorum.PermissionDeniedError, match="belongs to nobody"):
            await anext(db.watch(from_version=1))


async def test_refused_certificate_is_replaced_by_the_one_in_its_file(shop):
    """An open connection would keep the former one."""
    for name in ("old", "new"):
        await shop.add(name, "--certificate", f"{name}.example")
    certificate, key = shop.authority.issue("old.example", name="client")
    async with kvorum.connect_async(f"{shop.base}&cert_file={certificate}&key_file={key}") as db, db.watch() as changes:
        await db.set("k", 1)
        assert (await anext(changes)).value == 1
        shop.authority.issue("new.example", name="client")
        await administer(shop.node, "user", "remove", "old")
        await db.set("k", 2)
        assert (await anext(changes)).value == 2
