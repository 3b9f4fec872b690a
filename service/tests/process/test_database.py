"""`kvorum.connect`: the same program on a database of this process and on three nodes."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import time
import uuid
from typing import TYPE_CHECKING, Any

import pytest

import kvorum
from kvorum_client._transactions.attempts import Attempts
from tests.support import harness
from tests.support.fork_server import run
from tests.support.limits import _patient_client  # noqa: F401 - a fixture
from tests.support.programs import PYTHON

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from tests.support.harness import Cluster


@pytest.fixture(scope="module")
def three_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with harness.shared(harness.Cluster(tmp_path_factory.mktemp("cluster"))) as cluster:
        yield cluster


@pytest.fixture(params=["file", "cluster"])
def url(request: pytest.FixtureRequest, three_nodes: Cluster, tmp_path: Path) -> str:
    """An empty database."""
    return f"file:{tmp_path}/data" if request.param == "file" else f"{three_nodes.url}/{tmp_path.name}?timeout=60"


def test_program_does_the_same_everywhere(url: str) -> None:
    """Keys, values, parts, transactions, counters, ranges, and what ends by itself."""
    with kvorum.connect(url) as db:
        db.set("greeting", "hello")
        users = db / "user"
        users.set(1, {"name": "ana"})
        users.set(2, {"name": "bo"})
        assert (db.get("greeting"), db.get(("user", 1)), db.get("nobody", 7)) == ("hello", {"name": "ana"}, 7)
        assert [key for key, _ in db.items("user")] == [("user", 1), ("user", 2)]
        assert [*users.items(reverse=True, limit=1)] == [(2, {"name": "bo"})]

        @kvorum.transactional
        def move(tr: Any, source: str, target: str, amount: int) -> None:
            tr.set(source, tr.get(source, 0) - amount)
            tr.set(target, tr.get(target, 0) + amount)

        writers = [threading.Thread(target=lambda: [move(db, "a", "b", 1) for _ in range(5)]) for _ in range(4)]
        counters = [threading.Thread(target=db.add, args=("hits", 2)) for _ in range(5)]
        for thread in writers + counters:
            thread.start()
        for thread in writers + counters:
            thread.join()
        assert (db.get("a"), db.get("b"), db.get("hits")) == (-20, 20, 10)

        db.run(lambda tr: move(tr, "a", "b", 1))  # a part of another transaction
        assert db.get("b") == 21

        class Shop:
            @kvorum.transactional
            def sell(self, tr: kvorum.Transaction, count: int) -> int:
                tr.set("left", tr.get("left", 0) - count)
                if count > 1:
                    raise ValueError(count)
                return count

        assert Shop().sell(db, 1) + Shop().sell(tr=db, count=1) == 2
        with pytest.raises(ValueError, match="5"):
            Shop().sell(db, 5)
        assert db.get("left") == -2

        db.set("code", 1, ttl=1)
        with db.lease(ttl=600) as lease:
            db.set("here", 1, lease=lease)
            assert db.get("here") == 1
        assert db.get("here") is None
        end = time.monotonic() + 60
        while db.get("code") is not None:
            assert time.monotonic() < end
            time.sleep(0.1)

        db.clear("user")
        assert [*db.items("user")] == []


def test_reads_with_an_age_are_never_older_and_never_go_back(url: str) -> None:
    """While another program counts, and each node answers in turn."""
    shared = f"{url}{'&' if '?' in url else '?'}strategy=round_robin"
    with kvorum.connect(url) as other, kvorum.connect(shared) as db:
        counted: list[tuple[float, int]] = [(time.monotonic(), 0)]
        other.set("n", 0)
        enough = threading.Event()

        def count() -> None:
            while not enough.is_set():
                other.set("n", len(counted))
                counted.append((time.monotonic(), len(counted)))

        counting = threading.Thread(target=count)
        counting.start()
        seen = [0]
        try:
            while len({*seen}) < 5:
                begun = time.monotonic()
                seen.append(db.get("n", max_age=0.2))
                assert seen[-1] >= max(number for at, number in counted if at <= begun - 0.2 or not number)
        finally:
            enough.set()
            counting.join()
        assert seen == sorted(seen)

        db.set("n", "mine")
        assert [db.get("n", max_age=60) for _ in range(6)] == ["mine"] * 6


def test_conflict_names_the_key_that_lost(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """As the program writes it, on both faces. Two attempts end it: a short timeout would also cut single calls."""
    begin = Attempts.__init__
    monkeypatch.setattr(Attempts, "__init__", lambda *given, **limits: begin(*given, **limits | {"attempts": 2}))
    with kvorum.connect(url) as db:
        part = db / "stock"
        part.set(("tea", 1), 3)

        def disturbed(tr: Any) -> None:
            tr.get("milk")
            tr.items("tea")
            part.add(("tea", 1))
            tr.set("sold", 1)

        with pytest.raises(kvorum.ConflictError, match=r"Others wrote the key \('tea', 1\)") as caught:
            part.run(disturbed)
        assert caught.value.key == ("tea", 1)

    async def asynchronously() -> None:
        async with kvorum.connect_async(url) as db:

            async def disturbed(tr: Any) -> None:
                await tr.get("n")
                await db.add("n")
                tr.set("m", 1)

            with pytest.raises(kvorum.ConflictError) as caught:
                await db.run(disturbed)
            assert caught.value.key == "n"

    asyncio.run(asynchronously())


def queued(db: kvorum.Database) -> int:
    """How many hold the lock or wait for it."""

    async def found() -> list[Any]:
        return await db.db.client.get_range(family="kvorum.locks")

    return len(db._thread.call(found()))


def test_locks_have_nothing_to_do_with_keys_of_their_name(url: str) -> None:
    """Nor does a program that clears its data take them from their holders."""
    with kvorum.connect(url) as db:
        db.set(("stock", "tea"), 3)
        with db.lock("stock", timeout=60) as lock:
            assert [*db.items()] == [(("stock", "tea"), 3)]
            db.clear()
            db.run(lock.confirm)
            with pytest.raises(TimeoutError, match="somebody else holds the lock"), db.lock("stock", timeout=0):
                pass
            with pytest.raises(TimeoutError, match="somebody else holds the lock"), db.lock("stock", timeout=0.2):
                pass
        assert queued(db) == 0


@pytest.mark.parametrize("part", ["ana", 7, 1 << 63, uuid.UUID(int=1)])
async def test_locks_whose_names_begin_alike_are_independent(part: Any) -> None:
    """The lock with the longer name neither blocks the other one nor lets two programs have it."""
    holders: list[int] = []

    async def work() -> None:
        async with db.lock("job", ttl=60, timeout=20) as lock:
            holders.append(lock.token)
            await asyncio.sleep(0.05)
            assert holders == [lock.token]
            holders.clear()

    async with kvorum.connect_async("memory:") as db, db.lock(("job", part), ttl=60):
        await asyncio.gather(*(work() for _ in range(4)))
        with pytest.raises(TimeoutError):
            await (db / "job").lock(part, timeout=0).__aenter__()


def test_lock_is_lost_as_soon_as_its_time_is_over() -> None:
    """After a pause of the process, the program may look before the client's threads have run again."""
    stalled = threading.Event()
    with kvorum.connect("memory:") as db:
        lock = db.lock("job", ttl=3).__enter__()
        before = lock.lost
        for thread in (db._thread, db._thread.standby):
            thread.loop.call_soon_threadsafe(stalled.wait)
        time.sleep(3.2)
        after = lock.lost
        stalled.set()
        with pytest.raises(kvorum.LeaseLostError):
            lock.__exit__(None, None, None)
    assert (before, after) == (False, True)


