"""Several processes on one `file:` directory, whose owner closes, ends, hangs or is killed."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import shutil
import signal
import socket
import stat
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvorum
from kvorum.consensus.base.standing import Silence
from kvorum.embedded import node as embedded
from kvorum.embedded import owner_socket
from kvorum.testing import NodeProcess, find_free_ports
from tests.process.procfs import read_of_each_thread
from tests.support import fork_server
from tests.support.fork_server import KVORUM, spawn
from tests.support.programs import PYTHON, owner_of
from tests.support.waiting import until


def run(program, *arguments):
    """The lines on standard output of a program that ends well, and quietly."""
    ended = fork_server.run([*PYTHON, program, *map(str, arguments)])
    assert (ended.returncode, ended.stderr) == (0, "")
    return ended.stdout.splitlines()


def is_stopped(process):
    return all(") T " in stat for stat in read_of_each_thread(process.pid, "stat"))


def tell(process, statement):
    print(statement, file=process.stdin, flush=True)


@pytest.mark.extended
def test_four_workers_count_exactly_while_the_owner_is_killed_twenty_times(tmp_path):
    """The owner is a worker, killed between two of its own calls and during those of the others; a new one follows."""
    program = """
import multiprocessing, os, signal, sys, time, kvorum
fork, url = multiprocessing.get_context("fork"), f"file:{sys.argv[1]}?timeout=120"
counts, victim, done = fork.RawArray("q", 4), fork.RawValue("q"), fork.RawValue("b")
def work(number):
    with kvorum.connect(url) as db:
        while not done.value:
            if victim.value == os.getpid():
                os.kill(os.getpid(), signal.SIGKILL)
            if number % 2:
                db.add("n")
            else:
                db.run(lambda tr: (tr.set(number, tr.get(number, 0) + 1), tr.add("n")))
            counts[number] += 1
def started(number):
    worker = fork.Process(target=work, args=[number], daemon=True)
    worker.start()
    return worker
workers = [started(number) for number in range(4)]
for _ in range(20):
    before = counts[:]
    while any(now < was + 2 for now, was in zip(counts, before)):
        assert all(worker.is_alive() for worker in workers)
        time.sleep(0.002)
    victim.value = int(open(f"{sys.argv[1]}/node_0/kvorum.lock").read())
    number = [worker.pid for worker in workers].index(victim.value)
    workers[number].join()
    assert workers[number].exitcode == -signal.SIGKILL
    workers[number] = started(number)
done.value = 1
for worker in workers:
    worker.join()
with kvorum.connect(url) as db:
    print(db.get("n"), db.get(0), db.get(2))
print(sum(counts), counts[0], counts[2])
print([worker.exitcode for worker in workers])
"""
    stored, counted, statuses = run(program, tmp_path)
    assert stored == counted
    assert statuses == "[0, 0, 0, 0]"


@pytest.mark.parametrize("end", ["db.close()", "sys.exit()", "os.kill(os.getpid(), 9)"])
def test_locks_leases_and_watches_outlast_the_owner(end, tmp_path):
    """This process takes over unasked; the lock stays its own, and the watch misses and repeats nothing."""
    url = f"file:{tmp_path}?timeout=60"
    with (
        owner_of(url) as owner,
        kvorum.connect(url) as db,
        kvorum.connect(url) as rival,
        db.watch("n") as changes,
        db.lease(60) as lease,
        db.lock("job", ttl=60) as lock,
    ):
        db.set("alive", 1, lease=lease)
        tell(owner, f"[db.add('n') for _ in range(10)]; {end}")
        for _ in range(20):
            db.add("n")
        until(lambda: tmp_path in embedded._nodes)
        db.add("n")
        assert [next(changes).value for _ in range(31)] == list(range(1, 32))
        with pytest.raises(TimeoutError), rival.lock("job", timeout=0):
            pass
        db.run(lock.confirm)
        assert (rival.get("alive"), lock.lost) == (1, False)
    assert not (tmp_path / "node_0" / owner_socket.SOCKET).exists()


@pytest.mark.extended
def test_processes_that_start_at_once_and_leave_one_by_one_lose_no_write(tmp_path):
    """They race for a directory that is not there yet, and each hands it on to whoever is still busy."""
    program = """
import multiprocessing, os, sys, kvorum
fork, url = multiprocessing.get_context("fork"), f"file:{sys.argv[1]}/new/data?timeout=120"
gate, latch = os.pipe()  # a Barrier would need room in /dev/shm
def work(number):
    os.close(latch)
    os.read(gate, 1)  # ends when all have closed the latch
    with kvorum.connect(url) as db:
        for _ in range(5 * number):
            with db.lock("job", ttl=60):
                db.set("n", db.get("n", 0) + 1)
