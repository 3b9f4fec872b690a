"""A volume that kvorum has filled, with the default settings but for a short retention, gets its space back."""

from __future__ import annotations

import asyncio
import itertools
import random
import shutil
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import pytest
import rocksdict

import kvorum
from kvorum.config.settings import Cluster, Expiry, Mvcc
from kvorum.restore.directory_snapshot import directory_snapshot
from kvorum.storage.rocksdict_engine import RocksdictEngine
from kvorum_client._base.reserve import Reserved
from tests.support.harness import DEFAULT_SEGMENTS, says
from tests.support.harness import kvorum as command
from tests.support.volumes import fill, small_volume
from tests.support.waiting import until

MEBIBYTE = 1 << 20
VOLUME = 64 * MEBIBYTE
VALUES = random.Random(0)


@pytest.fixture
def volume(tmp_path):
    with small_volume(tmp_path / "volume", VOLUME) as folder:
        yield folder


@pytest.fixture
def retain(monkeypatch):
    """Sets the retention of the directories that are opened next."""

    def retain(seconds):
        mvcc = Mvcc(retention_seconds=seconds)
        monkeypatch.setattr("kvorum.embedded.node._from_environment", lambda: (Cluster(), Expiry(), mvcc))

    return retain


def is_taken(db, count, value_bytes, keys=None, **options):
    try:
        db.set(("page", count % (keys or count + 1)), VALUES.randbytes(value_bytes), **options)
    except (kvorum.QuotaExceededError, kvorum.OutcomeUnknownError) as error:
        # The outcome is unknown if the first attempt met a leader that then withdrew for lack of space.
        assert "the disk is too full" in str(error)  # noqa: PT017 - a refusal is one of two results
        return False
    return True


def write_until_refused(db, value_bytes=100_000, *, must_fit=0, **options):
    """
    The number of writes that were taken.

    Files that wait for their merge count against the room, and RocksDB merges late on a busy machine. So a refusal
    is waited out until more than `must_fit` bytes are written.
    """
    for count in itertools.count():
        write = partial(is_taken, db, count, value_bytes, **options)
        if must_fit and count * value_bytes <= must_fit:
            until(write, f"the volume takes more than {count * value_bytes} bytes")
        elif not write():
            return count
    raise AssertionError


def takes(db, mebibytes):
    """Whether so much fits again; leaves nothing but garbage."""
    with suppress(kvorum.QuotaExceededError):
        for _ in range(mebibytes):
            db.set("probe", VALUES.randbytes(MEBIBYTE))
        return True
    return False


@contextmanager
def volumes_of(cluster):
    with ExitStack() as stack:
        folders = map(cluster.data_directory, range(len(cluster.nodes)))
        yield [stack.enter_context(small_volume(folder, VOLUME, cluster.end)) for folder in folders]


def url_of(cluster):
    return f"kvorum://{','.join(node.endpoint for node in cluster.nodes)}?values=bytes&timeout=60"


def has_free(volume, share):
    return shutil.disk_usage(volume).free > share * VOLUME


@pytest.mark.extended(after=1)
@pytest.mark.parametrize(
    ("way", "value_bytes"),
    [("expiry", 300_000), ("clear", 1_000_000), ("overwritten key", 50_000), ("a third is deleted", 100_000)],
)
def test_directory_that_has_filled_its_volume_opens_and_heals(volume, retain, way, value_bytes):
    """More than half of the volume holds data. The restart stands for the passing of the retention too."""
    url = f"file:{volume}/cache?values=bytes&timeout=60"
    with kvorum.connect(url) as db:
        ttl = {"ttl": 1} if way == "expiry" else {}
        keys = 1 if way == "overwritten key" else None
        count = write_until_refused(db, value_bytes, must_fit=VOLUME / 2, keys=keys, **ttl)
        with db.lock("clean-up"):
            if way == "clear":
                db.clear("page")
            for number in range(0, count, 3) if way == "a third is deleted" else ():
                db.delete(("page", number))

    retain(1)
    with kvorum.connect(url) as db:
        left = {"overwritten key": 1, "a third is deleted": count - len(range(0, count, 3))}.get(way, 0)
        until(lambda: has_free(volume, 0.45 if left > 1 else 0.85), "the space comes back")
        until(lambda: takes(db, 4), "writes are taken again")
        assert db.count("page") == left