async def test_transactions_never_read_old_data_where_nodes_read_locally(make_cluster: Callable[..., Cluster]) -> None:
    """A program that saw an old queue of a lock would take it while somebody else holds it."""
    cluster = make_cluster(settings='[reads]\nconsistency_level = "local"\nmax_staleness_ms = 60000', patient=False)
    await cluster.serve()
    leader = await cluster.leader()
    async with kvorum.connect_async(f"kvorum://{leader.endpoint}") as db:
        await db.set("x", 1)
        for node in cluster.nodes:
            if node is not leader:
                node.kill()
        assert await db.get("x") == 1
        with pytest.raises(kvorum.UnavailableError):
            await db.run(lambda tr: tr.get("x"), timeout=1)


def test_add_judges_what_its_own_transaction_wrote() -> None:
    """That, and not the stored value, is what the commit adds to."""
    with kvorum.connect("memory:") as db:
        with pytest.raises(TypeError, match="no counter"):
            db.run(lambda tr: (tr.set("n", "text"), tr.add("n")))
        assert db.get("n") is None
        for reset in (lambda tr: tr.set("n", 0), lambda tr: tr.delete("n"), lambda tr: tr.clear()):
            db.set("n", "text")
            db.run(lambda tr, reset=reset: (reset(tr), tr.add("n"), tr.add("n")))
            assert db.get("n") == 2


