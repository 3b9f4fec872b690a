"""A mirror through what needs real processes: forks, a restore, lost history and revoked rights."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import shutil
import signal
import subprocess

import pytest

import kvorum
from tests.support.harness import administer, restore, save
from tests.support.programs import PYTHON, owner_of
from tests.support.waiting import eventually, until

FORKS = """
import asyncio, gc, os, signal, sys, time, kvorum
from concurrent.futures import ThreadPoolExecutor
from kvorum_client.database.watches import mirror_feed
from kvorum_client.database.opening.loop_thread import loop_thread

def in_child(work):
    if not (pid := os.fork()):
        signal.alarm(100)
        work()
        gc.collect()
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0

def follows():
    number = db.increment("k")
    while mirror["k"] != number:
        time.sleep(0.01)

def closes_its_own():
    follows()
    mirror.close()

def reads_on_the_clients_loop():
    async def read():
        return mirror["k"]
    number = db.increment("k")
    time.sleep(0.01)
    assert loop_thread().call(read()) == number
    mirror.refresh()
    follows()

def each_thread_begins_current():
    number = db.increment("k")
    time.sleep(0.01)
    with ThreadPoolExecutor(4) as threads:
        assert [*threads.map(mirror.get, "kkkk")] == [number] * 4

mirror_feed.FORK_SILENCE_S = 60
db = kvorum.connect(sys.argv[1])
db.set("k", 0)
mirror = db.mirror()
for work in (closes_its_own, reads_on_the_clients_loop, each_thread_begins_current):
    in_child(work)
follows()

async def follows_async():
    number = await async_db.increment("k")
    while async_mirror["k"] != number:
        await asyncio.sleep(0.01)

def async_mirror_begins_current():
    number = db.increment("k")
    time.sleep(0.01)
    assert async_mirror["k"] == number
    in_child(lambda: asyncio.run(follows_async()))
    asyncio.run(follows_async())

loop, async_db = asyncio.new_event_loop(), kvorum.connect_async(sys.argv[1])
async_mirror = loop.run_until_complete(async_db.mirror())
in_child(async_mirror_begins_current)
loop.run_until_complete(follows_async())

def is_refused():
    time.sleep(0.01)
    try:
        in_memory.get("k")
    except RuntimeError as error:
        print(error, flush=True)

in_memory = kvorum.connect("memory:").mirror()
in_child(is_refused)
"""


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("kind", ["node", "file"])
async def test_mirror_goes_on_in_parent_and_child(kind, make_cluster, tmp_path):
    """Blocking and async. A child that closes its mirror leaves the watch of its parent alone."""
    url = f"file:{tmp_path}/db" if kind == "file" else f"kvorum://{(await make_cluster(nodes=1).serve()).endpoint}"

    ended = await asyncio.to_thread(subprocess.run, [*PYTHON, FORKS, url], capture_output=True, text=True, timeout=120)

    assert ended.returncode == 0, ended.stderr
    assert "stays with the process that opened it" in ended.stdout


MODEL = """
import json, logging, os, sys, time, kvorum

logging.disable(logging.WARNING)
mirror = kvorum.connect(sys.argv[1]).mirror()
print(flush=True)
while line := os.read(0, 100).strip():
    if line == b"fork":
        if os.fork():
            os._exit(0)
        time.sleep(0.01)
    while line == b"refresh":
        try:
            mirror.refresh()
            break
        except kvorum.UnavailableError:
            pass
    print(json.dumps([os.getpid(), [*mirror.items()]]), flush=True)
