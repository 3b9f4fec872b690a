"""
Makes a new cluster from a snapshot: fills its first node's directory (docs/internals/formats/snapshot.md section 4).

The new cluster has an id of its own, so nodes of the old cluster cannot talk to it. It also has versions that no other
cluster uses, not even one restored from the same file (core/life.py): a transaction begun in another cluster is
refused. At first this node is the only voter; the others join with empty directories.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from kvorum.backup.lineage import Restored
from kvorum.config.moment import show_time
from kvorum.core.algorithms import DEFAULT
from kvorum.core.cluster import Configuration
from kvorum.core.cluster_version import ACCESS_CONTROL, decode_version, encode_version
from kvorum.core.engines import DEFAULT as DEFAULT_ENGINE
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import RemoteError, StartupError
from kvorum.core.life import BIRTH_TERM, FIRST_INDEX_MAX, first_index, first_index_of, formed_by, make_cluster_id
from kvorum.core.operations import AccessChange
from kvorum.core.snapshot import Manifest
from kvorum.restore.replay import Replay
from kvorum.statemachine.expiry.expiry import CLOCK_AT_KEY, Lifetimes
from kvorum.statemachine.rows.access import AccessRecords
from kvorum.statemachine.rows.layout import (
    CLUSTER_VERSION_KEY,
    FORMAT_3,
    FORMAT_KEY,
    ORIGIN_KEY,
    RESTORED_KEY,
    STATE_KEY,
    pack_state,
    pack_u64,
    unpack_state,
)
from kvorum.statemachine.upkeep.transfer import Import
from kvorum.storage import places
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.engines import open_engine
from kvorum.storage.layout import FIRST_STORE, IDENTITY, LOG, RESTORING
from kvorum.storage.ownership import close_to_others, make_directories, sync_directory
from kvorum.storage.rocksdb import COMMAND_TUNING
from kvorum.storage.wal.layout import COMMAND_SEGMENT_BYTES
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum.storage.wal.system import pinned

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from kvorum.backup.tail import Tail
    from kvorum.core.ids import Incarnation, Index, NodeId
    from kvorum.core.ports import StorageEngine
    from kvorum.statemachine.upkeep.transfer import StreamCheck


def restore(
    chunks: Iterable[bytes],
    path: Path,
    configuration: Configuration,
    node_id: NodeId,
    algorithm: str = DEFAULT,
    engine: str = DEFAULT_ENGINE,
    *,
    keep_expired: bool = False,
    closed: bool = False,
    name: str = "",
    tail: Tail | None = None,
    above: Index = 0,
) -> Manifest:
    """
    Fill the data directory of a new cluster's first node from a snapshot.

    Args:
        chunks: The snapshot.
        path: The node's data directory: missing or empty.
        configuration: The nodes as the configuration file lists them.
        node_id: Which of them this one is. The seats of the others are open: the leader gives
            them to the empty directories that come.
        algorithm: The consensus algorithm of the new cluster, whichever the old one had.
        engine: The storage engine of this node.
        keep_expired: Let keys go on with the time to live that they had left, instead of counting the time since.
        closed: Close the new cluster even if the old one was open.
        name: Of the backup, for the status page.
        tail: The entries of the archive that are applied to the snapshot.
        above: A version that the new cluster's must exceed, beside those of the snapshot.

    Returns:
        Describes the state with which the new cluster begins.

    Raises:
        StartupError: The directory is in use; the text says what to do.
        RemoteError: The snapshot is incomplete, or its index leaves no versions for a new cluster. Empty the directory
            before the next attempt.
        StorageFailedError: The disk refused.

    Durable:
        Everything, when this returns. Until then the directory has no identity file, so no node starts on it.
    """
    _must_be_empty(path)
    close_to_others(path)
    draft = path / RESTORING
    try:
        _link_prepared(draft, path)
        directory = DataDirectory.open(draft)
        directory.use_algorithm(algorithm)
        directory.use_engine(engine)
        try:
            manifest = _fill(
                directory, chunks, tail, above, name, configuration, node_id, keep_expired=keep_expired, closed=closed
            )
        finally:
            directory.close()
        _move_up(draft, path)
    except OSError as error:
        msg = f"cannot restore into {path}: {error}; empty it and try again"
        raise StartupError(msg) from error
    return manifest


def _must_be_empty(path: Path) -> None:
    places.refuse_dangling(path, *path.parents)
    places.check(path / LOG, path / FIRST_STORE)
    make_directories(path, private=True)
    found = places.listed(path, places.contents(path)) if path.is_dir() else path.name
    if found:
        msg = (
            f"{path} is not an empty directory (it holds {found}); "
            "a snapshot is restored only into an empty one: move it aside, or set another [database] base_path"
        )
        raise StartupError(msg)


def _link_prepared(draft: Path, path: Path) -> None:
    """Let the draft write to the disks that the operator has prepared for log and store."""
    for name in (LOG, FIRST_STORE):
        if (path / name).exists():
            make_directories(draft, private=True)
            (draft / name).symlink_to(f"../{name}")


def _fill(
    directory: DataDirectory,
    chunks: Iterable[bytes],
    tail: Tail | None,
    above: Index,
    name: str,
    configuration: Configuration,
    node_id: NodeId,
    *,
    keep_expired: bool,
    closed: bool,
) -> Manifest:
    store = directory.state_path if directory.state_path.is_symlink() else directory.new_store_path()
    engine = open_engine(directory.engine, directory.store_route(store), COMMAND_TUNING)
    try:
        check = Import(engine).take_all(chunks)
        source = whole(check) if tail is None else Replay(engine, whole(check)).take_all(tail)
        engine.flush()  # so that it does not ask to wait
        life = begin_life(engine, source, tail, above, directory.incarnation, keep_expired=keep_expired, closed=closed)
        life.record(engine, configuration, name)
        engine.flush()
    finally:
        engine.close()
    manifest = life.manifest(configuration, node_id)
    directory.set_store(store, None)
    directory.remove_other_stores()
    log = SegmentedLog.open(
        directory.log_path,
        run_on_loop=lambda _: None,
        fail=lambda _: None,
        segment_bytes=COMMAND_SEGMENT_BYTES,
        system=pinned(directory.pin),
        installed=manifest,
    )
    asyncio.run(log.stop())
    directory.set_cluster_id(manifest.cluster_id)
    directory.pin.check()
    return manifest


class Life(NamedTuple):
    """A new cluster whose store is filled, and whose members are not named yet."""

    cluster_id: bytes
    source: Manifest
    """Of the snapshot, or of the last entry that was replayed."""
    replayed_to: str = ""

    def record(self, engine: StorageEngine, nodes: Configuration, backup: str) -> None:
        """Note in the store from which backup it comes, and whether it runs at other addresses than the original."""
        batch = engine.batch()
        restored = Restored.of(self.cluster_id, nodes, backup, self.source, engine.get(RESTORED_KEY))
        batch.put(RESTORED_KEY, replace(restored, replayed_to=self.replayed_to).encode())
        engine.write(batch)

    def manifest(self, configuration: Configuration, node_id: NodeId) -> Manifest:
        """Where its log begins. Safety: only this node votes, because empty voters could elect one of their own."""
        first = Configuration.of(
            replace(member, voter=member.node_id == node_id, incarnation=0) for member in configuration.members
        ).with_incarnation(node_id, formed_by(self.cluster_id))
        # A node in `BIRTH_TERM` counts as one without data.
        index, term = first_index_of(self.cluster_id), max(self.source.term, BIRTH_TERM + 1)
        entry = Entry.create(index, term, EntryKind.CONFIGURATION, self.source.time_ms, first.encode())
        return Manifest(self.cluster_id, index, term, self.source.time_ms, entry)


def whole(check: StreamCheck) -> Manifest:
    """That of a snapshot that was taken; raises RemoteError unless it has ended."""
    if check.manifest is None or not check.finished:
        msg = "the snapshot ends before its end: it was cut short"
        raise RemoteError(msg)
    return check.manifest


def begin_life(
    engine: StorageEngine,
    source: Manifest,
    tail: Tail | None,
    above: Index,
    incarnation: Incarnation,
    *,
    keep_expired: bool,
    closed: bool,
) -> Life:
    """
    Turn a store that was filled from a snapshot and its tail into the first state of a new cluster; see `restore`.

    Raises:
        RemoteError: As `restore`.
        WriteStalledError: The engine asks to wait; call again later.
    """
    index = _first_index(source, above)
    _renew(engine, index, engine.get(ORIGIN_KEY) or source.cluster_id)
    _date_clock(engine, None if keep_expired else source.time_ms)
    if closed:
        _close(engine, index)
    replayed_to = show_time(tail.time_ms or source.time_ms) if tail else ""
    return Life(make_cluster_id(index, incarnation, closed=closed), source, replayed_to)


def _close(engine: StorageEngine, index: Index) -> None:
    """Have requests need rights. Users and grants stay as they are."""
    batch = engine.batch()
    version = engine.get(CLUSTER_VERSION_KEY)
    if version is None or decode_version(version) < ACCESS_CONTROL:
        batch.put(FORMAT_KEY, FORMAT_3)
        batch.put(CLUSTER_VERSION_KEY, encode_version(ACCESS_CONTROL))
    AccessRecords.stage(AccessChange(0, closed=True, records=()), index, batch)
    engine.write(batch)


def _first_index(source: Manifest, above: Index) -> Index:
    now_ms = time.time_ns() // 1_000_000
    index = first_index(now_ms, secrets.randbelow, after=max(source.index, above), after_ms=source.time_ms)
    if index > FIRST_INDEX_MAX:
        msg = (
            f"the snapshot ends at index {source.index} and the clock of this machine says {now_ms} ms since 1970: a "
            f"cluster that goes on from there would run out of versions, which end at {2 * FIRST_INDEX_MAX}; correct "
            "the clock, or take another snapshot"
        )
        raise RemoteError(msg)
    return index


def _renew(engine: StorageEngine, index: Index, origin: bytes) -> None:
    """Set the store's index, make it the oldest readable version, and note where the data come from."""
    row = engine.get(STATE_KEY)
    assert row is not None, "a whole snapshot has a state row"
    state = unpack_state(row)
    batch = engine.batch()
    batch.put(STATE_KEY, pack_state(index, state.last_commit_version, index))
    batch.put(ORIGIN_KEY, origin)
    engine.write(batch)


def _date_clock(engine: StorageEngine, time_ms: int | None) -> None:
    """Say from when the first leader counts downtime, unless the snapshot does; None: it counts none."""
    batch = engine.batch()
    if time_ms is None:
        batch.delete(CLOCK_AT_KEY)
    elif (lifetimes := Lifetimes(engine)).deadlines and not lifetimes.clock_at_ms:
        # Safety: without deadlines the clock stands, and the time would count for the first key that is written.
        batch.put(CLOCK_AT_KEY, pack_u64(time_ms))
    engine.write(batch)


def _move_up(draft: Path, path: Path) -> None:
    """Move the files to their place. The identity file comes last: with it the directory counts as complete."""
    for entry in sorted(draft.iterdir(), key=lambda entry: entry.name == IDENTITY):
        sync_directory(path)
        if entry.is_symlink():
            entry.unlink()  # its files are in their place already
        else:
            entry.rename(path / entry.name)
    draft.rmdir()
    sync_directory(path)