async def test_async_watch_starts_when_it_is_made() -> None:
    """Not at its first step: a program that watches, reads everything, and then iterates would miss changes."""
    async with kvorum.connect_async("memory:") as db:
        await db.set("k", 0)
        changes = db.watch("k")
        await db.set("k", 1)
        assert (await asyncio.wait_for(anext(changes), 20)).value == 1
        changes.close()
        unread = db.watch("k")
    with pytest.raises(kvorum.KvorumError, match="closed"):
        await anext(unread)


def interrupt_next_wait(db: kvorum.Database, monkeypatch: pytest.MonkeyPatch) -> None:
    """Have a signal's exception come at the worst moment: the client's thread has done the work already."""
    call = db._thread.call

    def interrupted(work: Any) -> None:
        monkeypatch.undo()
        call(work)
        raise InterruptedError

    monkeypatch.setattr(db._thread, "call", interrupted)


def test_interrupted_waits_keep_no_lock_and_lose_no_change(monkeypatch: pytest.MonkeyPatch) -> None:
    """Programs go on after Ctrl-C, an alarm or a timeout of gevent."""
    with kvorum.connect("memory:") as db, db.watch("k") as changes:
        interrupt_next_wait(db, monkeypatch)
        with pytest.raises(InterruptedError), db.lock("job", ttl=60):
            pass
        with db.lock("job", ttl=60, timeout=20):
            db.set("k", 1)
            db.set("k", 2)
        interrupt_next_wait(db, monkeypatch)
        with pytest.raises(InterruptedError):
            next(changes)
        with db.watch("k", from_version=changes.version) as later:
            assert next(later).value == 1
        assert [next(changes).value, next(changes).value] == [1, 2]


def test_lock_that_is_entered_twice_stays_with_its_first_block() -> None:
    """People share one object among threads, as they do with `threading.Lock`."""
    with kvorum.connect("memory:") as db:
        with db.lock("job", ttl=60) as lock:
            with pytest.raises(RuntimeError, match="entered once"), lock:
                pass
            db.run(lock.confirm)
        assert queued(db) == 0


async def test_lease_whose_grant_had_to_wait_has_its_whole_time(make_cluster: Callable[..., Cluster]) -> None:
    """The cluster stands still for longer than the time to live, before the block begins."""
    cluster = make_cluster(1)
    await cluster.serve()
    (node,) = cluster.nodes
    async with kvorum.connect_async(f"kvorum://{node.endpoint}?timeout=60") as db:
        await db.set("k", 0)
        node.pause()
        asyncio.get_running_loop().call_later(4.5, node.resume)
        async with db.lease(ttl=4) as lease:
            await db.set("k", 1, lease=lease)
            assert not lease.lost


