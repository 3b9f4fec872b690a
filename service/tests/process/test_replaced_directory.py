"""A data directory is deleted, renamed or replaced by a copy while it is open: its owner stops, and harms nothing."""

from __future__ import annotations

import asyncio
import itertools
import random
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import kvorum
from kvorum.core.errors import KvorumError as ServerError
from tests.process.procfs import open_files
from tests.support.harness import Writers, write
from tests.support.programs import owner_of
from tests.support.waiting import until

LOST = "was deleted or moved"
ROUTE = "/proc/self"


def contents(directory):
    return {path.relative_to(directory): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def move_into(target, source):
    for entry in source.iterdir():
        entry.rename(target / entry.name)


def rename_the_directory(live, copy, aside):
    live.rename(aside)
    copy.rename(live)


def rename_the_node(live, copy, aside):
    aside.mkdir()
    (live / "node_0").rename(aside / "node_0")
    (copy / "node_0").rename(live / "node_0")


def exchange_the_contents(live, copy, aside):
    (aside / "node_0").mkdir(parents=True)
    move_into(aside / "node_0", live / "node_0")
    move_into(live / "node_0", copy / "node_0")


def delete_the_directory(live, copy, _aside):
    until(lambda: shutil.rmtree(live, ignore_errors=True) or not live.exists())  # the owner may add a file meanwhile
    copy.rename(live)


SWAPS = [rename_the_directory, rename_the_node, exchange_the_contents, delete_the_directory]


@pytest.fixture
def directories(tmp_path):
    """A database, yesterday's copy of it, and a free name."""
    live, copy = tmp_path / "live", tmp_path / "copy"
    with kvorum.connect(f"file:{live}") as db:
        db.set("written", "yesterday")
    shutil.copytree(live, copy)
    return live, copy, tmp_path / "aside"


def holds_only_yesterday(directory):
    with kvorum.connect(f"file:{directory}?timeout=60") as db:
        assert list(db.items()) == [("written", "yesterday")]
        db.set("written", "today")


@pytest.mark.extended(after=3)
@pytest.mark.parametrize("seed", range(12))
def test_swap_at_a_random_moment_harms_neither_directory(directories, monkeypatch, seed):
    """Writes, flushes, compactions and new segments are under way. In some seeds the owner does not look in time."""
    chance, swap, (live, copy, aside) = random.Random(seed), SWAPS[seed % len(SWAPS)], directories
    monkeypatch.setattr("kvorum.space.sizes.EMBEDDED_SEGMENT_BYTES", 1)
    monkeypatch.setattr("kvorum.app.node.LOOK_S", (0.25, 0.001, 3600)[seed % 3])
    before, acknowledged, swapped = contents(copy), {}, threading.Event()
    db = kvorum.connect(f"file:{live}?values=bytes&timeout=60&exclusive={str(seed < 6).lower()}")
    owner = db.db.client._node
    engine = (owner if seed < 6 else owner._node)._node.engine

    def write_until_it_fails(writer):
        values = random.Random(f"{seed} {writer}")
        for number in itertools.count():
            value, is_late = values.randbytes(values.choice((10, 3000, 40_000))), swapped.is_set()
            try:
                db.set((writer, number), value)
            except kvorum.KvorumError as error:
                return str(error)
            assert not is_late, "a write was acknowledged although it began after the swap"
            acknowledged[writer, number] = value
        raise AssertionError

    def flush_and_compact():
        with suppress(ServerError):
            while not all(writer.done() for writer in writers):
                engine.flush()
                engine.compact()

    with ThreadPoolExecutor(3) as threads, suppress(ServerError), db:
        writers = [threads.submit(write_until_it_fails, number) for number in range(2)]
        upkeep, writes = threads.submit(flush_and_compact), chance.randrange(1, 150)
        until(lambda: len(acknowledged) >= writes or writers[0].done(), pause=0.001)
        swap(live, copy, aside)
        swapped.set()
        errors = [writer.result() for writer in writers]
        upkeep.result()

    assert all(LOST in error and ROUTE not in error for error in errors), errors
    assert contents(live) == before
    holds_only_yesterday(live)
    if aside.exists():
        with kvorum.connect(f"file:{aside}?values=bytes&timeout=60") as original:
            assert original.get_many(list(acknowledged)) == list(acknowledged.values())


@pytest.mark.parametrize("swap", SWAPS)
def test_program_opens_the_replacement_at_once(directories, monkeypatch, swap):
    """Its former node has not noticed the swap, and has writes to flush."""
    live, copy, aside = directories
    monkeypatch.setattr("kvorum.app.node.LOOK_S", 3600)
    with kvorum.connect(f"file:{live}") as former:
        former.set("unflushed", 1)
        swap(live, copy, aside)
        holds_only_yesterday(live)
        with pytest.raises(kvorum.DatabaseFailedError, match=LOST):
            former.get("unflushed")


@pytest.mark.parametrize("swap", SWAPS)
def test_other_process_does_not_take_over_the_copy(directories, swap):
    """It would go on with yesterday's data, as if nothing had happened."""
    live, copy, aside = directories
    before = contents(copy)
    with owner_of(f"file:{live}"), kvorum.connect(f"file:{live}?timeout=60") as db:
        assert db.get("k") == 1
        swap(live, copy, aside)
        with pytest.raises(kvorum.KvorumError, match=LOST):
            db.set("late", 1)
    assert contents(live) == before


def test_files_replaced_one_by_one_are_not_flushed_over(directories, monkeypatch):
    """The directories stay, as with rsync --delete."""
    live, copy, _ = directories
    monkeypatch.setattr("kvorum.app.node.LOOK_S", 3600)
    db = kvorum.connect(f"file:{live}")
    db.set("unflushed", 1)
    for path in contents(live):
        (live / path).unlink()
    shutil.copytree(copy, live, dirs_exist_ok=True)
    with pytest.raises(ServerError, match=LOST):
        db.close()
    assert contents(live) == contents(copy)


def test_store_that_is_replaced_alone_stops_its_owner_and_is_filled_from_the_log(directories, monkeypatch):
    """The log has stayed, and has every write."""
    live, copy, aside = directories
    monkeypatch.setattr("kvorum.app.node.LOOK_S", 3600)
    db = kvorum.connect(f"file:{live}")
    db.set("written", "today")
    (live / "node_0" / "state").rename(aside)
    (copy / "node_0" / "state").rename(live / "node_0" / "state")
    with pytest.raises(ServerError, match=LOST):
        db.close()
    with kvorum.connect(f"file:{live}") as db:
        assert db.get("written") == "today"


def test_closed_database_keeps_no_descriptor_of_its_directory(tmp_path):
    """A program may open thousands of them."""
    with kvorum.connect(f"file:{tmp_path}/data") as db:
        db.set("k", 1)
    assert [target for target in open_files() if target.startswith(str(tmp_path))] == []


async def test_node_whose_directory_is_replaced_stops_and_both_directories_open(make_cluster, tmp_path):
    """The node is killed by nobody: it ends by itself, under writes that make it flush."""
    cluster = make_cluster(nodes=1, settings="[rocksdb]\nwrite_buffer_size_mb = 1\n[wal]\nsegment_bytes = 1048576\n")
    node, live = await cluster.serve(), cluster.data_directory(0)
    yesterday = await write(node, 20)
    await asyncio.to_thread(node.stop)
    before = contents(copy := shutil.copytree(live, tmp_path / "copy"))
    await cluster.serve()

    async with Writers([node], 4, b"today") as writers:
        await writers.acknowledged(200)
        rename_the_directory(live, copy, tmp_path / "aside")
        assert await asyncio.to_thread(node.wait) != 0

    assert (LOST in node.last_words, ROUTE in node.last_words) == (True, False), node.last_words
    assert contents(live) == before
    await cluster.serve()
    await cluster.holds(yesterday)
    await asyncio.to_thread(node.stop)
    rename_the_directory(live, tmp_path / "aside", copy)
    await cluster.serve()
    await cluster.holds(yesterday | writers.outcomes.acknowledged)
