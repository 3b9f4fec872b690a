"""A data directory without a node gives away all that it holds, and is afterwards what it was."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

import pytest

from kvorum.core.cluster import Configuration, Member
from kvorum.core.codec import TAG_BYTES, encode_operation
from kvorum.core.entries import Entry, EntryBatch, EntryKind, HardState
from kvorum.core.errors import StartupError, StorageFailedError
from kvorum.core.operations import Mutation, MutationKind
from kvorum.restore.directory_snapshot import directory_snapshot
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.upkeep.transfer import Import
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.rocksdict_engine import RocksdictEngine
from kvorum.storage.wal.recovery import recover
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum_sim.memory_engine import MemoryEngine

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from kvorum.core.snapshot import Manifest

CLUSTER = b"c" * 16
MEMBERS = Configuration.of(Member(node, f"node{node}:1", f"peer{node}:1", incarnation=7) for node in range(3))
VOTE = HardState(4, 2)
WRITTEN = 50
APPLIED = 20


def entry(index: int) -> Entry:
    """The first configuration, then one key each."""
    if index == 1:
        return Entry.create(1, 1, EntryKind.CONFIGURATION, 0, MEMBERS.encode())
    mutation = Mutation(MutationKind.SET, b"", b"key%d" % index, b"value%d" % index)
    return Entry.create(index, 3, EntryKind.COMMAND, 100 + index, bytes(TAG_BYTES) + encode_operation(mutation))


async def fill(path: Path, applied: int = APPLIED) -> None:
    """What a node leaves whose log goes on behind its store."""
    entries = [entry(index) for index in range(1, WRITTEN + 1)]
    directory = DataDirectory.open(path)
    directory.set_cluster_id(CLUSTER)
    loop = asyncio.get_running_loop()
    log = SegmentedLog.open(directory.log_path, run_on_loop=loop.call_soon_threadsafe, fail=lambda _: None)
    log.start(lambda _: None, lambda _: None)
    log.append(1, VOTE, EntryBatch(entries))
    await log.stop()
    engine = RocksdictEngine.open(directory.state_path)
    KvStoreExecutor(engine).apply_group(entries[:applied])
    engine.close()
    directory.close()


def restored(chunks: Iterable[bytes]) -> tuple[Manifest, KvStoreExecutor]:
    """What somebody gets who reads the snapshot."""
    engine = MemoryEngine()
    incoming = Import(engine)
    for chunk in chunks:
        for _ in incoming.take(chunk):
            pass
    assert incoming.check.finished
    assert incoming.check.manifest is not None
    return incoming.check.manifest, KvStoreExecutor(engine)


@pytest.mark.slow
@pytest.mark.parametrize("applied", [0, APPLIED, WRITTEN])
async def test_directory_snapshot_holds_the_whole_log(tmp_path: Path, applied: int) -> None:
    """However little of it the store had, every entry is in it, and the manifest describes the last one."""
    await fill(tmp_path, applied)
    manifest, executor = restored(directory_snapshot(tmp_path))

    assert (manifest.cluster_id, manifest.index, manifest.term, manifest.time_ms) == (CLUSTER, WRITTEN, 3, 150)
    assert manifest.members == MEMBERS
    assert executor.applied_index == WRITTEN
    for index in range(2, WRITTEN + 1):
        assert executor.get(b"", b"key%d" % index) == b"value%d" % index


@pytest.mark.slow
async def test_directory_snapshot_ends_where_it_is_told(tmp_path: Path) -> None:
    """So the state before an entry that no node can apply is not lost; what the store is beyond cannot be undone."""
    await fill(tmp_path)
    manifest, executor = restored(directory_snapshot(tmp_path, 30))

    assert (manifest.index, manifest.term, manifest.time_ms, manifest.members) == (30, 3, 130, MEMBERS)
    assert executor.applied_index == 30
    assert (executor.get(b"", b"key30"), executor.get(b"", b"key31")) == (b"value30", None)
    for beyond in (APPLIED - 1, WRITTEN + 1):
        with pytest.raises(StartupError, match=f"up to {APPLIED} already.*ends at {WRITTEN}"):
            next(directory_snapshot(tmp_path, beyond))


@pytest.mark.slow
async def test_directory_snapshot_leaves_store_and_log_as_they_were(tmp_path: Path) -> None:
    """The end of the log may never have been committed: a node that starts here again must not show it."""
    await fill(tmp_path)
    before = recover(tmp_path / "log").state.recovered(0, ())
    for _ in range(2):
        restored(directory_snapshot(tmp_path))

    after = recover(tmp_path / "log").state.recovered(0, ())
    assert after == before
    assert after.hard_state == VOTE
    directory = DataDirectory.open(tmp_path)
    assert directory.cluster_id == CLUSTER
    assert [path.name for path in tmp_path.glob("state*")] == ["state"]
    engine = RocksdictEngine.open(directory.state_path)
    executor = KvStoreExecutor(engine)
    assert executor.applied_index == APPLIED
    assert executor.get(b"", b"key%d" % WRITTEN) is None
    engine.close()
    directory.close()


async def test_directory_snapshot_of_a_directory_in_use_is_refused(tmp_path: Path) -> None:
    """A node that runs there is asked over HTTP; nothing of it is touched."""
    await fill(tmp_path)
    directory = DataDirectory.open(tmp_path)
    with pytest.raises(StartupError, match="in use by process"):
        next(directory_snapshot(tmp_path))
    directory.close()


@pytest.mark.slow
async def test_directory_snapshot_without_a_lock_file_finds_the_node_that_runs(tmp_path: Path) -> None:
    """Somebody has removed the lock file as a stale one: the log that the node writes must stay as it is."""
    await fill(tmp_path)
    directory = DataDirectory.open(tmp_path)
    engine = RocksdictEngine.open(directory.state_path)
    (tmp_path / "kvorum.lock").unlink()
    [segment] = (tmp_path / "log").glob("*[0-9]*")
    with segment.open("r+b") as file:
        file.seek(-8, os.SEEK_END)
        file.write(b"unsynced")
    before = segment.read_bytes()
    with pytest.raises(StorageFailedError, match="another process uses it"):
        next(directory_snapshot(tmp_path))

    assert segment.read_bytes() == before
    engine.close()
    directory.close()


async def test_directory_snapshot_of_something_else_is_refused(tmp_path: Path) -> None:
    """No directory is made where there was none; one level too high, the text names those below."""
    await fill(tmp_path / "data" / "node_0")
    with pytest.raises(StartupError, match="it holds node_0"):
        next(directory_snapshot(tmp_path / "data"))
    with pytest.raises(StartupError, match="is no data directory"):
        next(directory_snapshot(tmp_path / "nowhere"))
    assert not (tmp_path / "nowhere").exists()
    DataDirectory.open(tmp_path / "new").close()
    with pytest.raises(StartupError, match="holds no data"):
        next(directory_snapshot(tmp_path / "new"))


async def test_directory_snapshot_of_parts_that_do_not_fit_is_refused(tmp_path: Path) -> None:
    """A store copied later than the log beside it ends behind it."""
    await fill(tmp_path)
    engine = RocksdictEngine.open(tmp_path / "state")
    KvStoreExecutor(engine).apply_group([entry(index) for index in range(APPLIED + 1, WRITTEN + 5)])
    engine.close()
    with pytest.raises(StorageFailedError, match="do not belong together"):
        next(directory_snapshot(tmp_path))