workers = [fork.Process(target=work, args=[number]) for number in range(8)]
[worker.start() for worker in workers]
os.close(latch)
[worker.join() for worker in workers]
print(kvorum.connect(url).get("n"))
"""
    assert run(program, tmp_path) == ["140"]


@pytest.mark.parametrize("closed", [False, True], ids=["open", "closed"])
def test_forked_pool_uses_the_directory_of_its_parent(closed, tmp_path):
    """Its workers cannot run RocksDB; if the parent has closed the database, a process of its own runs it for them."""
    program = """
import multiprocessing, sys, kvorum
url = f"file:{sys.argv[1]}?timeout=120"
db = kvorum.connect(url)
db.set("n", 100)
if sys.argv[2] == "True":
    db.close()
def work():
    own = kvorum.connect(url) if sys.argv[2] == "True" else db
    for _ in range(10):
        own.add("n")
pool = [multiprocessing.get_context("fork").Process(target=work) for _ in range(3)]  # a Pool needs room in /dev/shm
[worker.start() for worker in pool]
[worker.join() for worker in pool]
print(kvorum.connect(url).get("n"))
"""
    assert run(program, tmp_path, closed) == ["130"]


@pytest.mark.parametrize(
    "hooks",
    ["", pytest.param("os.register_at_fork = lambda **hooks: None", marks=pytest.mark.fresh_interpreter)],
    ids=["by Python", "by C"],
)
def test_forked_child_outlives_the_owner(hooks, tmp_path):
    """It goes on with the inherited database, and leaves the directory free when it has closed that."""
    program = f"""
import asyncio, concurrent.futures.thread, os, sys
{hooks}
import kvorum
db = kvorum.connect(sys.argv[1])
db.set("n", 1)
(used, has_used), (ended, lives) = os.pipe(), os.pipe()
if os.fork():
    os.read(used, 1)
    os._exit(0)
os.close(lives)
with db:
    db.add("n")
    os.write(has_used, b".")
    os.read(ended, 1)
    db.add("n")
    print(db.get("n"))
"""
    assert run(program, f"file:{tmp_path}?timeout=120") == ["3"]
    with kvorum.connect(f"file:{tmp_path}?exclusive=true") as db:
        assert db.get("n") == 3


def test_idle_child_of_a_killed_owner_holds_nobody_up(tmp_path):
    """It has copies of the owner's locks and connections, which must not keep them alive."""
    url = f"file:{tmp_path}?timeout=60"
    with owner_of(url) as owner, kvorum.connect(url) as db:
        db.get("k")
        tell(owner, "os.kill(os.getpid(), 9) if os.fork() else (sys.stdin.read(), os._exit(0))")
        until(lambda: tmp_path in embedded._nodes)
        assert db.get("k") == 1


def test_stopped_owner_is_named_and_holds_up_neither_close_nor_later_calls(tmp_path):
    """Calls end within their timeout; once it runs again, so do they."""
    url = f"file:{tmp_path}"
    with owner_of(url) as owner, kvorum.connect(f"{url}?timeout=60") as patient:
        owner.send_signal(signal.SIGSTOP)
        until(lambda: is_stopped(owner))
        with kvorum.connect(f"{url}?timeout=0.3") as db, pytest.raises(kvorum.UnavailableError) as raised:
            db.get("k")
        assert f"process {owner.pid} owns {tmp_path} and does not answer" in str(raised.value)
        owner.send_signal(signal.SIGCONT)
        assert patient.get("k") == 1


def test_owner_that_hangs_while_it_opens_ends_connect_with_an_error(tmp_path):
    """It has the claim, and does not listen yet."""
    with (
        contextlib.closing(owner_socket.Claim.take(tmp_path / "node_0")),
        pytest.raises(kvorum.KvorumError, match="does not answer"),
    ):
        kvorum.connect(f"file:{tmp_path}?timeout=0.1")


