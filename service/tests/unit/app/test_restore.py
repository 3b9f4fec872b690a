"""A data directory made from a snapshot: a cluster of its own, above every old version, whole or not there at all."""

from __future__ import annotations

import time
from contextlib import closing
from typing import TYPE_CHECKING

import pytest

from kvorum.core.cluster import Configuration, Member
from kvorum.core.codec import TAG_BYTES, encode_operation
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import RemoteError, StartupError
from kvorum.core.life import make_cluster_id
from kvorum.core.operations import Mutation, MutationKind
from kvorum.core.snapshot import Manifest
from kvorum.restore.new_cluster import restore
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.rows.layout import STATE_KEY, pack_state
from kvorum.statemachine.upkeep.transfer import Export
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.places import remove_data_directory
from kvorum.storage.rocksdict_engine import RocksdictEngine
from kvorum.storage.wal.recovery import recover
from kvorum_sim.memory_engine import MemoryEngine

if TYPE_CHECKING:
    from pathlib import Path

OLD = Configuration.of(Member(node, f"old{node}:1", f"oldpeer{node}:1", incarnation=7) for node in range(3))
NEW = Configuration.of(Member(node, f"new{node}:1", f"newpeer{node}:1") for node in range(3))
OLD_CLUSTER = b"o" * 16


def snapshot(keys: int = 2000) -> list[bytes]:
    """Chunks of a store with some keys, index 2 to ``keys + 1``."""
    executor = KvStoreExecutor(MemoryEngine())
    configured = Entry.create(1, 1, EntryKind.CONFIGURATION, 0, OLD.encode())
    executor.apply_group([configured])
    for number in range(keys):
        mutation = Mutation(MutationKind.SET, b"", b"key%d" % number, bytes(400))
        payload = bytes(TAG_BYTES) + encode_operation(mutation)
        executor.apply_group([Entry.create(number + 2, 3, EntryKind.COMMAND, 5, payload)])
    manifest = Manifest(OLD_CLUSTER, executor.applied_index, 3, 5, configured)
    return [chunk for chunk in Export(executor.view(), manifest).chunks() if chunk is not None]


def snapshot_at(index: int, time_ms: int) -> list[bytes]:
    """Chunks of an empty store whose last entry has this index and time."""
    engine = MemoryEngine()
    KvStoreExecutor(engine)
    batch = engine.batch()
    batch.put(STATE_KEY, pack_state(index, 0, 0))
    engine.write(batch)
    configured = Entry.create(1, 1, EntryKind.CONFIGURATION, 0, OLD.encode())
    manifest = Manifest(OLD_CLUSTER, index, 3, time_ms, configured)
    return [chunk for chunk in Export(engine.snapshot(), manifest).chunks() if chunk is not None]


@pytest.mark.parametrize("exists", [False, True])
def test_restore_makes_the_first_node_of_a_new_cluster(tmp_path: Path, exists: bool) -> None:  # noqa: FBT001
    """Every key is there, no old version is readable, the node is the only voter, and the other seats are open."""
    path = tmp_path / "data"
    if exists:
        path.mkdir()
    began_ms = time.time_ns() // 1_000_000
    manifest = restore(snapshot(), path, NEW, 1)

    directory = DataDirectory.open(path)
    index = manifest.index
    assert index > 1000 * began_ms
    assert directory.cluster_id == manifest.cluster_id == make_cluster_id(index, directory.incarnation)
    recovered = recover(directory.log_path).state.recovered(0, ())
    assert (recovered.base_index, recovered.base_term, recovered.last_index) == (index, 3, index)
    assert recovered.hard_state.term == 3
    [(_, configuration)] = recovered.configurations
    seats = [(member.client_endpoint, member.voter, member.incarnation) for member in configuration.members]
    assert seats == [("new0:1", False, 0), ("new1:1", True, directory.incarnation), ("new2:1", False, 0)]
    engine = RocksdictEngine.open(directory.state_path)
    executor = KvStoreExecutor(engine)
    assert executor.applied_index == executor.low_watermark == index
    assert executor.check_readable(2001) is not None
    assert executor.get(b"", b"key77") == bytes(400)
    engine.close()
    directory.close()
    assert not (path / "restoring").exists()