"""


async def test_mirror_shows_only_states_that_existed(make_cluster, tmp_path):
    """Through large clears, forks in an outage, and a directory that is put back while the reader is paused."""
    cluster, chance = make_cluster(nodes=1), random.Random(1)
    node, directory, url = await cluster.serve(), cluster.data_directory(0), f"{cluster.url}?timeout=60"

    def ask(command):
        reader.stdin.write(command)
        pid, items = json.loads(reader.stdout.readline())
        return pid, dict(items)

    def write():
        first = chance.randrange(1200)
        for change in (
            lambda: db.set_many({key: chance.random() for key in range(first, first + 1500)}),
            lambda: db.run(lambda tr: tr.clear(begin=first + 100, end=first + 1400)),
            *[lambda: db.set(chance.randrange(3000), 0)] * 3,
        ):
            change()
        return dict(db.items())

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with kvorum.connect(url) as db, subprocess.Popen([*PYTHON, MODEL, url], **pipes) as reader:
        reader.stdout.readline()
        stored = write()
        assert ask(b"refresh")[1] == stored
        node.kill()
        shutil.copytree(directory, tmp_path / "copy")
        assert ask(b"fork")[1] == stored
        node.start()
        undone = write()
        pid, shown = ask(b"refresh")
        assert shown == undone

        os.kill(pid, signal.SIGSTOP)
        try:
            node.kill()
            shutil.rmtree(directory)
            shutil.move(tmp_path / "copy", directory)
            node.start()
            write()
            stored = write()
        finally:
            os.kill(pid, signal.SIGCONT)
        assert ask(b"read")[1] in (undone, stored)
        assert ask(b"refresh")[1] == stored


def test_mirror_outlives_the_owner_of_its_directory(tmp_path):
    """This process takes the directory over."""
    url = f"file:{tmp_path}/db?timeout=60"
    with owner_of(url) as owner, kvorum.connect(url) as db, db.mirror() as mirror:
        owner.kill()
        assert mirror == {"k": 1}
        db.set("k", 2)
        until(lambda: mirror == {"k": 2})


async def test_mirror_goes_back_with_a_restore(make_cluster, tmp_path):
    """The second restore of one file may begin below the versions of the first. Only a refresh notices that soon."""
    cluster = make_cluster(nodes=1)
    node = await cluster.serve()
    async with kvorum.connect_async(f"{cluster.url}?timeout=60") as db, db.mirror() as mirror:
        await db.set("k", "saved")
        await save(tmp_path / "saved", "-e", node.endpoint)
        for is_second in (False, True):
            await db.set_many({"k": "later", "new": 1})
            await eventually(lambda: "new" in mirror)
            node.kill()
            shutil.rmtree(cluster.data_directory(0))
            await restore(tmp_path / "saved", cluster)
            if is_second:
                await mirror.refresh()
            await eventually(lambda: mirror == {"k": "saved"})


async def test_mirror_loads_again_when_its_history_is_gone(make_cluster):
    """Blocking calls keep the mirror's event loop from running meanwhile."""
    cluster = make_cluster(nodes=1, settings="[mvcc]\nretention_seconds = 1\n")
    await cluster.serve()

    def is_gone(version):
        writer.set("other", 1)
        try:
            next(writer.watch("other", from_version=version))
        except kvorum.HistoryGoneError:
            return True
        return False

    with kvorum.connect(cluster.url) as writer:
        writer.set(("m", "old"), 1)
        async with kvorum.connect_async(cluster.url) as db, db.mirror("m") as mirror:
            writer.set(("m", "new"), 1)
            writer.delete(("m", "old"))
            version = writer.watch().version
            until(lambda: is_gone(version))

            await eventually(lambda: mirror == {("m", "new"): 1})


async def test_mirror_is_unreadable_while_its_right_is_revoked(make_cluster):
    """A new grant brings it back without a call."""
    cluster = make_cluster(nodes=1, settings="[cluster]\nform_closed = true\n")
    cluster.start()
    node = await cluster.leader()

    def is_readable():
        with contextlib.suppress(kvorum.PermissionDeniedError):
            return mirror == {}
        return False

    await administer(node, "grant", "anonymous", "read", "--everything")
    async with kvorum.connect_async(cluster.url) as db, db.mirror() as mirror:
        assert is_readable()
        await administer(node, "revoke", "anonymous", "read", "--everything")
        await eventually(lambda: not is_readable())
        await administer(node, "grant", "anonymous", "read", "--everything")
        await eventually(is_readable)