async def test_lock_is_handed_over_although_the_watch_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    """As it does at a follower that stands still."""
    watching = asyncio.Event()

    async def hang(*_: object) -> None:
        watching.set()
        await asyncio.Event().wait()

    async def wait() -> None:
        async with db.lock("job", ttl=60, timeout=30):
            pass

    monkeypatch.setattr("kvorum_client._calls.watch.WatchCalls._attempt", hang)
    async with kvorum.connect_async("memory:") as db:
        async with db.lock("job", ttl=60):
            waiting = asyncio.create_task(wait())
            await watching.wait()
        await waiting


def test_mistakes_are_refused_and_named(tmp_path: Path) -> None:
    """Each of these did nothing without a word, or failed with a text about something else."""

    def generator(tr: kvorum.Transaction) -> Any:
        yield tr.set("k", 1)

    async def confirm_without_transaction() -> None:
        async with kvorum.connect_async("memory:") as db, db.lock("job", ttl=60) as lock:
            await lock.confirm(db)

    with kvorum.connect(f"file:{tmp_path}") as db:
        with pytest.raises(TypeError, match="is a generator"):
            db.run(generator)
        with pytest.raises(RuntimeError, match="lease has not begun"):
            db.set("k", 1, lease=db.lease())
        with pytest.raises(TypeError, match="needs a transaction"), db.lock("job", ttl=60) as lock:
            lock.confirm(db)
    with pytest.raises(TypeError, match="needs a transaction"):
        asyncio.run(confirm_without_transaction())
    with pytest.raises(kvorum.KvorumError, match="data directory of a node"):
        kvorum.connect(f"file:{tmp_path}/node_0")
    with pytest.raises(ValueError, match="cannot use the certificates"):
        kvorum.connect(f"kvorums://localhost?ca_file={tmp_path}/absent")


def test_closing_twice_leaves_the_directory_open_for_others(tmp_path: Path) -> None:
    """Databases of one process share the node of a directory."""
    with kvorum.connect(f"file:{tmp_path}") as db:
        with kvorum.connect(f"file:{tmp_path}") as other:
            other.close()
        db.set("k", 1)


def test_watch_goes_on_where_another_ended(url: str) -> None:
    """Also in the middle of a commit: then that one comes again, and nothing is missed."""
    with kvorum.connect(url) as db:
        changes = db.watch("m")
        db.run(lambda tr: [tr.set(("m", name), 1) for name in "abc"])
        assert next(changes).key == ("m", "a")
        changes.close()
        later = db.watch("m", from_version=changes.version)
        assert [next(later).key for _ in "abc"] == [("m", "a"), ("m", "b"), ("m", "c")]


@pytest.mark.parametrize("pause_s", [0.0, 0.3], ids=["at once", "while it waits"])
def test_closed_watch_ends_in_another_thread(url: str, pause_s: float) -> None:
    """Its loop ends as if there were no more changes."""
    with kvorum.connect(url) as db:
        changes = db.watch("m")
        given: list[list[object]] = []
        waiting = threading.Thread(target=lambda: given.append(list(changes)))
        waiting.start()
        time.sleep(pause_s)
        changes.close()
        waiting.join(60)
        assert given == [[]]


def test_large_clear_says_what_it_deleted(url: str) -> None:
    """A watcher gets a delete for each key."""
    with kvorum.connect(url) as db:
        for part in range(3):
            db.run(lambda tr, part=part: [tr.set(("u", part, number), 1) for number in range(500)])
        changes = db.watch()
        db.clear("u")
        deleted = [kvorum.Change(("u", part, number), None) for part in range(3) for number in range(500)]
        assert [next(changes) for _ in deleted] == deleted


def test_add_refuses_what_is_no_integer(url: str) -> None:
    """It would become garbage without a word."""
    with kvorum.connect(url) as db:
        for value in ("x", 1.5, [1], True, "twelve!!"):
            db.set("n", value)
            with pytest.raises(TypeError, match="no counter"):
                db.add("n")
            assert db.get("n") == value
        db.set("n", 1 << 60)
        db.add("n", -1)
        assert db.get("n") == (1 << 60) - 1


