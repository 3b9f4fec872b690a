"""An async database that outlives its event loop, as at the top of a module under tests."""

import asyncio
import contextlib
import subprocess
import sys

import pytest
import uvloop

import kvorum
from kvorum_client._connections.connection import Connection
from tests.support.certificates import Authority
from tests.support.garbage import collect_garbage
from tests.support.harness import Cluster, shared
from tests.support.waiting import PATIENCE_S


def by_hand(work):
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.run_until_complete(work)
        while tasks := asyncio.all_tasks(loop):
            for task in tasks:
                task.cancel()
            loop.run_until_complete(asyncio.wait(tasks))


@pytest.fixture(scope="module")
def with_tls(tmp_path_factory):
    folder = tmp_path_factory.mktemp("loops")
    authority = Authority(folder / "tls")
    with shared(Cluster(folder, 1, settings=authority.settings("localhost", "127.0.0.1"))) as cluster:
        yield f"kvorums://{cluster.nodes[0].endpoint}/{{}}?ca_file={authority.file}&"


@pytest.fixture(params=["memory:", "file:", "tls"])
def url(request, tmp_path):
    start = request.getfixturevalue("with_tls").format(tmp_path.name) if request.param == "tls" else ""
    return (start or {"memory:": "memory:?", "file:": f"file:{tmp_path}?"}[request.param]) + f"timeout={PATIENCE_S}"


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run, by_hand], ids=["asyncio", "uvloop", "by hand"])
def test_database_works_on_one_loop_after_another(url, run):
    """With its data, and with a mirror, a watch and tasks that were made once. No socket is left open."""
    db = kvorum.connect_async(url)
    app, mirror, kept = kvorum.Tasks(db), db.mirror("count"), []
    task = app.named("echo")

    async def add(tr):
        tr.set("hot", await tr.get("hot", 0) + 1)

    async def use(number):
        kept.append(kept[0] if kept else db.watch("count"))
        async with db.lock("job"), db.lease() as lease:
            await db.set("mine", number, lease=lease)
            assert await db.increment("count") == number
        assert (await anext(kept[0])).value == number
        with pytest.raises(TimeoutError):
            await kept[0].next(0.01)
        assert (await mirror)["count"] == number
        await asyncio.gather(*(db.run(add) for _ in range(3)))
        assert await asyncio.gather(*(db.get("hot", max_age=5) for _ in range(3))) == [3 * number] * 3
        job = await task.aenqueue(number)
        with pytest.raises(TimeoutError):
            await job.aresult(timeout=0.01)

    for number in (1, 2, 3):
        run(use(number))
    kept[0].close()
    run(db.close())
    with pytest.raises(kvorum.ClientClosedError):
        run(db.set("late", 1))
    collect_garbage()


def test_loop_that_ends_together_with_a_handshake_leaves_no_socket(with_tls, monkeypatch):
    """Asyncio would wait for the node to end TLS too. Here that answer is never read."""
    made, sockets = Connection.connection_made, []

    def end_all_tasks(connection, transport):
        made(connection, transport)
        sockets.append(transport.get_extra_info("socket"))
        transport._ssl_protocol._transport.pause_reading()
        for task in asyncio.all_tasks():
            task.cancel()

    async def use():
        await db.get("a")

    monkeypatch.setattr(Connection, "connection_made", end_all_tasks)
    db = kvorum.connect_async(with_tls.format("handshake") + f"timeout={PATIENCE_S}")
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(use())
    asyncio.run(db.close())

    assert {each.fileno() for each in sockets} == {-1}


def test_write_that_its_loop_has_cut_off_is_fenced_on_the_next(url):
    """It has taken effect by the next read, or never will."""
    db = kvorum.connect_async(url)

    async def cut_off():
        await db.set("state", "first")
        write = asyncio.create_task(db.set("state", "cut off"))
        await asyncio.sleep(0)
        write.cancel()

    async def go_on():
        async with db:
            db.client.caller.bind(asyncio.get_running_loop())
            assert db.client.caller.fence.abandoned
            await db.set("state", "new")
            assert (await db.get("state"), db.client.caller.fence.abandoned) == ("new", {})

    asyncio.run(cut_off())
    asyncio.run(go_on())


def test_generator_releases_its_lock_while_the_loop_ends():
    """The database hangs up only afterwards."""
    db = kvorum.connect_async("memory:")

    async def hold():
        lock = db.lock("job", ttl=600)
        await lock.acquire()
        try:
            yield
        finally:
            await lock.release()

    async def begin():
        await anext(holder)

    async def take():
        async with db, db.lock("job", timeout=0):
            pass

    holder = hold()
    asyncio.run(begin())
    asyncio.run(take())
    collect_garbage()


def test_loop_that_is_still_open_keeps_its_database():
    """The error says what to do, and does the database no harm."""
    db = kvorum.connect_async("memory:")
    with asyncio.Runner() as first:
        first.run(db.set("k", 1))
        with pytest.raises(RuntimeError, match="another event loop, which is still open"):
            asyncio.run(db.set("k", 2))
        assert first.run(db.increment("k")) == 2
        first.run(db.close())


def test_program_that_never_closes_its_database_ends_without_a_warning(with_tls):
    """Python would warn of each open socket at the exit."""
    program = "import asyncio, sys, kvorum\ndb = kvorum.connect_async(sys.argv[1])\n" + 2 * "asyncio.run(db.ping())\n"
    command = [sys.executable, "-W", "always::ResourceWarning", "-c", program, with_tls.format("exit") + "timeout=100"]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stderr == ""
