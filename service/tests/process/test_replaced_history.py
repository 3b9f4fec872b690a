"""A watch on real nodes, whose directories are replaced behind one address."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import sys

import pytest

import kvorum
from kvorum_client import HistoryGoneError, InvalidRequestError, KvorumClient, WatchRange
from kvorum_client._calls.watch import watch_request


def replace(directory, by):
    shutil.rmtree(directory)
    if by is not None:
        shutil.copytree(by, directory)


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
async def test_blocking_watch_outlasts_a_restart_and_notices_a_revert_and_an_emptied_node(
    make_cluster, tmp_path, algorithm
):
    """Each time the new history is ahead when the watch is read. A damaged point is refused."""
    cluster = make_cluster(1, f'[consensus]\nalgorithm = "{algorithm}"\n').alone()
    node, data, copy = await cluster.serve(), cluster.data_directory(0), tmp_path / "copy"

    async def restart(meanwhile):
        assert await asyncio.to_thread(node.stop) == 0
        meanwhile()
        await cluster.serve()
        for number in range(20):
            db.set("other", number)

    with kvorum.connect(f"kvorum://{node.endpoint}?timeout=60") as db:
        with db.watch("k") as changes:
            await restart(lambda: shutil.copytree(data, copy))
            db.set("k", 1)
            assert next(changes).value == 1
            await restart(lambda: replace(data, copy))
            db.set_many({"k": 2, "other": 0})
            with pytest.raises(HistoryGoneError, match="another one now"):
                changes.next(timeout=60)
        with db.watch("k") as changes:
            await restart(lambda: replace(data, None))
            with pytest.raises(HistoryGoneError):
                changes.next(timeout=60)

    async with KvorumClient([node.endpoint], timeout_s=60) as client:
        for damaged in ("z" * 48, "ab"):
            with pytest.raises(InvalidRequestError, match="pass it on unchanged"):
                await client.caller.call("watch", watch_request([WatchRange(b"", None)], 0, 0, history=damaged))


WATCHER = """
import sys, kvorum
with kvorum.connect(sys.argv[1]) as db, db.watch() as changes:
    print("watching", flush=True)
    try:
        for change in changes:
            print(change.key, flush=True)
    except kvorum.HistoryGoneError:
        print("gone", flush=True)
"""


def test_process_that_shares_a_directory_notices_that_its_files_were_reverted(tmp_path):
    """The watcher stands still meanwhile, or it would take the directory over."""
    node, copy = tmp_path / "data" / "node_0", tmp_path / "copy"
    url = f"file:{node.parent}?timeout=60"
    kvorum.connect(url).close()
    shutil.copytree(node, copy)
    with kvorum.connect(url) as db:
        watcher = subprocess.Popen([sys.executable, "-c", WATCHER, url], stdout=subprocess.PIPE, text=True)
        assert watcher.stdout.readline() == "watching\n"
        db.set("undone", 1)
        assert watcher.stdout.readline() == "undone\n"
        watcher.send_signal(signal.SIGSTOP)
        os.waitpid(watcher.pid, os.WUNTRACED)
    try:
        for file in [each for each in node.rglob("*") if each.is_file()]:
            file.unlink()
        shutil.copytree(copy, node, dirs_exist_ok=True)
        with kvorum.connect(url) as db:
            for number in range(10):
                db.set("new", number)
            watcher.send_signal(signal.SIGCONT)
            assert watcher.stdout.readline() == "gone\n"
    finally:
        watcher.kill()
        watcher.communicate()