def test_full_volume_takes_sessions_within_its_reserve_and_still_heals(volume, retain):
    """An eighth of the headroom is 2 MiB here."""
    url = f"file:{volume}/site?values=bytes&timeout=60"
    sessions = itertools.count()

    def logs_in():
        with suppress(kvorum.QuotaExceededError), Reserved("sessions"):
            return db.set_if_absent(("session", next(sessions)), VALUES.randbytes(10_000))
        return False

    with kvorum.connect(url) as db:
        write_until_refused(db, must_fit=VOLUME / 2)
        until(lambda: not is_taken(db, 0, 10_000) and logs_in(), "a session passes where a page does not")
        while logs_in():
            pass
        until(lambda: has_free(volume, 0.1), "free headroom, of which a running compaction takes a part")
        db.clear("page")

    retain(1)
    with kvorum.connect(url) as db:
        until(lambda: takes(db, 4), "writes are taken again")


def merge_into_one_table(store):
    """As releases up to 0.5.0 left a store. Such a table is too large to be recorded."""
    options = rocksdict.Options(raw_mode=True)
    options.set_target_file_size_base(64 * MEBIBYTE)
    with rocksdict.Rdict(str(store), options, column_families={"default": options}) as rows:
        compaction = rocksdict.CompactOptions()
        compaction.set_bottommost_level_compaction(rocksdict.BottommostLevelCompaction.force())
        rows.compact_range(None, None, compaction)
    assert max(table.stat().st_size for table in store.glob("*.sst")) > 40 * MEBIBYTE


@pytest.mark.extended
def test_directory_of_an_earlier_release_heals_although_its_table_fits_no_merge(tmp_path, retain):
    """The table has 43 MiB, and 12 MiB are free. What is not deleted takes 6 MiB."""
    with kvorum.connect(f"file:{tmp_path}/cache?values=bytes&timeout=60") as db:
        for number in range(150):
            db.set(("page", number), VALUES.randbytes(300_000))
    (current,) = (tmp_path / "cache").rglob("CURRENT")
    merge_into_one_table(current.parent)
    with small_volume(tmp_path / "volume", 100 * MEBIBYTE) as volume:
        url = f"file:{volume}/cache?values=bytes&timeout=60"
        shutil.copytree(tmp_path / "cache", volume / "cache")
        fill(volume, leave=MEBIBYTE)
        kvorum.connect(url).close()  # which trims the log
        fill(volume, leave=12 * MEBIBYTE)
        retain(1)
        with kvorum.connect(url) as db:
            for number in range(20, 150):
                db.delete(("page", number))
            until(lambda: shutil.disk_usage(volume).free > 40 * MEBIBYTE, "the space comes back")
            until(lambda: takes(db, 4), "writes are taken again")
            assert db.count("page") == 20


def test_store_flushes_and_closes_although_no_merge_fits(tmp_path):
    """RocksDB would make the twentieth file wait for a merge for ever."""
    with small_volume(tmp_path / "volume", 16 * MEBIBYTE) as volume:
        engine = RocksdictEngine.open(volume / "store")
        for size in (11 * MEBIBYTE, *[1] * 25):
            batch = engine.batch()
            batch.put(b"first", b"")
            batch.put(b"key %d" % size, VALUES.randbytes(size))
            engine.write(batch)
            engine.flush()
        engine.close()
        engine = RocksdictEngine.open(volume / "store")
        assert len(engine.get(b"key %d" % (11 * MEBIBYTE))) == 11 * MEBIBYTE
        engine.close()


@pytest.mark.extended
def test_snapshot_is_made_of_a_directory_that_has_filled_its_volume(volume):
    """That is how its data moves to a larger one."""
    with kvorum.connect(f"file:{volume}/cache?values=bytes&timeout=60") as db:
        count = write_until_refused(db)
    assert sum(map(len, directory_snapshot(volume / "cache" / "node_0"))) > count * 100_000


def test_directory_goes_on_after_another_program_has_filled_and_freed_the_volume(volume):
    """Meanwhile writes are refused with the reason, and closing does not wait for space."""
    url = f"file:{volume}/cache?values=bytes&timeout=60"
    with kvorum.connect(url) as db:
        filler = fill(volume)
        count = write_until_refused(db, value_bytes=1)
        filler.unlink()
        until(lambda: takes(db, 4), "writes are taken again")
        db.set("last", b"1")
        filler = fill(volume)
    filler.unlink()
    with kvorum.connect(url) as db:
        assert (db.count("page"), db.get("last")) == (count, b"1")


