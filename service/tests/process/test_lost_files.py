"""Files of a node are deleted or damaged: it stops, and names the cause and the next step."""

from __future__ import annotations

import shutil
import sys
from typing import TYPE_CHECKING

import pytest

from kvorum.core.errors import StorageFailedError
from kvorum_client.database import connect_async
from tests.support.fork_server import run
from tests.support.harness import kvorum, write

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.harness import Cluster


async def test_node_stops_without_its_log_and_does_not_start_without_its_store(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """With the files back in their place, nothing is lost."""
    cluster = make_cluster(nodes=1)
    node = await cluster.serve()
    written = await write(node, 20)
    directory = cluster.data_directory(0)

    (directory / "log").rename(tmp_path / "log")
    assert node.wait() != 0
    assert "was deleted or moved while the node ran" in node.last_words
    (tmp_path / "log").rename(directory / "log")

    (directory / "state").rename(tmp_path / "state")
    node.start()
    assert node.wait() != 0
    assert "files of the data directory were deleted or replaced" in node.last_words
    (tmp_path / "state").rename(directory / "state")

    node.start()
    await cluster.ready()
    await cluster.holds(written)


async def test_verify_says_that_a_store_is_damaged(make_cluster: Callable[..., Cluster]) -> None:
    """The node stops, as it does if a client reads that block."""
    cluster = make_cluster(nodes=1, settings="[http]\nenabled = true\n")
    node = await cluster.serve()
    await write(node, 2000)
    node.stop()
    table = max(cluster.data_directory(0).glob("state/*.sst"), key=lambda path: path.stat().st_size)
    with table.open("r+b") as file:
        file.seek(table.stat().st_size // 2)
        file.write(b"XXXXXXXX")
    node.start()
    await cluster.ready()

    done = kvorum("verify", "--endpoints", node.endpoint)

    assert (done.returncode, "its store is damaged; kvorum status" in done.stderr) == (1, True), done
    assert node.wait() != 0


def test_embedded_database_whose_directory_is_deleted_fails_and_can_be_opened_again(tmp_path: Path) -> None:
    """The program goes on."""
    program = """
import shutil, sys, threading, kvorum
db = kvorum.connect(f"file:{sys.argv[1]}?timeout=60")
shutil.rmtree(sys.argv[1])
try:
    while True:
        db.set("x", 1)
except kvorum.KvorumError:
    db.close()
assert "kvorum-log" not in [thread.name for thread in threading.enumerate()]
print(kvorum.connect(f"file:{sys.argv[1]}").get("x"))
"""
    ended = run([sys.executable, "-c", program, tmp_path / "data"])
    assert (ended.returncode, ended.stdout) == (0, "None\n"), ended.stderr
    assert "was deleted or moved" in ended.stderr


async def test_embedded_database_that_fails_while_it_is_closed_raises_the_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The store cannot be flushed, and the node has not noticed anything before."""
    monkeypatch.setattr("kvorum.app.node.LOOK_S", 3600)
    db = connect_async(f"file:{tmp_path}/data")
    await db.set("x", 1)
    shutil.rmtree(tmp_path / "data")
    with pytest.raises(StorageFailedError, match="was deleted or moved"):
        await db.close()
