"""A database among the things that programs do: dropping it, forking, threads, their own logs, other systems."""

from __future__ import annotations

import asyncio
import gc
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from kvorum.embedded import node as embedded
from kvorum.embedded.node import _from_environment
from kvorum.testing import LocalCluster
from tests.process.procfs import open_files
from tests.support.programs import PYTHON
from tests.support.waiting import until


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """The URL of one node for all tests, each of which has keys of its own."""
    with LocalCluster(tmp_path_factory.mktemp("node"), size=1) as cluster:
        cluster.start()
        cluster.leader()
        url = f"{cluster.url}?timeout=60"
        kvorum.connect(url).clear()
        yield url


def run(program, *arguments):
    """The lines on standard output of a program that ends well in a fresh interpreter, and its standard error."""
    command = [*PYTHON, program, *map(str, arguments)]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout.splitlines(), ended.stderr


def collected(condition):
    until(lambda: (gc.collect(), condition())[1], "what was dropped is freed")


def sockets():
    """Those that this process has open; a descriptor's number may be used again, the name of a socket is not."""
    return {name for name in open_files() if "socket:" in name}


def test_dropped_databases_free_their_sockets(server):
    """Also those of their watches, and on a loop of the program."""

    async def dropped_in_a_loop():
        before = sockets()
        await kvorum.connect_async(server).get("k")
        await asyncio.to_thread(collected, lambda: sockets() <= before)

    before = sockets()
    for _ in range(5):
        db = kvorum.connect(server)
        changes = db.watch("dropped")
        db.set("dropped", 1)
        assert next(changes).value == 1
    assert not sockets() <= before
    del db, changes
    collected(lambda: sockets() <= before)
    asyncio.run(dropped_in_a_loop())


def enter(lock):
    with lock:
        return lock.token


@pytest.mark.parametrize(
    ("keep", "use"),
    [
        (lambda db: db / "k", lambda part: part.get(1)),
        (lambda db: db.lock("job"), enter),
        (lambda db: db.items(), list),
        (lambda db: (db.watch(), db.set("k", 1))[0], next),
    ],
    ids=["part", "lock", "iterator", "watch"],
)
def test_dropped_database_lives_as_long_as_anything_of_it(keep, use, tmp_path):
    """After that its node stops, and the directory is free."""
    db = kvorum.connect(f"file:{tmp_path}")
    db.set(("k", 1), 1)
    kept = keep(db)
    del db
    gc.collect()
    assert use(kept)
    assert tmp_path in embedded._nodes
    del kept
    collected(lambda: tmp_path not in embedded._nodes)


def test_program_ends_quietly_while_its_dropped_databases_close(tmp_path):
    """Also after its event loop and its main thread have ended."""
    program = """
import asyncio, sys, threading, kvorum
async def main():
    await kvorum.connect_async(f"file:{sys.argv[1]}/a").set("k", 1)
asyncio.run(main())
def late(db):
    threading.main_thread().join()
    with db:
        print(db.get("k"))
threading.Thread(target=late, args=[kvorum.connect(f"file:{sys.argv[1]}/a")]).start()
kvorum.connect(f"file:{sys.argv[1]}/b").set("k", 1)
"""
    assert run(program, tmp_path) == (["1"], "")


def test_child_connects_by_itself_and_leaves_the_parent_what_it_holds(server):
    """It uses what was made before the fork, leaves the parent's blocks, and ends in the ordinary way."""
    program = """
import asyncio, gc, os, sys, kvorum
db, adb = kvorum.connect(sys.argv[1]) / "fork", kvorum.connect_async(sys.argv[1]) / "fork"
later = db.lock("later")
with db, db.watch("n") as changes, db.lease(60) as lease, db.lock("job", ttl=60) as lock:
    db.set("alive", 1, lease=lease)
    child = os.fork()
    db.add("n")
    if not child:
        with later:
            db.run(lock.confirm)
            print(asyncio.run(adb.get("alive")))
        try:
            next(changes)
        except RuntimeError as error:
            print(error)
        del adb
        gc.collect()
        sys.exit()
    print(os.waitstatus_to_exitcode(os.wait()[1]))
    db.run(lock.confirm)
    print(db.get("alive"), next(changes).value, next(changes).value, asyncio.run(adb.get("n")))
"""
    refused = "this watch, transaction or iteration belongs to another process: begin a new one after the fork"
    assert run(program, server) == (["1", refused, "0", "1 1 2 2"], "")