async def test_reads_go_on_after_a_write_that_cannot_be_fenced(volume):
    """Another program has taken the headroom too. Once there is space, the next write settles the cancelled one."""
    async with kvorum.connect_async(f"file:{volume}/cache?values=bytes&timeout=60") as db:
        await db.set("k", b"1")
        filler = fill(volume)
        with suppress(TimeoutError):
            while True:
                await asyncio.wait_for(db.delete_many([(number, "x" * 1000) for number in range(100)]), 2)
        assert await db.get("k") == b"1"
        assert db.client.caller.fence.abandoned
        filler.unlink()
        await db.set("k", b"2")
        assert not db.client.caller.fence.abandoned


@pytest.mark.extended
def test_open_directory_heals_again_and_again(volume, retain):
    """A cache at its limit: writes are refused and taken in turn, and no other error shows."""
    retain(1)
    with kvorum.connect(f"file:{volume}/cache?values=bytes&timeout=60") as db:
        for _ in range(2):
            write_until_refused(db)
            db.clear("page")
            until(lambda: has_free(volume, 0.85), "the space comes back")
            until(lambda: takes(db, 1), "writes are taken again")


def test_write_that_does_not_fit_is_refused_and_smaller_ones_are_taken(tmp_path):
    """It would fit into the log, and then block the store."""
    with small_volume(tmp_path / "volume", 16 * MEBIBYTE) as volume:
        db = kvorum.connect(f"file:{volume}/data?values=bytes&timeout=60")
        with db:
            with pytest.raises(kvorum.QuotaExceededError, match="too full for this write"):
                db.set_many({number: VALUES.randbytes(MEBIBYTE) for number in range(8)})
            db.set("small", b"1")
            assert list(db.items()) == [("small", b"1")]


@pytest.mark.extended
@pytest.mark.parametrize("nodes", [1, 3])
async def test_cluster_that_has_filled_its_volume_restarts_and_heals(make_cluster, nodes):
    """Each node has a volume of its own, and all fill up together."""
    cluster = make_cluster(nodes, DEFAULT_SEGMENTS, patient=False)
    with volumes_of(cluster) as volumes:
        await cluster.serve()
        with kvorum.connect(url_of(cluster)) as db:
            count = await asyncio.to_thread(write_until_refused, db, must_fit=VOLUME / 2)
            db.delete(("page", count))  # the last write, whose outcome may be unknown
            cluster.kill()
            for node in cluster.nodes:
                node.environment["KVORUM_MVCC__RETENTION_SECONDS"] = "1"
            cluster.start()
            assert db.count("page") == count
            db.clear("page")
            until(lambda: all(has_free(volume, 0.8) for volume in volumes), "the space comes back")
            until(lambda: takes(db, 4), "writes are taken again")


async def test_leader_with_other_files_on_its_volume_stops_no_cluster(make_cluster):
    """The followers have room, so the leader takes writes although it has less than its headroom."""
    cluster = make_cluster(settings=DEFAULT_SEGMENTS, patient=False)
    with volumes_of(cluster) as volumes:
        fill(volumes[cluster.nodes.index(await cluster.serve())], leave=VOLUME // 16)
        with kvorum.connect(url_of(cluster)) as db:
            db.set_many({number: VALUES.randbytes(MEBIBYTE) for number in range(6)})
            assert takes(db, 4)


async def test_reclaim_on_a_disk_that_other_files_have_filled_says_so(make_cluster):
    """The node has withdrawn, so it sweeps nothing."""
    cluster = make_cluster(1, settings=DEFAULT_SEGMENTS, patient=False)
    with volumes_of(cluster) as [volume]:
        node = await cluster.serve()
        fill(volume, leave=MEBIBYTE)
        await says(node, "a disk has less free space than database.reserve_bytes")
        done = await asyncio.to_thread(command, "reclaim", "--url", cluster.url, "--timeout", "1")
        assert "waits for free space on the disk" in done.stdout


async def test_store_behind_a_link_fills_its_own_disk_and_gets_the_space_back(make_cluster, volume):
    """The data directory and the log lie on a large disk."""
    cluster = make_cluster(1, settings=DEFAULT_SEGMENTS, patient=False)
    [node] = cluster.nodes
    node.environment["KVORUM_MVCC__RETENTION_SECONDS"] = "1"
    cluster.data_directory(0).mkdir(parents=True)
    (cluster.data_directory(0) / "state").symlink_to(volume)
    await cluster.serve()
    with kvorum.connect(url_of(cluster)) as db:
        write_until_refused(db, must_fit=VOLUME // 2)
        until(lambda: has_free(volume, 0.1), "free headroom")
        db.clear("page")
        until(lambda: takes(db, 4), "writes are taken again")
