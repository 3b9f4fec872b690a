"""Free ports for nodes on this machine."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import random
import socket
from collections import deque
from functools import cache
from typing import TYPE_CHECKING, Final

from kvorum_idl.endpoints import HTTP_PORT_DISTANCE, PEER_PORT_DISTANCE

if TYPE_CHECKING:
    from collections.abc import Sequence


PORTS: Sequence[int] = range(14_000, 32_000)
"""
The range from which client ports are chosen.

With their peer and HTTP ports, they lie above the well-known ports and below the ephemeral ones.
"""

RESERVED_MAX: Final = 300
RESERVATIONS: Final = "/tmp/kvorum-ports.lock"  # noqa: S108 - ports belong to the machine, whatever TMPDIR says
"""An empty file. A process reserves a port by a lock on the byte of that number, which ends with the process."""

_given: Final[deque[int]] = deque()
"""The latest ports that were given out. They look free while their node starts or is down, so they are reserved."""


def find_free_ports(count: int) -> list[int]:
    """
    Return ``count`` free client ports whose peer and HTTP ports are free too.

    While this process lives, the latest 100 of them are not returned to other processes.

    Raises:
        OSError: Not enough ports are free.
    """
    found: list[int] = []
    for port in random.SystemRandom().sample(PORTS, 1000):
        trio = {port, port - HTTP_PORT_DISTANCE, port - PEER_PORT_DISTANCE}
        if trio.isdisjoint(_given) and all(map(_is_free, trio)) and _reserve(trio):
            found.append(port)
            if len(found) == count:
                return found
    message = f"no {count} client ports with free peer and HTTP ports between {PORTS[0]} and {PORTS[-1]}"
    raise OSError(message)


def _is_free(port: int) -> bool:
    for family in (socket.AF_INET, socket.AF_INET6):
        try:
            with socket.socket(family) as probe:
                probe.bind(("", port))
        except OSError as error:
            if error.errno not in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
                return False
    return True


def _reserve(ports: set[int]) -> bool:
    if not all(_lock(port, fcntl.LOCK_EX | fcntl.LOCK_NB) for port in ports):
        for port in ports:
            _lock(port, fcntl.LOCK_UN)
        return False
    _given.extend(ports)
    while len(_given) > RESERVED_MAX:
        _lock(_given.popleft(), fcntl.LOCK_UN)
    return True


def _lock(port: int, operation: int) -> bool:
    """False if another process has reserved the port. Where the file cannot be used, nothing is reserved."""
    if (file := _reservations()) is not None:
        try:
            fcntl.lockf(file, operation, 1, port)
        except OSError as error:
            return error.errno not in (errno.EAGAIN, errno.EACCES)
    return True


@cache
def _reservations() -> int | None:
    with contextlib.suppress(OSError):
        created = os.open(RESERVATIONS, os.O_RDWR | os.O_CREAT | os.O_EXCL)
        os.fchmod(created, 0o666)  # for the processes of all users
        return created
    with contextlib.suppress(OSError):
        return os.open(RESERVATIONS, os.O_RDWR | os.O_NOFOLLOW)
    return None