def test_changes_and_locks_reach_other_programs(url: str) -> None:
    """A lock goes from one to the next in the order in which they asked; whoever watches sees all of it."""
    with kvorum.connect(url) as db:
        changes = db.watch("x")
        held: list[tuple[int, int]] = []

        def work(number: int) -> None:
            with db.lock("report", ttl=30) as lock:
                held.append((number, lock.token))
                db.run(lambda tr: (lock.confirm(tr), tr.set("x", number)))

        with db.lock("report", ttl=30):
            workers = []
            for number in (1, 2, 3):
                workers.append(threading.Thread(target=work, args=(number,)))
                workers[-1].start()
                while queued(db) <= number:
                    time.sleep(0.05)
            assert held == []
        for worker in workers:
            worker.join()

        assert [number for number, _ in held] == [1, 2, 3]
        assert sorted(held, key=lambda each: each[1]) == held
        assert [next(changes).value for _ in held] == [1, 2, 3]


def test_database_closes_after_a_wait_that_ended_while_it_connected() -> None:
    """The node kept such a connection for ever, and waited for it when it stopped."""
    for _ in range(3):
        with kvorum.connect("memory:") as db, db.lock("x"):
            for timeout in (1e-9, 0.0005, 0.001, 0.002, 0.004):
                with pytest.raises(TimeoutError), db.lock("x", timeout=timeout):
                    pass


async def test_reads_that_nobody_awaits_are_refused() -> None:
    """A coroutine counts as true, so the first of these would write nothing without a word."""

    async def returned(tr: kvorum.AsyncTransaction) -> Any:
        return tr.get("leader")

    async def together(tr: kvorum.AsyncTransaction) -> Any:
        return await asyncio.gather(tr.get("x"), asyncio.create_task(tr.get("y", 2)))

    async with kvorum.connect_async("memory:") as db:
        with pytest.raises(TypeError, match="without await"):
            await db.run(lambda tr: tr.get("leader") or tr.set("leader", "a"))
        with pytest.raises(TypeError, match="return await"):
            await db.run(returned)
        await db.set("x", 1)
        assert await db.run(lambda tr: tr.items()) == [("x", 1)]
        assert await db.run(together) == [1, 2]


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_tasks_of_a_transactions_calls_can_be_printed(*, is_cancelled: bool) -> None:
    """In its debug mode, asyncio prints each slow task, and an error there would end the loop."""

    async def printed(tr: kvorum.AsyncTransaction) -> list[Any]:
        tasks = [asyncio.create_task(call) for call in (tr.get("x"), tr.set_if_absent("y", 2))]
        for task in tasks if is_cancelled else ():
            task.cancel()
        assert repr(tasks).count("coro=") == 2
        await asyncio.wait(tasks)
        assert repr(tasks).count("coro=") == 2
        return [task.result() for task in tasks if not task.cancelled()]

    async with kvorum.connect_async("memory:") as db:
        await db.set("x", 1)
        assert await db.run(printed) == ([] if is_cancelled else [1, True])


async def test_block_is_cancelled_when_its_lease_has_ended(tmp_path: Path) -> None:
    """Somebody revoked it: the holder hears of it with the next renewal, and its work ends there."""
    async with kvorum.connect_async(f"file:{tmp_path}/data") as db:

        async def work() -> None:
            async with db.lease(ttl=3) as lease:
                await db.client.revoke_lease(lease.id)
                await asyncio.sleep(60)

        with pytest.raises(kvorum.LeaseLostError):
            await work()


async def test_block_that_outlived_its_lease_unnoticed_says_so_at_its_end(tmp_path: Path) -> None:
    """It was over before the next renewal, but others may have held what it believed to hold."""
    async with kvorum.connect_async(f"file:{tmp_path}/data") as db:

        async def work() -> None:
            async with db.lease(ttl=60) as lease:
                await db.client.revoke_lease(lease.id)

        with pytest.raises(kvorum.LeaseLostError, match="before its block did"):
            await work()


