"""A mirror through what needs real processes: forks, a restore, lost history and revoked rights."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import subprocess

import pytest

import kvorum
from tests.support.harness import administer, restore, save
from tests.support.programs import PYTHON, owner_of
from tests.support.waiting import eventually, until

FORKS = """
import asyncio, gc, os, signal, sys, time, kvorum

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

def begins_current():
    number = db.increment("k")
    time.sleep(0.01)
    assert mirror["k"] == number
    follows()
    mirror.close()

db = kvorum.connect(sys.argv[1])
db.set("k", 0)
mirror = db.mirror()
in_child(begins_current)
follows()

async def follows_async():
    number = await async_db.increment("k")
    while async_mirror["k"] != number:
        await asyncio.sleep(0.01)

loop, async_db = asyncio.new_event_loop(), kvorum.connect_async(sys.argv[1])
async_mirror = loop.run_until_complete(async_db.mirror())
in_child(lambda: asyncio.run(follows_async()))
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


@pytest.mark.parametrize("kind", ["node", "file"])
async def test_mirror_goes_on_in_parent_and_child(kind, make_cluster, tmp_path):
    """Blocking and async. A child that closes its mirror leaves the watch of its parent alone."""
    url = f"file:{tmp_path}/db" if kind == "file" else f"kvorum://{(await make_cluster(nodes=1).serve()).endpoint}"

    ended = await asyncio.to_thread(subprocess.run, [*PYTHON, FORKS, url], capture_output=True, text=True, timeout=120)

    assert ended.returncode == 0, ended.stderr
    assert "stays with the process that opened it" in ended.stdout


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
