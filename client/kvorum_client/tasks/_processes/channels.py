"""The sockets, pipes and files that the program has left open. Forks would take each other's data from them."""

from __future__ import annotations

import contextlib
import fcntl
import gc
import io
import multiprocessing
import os
import socket
import stat
import sys
import time
from multiprocessing.popen_fork import Popen
from pathlib import Path
from typing import Final, NamedTuple

from kvorum_client._base.beside_gevent import RealLoop
from kvorum_client._base.interrupts import pass_on
from kvorum_client._connections.connection import Connection
from kvorum_client.tasks._processes.inherited import SETTLE_S, instances
from kvorum_idl import descriptors

_DATAGRAMS: Final = "a datagram socket"


class Channel(NamedTuple):
    """One of them."""

    number: int
    inode: int
    name: str


def shared() -> list[Channel]:
    """Return the open channels that can be read, apart from the standard streams and from kvorum's own."""
    gc.unfreeze()
    if not _shared():
        return []
    gc.collect()
    time.sleep(SETTLE_S)  # a connection counts as kvorum's only after its handshake
    return _shared()


def _shared() -> list[Channel]:
    found = descriptors.open_now()
    own = _own_inodes(found)
    files = _opened_in_c(found) | {each.fileno(): each.name for each in instances(io.FileIO) if not each.closed}
    channels = []
    for number, status in found.items():
        try:
            if status.st_ino not in own and (name := _name_if_readable(number, status.st_mode, files)):
                channels.append(Channel(number, status.st_ino, name))
        except OSError as problem:  # closed meanwhile, or a socket that is not connected
            pass_on(problem)
    return channels


def _opened_in_c(found: dict[int, os.stat_result]) -> dict[int, str]:
    """The paths of files without a Python object, such as SQLite's, apart from those of a ``file:`` database."""
    own: set[Path] = getattr(sys.modules.get("kvorum.embedded.node"), "data_directories", set)()
    paths = {}
    for number, status in found.items():
        with contextlib.suppress(OSError):  # closed meanwhile, open only for writing, or not on Linux
            path = Path(f"/proc/self/fd/{number}").readlink()
            if stat.S_ISREG(status.st_mode) and own.isdisjoint(path.parents) and _is_read(number, path, status.st_size):
                paths[number] = str(path)
    return paths


def _is_read(number: int, path: Path, size: int) -> bool:
    """An empty file, such as a lock, has nothing to read. A mapped one, such as a font, is read in memory."""
    if not size:
        return "sqlite3" in sys.modules and bool(instances(sys.modules["sqlite3"].Connection))  # a new database
    return os.pread(number, 6, 0) == b"SQLite" or bytes(path) + b"\n" not in Path("/proc/self/maps").read_bytes()


def _name_if_readable(number: int, mode: int, files: dict[int, str]) -> str:
    if fcntl.fcntl(number, fcntl.F_GETFL) & (os.O_WRONLY | os.O_APPEND):
        return ""
    if stat.S_ISSOCK(mode):
        return _name_of_socket(number)
    if stat.S_ISFIFO(mode):
        return "a pipe"
    return f"the file {files[number]}" if stat.S_ISREG(mode) and number in files else ""


def _own_inodes(found: dict[int, os.stat_result]) -> set[int]:
    """The inodes of the standard streams, of pipes that only tell of a process's end, and of what kvorum makes anew."""
    sockets = [*getattr(sys.modules.get("kvorum.embedded.owner_socket"), "not_for_children", ())]
    for each in instances(RealLoop, Connection):
        if isinstance(each, RealLoop):
            sockets += [vars(each)["_ssock"], vars(each)["_csock"]]
        elif (transport := vars(each).get("_transport")) is not None:
            sockets.append(transport.get_extra_info("socket"))
    sentinels = [getattr(each, "sentinel", 0) for each in (multiprocessing.parent_process(), *instances(Popen))]
    numbers = {0, 1, 2, *sentinels, *(each.fileno() for each in sockets if hasattr(each, "fileno"))}
    return descriptors.own_pipes | {found[each].st_ino for each in numbers & found.keys()}


def _name_of_socket(number: int) -> str:
    is_blocking = os.get_blocking(number)
    with socket.socket(fileno=os.dup(number)) as copy:
        os.set_blocking(number, is_blocking)  # a default timeout has changed that
        return _DATAGRAMS if copy.type == socket.SOCK_DGRAM else f"a socket to {copy.getpeername() or 'this machine'}"


def cut(channels: list[Channel]) -> None:
    """In a fork: have each use of them raise OSError. Datagrams go on, since most programs only send those."""
    found = descriptors.open_now()
    with socket.socket() as unconnected:
        for number, inode, name in channels:
            if name != _DATAGRAMS and number in found and found[number].st_ino == inode:
                os.dup2(unconnected.fileno(), number, inheritable=False)
