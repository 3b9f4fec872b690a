"""What `kvorum check-config` finds out about certificates, users and a data directory, which it does not change."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.app.directory import removed
from kvorum.app.encryption import credentials_of
from kvorum.app.room_settings import first_configuration
from kvorum.cluster.place import check_place
from kvorum.config.listening import EVERYWHERE, listening_sockets
from kvorum.core.errors import StartupError
from kvorum.security.declared import read_declared
from kvorum.space.plan import lacks_space
from kvorum.space.usage import Limits
from kvorum.storage.data_directory import DataDirectory, check_engine, refuse_algorithm, store_name
from kvorum.storage.disk_gauge import DiskGauge
from kvorum.storage.free_space import NO_INODES, place_without_inodes
from kvorum.storage.layout import LOG
from kvorum.storage.wal.inspect import read_log

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.config.settings import Settings


def check_declared(settings: Settings) -> list[str]:
    """
    Read the file of [access] file; returns the token files that cannot be used.

    Raises:
        StartupError: Nothing of it can be applied.
    """
    try:
        return [] if settings.access.file is None else list(read_declared(Path(settings.access.file)).unread.values())
    except ValueError as problem:
        raise StartupError(str(problem)) from problem


def check_certificates(settings: Settings) -> list[str]:
    """
    Read the files in [tls] as a node does that starts.

    Returns:
        What an operator should know although the node would start.

    Raises:
        StartupError: The node would not start with them.
    """
    credentials = credentials_of(settings)
    return [] if credentials is None else credentials.warnings


def check_listen(settings: Settings) -> None:
    """Raise StartupError if this machine lacks an address on which the node would listen."""
    if settings.deployment.listen != EVERYWHERE:
        for listener in listening_sockets(settings.deployment.listen, 0):
            listener.close()


def check_directory(settings: Settings, statvfs: Callable[[Path], os.statvfs_result] = os.statvfs) -> list[str]:
    """
    Look at the data directory as a node does that starts.

    Args:
        settings: Of the node.
        statvfs: The system call; tests bring their own.

    Returns:
        What an operator should know although the node would start.

    Raises:
        StartupError: The node would not start on it; the text says why and what to do.
    """
    path = settings.data_directory
    found = DataDirectory.look(path)
    if found is not None:
        if found.removed:
            raise removed(path)
        if found.algorithm is not None:
            refuse_algorithm(path, found.algorithm, settings.consensus.algorithm)
        check_engine(path, settings.database.engine)
        log, flaw = read_log(path / LOG)
        if log is None:
            raise StartupError(flaw)
        own = first_configuration(settings).member(settings.node_id)
        for _, members in reversed(log.configurations):  # the advice must fit the newest members
            check_place(members, found.incarnation, settings.node_id, own, listed=settings.multi_node)
    store = store_name(path)
    disks = DiskGauge(path, lambda: store, statvfs).disks()
    for place, disk in zip((path, path / store), disks.vital, strict=True):
        if lacks_space(Limits.of(settings), disk):
            free = f"{disk.free_bytes >> 20} MiB are free on the volume of {place}"
            return [f"{free}, less than [database] reserve_bytes: the node would start, and take no writes"]
    without_inodes = place_without_inodes(path, statvfs)
    return [] if without_inodes is None else [f"{without_inodes}: {NO_INODES}"]
