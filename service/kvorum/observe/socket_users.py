"""Which users of a machine need no token on a node's Unix socket: root, and the user that runs the node."""

from __future__ import annotations

import socket
import struct
from typing import Final

_CREDENTIALS: Final = struct.Struct("iII")
"""Linux's ``struct ucred``: process, user and group."""


def user_behind(connection: socket.socket) -> int:
    """The user at the other end of a Unix socket, as the kernel knows it."""
    _, user, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    return int(user)


def is_trusted(caller: int, node: int) -> bool:
    """Whether the caller could read the node's files anyway. Both are user ids."""
    return caller in (0, node)