def test_child_of_a_fork_that_runs_no_hooks_connects_by_itself(server):
    """Servers written in C fork like that."""
    program = """
import asyncio, os, sys
os.register_at_fork = lambda **hooks: None
import kvorum
db = kvorum.connect(sys.argv[1])
db.set("by C", 1)
if not os.fork():
    with db:
        db.add("by C")
    os._exit(0)
print(os.wait()[1], db.get("by C"))
"""
    assert run(program, server) == (["0 2"], "")


def test_directory_that_is_closing_can_be_opened_by_another_thread(tmp_path, monkeypatch):
    """That one waits, instead of finding it in use by its own process."""
    stopping, opening = threading.Event(), threading.Event()
    stop, join = embedded.Node.stop, embedded.EmbeddedNode.join

    async def slow_stop(node):
        stopping.set()
        opening.wait(60)
        await stop(node)

    def visit():
        with kvorum.connect(f"file:{tmp_path}") as db:
            db.add("visits")
            return db.get("visits")

    monkeypatch.setattr(embedded.Node, "stop", slow_stop)
    monkeypatch.setattr(embedded.EmbeddedNode, "join", lambda node: opening.set() or join(node))
    with ThreadPoolExecutor() as threads:
        first = threads.submit(visit)
        assert stopping.wait(60)
        assert (visit(), first.result()) == (2, 1)


def test_failed_database_raises_without_waiting_for_its_timeout(tmp_path):
    """Calls, watches and locks would all wait for longer than the test may take; a new connect starts anew."""
    url = f"file:{tmp_path}/data?timeout=3600"
    with kvorum.connect(url) as db, ThreadPoolExecutor() as threads:
        waiting = threads.submit(next, db.watch())
        db.get("k")
        shutil.rmtree(tmp_path / "data")
        for call in (waiting.result, lambda: db.get("k"), lambda: db.set("k", 1), lambda: enter(db.lock("job"))):
            with pytest.raises(kvorum.DatabaseFailedError, match="was deleted or moved"):
                call()
        with kvorum.connect(url) as again:
            assert again.get("k") is None


def test_embedded_node_whose_timer_has_failed_serves_no_more(monkeypatch):
    """Without it no key or lease would end."""
    with kvorum.connect("memory:") as db, db.watch() as changes:
        monkeypatch.setattr("kvorum.consensus.expiry.timekeeper.Timekeeper.tick", lambda _: 1 / 0)
        with pytest.raises(kvorum.DatabaseFailedError, match="division by zero"):
            next(changes)


@pytest.mark.parametrize(("counts", "left"), [("true", None), ("false", 1)])
def test_environment_says_whether_downtime_counts(counts, left, tmp_path, monkeypatch):
    """The machine's clock is an hour further at the second opening; a value that is no boolean is named."""
    url, now_ns = f"file:{tmp_path}", time.time_ns
    monkeypatch.setenv("KVORUM_EXPIRY__COUNT_DOWNTIME", counts)
    with kvorum.connect(url) as db:
        db.set("k", 1, ttl=600)
    monkeypatch.setattr(time, "time_ns", lambda: now_ns() + 3600 * 10**9)
    with kvorum.connect(url) as db:
        assert db.get("k") == left
    monkeypatch.setenv("KVORUM_EXPIRY__COUNT_DOWNTIME", "perhaps")
    with pytest.raises(kvorum.KvorumError, match="KVORUM_EXPIRY__COUNT_DOWNTIME"):
        kvorum.connect(url)


