"""The sockets, pipes and files that the program has left open. Forks would take each other's data from them."""

from __future__ import annotations

import contextlib
import fcntl
import gc
import io
import os
import socket
import stat
import sys
import time
from typing import Final, NamedTuple

from kvorum_client._connections.connection import Connection
from kvorum_client.database.opening.loop_thread import LoopThread
from kvorum_client.tasks._processes.inherited import SETTLE_S, instances
from kvorum_idl import descriptors

_DATAGRAMS: Final = "a datagram socket"


class Channel(NamedTuple):
    """One of them."""

    number: int
    inode: int
    name: str


def shared() -> list[Channel]:
    """Those that can be read, apart from the standard streams and from kvorum's own."""
    gc.unfreeze()
    if not _shared():
        return []
    gc.collect()
    time.sleep(SETTLE_S)  # a connection counts as kvorum's only after its handshake
    return _shared()


def _shared() -> list[Channel]:
    found = descriptors.open_now()
    own = _own_inodes(found)
    files = {each.fileno(): each.name for each in instances(io.FileIO) if not each.closed}
    channels = []
    for number, status in found.items():
        with contextlib.suppress(OSError):  # closed meanwhile, or a socket that is not connected
            if status.st_ino in own or fcntl.fcntl(number, fcntl.F_GETFL) & (os.O_WRONLY | os.O_APPEND):
                continue
            if stat.S_ISSOCK(status.st_mode):
                channels.append(Channel(number, status.st_ino, _name_of_socket(number)))
            elif stat.S_ISFIFO(status.st_mode):
                channels.append(Channel(number, status.st_ino, "a pipe"))
            elif stat.S_ISREG(status.st_mode) and number in files:
                channels.append(Channel(number, status.st_ino, f"the file {files[number]}"))
    return channels


def _own_inodes(found: dict[int, os.stat_result]) -> set[int]:
    """Those of the standard streams, and of what kvorum makes anew in a fork."""
    sockets = [*getattr(sys.modules.get("kvorum.embedded.owner_socket"), "not_for_children", ())]
    for each in instances(LoopThread, Connection):
        if isinstance(each, LoopThread):
            sockets += [vars(each.loop)["_ssock"], vars(each.loop)["_csock"]]
        elif (transport := vars(each).get("_transport")) is not None:
            sockets.append(transport.get_extra_info("socket"))
    numbers = {0, 1, 2, *(each.fileno() for each in sockets if hasattr(each, "fileno"))}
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