def test_owner_closes_without_waiting_for_a_process_that_reads_no_replies(tmp_path, monkeypatch):
    """A server would wait for it during its whole grace period, here longer than the test may take."""
    monkeypatch.setattr("kvorum.app.node.STOP_GRACE_S", 3600)
    program = """
import asyncio, os, signal, sys, kvorum
async def main():
    db = kvorum.connect_async(sys.argv[1])
    await db.set("large", "x" * 90_000)
    reads = asyncio.gather(*(db.get("large") for _ in range(100)))
    for _ in range(3):
        await asyncio.sleep(0)
    os.kill(os.getpid(), signal.SIGSTOP)
    print({len(value) for value in await reads})
asyncio.run(main())
"""
    url = f"file:{tmp_path}?timeout=120"
    db = kvorum.connect(url)
    with spawn([*PYTHON, program, url], stdout=subprocess.PIPE, text=True) as reader:
        try:
            until(lambda: is_stopped(reader))
            db.get("large")
            db.close()
        finally:
            reader.send_signal(signal.SIGCONT)
        assert reader.stdout.read() == "{90000}\n"


def test_owner_leaves_a_compaction_to_the_process_that_waits(tmp_path, monkeypatch):
    """A program that is alone waits for it; this one would never end by itself."""
    monkeypatch.setattr("kvorum.storage.rocksdb_compactor.CLOSE_WAIT_S", 3600)
    url, compacting, cancelled = f"file:{tmp_path}?timeout=60", threading.Event(), threading.Event()
    db = kvorum.connect(url)
    compactor = embedded._nodes[tmp_path]._node.engine._compactor
    compactor._tables.compact_range = lambda *_: (compacting.set(), cancelled.wait())
    compactor._tables.cancel_compaction = cancelled.set
    compactor.request()
    with owner_of(url) as heir:
        assert compacting.wait(60)
        db.close()
        tell(heir, "print(db.get('k'), flush=True)")
        assert heir.stdout.readline() == "1\n"


def test_log_has_stopped_before_an_ending_program_frees_the_directory(tmp_path, monkeypatch):
    """Writes of other processes may be under way, and the next owner reads the log at once."""
    with kvorum.connect(f"file:{tmp_path}"):
        node, writing = embedded._nodes[tmp_path], []
        directory, log, close = node._node.directory, node._node.log, node._node.directory.close
        monkeypatch.setattr(directory, "close", lambda: (writing.append(log._thread.is_alive()), close()))
        node.halt()
        assert writing == [False]


async def test_event_loop_runs_during_a_takeover(tmp_path, monkeypatch):
    """The node cannot open before the program's loop has let it."""
    url, opening, may_open = f"file:{tmp_path}?timeout=60", threading.Event(), threading.Event()
    serve = embedded.EmbeddedNode._serve
    monkeypatch.setattr(embedded.EmbeddedNode, "_serve", lambda node: (opening.set(), may_open.wait(), serve(node)))
    with owner_of(url) as owner:
        async with kvorum.connect_async(url) as db:
            owner.kill()
            await asyncio.to_thread(opening.wait, 60)
            reading = asyncio.create_task(db.get("k"))
            done, _ = await asyncio.wait([reading], timeout=0.05)
            may_open.set()
            assert (done, await reading) == (set(), 1)


def test_calls_to_an_owner_that_was_just_killed_neither_end_the_program_nor_print(tmp_path):
    """They are sent before its end is noticed, by a program that has given SIGPIPE its default, as filters do."""
    program = """
import asyncio, os, signal, sys, kvorum
signal.signal(signal.SIGPIPE, signal.SIG_DFL)
async def main():
    async with kvorum.connect_async(sys.argv[1]) as db:
        await db.increment("n")
        counting = asyncio.gather(*(db.increment("n") for _ in range(20)))
        os.kill(int(sys.argv[2]), signal.SIGKILL)
        db.client._node._standing_by.result(60)
        print(sorted(await counting) == [*range(2, 22)])
asyncio.run(main())
"""
    with owner_of(url := f"file:{tmp_path}?timeout=60") as owner:
        assert run(program, url, owner.pid) == ["True"]


def test_deleted_directory_is_not_made_anew_by_a_takeover(tmp_path):
    """The program would go on with an empty database, as if nothing had happened."""
    url = f"file:{tmp_path}/data?timeout=3600"
    with owner_of(url), kvorum.connect(url) as db, ThreadPoolExecutor() as threads:
        waiting = threads.submit(next, db.watch())
        shutil.rmtree(tmp_path / "data")
        with pytest.raises(kvorum.DatabaseFailedError, match="was deleted or moved"):
            waiting.result()
        # The first write may still go out on a connection to the owner, which is about to end.
        for error in ((kvorum.DatabaseFailedError, kvorum.OutcomeUnknownError), kvorum.DatabaseFailedError):
            with pytest.raises(error, match="was deleted or moved"):
                db.set("k", 2)
        assert not (tmp_path / "data").exists()


