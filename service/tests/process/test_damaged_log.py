"""A bit flips in the last group of a node's log: the node says so, and an operator may give the group up."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from kvorum.storage.wal.inspect import inspect_log
from tests.support.harness import Cluster, kvorum, write

if TYPE_CHECKING:
    from collections.abc import Callable


@pytest.mark.parametrize("is_linked", [False, True], ids=["plain", "behind a link"])
async def test_node_with_a_damaged_last_group_starts_only_once_it_was_given_up(
    make_cluster: Callable[..., Cluster], tmp_path, is_linked
) -> None:
    """Nothing is dropped silently: the node ends and names the next step; afterwards it has all but that group."""
    cluster = make_cluster(nodes=1)
    node = await cluster.serve()
    written = await write(node, 20)
    node.kill()
    log = cluster.data_directory(0) / "log"
    if is_linked:
        log.symlink_to(log.rename(tmp_path / "other disk"))
    segment = inspect_log(log).segments[-1]
    with segment.path.open("r+b") as file:
        file.seek(segment.used_bytes - 1)
        last = file.read(1)[0]
        file.seek(segment.used_bytes - 1)
        file.write(bytes([last ^ 1]))

    node.start()
    assert node.wait() != 0
    assert "one flipped bit explains it; rebuild this member from its peers" in node.last_words
    assert kvorum("wal", "repair", str(log)).returncode == 2
    repaired = kvorum("wal", "repair", str(log), "--drop-last-group")
    assert repaired.returncode == 0, repaired.stderr
    assert "cut a damaged group" in repaired.stdout

    node.start()
    await cluster.ready()
    # One group holds the latest write of each of the two writers at most.
    await cluster.holds(dict(list(written.items())[:-2]))
    await write(node, 5, b"again")
