"""Each test gets a new ``memory:`` node. So such a node must be cheap, and must share nothing with the last one."""

from __future__ import annotations

import asyncio
import sys
import time
import uuid
from typing import TYPE_CHECKING

import pytest
import time_machine

import kvorum
from kvorum.app.administration.access import AccessAdministration
from kvorum_client._api.inspection import Inspector
from kvorum_client.backends.cache import Cache
from tests.support.fork_server import run
from tests.support.waiting import until

if TYPE_CHECKING:
    from kvorum.embedded.node import EmbeddedNode

HOUR_S = 3600


def embedded_of(db: kvorum.Database) -> EmbeddedNode:
    return db.db.client._node


@pytest.fixture(scope="module")
def cluster_ids() -> set[bytes | None]:
    return set()


@pytest.mark.parametrize("turn", range(2))
def test_nothing_outlasts_a_test(kvorum_db, cluster_ids, turn) -> None:
    """Each turn finds no trace of the other: no version, history, user, lease, watch, cache entry or moved clock."""
    embedded, cache = embedded_of(kvorum_db), Cache(kvorum_db, "pages", in_memory=True)
    node = embedded._node
    access = AccessAdministration(node.server.edge, node.executor, node.consensus, node.routing, may_close=True)
    assert node.directory.cluster_id not in cluster_ids, "versions count from the birth of a cluster"
    assert abs(node._wall_ms() / 1000 - time.time()) < HOUR_S
    assert not node.executor.lifetimes.leases
    assert not node.server.edge.methods["watch"].started
    assert not node.executor.access.records
    assert cache.get("page") is None
    kvorum_db.set("turn", turn)
    history = kvorum_db.watch(from_version=node.executor.low_watermark)
    assert next(history).value == turn

    cluster_ids.add(node.directory.cluster_id)
    kvorum_db.lease(HOUR_S).__enter__()
    cache.set("page", "text")
    asyncio.run_coroutine_threadsafe(access.perform("user-add", {"name": "ana"}, 60), embedded._loop).result()
    assert node.executor.lifetimes.leases
    assert node.server.edge.methods["watch"].started
    assert node.executor.access.records
    tomorrow = time.time() + 24 * HOUR_S
    with time_machine.travel(tomorrow):
        kvorum_db.set("ends", 1, ttl=HOUR_S)
        assert node._wall_ms() / 1000 > tomorrow - HOUR_S


def test_opening_waits_for_no_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lone node serves although its next regular tick is an hour away."""
    monkeypatch.setattr("kvorum.consensus.loop.ticker.TICK_S", HOUR_S)
    monkeypatch.setattr("kvorum.consensus.consensus.TICK_S", HOUR_S)
    monkeypatch.setattr("kvorum.app.node.ALONE_WAIT_S", 60)

    with kvorum.connect("memory:") as db:
        assert embedded_of(db)._node.consensus.standing.may_serve


def test_needs_no_file_and_no_rocksdict() -> None:
    """So it also works on a file system that is read-only, and a killed program leaves nothing behind."""
    program = """
import os, sys
sys.modules["rocksdict"] = None
import kvorum
sys.dont_write_bytecode = True
def writes(event, arguments):
    return event == "os.mkdir" or (event == "open" and arguments[2] & os.O_CREAT)
sys.addaudithook(lambda *call: writes(*call) and print(call))
with kvorum.connect("memory:") as db:
    db.set("a", 1)
    print(db.get("a"))
"""
    ended = run([sys.executable, "-c", program])

    assert (ended.stdout, ended.stderr) == ("1\n", "")


def test_fixture_names_a_missing_library_without_a_traceback(request, monkeypatch: pytest.MonkeyPatch) -> None:
    """The fault is in the installation, not in kvorum's code."""
    monkeypatch.setitem(sys.modules, "uvloop", None)

    with pytest.raises(pytest.fail.Exception, match=r"^kvorum_db needs uvloop: .*\[memory\]") as failed:
        request.getfixturevalue("kvorum_db")
    assert not failed.value.pytrace


def test_forked_child_opens_databases_of_its_own(tmp_path) -> None:
    """Only RocksDB does not survive a fork, and the parent has not used it."""
    program = f"""
import os, sys, kvorum
db = kvorum.connect("memory:")
db.set("a", "parent")
if not os.fork():
    for url in ("memory:", "file:{tmp_path}/data?exclusive=true"):
        with kvorum.connect(url) as own:
            own.set("b", "child")
            print(own.get("a"), own.get("b"), flush=True)
    sys.exit(7)
print(os.waitstatus_to_exitcode(os.wait()[1]), db.get("a"), db.get("b"))
"""
    ended = run([sys.executable, "-W", "ignore::DeprecationWarning", "-c", program])

    assert (ended.stdout.splitlines(), ended.stderr) == (["None child", "None child", "7 parent None"], "")


def test_log_keeps_no_second_copy_of_the_values(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log is cut once it is longer than its bound."""
    monkeypatch.setattr("kvorum.app.no_files.LOG_BYTES", 10_000)
    with kvorum.connect("memory:") as db:
        db.set("large", "x" * 50_000)

        until(lambda: embedded_of(db)._node.log.statistics()["size_bytes"] < 10_000, "the log is cut")
        assert db.get("large") == "x" * 50_000


def test_full_memory_refuses_writes_and_takes_deletes(monkeypatch: pytest.MonkeyPatch) -> None:
    """A program that writes without end gets an error, as from a full disk."""
    monkeypatch.setattr("kvorum.app.no_files.CAPACITY_BYTES", 4 * 1024 * 1024)
    with kvorum.connect("memory:") as db:

        def is_refused() -> bool:
            try:
                db.set(uuid.uuid4().hex, "x" * 90_000)
            except kvorum.QuotaExceededError:
                return True
            return False

        db.set("first", 1)
        until(is_refused, "a write is refused", pause=0.001)
        db.delete("first")
        assert db.get("first") is None


def test_shared_memory_of_a_dead_process_says_that_it_has_ended(tmp_path) -> None:
    """The children of a killed test run get no empty database, and no advice on how to repair a data directory."""
    program = f"""
import os, tempfile
from kvorum_client.database.opening.embedded import open_shared_memory
tempfile.tempdir = {str(tmp_path)!r}
print(open_shared_memory(), flush=True)
os._exit(1)
"""
    url = run([sys.executable, "-c", program]).stdout.strip()

    with pytest.raises(kvorum.KvorumError, match="in memory, which has ended"):
        kvorum.connect(url)


async def test_node_tells_its_figures() -> None:
    """Durable caches, topics, watches and `kvorum space` ask for them."""
    async with kvorum.connect_async("memory:") as db:
        figures, _ = await Inspector(db.client).figures()

    assert 0 < figures["bytes"] < figures["free_bytes"]