def test_exclusive_open_is_refused_where_the_directory_is_shared(tmp_path):
    """By another process, or by this one."""
    url = f"file:{tmp_path}"
    with owner_of(url) as owner, pytest.raises(kvorum.DatabaseInUseError, match=f"process {owner.pid} has opened"):
        kvorum.connect(f"{url}?exclusive=true")
    with kvorum.connect(url), pytest.raises(kvorum.DatabaseInUseError, match=f"process {os.getpid()} has opened"):
        kvorum.connect(f"{url}?exclusive=true")


@pytest.mark.parametrize(
    "url", ["file:data?exclusive=yes%20please", "file:data?exclusive", "kvorum://a?exclusive=true"]
)
def test_exclusive_is_true_or_false_and_for_directories(url):
    """A program must not believe that it is alone."""
    with pytest.raises(ValueError, match=r"write true or false|is empty|is for file: URLs"):
        kvorum.connect(url)


def test_server_opens_what_a_killed_owner_left_and_shares_it_with_nobody(tmp_path):
    """The socket is still there; a program is refused long before its timeout."""
    url, path, (port,) = f"file:{tmp_path}?timeout=3600", tmp_path / "node_0", find_free_ports(1)
    with owner_of(url):
        pass
    assert (path / owner_socket.SOCKET).is_socket()
    server = NodeProcess(port, ["--port", str(port), "--db-path", str(path)], tmp_path / "server.out")
    server.cwd = tmp_path
    server.start()
    try:
        with kvorum.connect(f"kvorum://{server.endpoint}?timeout=60") as db:
            assert db.get("k") == 1
        with pytest.raises(kvorum.DatabaseInUseError, match="kvorum serve"):
            kvorum.connect(url)
    finally:
        server.kill()


@pytest.mark.parametrize("has_proc", [True, False], ids=["Linux", "macOS"])
def test_socket_is_the_users_alone_however_long_the_path_is(has_proc, tmp_path, monkeypatch):
    """An address has room for about a hundred bytes; macOS is imitated by taking /proc away."""
    if not has_proc:
        monkeypatch.setattr(owner_socket, "DESCRIPTORS", tmp_path / "none")
    path = tmp_path / ("long" * 50) / "node_0"
    with kvorum.connect(f"file:{path.parent}"), owner_socket.dial(path):
        assert stat.S_IMODE((path / owner_socket.SOCKET).stat().st_mode) == 0o600


def test_file_system_without_sockets_serves_one_process(tmp_path, monkeypatch):
    """Others are refused, instead of waiting for an owner that never listens."""

    def refuse(*_):
        raise OSError(errno.EOPNOTSUPP, "no sockets here")

    monkeypatch.setattr(socket.socket, "bind", refuse)
    program = """
import sys, kvorum
try:
    kvorum.connect(sys.argv[1])
except kvorum.DatabaseInUseError:
    print("in use")
"""
    with kvorum.connect(url := f"file:{tmp_path}?timeout=3600") as db:
        db.set("k", 1)
        assert run(program, url) == ["in use"]


def holder(directory):
    return int(embedded.holder_of(directory))


NO_LOCKS = """
import fcntl, sys, kvorum
from kvorum.embedded import owner_socket
from kvorum.storage import data_directory
fcntl.flock = lambda *_: None
if sys.argv[2] == "another container":
    owner_socket.kernel_lock = data_directory.kernel_lock = lambda _: -1
try:
    with kvorum.connect(sys.argv[1]) as db:
        print(db.increment("k"))
except kvorum.KvorumError as error:
    print(type(error).__name__, "does not answer" in str(error))
"""


@pytest.mark.parametrize("place", ["the same machine", "another container"])
def test_owner_is_joined_where_file_locks_exclude_nobody(place, tmp_path):
    """Its socket answers, even where the kernel's lock does not reach."""
    url = f"file:{tmp_path}"
    with kvorum.connect(url) as db:
        assert run(NO_LOCKS, url, place) == ["1"]
        assert run(NO_LOCKS, f"{url}?exclusive=true", place) == ["DatabaseInUseError False"]
        assert (db.increment("k"), holder(tmp_path)) == (2, os.getpid())


def test_owner_without_a_socket_is_respected_where_file_locks_exclude_nobody(tmp_path):
    """One that is still opening, and one that does not share."""
    with contextlib.closing(owner_socket.Claim.take(tmp_path / "node_0")):
        assert run(NO_LOCKS, f"file:{tmp_path}?timeout=0.1", "the same machine") == ["KvorumError True"]
    with kvorum.connect(f"file:{tmp_path}?exclusive=true"):
        assert run(NO_LOCKS, f"file:{tmp_path}", "the same machine") == ["DatabaseInUseError False"]