def test_exclusive_directory_belongs_to_one_process(tmp_path: Path) -> None:
    """A second one is told who has it and what to do; a forked child touches nothing, and ends as it wants to."""
    with kvorum.connect(f"file:{tmp_path}/data?exclusive=true") as db:
        db.set("x", 1)
        again = f"import kvorum; kvorum.connect('file:{tmp_path}/data')"
        refused = run([sys.executable, "-c", again])
        assert f"DatabaseInUseError: process {os.getpid()} has opened" in refused.stderr
        assert "kvorum serve" in refused.stderr
    program = f"""
import os, sys, kvorum
db = kvorum.connect("file:{tmp_path}/data?exclusive=true")
if not os.fork():
    for attempt in (lambda: db.get("x"), lambda: kvorum.connect("file:{tmp_path}/other?exclusive=true")):
        try:
            attempt()
        except Exception as error:
            print(error, flush=True)
    sys.exit(7)
print(os.waitstatus_to_exitcode(os.wait()[1]), db.get("x"))
"""
    ended = run([*PYTHON, program])
    assert ended.stdout.splitlines()[-1] == "7 1", ended.stderr
    assert "connect again after the fork" in ended.stdout
    assert "RocksDB does not survive that" in ended.stdout
    assert (ended.returncode, ended.stderr) == (0, "")


def test_parent_and_child_that_push_the_same_push_twice(make_cluster: Callable[..., Cluster]) -> None:
    """The cluster takes equal calls of one client for one call, so the child must be another client."""
    cluster = make_cluster(1)
    asyncio.run(cluster.serve())
    program = """
import os, sys, kvorum
db = kvorum.connect(sys.argv[1])
child = os.fork()
if not child:
    db = kvorum.connect(sys.argv[1])
db.add("pushed")
if child:
    print(os.waitstatus_to_exitcode(os.wait()[1]), db.get("pushed"))
"""
    ended = run([*PYTHON, program, f"kvorum://{cluster.nodes[0].endpoint}/app?timeout=60"])
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "0 2\n", "")


def test_program_ends_with_an_iteration_under_way() -> None:
    """Nobody has to close anything."""
    program = """
import kvorum
db = kvorum.connect("memory:")
db.set("x", 1)
rows, changes = db.items(), db.watch()
print(next(rows))
"""
    ended = run([sys.executable, "-c", program])

    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "('x', 1)\n", "")


def test_program_ends_while_a_look_at_the_volume_is_due() -> None:
    """The loop goes on for a moment after the store has closed. Here a look is due in every turn."""
    program = """
import kvorum, kvorum.app.node
kvorum.app.node.LOOK_S = 0
db = kvorum.connect("memory:")
db.set("x", 1)
"""
    ended = run([sys.executable, "-c", program])

    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "", "")


def test_shared_memory_is_gone_with_its_process() -> None:
    """The directory of its socket does not stay, although nobody closes it."""
    ended = run([sys.executable, "-c", "from kvorum_client.database import isolation as i; i.begin(); print(i.whole)"])

    assert (ended.returncode, ended.stderr) == (0, "")
    assert ended.stdout.startswith("file:///")
    assert not os.path.exists(ended.stdout.strip().removeprefix("file://"))  # noqa: PTH110


@pytest.mark.parametrize("kind", [StopIteration, SystemExit])
def test_blocking_function_that_usually_commits_raises_only_after_a_check(three_nodes: Cluster, kind: type) -> None:
    """Its first read had no quorum round, so a change of what it read makes it run again."""
    with kvorum.connect(f"{three_nodes.url}/{kind.__name__}?timeout=60") as db:

        @kvorum.transactional
        def count(tr: kvorum.Transaction) -> None:
            if (number := tr.get("n", 0)) >= 3:
                db.set("n", 10)
                raise kind(number)
            tr.set("n", number + 1)

        for _ in range(3):
            count(db)
        with pytest.raises(kind, match="10"):
            count(db)