def test_restore_of_one_snapshot_twice_makes_clusters_with_versions_of_their_own(tmp_path: Path) -> None:
    """They begin so far apart that neither gives out a version of the other, and they have two ids."""
    chunks = snapshot(5)
    one, other = (restore(chunks, tmp_path / name, NEW, 0) for name in ("one", "other"))
    assert abs(one.index - other.index) > 100_000
    assert one.cluster_id != other.cluster_id


def test_restore_of_a_cluster_that_outran_the_clock_begins_above_all_it_can_have_written(tmp_path: Path) -> None:
    """A million writes a second since the snapshot was taken are allowed for."""
    hour_ms = 3_600_000
    now_ms = time.time_ns() // 1_000_000
    ahead = 1000 * (now_ms + 24 * hour_ms)
    manifest = restore(snapshot_at(ahead, now_ms - hour_ms), tmp_path / "data", NEW, 0)
    assert manifest.index > ahead + 1000 * hour_ms


@pytest.mark.parametrize("index", [2**52, 2**53, 2**63 - 1, 2**64 - 1])
def test_restore_of_an_absurd_index_is_refused(tmp_path: Path, index: int) -> None:
    """Versions must stay below 2**53, which a double holds, for as long as the new cluster lives."""
    with pytest.raises(RemoteError, match="would run out of versions"):
        restore(snapshot_at(index, 5), tmp_path / "data", NEW, 0)
    with pytest.raises(StartupError, match="restore did not finish; empty the directory"):
        DataDirectory.open(tmp_path / "data")


def test_restore_into_a_directory_that_holds_something_is_refused(tmp_path: Path) -> None:
    """Nothing is ever overwritten."""
    (tmp_path / "kvorum.json").write_text("{}")
    with pytest.raises(StartupError, match="not an empty directory"):
        restore(snapshot(5), tmp_path, NEW, 0)
    assert (tmp_path / "kvorum.json").read_text() == "{}"


def test_restore_of_half_a_snapshot_leaves_nothing_that_starts(tmp_path: Path) -> None:
    """A snapshot that was cut short, or damaged, makes no data directory."""
    chunks = snapshot()
    for broken in (chunks[:-1], [*chunks[:-2], chunks[-1]], chunks[:1]):
        path = tmp_path / f"data{len(broken)}-{id(broken)}"
        with pytest.raises(RemoteError):
            restore(broken, path, NEW, 0)
        with pytest.raises(StartupError, match="restore did not finish; empty the directory"):
            DataDirectory.open(path)


def test_restore_gives_new_directories_to_the_owner_of_their_parent(tmp_path: Path, monkeypatch) -> None:
    """After a restore by root, the program's own user must be able to start."""
    handed = []
    monkeypatch.setattr("kvorum.storage.ownership.hand_over_to_parent", handed.append)
    restore(snapshot(1), tmp_path / "data" / "node_0", NEW, 1)

    assert handed[:2] == [tmp_path / "data", tmp_path / "data" / "node_0"]


def test_restore_fills_the_disks_behind_prepared_links(tmp_path: Path) -> None:
    """What a failed attempt has written there goes away with its draft."""
    (path := tmp_path / "data").mkdir()
    for name in ("log", "state"):
        (tmp_path / name / "lost+found").mkdir(parents=True)
        (path / name).symlink_to(f"../{name}")
    with pytest.raises(RemoteError):
        restore(snapshot(5)[:-1], path, NEW, 0)
    remove_data_directory(path / "restoring")

    manifest = restore(snapshot(5), path, NEW, 0)

    assert recover(tmp_path / "log").state.base_index == manifest.index
    with closing(DataDirectory.open(path)) as directory, closing(RocksdictEngine.open(tmp_path / "state")) as engine:
        assert directory.state_path.samefile(tmp_path / "state")
        assert KvStoreExecutor(engine).get(b"", b"key4") == bytes(400)