def test_embedded_node_changes_nothing_in_the_process():
    """Neither while it runs nor afterwards."""
    program = """
import asyncio, gc, logging, os, random, resource, signal, socket, sys, threading, warnings
import prometheus_client, structlog
resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
os.umask(0o027)
def state():
    return {
        "structlog": (structlog.is_configured(), structlog.get_config()),
        "logging": (logging.root.level, logging.root.handlers[:], logging.raiseExceptions, logging.getLoggerClass()),
        "signals": [signal.getsignal(number) for number in signal.valid_signals()],
        "wakeup": (signal.set_wakeup_fd(-1), signal.pthread_sigmask(signal.SIG_BLOCK, ())),
        "gc": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count(), gc.callbacks[:]),
        "loop policy": asyncio.events._get_event_loop_policy(),
        "metrics": [metric.name for metric in prometheus_client.REGISTRY.collect()],
        "limits": (resource.getrlimit(resource.RLIMIT_NOFILE), sys.getrecursionlimit(), socket.getdefaulttimeout()),
        "system": (os.umask(0o027), os.nice(0), os.getcwd(), dict(os.environ)),
        "interpreter": (sys.getswitchinterval(), sys.excepthook, threading.excepthook, warnings.filters[:]),
        "random": random.getstate(),
    }
before = state()
import kvorum
with kvorum.connect("memory:") as db, db.lock("job"):
    db.set("k", 1)
    during = state()
print([name for name, was in before.items() if not was == during[name] == state()[name]])
"""
    assert run(program) == (["[]"], "")


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("when", ["before", "after", "never"])
def test_program_keeps_its_log_and_gets_only_warnings_of_the_node(when, tmp_path):
    """They go where its structlog sends them; without a configuration, to standard error."""
    program = """
import shutil, sys, structlog, kvorum
def configure(when):
    if when == sys.argv[2]:
        structlog.configure(processors=[lambda _, level, event: f"{level}: {event['event']}"])
configure("before")
db = kvorum.connect(f"file:{sys.argv[1]}")
configure("after")
db.set("k", 1)
structlog.get_logger().info("mine")
shutil.rmtree(sys.argv[1])
try:
    next(db.watch())
except kvorum.KvorumError:
    pass
"""
    out, err = run(program, tmp_path / "data", when)
    if when == "never":
        assert ["mine" in line for line in out] == [True]
        assert "the embedded database stops" in err
    else:
        assert (out, err) == (["info: mine", "critical: the embedded database stops"], "")


def test_client_needs_nothing_that_windows_lacks(server):
    """The system is imitated by taking names away; a database in the process says that it cannot run there."""
    program = """
import _socket
del _socket.AF_UNIX, _socket.socketpair, _socket.TCP_USER_TIMEOUT  # `socket` then makes pairs over TCP, as there
import asyncio, os, sys
del os.fork, os.register_at_fork
sys.modules |= dict.fromkeys(["fcntl", "resource", "uvloop"])
import kvorum
with kvorum.connect(sys.argv[1]) as db, db.lock("windows"):
    db.set("windows", 1)
    print(db.get("windows"))
sys.platform = "win32"
try:
    kvorum.connect("memory:")
except kvorum.KvorumError as error:
    print(error)
"""
    assert run(program, server) == (
        ["1", "file: and memory: need Linux or macOS: connect to a server with kvorum://"],
        "",
    )


@pytest.mark.extended
def test_embedded_database_syncs_fully_on_macos(tmp_path):
    """The system is imitated: it lacks some calls, and only F_FULLFSYNC reaches the disk."""
    program = """
import fcntl, os, socket, sys
del os.fdatasync, os.posix_fallocate, os.posix_fadvise, socket.TCP_KEEPIDLE, socket.TCP_USER_TIMEOUT
fcntl.F_FULLFSYNC, real, syncs = 51, fcntl.fcntl, []
fcntl.fcntl = lambda file, command, *more: syncs.append(os.fsync(file)) if command == 51 else real(file, command, *more)
import kvorum
for _ in range(2):
    with kvorum.connect(f"file:{sys.argv[1]}") as db:
        syncs.clear()
        db.add("k")
        print(bool(syncs), db.get("k"))
"""
    assert run(program, tmp_path) == (["True 1", "True 2"], "")


def test_waiter_that_a_signal_ends_leaves_the_queue(server):
    """Else its place would hold up those behind it until its lease is over."""
    program = """
import signal, sys, kvorum
from kvorum_client.database import blocking
from kvorum_client.database.locks import aio
blocking.LEAVE_S = aio.LEAVE_S = 60  # the machine may be slow
signal.signal(signal.SIGALRM, lambda *_: sys.exit())
class Alarm(kvorum.Observer):
    def call_begun(self, method, family):
        if method == "getRange":
            signal.alarm(1)
with kvorum.connect(sys.argv[1], observer=Alarm()) as db, db.lock("standby", ttl=600):
    print("entered")
"""
    with kvorum.connect(server) as db:
        with db.lock("standby"):
            assert run(program, server) == ([], "")
        assert enter(db.lock("standby", timeout=0))


def test_environment_sets_the_time_for_erasure_and_no_other_history(monkeypatch):
    """A retention in the environment may be meant for a server."""
    monkeypatch.setenv("KVORUM_MVCC__RETENTION_SECONDS", "3")
    monkeypatch.setenv("KVORUM_MVCC__ERASE_AFTER_SECONDS", "60")
    mvcc = _from_environment()[-1]

    assert (mvcc.retention_seconds, mvcc.erase_after_seconds) == (300, 60)
