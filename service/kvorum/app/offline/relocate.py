"""
Binds a stopped node's data directory to a new list of addresses (cluster/DESIGN.md#copied-volumes).

The log is copied with other endpoints in its configurations. Its entries, term and vote stay, so the relocated nodes
elect a leader as after any restart, and no acknowledged write is lost. The cluster id changes with the list: a
relocated copy and its original refuse each other, and so do directories that were relocated to different lists.
"""

from __future__ import annotations

import hashlib
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from queue import SimpleQueue
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from kvorum.app.directory import removed
from kvorum.app.room_settings import first_configuration
from kvorum.consensus.driver.entrance import check_log_fits
from kvorum.core.cluster import Configuration
from kvorum.core.entries import HEADER_BYTES, Entry, EntryBatch, EntryKind
from kvorum.core.errors import OutOfSpaceError, StartupError, StorageFailedError
from kvorum.core.snapshot import Base
from kvorum.restore.inspection import inspect_directory, inspect_log
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.free_space import NO_INODES, lacks_inodes
from kvorum.storage.layout import LOG
from kvorum.storage.peer_notes import carry_notes_over
from kvorum.storage.places import is_mount_point
from kvorum.storage.wal.layout import COMMAND_SEGMENT_BYTES
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum.storage.wal.system import pinned

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from kvorum.config.settings import Settings
    from kvorum.core.cluster import Member
    from kvorum.core.ports import RecoveredLog

BATCH_BYTES: Final = 1024 * 1024


class Relocated(NamedTuple):
    """What became of one data directory."""

    cluster_id: bytes
    changed: bool


def relocate(settings: Settings, check: Callable[[Sequence[Member]], None]) -> Relocated:
    """
    Give the members in a node's data directory the addresses that its settings list.

    Args:
        settings: With which the node will start.
        check: Called with the members that move, at their old addresses, before anything changes.

    Raises:
        StartupError: The directory is in use, is not this node's, has a member that is not listed, or its log is a
            mount point.
        StorageFailedError: It is damaged, or the disk refuses.

    Durable:
        Everything, when this returns. After an interruption the log is the old one or the new one: call it again.
    """
    with ExitStack() as stack:
        directory = stack.enter_context(closing(DataDirectory.open(settings.data_directory)))
        found, _ = inspect_log(directory)
        members = _members(directory, found, settings)
        assert directory.cluster_id is not None
        moving = [
            old for old, new in zip(members.members, _moved(members, settings).members, strict=True) if old != new
        ]
        if not moving:
            return Relocated(directory.cluster_id, changed=False)
        if is_mount_point(directory.log_path):
            msg = (
                f"{directory.log_path} is a mount point, which cannot be replaced; nothing was changed. Mount the disk "
                f"elsewhere, make {LOG} a symbolic link to it, and run the command again"
            )
            raise StartupError(msg)
        check(moving)
        _tidy_if_whole(directory)
        log = SegmentedLog.open(
            directory.log_path,
            run_on_loop=lambda _: None,
            fail=lambda _: None,
            segment_bytes=COMMAND_SEGMENT_BYTES,
            system=pinned(directory.pin),
            installed=directory.installed,
        )
        stack.callback(log.close)
        # The first half says where the log begins. Leaving out the second one makes a repetition yield the same id.
        kept = directory.cluster_id[:8]
        listed = first_configuration(settings).birth_id() if settings.pod is None else settings.pod.birth_id
        cluster_id = kept + hashlib.sha256(kept + listed).digest()[:8]

        def write(path: Path) -> None:
            _copy(log, path, settings)
            carry_notes_over(directory, cluster_id, kept)  # Safety: before a node can start with the new id

        directory.replace_log(write, cluster_id)
        return Relocated(cluster_id, changed=True)


def refuse_mount_points(nodes: Sequence[Settings]) -> None:
    """Raise what `relocate` would for a mounted log, before the first of several nodes has changed."""
    for settings in nodes:
        if is_mount_point(settings.data_directory / LOG):
            relocate(settings, lambda _: None)  # it either refuses, or has nothing to do


def _tidy_if_whole(directory: DataDirectory) -> None:
    """The new log may need the space of leftovers. Beside a flawed store they stay: one may be the only whole store."""
    with suppress(StartupError, StorageFailedError):
        contents = inspect_directory(directory)
        check_log_fits(contents.log, contents.applied_index, has_cluster=True)
        directory.tidy()


def _members(directory: DataDirectory, log: RecoveredLog, settings: Settings) -> Configuration:
    """The newest configuration of a directory, if the settings fit it."""
    if directory.removed:
        raise removed(directory.path)
    if directory.cluster_id is None or not log.configurations:
        msg = f"{directory.path} holds no data of a cluster: start its node as it is"
        raise StartupError(msg)
    _, members = log.configurations[-1]
    for member in members.members:
        if member.incarnation == directory.incarnation and member.node_id != settings.node_id:
            msg = f"{directory.path} belongs to node {member.node_id}, not {settings.node_id}: nodes keep their ids"
            raise StartupError(msg)
        if _listed(member, settings) is None:
            msg = (
                f"node {member.node_id} at {member.client_endpoint} is a member, and [deployment] replica_endpoints "
                "does not list it. List every member at the position of its node id"
            )
            raise StartupError(msg)
    return members


def _listed(member: Member, settings: Settings) -> Member | None:
    if settings.pod is not None:
        return settings.pod.member(member.node_id)
    return first_configuration(settings).member(member.node_id)


def _moved(configuration: Configuration, settings: Settings) -> Configuration:
    """Former members, which are not listed any more, keep their addresses."""
    pairs = ((member, _listed(member, settings) or member) for member in configuration.members)
    return Configuration.of(
        replace(old, client_endpoint=new.client_endpoint, peer_endpoint=new.peer_endpoint) for old, new in pairs
    )


def _copy(old: SegmentedLog, path: Path, settings: Settings) -> None:
    """Write the log anew, durably, one batch at a time."""

    def moved(entry: Entry) -> Entry:
        if entry.kind != EntryKind.CONFIGURATION:
            return entry
        payload = _moved(Configuration.decode(entry.record, HEADER_BYTES), settings).encode()
        return Entry.create(entry.index, entry.term, entry.kind, entry.time_ms, payload)

    def fail(error: Exception) -> NoReturn:
        raise error

    def fail_for_space(_: object) -> NoReturn:
        cause = NO_INODES if lacks_inodes(path) else "the disk has no room for a copy of the log"
        fail(OutOfSpaceError(f"{path}: {cause}"))

    def wait() -> None:
        reports.get()()  # each write is reported once: as durable, as failed, or by a full disk

    found, reports = old.recovered, SimpleQueue["Callable[[], None]"]()
    new = SegmentedLog.open(path, run_on_loop=reports.put, fail=fail, segment_bytes=settings.wal.segment_bytes)
    new.start(lambda _: None, fail_for_space)
    try:
        if at_base := [each for each in found.configurations if each[0] <= found.base_index]:
            index, members = at_base[-1]
            entry = Entry.create(index, 0, EntryKind.CONFIGURATION, 0, members.encode())
            new.reset(1, found.hard_state, Base(found.base_index, found.base_term, found.base_time_ms), moved(entry))
            wait()
        index = found.base_index
        while index < found.last_index:
            entries = old.read(index + 1, found.last_index, BATCH_BYTES)
            index = entries[-1].index
            new.append(index + 1, found.hard_state, EntryBatch([moved(entry) for entry in entries]))
            wait()
    finally:
        new.halt()
