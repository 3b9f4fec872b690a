"""Workers and locks whose token is rotated, or whose right is revoked, on a real node."""

import asyncio

import pytest

import kvorum
from kvorum_client._calls import refusals
from kvorum_client._connections.connection import Connection
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from tests.process import closed_node
from tests.support.harness import administer
from tests.support.waiting import PATIENCE_S, eventually

closed, shop = closed_node.closed, closed_node.shop


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(refusals, "ROTATION_S", 1e9)


async def test_workers_and_locks_wait_for_a_late_token(shop, caplog):
    """Jobs commit, one lock is released and another is asked for while the token is refused."""
    begun, go = asyncio.Semaphore(0), asyncio.Event()

    async def count(tr, *_):
        begun.release()
        await go.wait()
        tr.add("runs")

    async def wait_for_lock():
        async with db.lock("l", ttl=600):
            return "held"

    async with kvorum.connect_async(shop.url) as db, kvorum.connect_async(shop.url) as of_child:
        app, queue, lock = kvorum.Tasks(db), kvorum.AsyncQueue(db, "q", attempts=1, ttl=600), db.lock("l", ttl=600)
        job = await app.task(name="count", attempts=1)(count).aenqueue()
        await queue.put(1)
        engine = Engine(app, db, LoopExecutor(app, of_child, 1), ttl=600)
        working, taking = asyncio.create_task(engine.run()), asyncio.create_task(queue.work(count, idle=0))
        await lock.acquire()
        for _ in range(2):
            await begun.acquire()

        token = await shop.new_token()
        go.set()
        await lock.release()
        waiting = asyncio.create_task(wait_for_lock())
        await eventually(lambda: "a lock waits" in caplog.text and "queue 'q': job" in caplog.text)
        shop.file.write_text(token)

        assert (await waiting, await taking, await job.aresult(PATIENCE_S)) == ("held", 1, None)
        assert await db.get("runs") == 2
        engine.stop()
        await working


async def test_revoked_right_ends_workers_and_waiters_with_its_name(shop):
    """No later token would help."""
    async with kvorum.connect_async(shop.url) as db:
        app, queue = kvorum.Tasks(db), kvorum.AsyncQueue(db, "q")
        await db.lock("l", ttl=600).acquire()
        engine = Engine(app, db, LoopExecutor(app, db, 1), ttl=600)
        calls = [asyncio.create_task(each) for each in (engine.run(), queue.take(), db.lock("l", ttl=600).acquire())]
        await engine.ready.wait()
        await administer(shop.node, "revoke", shop.name, "read", shop.name)

        for call in calls:
            with pytest.raises(kvorum.PermissionDeniedError, match="the right to read"):
                await call


async def test_lease_that_is_lost_to_a_late_token_says_so(shop):
    """Its renewals were refused."""

    async def hold():
        async with db.lease(ttl=4):
            await shop.new_token()
            await asyncio.Event().wait()

    async with kvorum.connect_async(shop.url) as db:
        with pytest.raises(kvorum.LeaseLostError, match="within 4 s; .*UNAUTHENTICATED"):
            await hold()


async def test_new_connection_shows_the_new_token(shop, monkeypatch):
    """A node takes a second to refuse the old one. The renewal of a short lease does not wait so long."""
    show, first_tokens = Connection._show, set()

    def note_and_show(connection, source, token):
        if not connection.logins:
            first_tokens.add(token)
        show(connection, source, token)

    async with kvorum.connect_async(shop.url) as db:
        await db.set("k", 1)
        shop.file.write_text(new_token := await shop.new_token())
        monkeypatch.setattr(Connection, "_show", note_and_show)
        await db.client.caller._hang_up()

        assert await db.get("k") == 1
    assert first_tokens == {new_token.strip()}


async def test_token_that_has_ended_is_named(shop):
    """The node only knows that the connection has no user."""
    async with kvorum.connect_async(shop.url) as db:
        await db.set("k", 1)
        await shop.new_token()
        with pytest.raises(kvorum.PermissionDeniedError, match=f"{shop.file} is not valid any more"):
            await db.set("k", 2)
