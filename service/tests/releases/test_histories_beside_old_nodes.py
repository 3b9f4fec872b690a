"""Watches and mirrors while their nodes change between 0.7.0, which names no histories, and today's release."""

from __future__ import annotations

import asyncio
import shutil

import pytest

import kvorum
from tests.releases.released import SEVENTH, TODAY
from tests.support.waiting import eventually


async def restart(cluster, release, meanwhile=lambda: None):
    assert await asyncio.to_thread(cluster.nodes[0].stop) == 0
    meanwhile()
    cluster.nodes[0].program = release.program
    await cluster.serve()


def revert(cluster, copy):
    shutil.rmtree(cluster.data_directory(0))
    shutil.copytree(copy, cluster.data_directory(0))


@pytest.mark.extended
async def test_upgrade_and_rollback_are_no_other_history_but_a_copy_from_before_them_is(make_cluster, tmp_path):
    """The old release replays today's entries, and applies a term that today's row does not list."""
    cluster, copy = make_cluster(1, f"[cluster]\nversion_max = {SEVENTH.cluster_version}\n"), tmp_path / "copy"
    cluster.nodes[0].program = SEVENTH.program
    await cluster.serve()
    async with kvorum.connect_async(f"{cluster.url}?timeout=60") as db, db.watch("k") as changes:
        await restart(cluster, TODAY, lambda: shutil.copytree(cluster.data_directory(0), copy))
        for number, release in enumerate([SEVENTH, TODAY]):
            await db.set("k", number)
            assert (await changes.next(timeout=60)).value == number
            await restart(cluster, release)
        await db.set("k", "last")
        assert (await changes.next(timeout=60)).value == "last"

        await restart(cluster, TODAY, lambda: revert(cluster, copy))
        with pytest.raises(kvorum.HistoryGoneError):
            await changes.next(timeout=60)


@pytest.mark.extended
async def test_mirror_notices_a_revert_on_an_old_node(make_cluster, tmp_path):
    """The new history passes the mirror's version."""
    cluster, copy = make_cluster(1), tmp_path / "copy"
    cluster.nodes[0].program = SEVENTH.program
    await cluster.serve()
    await restart(cluster, SEVENTH, lambda: shutil.copytree(cluster.data_directory(0), copy))
    async with kvorum.connect_async(f"{cluster.url}?timeout=60") as db:
        await db.set("undone", 1)
        async with db.mirror() as mirror:
            await restart(cluster, SEVENTH, lambda: revert(cluster, copy))
            for number in range(10):
                await db.set("new", number)
            await eventually(lambda: mirror == {"new": 9}, "the mirror shows the new history alone")