def test_program_that_declines_to_own_holds_nobody_up_and_makes_way(tmp_path):
    """It is stopped all the time, which to others is the same as a long call into C."""
    url = f"file:{tmp_path}?timeout=60"
    with owner_of(f"{url}&own=false") as worker:
        assert holder(tmp_path) != worker.pid
        worker.send_signal(signal.SIGSTOP)
        with kvorum.connect(url) as db:
            assert db.increment("k") == 2
            until(lambda: embedded.holder_of(tmp_path) == str(os.getpid()))
            assert db.increment("k") == 3
        worker.send_signal(signal.SIGCONT)
        tell(worker, "print(db.get('k'), flush=True); input()")
        assert worker.stdout.readline() == "3\n"
        assert holder(tmp_path) != worker.pid


@pytest.mark.parametrize(
    "words", [["console", "--port", "0"], ["watch", "--from-version", "0", "--url"]], ids=["console", "watch"]
)
def test_command_that_lasts_is_not_the_owner(words, tmp_path):
    """It may be suspended, or wait for its reader."""
    with kvorum.connect(url := f"file:{tmp_path}") as db:
        with db.watch() as changes:
            words = [str(changes.version) if "--from-version" in words and word == "0" else word for word in words]
        db.set("k", 1)
    with spawn([*KVORUM, *words, url], stdout=subprocess.PIPE) as command:
        try:
            assert command.stdout.readline()
            assert holder(tmp_path) not in (command.pid, os.getpid())
        finally:
            command.kill()
    with kvorum.connect(url) as db:
        assert db.get("k") == 1


@pytest.mark.parametrize("url", ["file:data?own=never", "file:data?own=false&exclusive=true", "kvorum://a?own=false"])
def test_own_is_true_or_false_and_for_shared_directories(url):
    """Any other use is a mistake."""
    with pytest.raises(ValueError, match="own"):
        kvorum.connect(url)


def test_lock_on_a_directory_is_revoked_by_command(tmp_path):
    """The commands make no database where there is none."""

    def lease(*words):
        ended = fork_server.run([*KVORUM, "lease", *words, "--url", f"file:{tmp_path}"])
        return ended.returncode, ended.stdout

    assert lease("list") == (1, "")
    assert not list(tmp_path.iterdir())
    with kvorum.connect(f"file:{tmp_path}") as db:
        assert db.lock("stuck", ttl=600).acquire()
        lease_id, rest = lease("list")[1].split("\t", 1)
        assert rest == "600 s\t1 keys\n"
        assert lease("revoke", lease_id) == (0, "OK\n")
        assert not db.lock("stuck").locked()


def test_reads_go_on_while_the_disk_is_full(tmp_path):
    """But none shows a key whose time is over."""
    with kvorum.connect(url := f"file:{tmp_path}?timeout=60") as db, kvorum.connect(f"{url[:-2]}2") as hasty:
        db.set("k", 1)
        db.set("long", 2, ttl=600)
        node = db.db.client._node._node

        def space(enough):
            node._soon(lambda: node._node.consensus.manager.space_changed(Silence.LOG_FULL, enough))
            until(lambda: node._node.consensus.standing.has_space == enough)

        space(False)
        node._soon(lambda: node._node.consensus.standing.fall_silent(Silence.SYNC_HANGS))  # a read needs no sync
        until(lambda: node._node.consensus.standing.log_hangs)
        assert db.count() == 2
        assert db.run(lambda tr: (tr.get("k"), tr.items())) == (1, [("k", 1), ("long", 2)])
        assert run("import kvorum, sys; print(kvorum.connect(sys.argv[1]).get('k'))", url) == ["1"]
        with pytest.raises(kvorum.KvorumError, match="the disk of this node is full; free space"):
            hasty.set("refused", 1)
        node._soon(lambda: node._node.consensus.standing.end_silence(Silence.SYNC_HANGS))
        space(True)
        db.set("short", 3, ttl=60)
        space(False)
        wall = node._node.consensus.wall_clocks
        machine_ms = wall.machine_ms
        wall.machine_ms = lambda: machine_ms() + 100_000
        assert (db.get("k"), db.get_many(["long", "missing"])) == (1, [2, None])
        for read in (lambda: hasty.get("short"), hasty.count):
            with pytest.raises(kvorum.UnavailableError, match="whose time is over"):
                read()
        space(True)
        assert db.get("short") is None
