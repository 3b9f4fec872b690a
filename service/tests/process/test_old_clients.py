"""Clients of the predecessor, unchanged, at a real node: every reply is one that they can read."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.process.old_client import OldClient, commit, get_range, keys, snapshot_get_range
from tests.support.wire import get_read_version

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster


@pytest.mark.essential
async def test_old_client_reads_every_reply_to_versionstamped_commits_and_cut_ranges(
    make_cluster: Callable[..., Cluster],
) -> None:
    """No reply holds a binary field that it does not know: generated keys and values, or the key of the next page."""
    cluster = make_cluster(1).alone()
    node = await cluster.serve()
    operations = [
        (b"SET_VERSIONSTAMPED_KEY", b"\xfe" + bytes(10), b"v"),
        (b"SET_VERSIONSTAMPED_VALUE", b"\xffkey", b"\xfe" + bytes(10)),
    ]
    async with await OldClient.open(node.port) as client:
        for _ in range(20):
            assert (await client.call(commit(operations)))[1] is True
        version = (await node.call(get_read_version())).number(1)
        for call in (get_range(b"\xfe", b"\xff", 10), snapshot_get_range(b"\xfe", b"\xff", version, 10)):
            reply = await client.call(call)
            assert (10, True) == (len(keys(reply)), reply[4])
        assert 20 == len(keys(await client.call(get_range(b"\xfe", b"\xff"))))
